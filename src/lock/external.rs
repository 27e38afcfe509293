//! Serves Python's `compat`, which sets and deletes its keys through redis-py.

use super::builder::Builder;
use super::guard::Guard;
use super::handle::Redlock;
use crate::engine::{Confirmation, EngineHandle, LockState, Recollection, Relayed, judge_relayed};
use crate::error::Error;
use crate::master::Group;
use crate::master::restart::roll::Roll;
use crate::quorum::{Attendance, Channel, Marker, Trace};
use crate::sys::clock;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A lock on the only master, whose key the caller has set through another connection.
///
/// Its futures fail only if the handle has ended or was built before a fork.
pub struct ExternalLock {
    engine: Arc<EngineHandle>,
    state: Arc<LockState>,
    token: Vec<u8>,
}

#[expect(clippy::missing_errors_doc, reason = "the type states them")]
impl ExternalLock {
    /// Sends nothing. `ttl` is what the key was given; the watchdog needs the handle's default.
    /// The ledger lists it only if `is_listed`, since a bare `DEL` would leave its entry.
    pub fn new(
        redlock: &Redlock,
        (key, token): (&[u8], Vec<u8>),
        ttl: Duration,
        is_watched: bool,
        is_listed: bool,
    ) -> Result<Self, Error> {
        let core = redlock.core();
        Ok(Self {
            state: core.external_lock(key, &token, ttl, is_watched, is_listed)?,
            engine: Arc::clone(redlock.engine()),
            token,
        })
    }

    /// Says whether the grant counts. If it may, the handle answers for the lock in roll calls.
    ///
    /// # Cancel safety
    /// Once the future has been polled, the request is carried out.
    pub async fn confirm(&self) -> Result<Confirmation, Error> {
        let (lock, token) = (Arc::clone(&self.state), self.token.clone());
        self.state.core.confirm_external(lock, token).await
    }

    /// Replaces [`confirm`](Self::confirm) for a caller that has seen no change since the last one.
    pub fn track(&self) {
        self.state.track();
    }

    /// Starts the watchdog of a confirmed lock.
    pub fn watch(&self) -> Guard {
        self.state.activate();
        Guard::new(Arc::clone(&self.engine), Arc::clone(&self.state))
    }

    /// Tells the handle that the key's TTL has changed. If that fails, an entry keeps its deadline.
    ///
    /// # Cancel safety
    /// Once the future has been polled, the request is carried out.
    pub async fn follow(&self) -> Result<(), Error> {
        let followed = self.state.core.follow_external(Arc::clone(&self.state));
        followed.await.map(drop)
    }

    /// Keeps the ledger from listing the lock again. Returns whether this object may have entered it.
    pub fn stop_listing(&self) -> bool {
        !self.state.core.is_forked() && self.state.stop_listing()
    }

    /// Removes the token's entry from the ledger. If that fails, the entry is left to expire.
    ///
    /// # Cancel safety
    /// Once the future has been polled, the request is carried out.
    pub async fn unlist(&self) -> Result<(), Error> {
        let unlisted = self.state.core.unlist_external(Arc::clone(&self.state));
        unlisted.await.map(drop)
    }

    /// Whether a lock that has just ended without its key would have got that back after a flush.
    ///
    /// # Cancel safety
    /// Once the future has been polled, the request is carried out.
    pub async fn was_only_flushed(&self) -> Result<bool, Error> {
        let (lock, now) = (Arc::clone(&self.state), clock::now());
        let was_held = !self.state.core.is_forked() && lock.was_held_until(now);
        Ok(was_held && self.state.core.was_only_flushed(lock, now).await?)
    }

    /// Tells the handle that nobody relies on the lock any more.
    pub fn end(&self) {
        if !self.state.core.is_forked() {
            self.state.end_external();
        }
    }
}

impl fmt::Debug for ExternalLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalLock").finish_non_exhaustive()
    }
}

impl Drop for ExternalLock {
    fn drop(&mut self) {
        if !self.state.core.is_forked() {
            self.state.abandon_external();
        }
    }
}

impl Builder {
    /// Stands in for [`ExternalLock::confirm`], where no handle can judge the server.
    ///
    /// The `replies` are `INFO all`, the two parts of `TIME`, and the values of `quorumlock:member`,
    /// `:lineage` and `:cause`. A missing key is an empty text, and a forbidden one is `None`. The
    /// caller must store the result's records atomically, or read again if the marker has changed.
    /// `attendance` is its count of [`roll_call_names`](Self::roll_call_names) for that marker.
    ///
    /// # Errors
    /// If the replies do not show the server's process and its time.
    #[doc(hidden)]
    pub fn judge(
        &self,
        replies: [Option<&str>; 6],
        attendance: Attendance,
        earlier: Option<Recollection>,
    ) -> Result<Relayed, Error> {
        judge_relayed(replies, attendance, earlier, |recorded| {
            self.sole_editor(recorded)
        })
        .map_err(|fault| Error::configuration(fault.to_string()))
    }

    /// What to count if `marker` is that of a roll call in this `database`: the subscribers who are
    /// present, those who have answered, and then the hashes of the traces of detached locks.
    #[doc(hidden)]
    pub fn roll_call_names(
        &self,
        database: i64,
        marker: &str,
    ) -> Option<([String; 2], Vec<String>)> {
        let marker = Marker::parse(marker.as_bytes())
            .ok()
            .filter(Marker::is_roll_call)?;
        let config = self.sole_editor(Some(marker.max_ttl)).config();
        let roll = Roll::of(database, &Group::default());
        let channels = [Channel::Roll, Channel::Marker(marker.since)].map(|it| roll.name_of(it));
        Some((
            channels,
            roll.hashes_of(Trace::Detached, marker.since, &config),
        ))
    }
}
