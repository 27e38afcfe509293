//! Reads a builder's settings from the variables that the command and the Python package read.
//!
//! Invariant: all three accept and refuse the same values. `tests/environment.json` has the cases.

use super::builder::Builder;
use super::settings::{pair_identity, parse_path, parse_restarts, with_credentials_from};
use crate::config::{ConfigError, MasterList, check_prefix, parse_duration, read_file};
use crate::error::Error;
use std::ffi::OsStr;
use std::time::Duration;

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
                let list = MasterList::from_file(&file)
                    .map_err(|error| invalid("MASTERS_FILE", &bad_masters_file(&error)))?;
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
        let mut tls = std::mem::take(&mut *self.tls);
        if let Some(authorities) = variable("TLS_CA", pem)? {
            tls = tls.authorities(authorities);
        }

        let (certificate, key) = (variable("TLS_CERT", pem)?, variable("TLS_KEY", pem)?);
        let names = "QUORUMLOCK_TLS_CERT and QUORUMLOCK_TLS_KEY";
        let identity = pair_identity(certificate, key, names).map_err(Error::configuration)?;
        if let Some((certificate, key)) = identity {
            tls = tls.identity(certificate, key);
        }
        Ok(self.tls(tls))
    }
}

/// Parses the variable `QUORUMLOCK_{name}`. An empty one counts as unset.
fn variable<T>(name: &str, parse: fn(&OsStr) -> Result<T, String>) -> Result<Option<T>, Error> {
    let value = std::env::var_os(format!("QUORUMLOCK_{name}")).filter(|value| !value.is_empty());
    let parsed = value.as_deref().map(parse).transpose();
    parsed.map_err(|cause| invalid(name, &cause))
}

fn invalid(name: &str, cause: &str) -> Error {
    Error::configuration(format!("QUORUMLOCK_{name}: {cause}"))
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

fn duration(value: &OsStr) -> Result<Duration, String> {
    parse_duration(&value.to_string_lossy()).map_err(|error| error.to_string())
}

fn pem(value: &OsStr) -> Result<String, String> {
    // Quoting this "path" would print a private key.
    if value.to_string_lossy().contains("-----BEGIN") {
        return Err("give the path of a file, not its contents".to_owned());
    }

    let file = parse_path(value);
    read_file(&file).map_err(|error| format!("cannot read {file:?}: {error}"))
}
