//! Configuration as people write it: master lists, URLs, durations, TLS and credentials.
//!
//! The command reads its settings with these parsers, so a program that uses them accepts the same
//! spellings.
//!
//! ```
//! use quorumlock::config::MasterList;
//!
//! let masters: MasterList = "redis://a:6379 'redis://b:6379'; c:6379".parse()?;
//! assert_eq!(masters.urls(), ["redis://a:6379", "redis://b:6379", "redis://c:6379"]);
//! let builder = quorumlock::Redlock::builder().masters(masters);
//!
//! // Two unset variables must not turn three masters into one.
//! assert!("redis://a:6379,,".parse::<MasterList>().is_err());
//! # Ok::<(), quorumlock::config::ConfigError>(())
//! ```
//!
//! Invariants:
//! 1. An ordinary spelling gives the same result as the clean one. An ambiguous one is refused,
//!    before any connection, with its cause and remedy.
//! 2. Errors do not quote URLs: any part of a malformed one may belong to a password.

pub(crate) mod credentials;
#[cfg(feature = "durations")]
mod duration;
pub(crate) mod features;
pub(crate) mod fingerprint;
pub(crate) mod group;
mod list;
mod other_clients;
pub(crate) mod text;
mod tls;
pub(crate) mod url;
#[cfg(feature = "tls")]
pub(crate) mod verifier;

pub use crate::quorum::{MAX_KEY_BYTES, MAX_SET_BYTES, MAX_SET_SIZE};
pub use credentials::{Credentials, CredentialsRequest};
#[cfg(feature = "durations")]
pub use duration::parse_duration;
pub(crate) use fingerprint::Fingerprint;
pub use group::Topology;
pub use list::MasterList;
pub use text::MAX_FILE_BYTES;
pub(crate) use text::{read_file, unquote};
pub use tls::Tls;
pub(crate) use tls::{
    INVALID_PEER, explain_tls_alert, explain_tls_error, is_out_of_date, without_verifier_prefix,
};

use std::fmt;

/// Why a setting was refused, and how to fix it. Converts into [`Error`](crate::Error).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    message: String,
    line: Option<usize>,
}

impl ConfigError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            line: None,
        }
    }

    /// The line of a master list that the error is about, counted from 1.
    pub fn line(&self) -> Option<usize> {
        self.line
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ConfigError {}
