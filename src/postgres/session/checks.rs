//! Statements that a hardened or managed server may refuse, and that a handle can do without.
//!
//! Invariants:
//! 1. Only a [refusal](is_refusal) switches a check off. Any other error is returned, since going on
//!    without the answer could skip a quarantine.
//! 2. A check that is off is not sent again, since the server would log each try, and has one notice.

use crate::master::Fault;
use crate::postgres::fault::{describe, from_postgres};
use crate::sys::lock;
use std::sync::Mutex;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Promotion,
    Crash,
    FlushedStamp,
    Stamp,
    RoleLimit,
    DatabaseLimit,
    Plpgsql,
}

impl Check {
    /// What a handle loses without it.
    fn consequence(self) -> &'static str {
        match self {
            Self::Promotion => {
                "a promotion without a restart starts no quarantine, and can give two holders"
            }
            Self::Crash => {
                "a crash recovery can give two holders; hint: grant this role pg_monitor"
            }
            Self::FlushedStamp => {
                "a failover just after a grant or a heartbeat can give two holders, \
                 unless every client's role has pg_monitor"
            }
            Self::Stamp => {
                "a failover can give two holders, unless every client's role has pg_monitor"
            }
            Self::RoleLimit => "the role's connection limit is ignored",
            Self::DatabaseLimit => "the database's connection limit is ignored",
            Self::Plpgsql => "commits do not use PL/pgSQL",
        }
    }
}

/// The checks of one handle that are off, each with the server's refusal.
#[derive(Default)]
pub(crate) struct Checks(Mutex<Vec<(Check, String)>>);

impl Checks {
    /// Runs the `statement` of `check`. Returns `None` if that is off, or is refused now.
    pub(super) async fn run<T>(
        &self,
        check: Check,
        statement: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Fault> {
        if lock(&self.0).iter().any(|(off, _)| *off == check) {
            return Ok(None);
        }

        match statement.await {
            Ok(reply) => Ok(Some(reply)),
            Err(error) if is_refusal(&error) => {
                let mut refused = lock(&self.0);
                if refused.iter().all(|(off, _)| *off != check) {
                    refused.push((check, describe(&error)));
                }
                Ok(None)
            }
            Err(error) => Err(from_postgres(error)),
        }
    }

    /// A notice for each check that is off. Its text never changes, so telemetry gives it once.
    pub(in crate::postgres) fn notices(&self, address: &str) -> Vec<String> {
        let notice = |(check, refusal): &(Check, String)| {
            let consequence = check.consequence();
            format!("{address} refused a statement ({refusal}), so {consequence}")
        };
        lock(&self.0).iter().map(notice).collect()
    }
}

/// Whether `error` means "not supported" or "not permitted".
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(
            &SqlState::FEATURE_NOT_SUPPORTED
                | &SqlState::INSUFFICIENT_PRIVILEGE
                | &SqlState::UNDEFINED_FUNCTION
        )
    )
}
