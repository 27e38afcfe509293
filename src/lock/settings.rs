//! The rules for single settings, which `with_env`, the command and the Python package share.
//!
//! Each of those keeps its own precedence, and its own names in messages.

use super::{Builder, Restarts};
use crate::config::credentials::Provider;
use crate::config::{ConfigError, MasterList, unquote};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// # Errors
/// The text names no restart mode.
pub fn parse_restarts(text: &str) -> Result<Restarts, String> {
    match &*unquote(text).to_ascii_lowercase() {
        "default" => Ok(Restarts::Guarded),
        "strict" => Ok(Restarts::Strict),
        "off" => Ok(Restarts::Off),
        "watchful" => Ok(Restarts::Watchful),
        _ => Err("expected default, strict, off or watchful".to_owned()),
    }
}

/// A path without the quotes or line end of an environment file, unless the file's name has them.
pub fn parse_path(value: &OsStr) -> PathBuf {
    match value.to_str() {
        Some(text) if !Path::new(text).exists() => unquote(text).into(),
        _ => value.into(),
    }
}

/// The client's certificate and key, as PEM. The certificate's file may hold both.
///
/// # Errors
/// One is missing. The message calls the two settings `names`.
pub fn pair_identity(
    certificate: Option<String>,
    key: Option<String>,
    names: &str,
) -> Result<Option<(String, String)>, String> {
    match (certificate, key) {
        (None, None) => Ok(None),
        (Some(certificate), Some(key)) => Ok(Some((certificate, key))),
        (Some(both), None) if both.contains("PRIVATE KEY") => Ok(Some((both.clone(), both))),
        _ => Err(format!("a client certificate needs both {names}")),
    }
}

/// Reads the masters file again at each connect, for credentials only: a lock's masters never change.
pub fn with_credentials_from(
    builder: Builder,
    file: PathBuf,
    describe: fn(&ConfigError) -> String,
) -> Builder {
    let mut builder = builder.credentials(move |master| {
        let list = MasterList::from_file(&file).map_err(|error| describe(&error));
        async move {
            let credentials = list?.credentials(master.address());
            Ok(credentials.ok_or("the masters file no longer lists this master")?)
        }
    });
    builder.credentials = builder.credentials.map(Provider::for_masters_file);
    builder
}
