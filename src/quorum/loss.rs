//! Why a held lock can no longer be relied on.

use std::fmt;

/// Why a lock was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// The lease expired: no extension was requested, or none succeeded in time.
    Expired,
    /// The lease expired because extensions stopped at the maximum hold time.
    HeldTooLong,
    /// Too few masters still have this owner token to form a quorum.
    NotOurs {
        /// How many masters had no key.
        missing: usize,
        /// How many masters had another client's token.
        foreign: usize,
    },
    /// The watchdog died, so the lock can be neither extended nor monitored.
    WatchdogDied,
    /// This process is a fork of the one that acquired.
    Forked,
    /// The database session that held it has ended (PostgreSQL).
    SessionEnded,
    /// The lock was released, or another guard of its owner ended the hold.
    LetGo,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expired => f.write_str("its lease expired"),
            Self::HeldTooLong => f.write_str("the maximum hold time was reached"),
            Self::NotOurs { missing, foreign } => write!(
                f,
                "key missing on {missing} and held by another client on {foreign} of the masters"
            ),
            Self::WatchdogDied => f.write_str("the watchdog that extends it has died"),
            Self::Forked => f.write_str("this process is a fork of the one that acquired it"),
            Self::SessionEnded => f.write_str("the database session that held it has ended"),
            Self::LetGo => f.write_str("it was already released"),
        }
    }
}

impl std::error::Error for Loss {}
