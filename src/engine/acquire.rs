//! The caller's side of one acquisition attempt.
//!
//! Invariant: an attempt is rolled back unless its caller receives the lock (R9). The engine does
//! that after a refusal, and [`RollbackOnDrop`] when the caller's future is dropped.

use super::client::Acquire;
use super::request::Request;
use super::{Claim, Core, LockState};
use crate::answer::{Answer, answers};
use crate::error::{Error, ErrorKind};
use crate::master::{Key, Keys, primitive_for};
use crate::quorum::waiter::Refused;
use crate::quorum::{AcquireOutcome, Fanout, Lease, Members, Moment, Tally, Vote};
use crate::telemetry::Votes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How many attempts a handle has made, and how they ended.
///
/// The remainder were denied by a quorum, or failed because masters were down or too slow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempts {
    /// All finished attempts.
    pub made: u64,
    /// Attempts that acquired the lock.
    pub granted: u64,
    /// Attempts that were denied by the one master that was probed first.
    pub refused_by_one: u64,
    /// Attempts that some masters granted, but not a quorum.
    pub split: u64,
    /// Waits that were still blocked by a lock of this same handle after one TTL.
    ///
    /// A task may be waiting for itself; an [owner](crate::Redlock::owner) makes locks reentrant.
    pub behind_own: u64,
}

/// The parameters of one attempt, and of the lock that it may yield.
#[derive(Clone, Debug)]
pub(crate) struct AcquireRequest {
    /// The names in the caller's order.
    pub(crate) resources: Keys,
    /// The prefixed names, sorted.
    pub(crate) keys: Keys,
    pub(crate) fenced: bool,
    pub(crate) shared: bool,
    /// Set if the key is a slot of a semaphore.
    pub(crate) slot: Option<usize>,
    pub(crate) lease: Lease,
    pub(crate) min_validity: Duration,
    pub(crate) watchdog: bool,
    pub(crate) max_hold: Option<Duration>,
    /// Set if the holder is recorded, and looked up after a refusal.
    pub(crate) label: Option<Arc<str>>,
    /// The end of the caller's wait.
    pub(crate) deadline: Option<Moment>,
    pub(crate) fanout: Fanout,
    /// After a denial, the attempt does not wait for masters that are much slower than a quorum.
    pub(crate) skips_slow: bool,
}

impl AcquireRequest {
    /// The [`deadline`](Self::deadline), or a moment that never comes.
    pub(crate) fn end(&self) -> Moment {
        self.deadline.unwrap_or(Moment::MAX)
    }
}

/// An attempt that did not yield a lock. Its rollback is queued.
#[derive(Debug)]
pub(crate) struct Refusal {
    /// What a waiter decides by.
    pub(crate) summary: Refused,
    pub(crate) kind: ErrorKind,
    pub(crate) answers: Vec<Answer>,
    /// The masters that denied, each with the conflicting key.
    pub(crate) conflicts: Vec<(usize, Key)>,
    /// The attempt went ahead without a master that was still connecting.
    pub(crate) incomplete: bool,
}

pub(super) type AttemptResult = Result<(Arc<LockState>, Votes), Box<Refusal>>;

impl Core {
    /// Makes one attempt. The caller must release a lock that it returns.
    ///
    /// # Cancel safety
    /// Dropping the future rolls the attempt back.
    pub(crate) async fn attempt(&self, request: &AcquireRequest) -> Result<AttemptResult, Error> {
        let mut token = self.tokens.draw();
        if request.shared {
            token = token.shared();
        }
        let primitive = primitive_for(&request.keys, &token, request.fenced);
        let ttl_ms = request.lease.ttl_ms();
        let claim = Claim::new(primitive, request.keys.clone(), token, ttl_ms);
        let mut rollback = RollbackOnDrop {
            core: self,
            claim: Some(Arc::clone(&claim)),
        };
        let (caller, result) = oneshot::channel();
        self.send(Request::Acquire(Acquire {
            request: request.clone(),
            claim,
            caller,
        }));
        let result = result.await.map_err(|_| Self::failed())?;
        // The validity is checked again, because the caller may have been slow to run (R8).
        if let Ok((lock, votes)) = &result
            && !lock.has_more_than(request.min_validity)
        {
            let refusal = Refusal::too_slow(self.addresses.len(), votes.granted);
            return Ok(Err(Box::new(refusal)));
        }
        rollback.claim = None;
        Ok(result)
    }
}

struct RollbackOnDrop<'a> {
    core: &'a Core,
    claim: Option<Arc<Claim>>,
}

impl Drop for RollbackOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(claim) = self.claim.take().filter(|_| !self.core.is_forked()) {
            claim.end();
            self.core.send(Request::RollBack(claim));
        }
    }
}

impl Refusal {
    fn too_slow(masters: usize, granted: Members) -> Self {
        let mut tally = Tally::new(masters);
        for master in granted.iter() {
            tally.record(master, Vote::Granted);
        }
        Self {
            summary: Refused {
                outcome: AcquireOutcome::TooSlow,
                held: false,
                tally,
                denied_by_probe: false,
                reconnected: false,
                round_time: Duration::ZERO,
                probe: None,
                quorum_at: None,
            },
            kind: ErrorKind::TooSlow,
            answers: answers(&tally, &[], false),
            conflicts: Vec::new(),
            incomplete: false,
        }
    }
}
