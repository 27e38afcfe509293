//! What a handle does about masters that may have lost their memory, and admitting one by hand (R25).
//!
//! What is decided of a master is the admission's (floor 0) to decide; see `docs/restarts.md`.

use super::handle::{NOMINAL_TTL, Redlock};
use crate::answer::{Answer, MasterAnswer};
use crate::engine::Membership;
use crate::error::{Error, ErrorKind};
use crate::master::Keys;
use crate::quorum::{Members, RestartPolicy};

/// What a handle does about masters that restarted and may have forgotten locks.
///
/// A master that forgot would give its vote twice. All clients of a deployment should say the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Restarts {
    /// Keeps such a master out until the longest TTL has passed; nothing is asked per lock.
    ///
    /// A deployment in which no master was ever admitted is new, and used at once, if all are
    /// there.
    #[default]
    Guarded,
    /// As `Guarded`, but no deployment is ever taken for a new one.
    ///
    /// It is used once its servers have been running for the longest TTL, or after
    /// [`admit_masters`](Redlock::admit_masters). For masters that may all be emptied at once.
    Strict,
    /// As `Guarded`, and each grant is followed by a look at the master's marker.
    ///
    /// It sees a master that was flushed, or replaced, without a connection breaking. It costs
    /// each acquisition a second command in the same write.
    Watchful,
    /// Reads what the others write of the masters, and writes nothing: for a handle that acquires
    /// nothing.
    ///
    /// Whoever only looks then decides nothing for the others, the longest TTL of a new deployment
    /// least of all. A master that nobody has admitted yet stays so.
    ReadOnly,
    /// Asks nothing: for masters that forget nothing (`appendfsync always`).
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
    /// How each master stands after restarts, in the order of the list.
    ///
    /// As last seen; `Unwatched` everywhere if the handle looks at no restarts.
    pub fn memberships(&self) -> Vec<Membership> {
        self.core().memberships()
    }

    /// Admits these masters by hand, by their place in the list from zero; all that are connected
    /// if none is named.
    ///
    /// It says: I know that this server forgot no lock that may still be held. That is true at
    /// its birth, and of one that is new in the list; not of one that was just restored. The
    /// longest TTL of this handle becomes the master's. `Granted` means admitted; a master that
    /// was not named is `Unanswered`.
    ///
    /// # Errors
    /// - [`ErrorKind::Unreachable`]: a named master, or every one, could not be admitted; the
    ///   others were.
    /// - [`ErrorKind::BadConfiguration`]: a place that is not in the list.
    /// - [`ErrorKind::Closed`]: in a fork of the process that built the handle.
    ///
    /// # Cancel safety
    /// A dropped future may have admitted some of them.
    pub async fn admit_masters(&self, which: &[usize]) -> Result<Vec<MasterAnswer>, Error> {
        let core = self.core();
        if which.iter().any(|place| *place >= core.addresses.len()) {
            let count = core.addresses.len();
            let text = format!("there are {count} masters, and one beyond them was named");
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
