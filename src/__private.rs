//! What the command and the Python package share with the library.
//!
//! This is no part of the public API, and may change in any release. So the command depends on the
//! library's exact version.

pub use crate::config::text::{check_prefix, unquote};
pub use crate::engine::{Confirmation, Recollection, Relayed, Ruling};
pub use crate::error::retry_after;
pub use crate::lock::ExternalLock;
#[cfg(feature = "durations")]
pub use crate::lock::settings;
pub use crate::master::commands::entry::Removed;
pub use crate::master::commands::ledger::LEDGER_ACL;
pub use crate::master::restart::roll::ROLL_ACL;
pub use crate::master::{Reason, Text, keyspace, layout};
#[cfg(feature = "postgres")]
pub use crate::postgres::front_ends::*;
#[cfg(feature = "postgres")]
pub use crate::postgres::listing::{ListedLock, Listing, list_locks};
pub use crate::quorum::eviction::{Eviction, MemoryPolicy};
pub use crate::quorum::{JobHistory, Skip};
pub use crate::telemetry::{categories_warning, samples};

use crate::quorum::wait::quarantine::EarlyFailure;
use crate::quorum::{Moment, ServerTime};
use std::time::Duration;

/// Makes a handle ignore the ledger. That is for one that takes no locks, or whose locks other code may
/// release with a bare `DEL`, which would leave their entries.
pub fn without_ledger(mut builder: crate::Builder) -> crate::Builder {
    builder.keeps_ledger = false;
    builder
}

/// Makes a handle that only maintains the masters, and leaves their memory to the locks.
pub fn for_maintenance(mut builder: crate::Builder) -> crate::Builder {
    builder.takes_locks = false;
    without_ledger(builder)
}

/// Makes a handle for [`ExternalLock`]s. It does without a ledger that the ACL forbids, and takes a
/// flush beside replicas for no failover.
pub fn for_external_locks(mut builder: crate::Builder) -> crate::Builder {
    builder.is_external = true;
    builder
}

/// Makes a request use all of its wait, even if a quarantine will outlast that.
pub fn without_early_failure(mut lock: crate::any::Lock) -> crate::any::Lock {
    match &mut lock {
        crate::any::Lock::Redlock(lock) => lock.may_fail_early = false,
        #[cfg(feature = "postgres")]
        crate::any::Lock::Postgres(lock) => lock.forbid_early_failure(),
    }
    lock
}

/// Keeps drops from blocking after `close`. In Python, they would stop every thread.
pub fn never_block_drops(locks: &crate::any::Locks) {
    match locks {
        crate::any::Locks::Redlock(redlock) => redlock.core().drop_wait.use_up(),
        #[cfg(feature = "postgres")]
        crate::any::Locks::Postgres(locks) => locks.never_block_drops(),
    }
}

/// What is left of the quarantine, if that is the `fault`.
pub fn quarantine_left(fault: &crate::Fault) -> Option<Duration> {
    Some(crate::sys::clock::now().until(fault.quarantine_end?))
}

/// For a caller that makes its own attempts: whether to end a `wait` of which `waited` has passed and
/// `left` remains, because a quarantine goes on for `quarantine`.
pub fn should_fail_early(
    wait: Duration,
    waited: Duration,
    left: Duration,
    quarantine: Duration,
) -> bool {
    let now = Moment::ZERO.plus(waited);
    let due = EarlyFailure::of(wait, Moment::ZERO).due(Some(now.plus(quarantine)), now.plus(left));
    due.is_some_and(|due| due <= now)
}

/// How long a lock has been held, once that is a whole TTL.
pub fn age_past_ttl(guard: &crate::any::Guard) -> Option<Duration> {
    let now = crate::sys::clock::now();
    let age = match guard {
        crate::any::Guard::Redlock(guard) => guard.state().trace.age_past_ttl(now),
        #[cfg(feature = "postgres")]
        crate::any::Guard::Postgres(guard) => guard.trace().age_past_ttl(now),
    };
    age.filter(|_| guard.is_held())
}

/// Turns the lock's watchdog on or off, and extends the lock once by its TTL.
///
/// The guard then tells whether the lock is lost. If the servers do not answer, its validity stays.
///
/// # Cancel safety
/// Once the future has been polled, both steps take effect even if it is dropped.
pub async fn renew(guard: &crate::any::Guard, watchdog: bool, max_hold: Option<Duration>) {
    match guard {
        crate::any::Guard::Redlock(guard) => guard.renew(watchdog, max_hold).await,
        #[cfg(feature = "postgres")]
        crate::any::Guard::Postgres(guard) => guard.renew(watchdog, max_hold).await,
    }
}

/// Reads what is stored about the job whose period this request has just checked.
///
/// # Errors
/// No quorum has answered.
///
/// # Cancel safety
/// Cancel safe.
pub async fn job_history(lock: &crate::any::Lock) -> Result<JobHistory, crate::Error> {
    match lock {
        crate::any::Lock::Redlock(lock) => lock.job_history().await,
        #[cfg(feature = "postgres")]
        crate::any::Lock::Postgres(lock) => lock.job_history().await,
    }
}

/// Stores a time as that job's last start, unless a later one is stored. Pass the `guard` if it is held.
///
/// # Errors
/// No quorum has confirmed it.
///
/// # Cancel safety
/// If the future is dropped, the time may still be stored.
pub async fn store_job_start(
    lock: &crate::any::Lock,
    guard: Option<&crate::any::Guard>,
    since_1970: Duration,
) -> Result<(), crate::Error> {
    let time = ServerTime::ZERO.plus(since_1970);
    match (lock, guard) {
        (crate::any::Lock::Redlock(lock), _) => lock.store_job_start(time).await,
        #[cfg(feature = "postgres")]
        (_, Some(crate::any::Guard::Postgres(guard))) => guard.store_job_start(time).await,
        #[cfg(feature = "postgres")]
        (crate::any::Lock::Postgres(lock), _) => lock.store_job_start(time).await,
    }
}

/// As [`Redlock::repair_masters`](crate::Redlock::repair_masters), and calls `before_waiting` unless
/// it fails without waiting for any quarantine.
///
/// # Errors
/// As for `repair_masters`.
///
/// # Cancel safety
/// As for `repair_masters`.
pub async fn repair_masters(
    redlock: &crate::Redlock,
    accept_loss: bool,
    before_waiting: impl FnOnce(),
) -> Result<Vec<crate::MasterAnswer>, crate::Error> {
    redlock.repair(accept_loss, before_waiting).await
}
