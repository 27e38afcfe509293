//! An *external* lock is one whose key the caller sets and deletes through its own connection, as
//! Python's `compat` does. These are its state, and the answers to whether its grant counts.

use super::{Claim, Core, LockState, Request};
use crate::error::Error;
use crate::master::{Fault, Keys, primitive_for};
use crate::quorum::{Hold, Kind, Moment, Process, Remembered, Token};
use crate::sys::{clock, lock};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

/// What becomes of a key that the caller has set.
#[derive(Clone, Debug)]
pub enum Ruling {
    /// The grant counts.
    Granted,
    /// The server is in a roll call, which ends after this time.
    RollCall(Duration, Fault),
    /// The server may not grant, as in a quarantine.
    Refused(Fault),
    /// The key must not have the watchdog's TTL, since no ledger would make up for an eviction.
    Evictable,
    /// The server has the key, but the handle cannot tell whether it may grant.
    Unjudged(Fault),
    /// The key has expired, or the handle has reached another server or database.
    Missing,
    /// The handle has got no answer.
    Failed(Fault),
}

/// What a caller knows of its server. That outlasts a handle, as after a change of password.
#[derive(Clone, Copy, Debug)]
pub struct Recollection {
    pub(in crate::engine) remembered: Remembered,
    pub(in crate::engine) process: Process,
}

/// The result of [`ExternalLock::confirm`](crate::__private::ExternalLock::confirm).
#[derive(Clone, Debug)]
pub struct Confirmation {
    /// What becomes of the key.
    pub ruling: Ruling,
    /// For a grant, the marker's text.
    pub marker: String,
    /// For a grant, what the handle knows of the server.
    pub recollection: Option<Recollection>,
    /// Whether the handle keeps a ledger there, which only a confirmation enters a lock in.
    pub has_ledger: bool,
    /// Whether the server can evict that too, which only a confirmation notices.
    pub is_ledger_evictable: bool,
}

impl Core {
    /// The state of a key that has just been set for `ttl`. No name or token is refused, since the
    /// server has accepted them.
    pub(crate) fn external_lock(
        self: &Arc<Self>,
        key: &[u8],
        token: &[u8],
        ttl: Duration,
        is_watched: bool,
        is_listed: bool,
    ) -> Result<Arc<LockState>, Error> {
        let (keys, kind) = (Keys::One(key.into()), Kind::Exclusive);
        let is_text = str::from_utf8(token).is_ok();
        let token = Token::from_text(&String::from_utf8_lossy(token));
        let lease = self.lease(self.ttl(None))?;

        let primitive = primitive_for(kind, &keys, false);
        let claim = Claim::new(kind, primitive, keys.clone(), token, lease.ttl_ms());
        claim.written.insert(0);
        claim.granted.insert(0);
        claim.is_unlisted.store(!is_listed, Relaxed);

        // The watchdog's validity is assumed only until the confirmation has extended the key.
        let now = clock::now();
        let valid_until = match is_watched {
            true => lease.valid_until(now),
            false => now.plus(ttl),
        };
        let hold = Hold::begin(lease, valid_until, is_watched, None, now);
        let lock = LockState::new(self, keys, claim, hold, now);

        // The handle could not write that token, nor a key without an expiry.
        if !is_text || valid_until == Moment::MAX {
            lock.forbid_put_back();
        }
        Ok(Arc::new(lock))
    }
}

impl LockState {
    pub(crate) fn is_watched(&self) -> bool {
        self.update(|hold| hold.is_watched())
    }

    /// Unlike [`loss`](Self::loss), this takes no expiry for one.
    pub(in crate::engine) fn was_lost_by_watchdog(&self) -> bool {
        self.update(|hold| hold.loss().is_some())
    }

    /// Has the handle object if the master loses this lock. Most end long before their first check,
    /// so only the first since the engine has looked wakes its thread.
    pub(crate) fn track(self: &Arc<Self>) {
        let mut untracked = lock(&self.core.untracked);
        untracked.push((clock::now(), Arc::downgrade(self)));
        if untracked.len() == 1 {
            self.core.send(Request::Wake);
        }
    }

    /// Moves the end of an external lock's validity, in either direction. The watchdog decides that
    /// for its own locks, until it has lost them.
    pub(in crate::engine) fn expire_at(&self, end: Moment) {
        self.update(|hold| {
            let loss = hold.loss();
            if !hold.is_ended() && (!hold.is_watched() || loss.is_some()) {
                *hold = Hold::begin(*hold.lease(), end, false, None, end);
                loss.into_iter().for_each(|loss| hold.lose(loss));
            }
        });
    }

    /// Ends an external lock without a request, because its caller deletes the key.
    pub(crate) fn end_external(self: &Arc<Self>) {
        if self.is_watched() {
            return self.end_quietly();
        }

        self.update(Hold::end);
        if !self.core.is_lingering.load(SeqCst) {
            self.core.send(Request::Wake);
        }
    }

    /// Keeps the ledger from listing it again. Returns whether it may have an entry or a heartbeat.
    pub(crate) fn stop_listing(&self) -> bool {
        let claim = &self.claim;
        let is_listed = !claim.is_unlisted.swap(true, Relaxed) && !claim.listed.get().is_empty();
        is_listed || claim.has_heartbeat.load(Relaxed)
    }

    /// Its caller may still be at work, or may have handed it on. The handle goes on objecting, but
    /// not for hours, since it would never learn of a release. For that reason it puts no key back.
    pub(crate) fn abandon_external(self: &Arc<Self>) {
        let now = clock::now();
        if self.is_relied_on(now) && !self.is_watched() {
            self.forbid_put_back();
            let limit = now.plus(self.core.settings.admission.max_ttl);
            self.expire_at(self.valid_until().min(limit));
            self.core.send(Request::Retain(Arc::clone(self)));
        }
    }
}
