//! The state and the messages that callers share with the engine thread. Any thread may run this.

mod advisory;
mod claim;
mod core;
pub(super) mod external;
#[cfg(feature = "testing")]
mod held_locks;
mod late_records;
mod lock_state;
mod mailbox;
mod message;
mod queue;
mod reports;
mod request;
mod settings;

pub(crate) use self::core::Core;
pub(super) use self::core::NOMINAL_TTL;
pub(super) use advisory::Advisory;
pub use advisory::DisabledFeature;
pub(super) use claim::Claim;
pub use external::{Confirmation, Recollection, Ruling};
pub(super) use lock_state::LockFactory;
pub(crate) use lock_state::LockState;
pub(crate) use mailbox::Mailbox;
pub(crate) use message::{Lookup, RepairReport, Trust};
pub(super) use message::{Message, Query};
pub(super) use queue::{Ahead, Obstacle, QueueEntry};
pub use reports::{Attempts, Diagnosis, Membership, PendingCleanup, WakeUps};
pub(super) use request::{
    Acquire, AttemptResult, Entry, Extend, Extended, QueueUpdate, Refusal, Release, Request,
};
pub(crate) use request::{AcquireRequest, Report};
pub(crate) use settings::Settings;

use crate::quorum::Moment;
use crate::sys::clock;

/// Runs `future` at most until `deadline`.
pub(super) async fn until<F: Future>(deadline: Moment, future: F) -> Option<F::Output> {
    if deadline == Moment::MAX {
        return Some(future.await);
    }
    let limit = clock::now().until(deadline);
    tokio::time::timeout(limit, future).await.ok()
}
