//! The restart policy, and manual admission of masters (R25).
//!
//! [`Admission`](crate::quorum::Admission) makes the decisions; see `docs/restarts.md`.

use super::handle::{NOMINAL_TTL, Redlock};
use crate::answer::{Answer, MasterAnswer};
use crate::engine::Membership;
use crate::error::{Error, ErrorKind};
use crate::master::Keys;
use crate::quorum::{Members, RestartPolicy};

/// How a handle treats masters that restarted and may have lost their locks.
///
/// Such a master could grant a lock that is still held. All clients of a deployment should use the
/// same policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Restarts {
    /// Quarantines a restarted master for the maximum TTL. This adds no command per lock.
    ///
    /// A new deployment, in which no master was ever admitted, is usable at once if all masters are
    /// reachable.
    #[default]
    Guarded,
    /// As `Guarded`, but without the exception for new deployments.
    ///
    /// Masters vote once their uptime exceeds the maximum TTL, or after
    /// [`admit_masters`](Redlock::admit_masters). Use it if all masters can lose their data
    /// together.
    Strict,
    /// As `Guarded`, and also checks the master's restart marker after each grant.
    ///
    /// This detects a master that was flushed or replaced while its connection stayed open. It adds
    /// one pipelined command per acquisition.
    Watchful,
    /// Reads restart markers but never writes them; for a handle that only inspects.
    ///
    /// Such a handle admits no master, so it cannot fix the maximum TTL of a new deployment.
    ReadOnly,
    /// Disables restart detection; for masters that persist every write (`appendfsync always`).
    Off,
}

impl Restarts {
    pub(super) fn policy(self) -> RestartPolicy {
        match self {
            Self::Guarded | Self::Watchful => RestartPolicy::Usual,
            Self::Strict => RestartPolicy::Strict,
            Self::ReadOnly => RestartPolicy::ReadOnly,
            Self::Off => RestartPolicy::Off,
        }
    }
}

impl Redlock {
    /// Returns each master's last known admission state, in list order.
    ///
    /// With [`Restarts::Off`], every master is `Unwatched`.
    pub fn memberships(&self) -> Vec<Membership> {
        self.core().memberships()
    }

    /// Admits the masters with these zero-based indices without a quarantine; all connected ones if
    /// `which` is empty.
    ///
    /// The caller asserts that these servers have lost no lock that may still be held. That is true
    /// in a new deployment and for a newly added master, but not for one just restored from a
    /// backup. The masters record this handle's maximum TTL. `Granted` means admitted; masters that
    /// were not selected are `Unanswered`.
    ///
    /// # Errors
    /// - [`ErrorKind::Unreachable`]: a selected master could not be admitted (the others were), or
    ///   none could.
    /// - [`ErrorKind::BadConfiguration`]: an index is out of range.
    /// - [`ErrorKind::Closed`]: called in a fork of the process that built the handle.
    ///
    /// # Cancel safety
    /// A dropped future may have admitted some of them.
    pub async fn admit_masters(&self, which: &[usize]) -> Result<Vec<MasterAnswer>, Error> {
        let core = self.core();
        if which.iter().any(|index| *index >= core.addresses.len()) {
            let count = core.addresses.len();
            let text = format!("master index out of range: there are {count} masters");
            return Err(Error::configuration(text));
        }
        let named: Members = which.iter().copied().collect();
        let asked = if named.is_empty() {
            core.all_masters()
        } else {
            named
        };
        let (timeout, connect_timeout) = (
            core.settings.terms.timeout_for(NOMINAL_TTL),
            core.settings.connect_timeout,
        );
        let answers = core
            .call(async move |engine| {
                engine.settled(connect_timeout).await;
                engine.admit(asked, timeout).await
            })
            .await?;
        let admitted = answers
            .iter()
            .filter(|answer| matches!(answer, Answer::Granted))
            .count();
        let answers = core.label(answers);
        let wanted = if named.is_empty() { 1 } else { named.len() };
        if admitted >= wanted {
            return Ok(answers);
        }
        let of = Keys::of(Vec::new());
        Err(Error::of_masters(ErrorKind::Unreachable, &of, answers))
    }
}
