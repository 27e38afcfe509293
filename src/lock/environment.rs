//! Reads a builder's settings from the variables that the command and the Python package read.

use super::builder::Builder;
use super::settings::{
    self, Certificates, duration, parse_path, parse_restarts, with_credentials_from,
};
use crate::config::text::check_prefix;
use crate::config::{ConfigError, MasterList};
use crate::error::Error;
use std::ffi::OsStr;

impl Builder {
    /// Takes the settings from the variables that the command and the Python package read, so that
    /// a service and its cron jobs agree. Needs the feature `durations`.
    ///
    /// | variable, after `QUORUMLOCK_` | replaces |
    /// |---|---|
    /// | `MASTERS` or `MASTERS_FILE` | the [`masters`](Self::masters) |
    /// | `PREFIX` | [`prefix`](Self::prefix) |
    /// | `MAX_TTL`, `NEXT_MAX_TTL` | [`max_ttl`](Self::max_ttl), [`next_max_ttl`](Self::next_max_ttl) |
    /// | `RESTARTS` | [`restarts`](Self::restarts) |
    /// | `TIMEOUT`, `CONNECT_TIMEOUT` | [`attempt_timeout`](Self::attempt_timeout), [`connect_timeout`](Self::connect_timeout) |
    /// | `TLS_CA`; `TLS_CERT` with `TLS_KEY` | the authorities and the identity of [`tls`](Self::tls) |
    ///
    /// An unset or empty variable changes nothing. So a setter before this call gives a default, and
    /// one after it overrides the variable, except that `master` and `masters` add to the list.
    ///
    /// A masters file is read again for its passwords at each reconnect, unless the builder has a
    /// [`credentials`](Self::credentials) provider. With the feature `tracing`, the list's
    /// [warnings](MasterList::warnings) are logged.
    ///
    /// # Errors
    /// [`ErrorKind::BadConfiguration`](crate::ErrorKind::BadConfiguration), which names the variable:
    /// a value is invalid, a file is unreadable, both variables for the masters are set, or neither
    /// is and the builder has no master.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example() -> Result<(), quorumlock::Error> {
    /// let redlock = quorumlock::Redlock::builder().with_env()?.connect().await?;
    /// # Ok(()) }
    /// ```
    pub fn with_env(self) -> Result<Self, Error> {
        let mut builder = self.with_env_masters()?.with_env_tls()?;

        if let Some(prefix) = variable("PREFIX", prefix)? {
            builder = builder.prefix(prefix);
        }
        let restarts = |value: &OsStr| parse_restarts(&value.to_string_lossy());
        if let Some(restarts) = variable("RESTARTS", restarts)? {
            builder = builder.restarts(restarts);
        }

        if let Some(ttl) = variable("MAX_TTL", duration)? {
            builder = builder.max_ttl(ttl);
        }
        if let Some(ttl) = variable("NEXT_MAX_TTL", duration)? {
            builder = builder.next_max_ttl(ttl);
        }
        if let Some(timeout) = variable("TIMEOUT", duration)? {
            builder = builder.attempt_timeout(timeout);
        }
        if let Some(timeout) = variable("CONNECT_TIMEOUT", duration)? {
            builder = builder.connect_timeout(timeout);
        }
        Ok(builder)
    }

    fn with_env_masters(mut self) -> Result<Self, Error> {
        let listed = variable("MASTERS", master_list)?;
        let file = variable("MASTERS_FILE", |value| Ok(parse_path(value)))?;

        let list = match (listed, file) {
            (Some(list), None) => list,
            (None, Some(file)) => {
                let list = MasterList::from_file(&file).map_err(|error| {
                    let cause = bad_masters_file(&error);
                    Error::configuration(format!("QUORUMLOCK_MASTERS_FILE: {cause}"))
                })?;
                // A pipe can be read only once.
                if self.credentials.is_none() && file.is_file() {
                    let file = std::path::absolute(&file).unwrap_or(file);
                    self = with_credentials_from(self, file, bad_masters_file);
                    self.provided_masters = list.urls().len();
                }
                list
            }
            (Some(_), Some(_)) => {
                return Err(Error::configuration(
                    "QUORUMLOCK_MASTERS and QUORUMLOCK_MASTERS_FILE are both set; unset one",
                ));
            }
            (None, None) if self.masters.is_empty() => {
                return Err(Error::configuration(
                    "no masters were given: set QUORUMLOCK_MASTERS or QUORUMLOCK_MASTERS_FILE",
                ));
            }
            (None, None) => return Ok(self),
        };

        // `build` logs the warnings about single masters.
        #[cfg(feature = "tracing")]
        for warning in list.own_warnings() {
            tracing::warn!(target: "quorumlock", "{warning}");
        }

        self.masters.clear();
        Ok(self.masters(list))
    }

    fn with_env_tls(mut self) -> Result<Self, Error> {
        let path = |name| variable(name, |value| Ok(parse_path(value)));
        let files = [path("TLS_CA")?, path("TLS_CERT")?, path("TLS_KEY")?];
        let files = files.each_ref().map(Option::as_deref);
        let names = [
            "QUORUMLOCK_TLS_CA",
            "QUORUMLOCK_TLS_CERT",
            "QUORUMLOCK_TLS_KEY",
        ];

        // A path that names no file may be a secret, set in the wrong variable.
        let read = Certificates::read(files, names, |_| "the file".to_owned());

        let tls = std::mem::take(&mut *self.tls);
        Ok(self.tls(read.map_err(Error::configuration)?.apply(tls)))
    }
}

fn variable<T>(name: &str, parse: fn(&OsStr) -> Result<T, String>) -> Result<Option<T>, Error> {
    settings::variable(name, parse).map_err(Error::configuration)
}

fn master_list(value: &OsStr) -> Result<MasterList, String> {
    let text = value.to_str().ok_or("the list is not UTF-8 text")?;
    text.parse::<MasterList>()
        .map_err(|error| error.to_string())
}

fn bad_masters_file(error: &ConfigError) -> String {
    match error.line() {
        Some(line) => format!("{error} (line {line} of the masters file)"),
        // The path is not quoted: it may be a URL with a password, set in the wrong variable.
        None => format!("cannot read the masters file: {error}"),
    }
}

fn prefix(value: &OsStr) -> Result<Vec<u8>, String> {
    let bytes = value.as_encoded_bytes();
    check_prefix(bytes).map_err(|error| error.to_string())?;
    Ok(bytes.to_vec())
}
