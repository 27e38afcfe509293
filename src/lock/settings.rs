//! Reads the `QUORUMLOCK_*` variables and the PEM files, for `with_env`, the command and Python.
//!
//! Invariant: all three accept and refuse the same values. `tests/environment.json` has the cases.

use super::{Builder, Restarts};
use crate::config::credentials::Provider;
use crate::config::{ConfigError, MasterList, Tls, parse_duration, read_file, unquote};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Parses the variable `QUORUMLOCK_{name}`. An empty one counts as unset.
///
/// # Errors
/// That of `parse`, after the variable's name.
pub fn variable<T>(
    name: &str,
    parse: fn(&OsStr) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let value = std::env::var_os(format!("QUORUMLOCK_{name}")).filter(|value| !value.is_empty());
    let parsed = value.as_deref().map(parse).transpose();
    parsed.map_err(|cause| format!("QUORUMLOCK_{name}: {cause}"))
}

/// # Errors
/// As for [`parse_duration`].
pub fn duration(value: &OsStr) -> Result<Duration, String> {
    parse_duration(&value.to_string_lossy()).map_err(|error| error.to_string())
}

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

/// The contents of the PEM files.
#[expect(missing_debug_implementations, reason = "it has a private key")]
pub struct Certificates {
    /// The CA certificates.
    pub authorities: Option<String>,
    /// The client's certificate and its key.
    pub identity: Option<(String, String)>,
}

impl Certificates {
    /// Reads the files of the CA, the certificate and the key. The certificate's may hold both.
    ///
    /// # Errors
    /// A file is unreadable, or the certificate or its key is missing. The message calls the
    /// settings `names`, and a file what `show` returns.
    pub fn read(
        files: [Option<&Path>; 3],
        names: [&str; 3],
        show: fn(&Path) -> String,
    ) -> Result<Self, String> {
        let [authorities, certificate, key] = std::array::from_fn(|index| {
            let pem = files[index].map(|file| read_pem(file, show)).transpose();
            pem.map_err(|cause| format!("{}: {cause}", names[index]))
        });

        let authorities = authorities?;
        let identity = match (certificate?, key?) {
            (None, None) => None,
            (Some(both), key)
                if both.contains("PRIVATE KEY") && key.as_ref().is_none_or(String::is_empty) =>
            {
                Some((both.clone(), both))
            }
            (Some(certificate), Some(key)) => Some((certificate, key)),
            _ => {
                let names = names[1..].join(" and ");
                return Err(format!("a client certificate needs both {names}"));
            }
        };
        Ok(Self {
            authorities,
            identity,
        })
    }

    /// Replaces those parts of `tls` for which a file was given.
    pub fn apply(self, mut tls: Tls) -> Tls {
        if let Some(authorities) = self.authorities {
            tls = tls.authorities(authorities);
        }
        if let Some((certificate, key)) = self.identity {
            tls = tls.identity(certificate, key);
        }
        tls
    }
}

fn read_pem(file: &Path, show: fn(&Path) -> String) -> Result<String, String> {
    read_file(file).map_err(|error| {
        // Showing this "path" would print a private key.
        if file.to_string_lossy().contains("-----BEGIN") {
            return "give the path of a file, not its contents".to_owned();
        }
        format!("cannot read {}: {error}", show(file))
    })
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
