//! What the simulation does to an in-memory master, and reads from it.

use super::super::Script;
use super::super::commands::queue;
use super::process::server_time;
use super::store::Store;
use super::{Memory, Mode, Next};
use crate::master::queue_of;
use crate::quorum::{RESERVED_PREFIX, RunId, ServerTime};
use std::sync::Arc;

/// A master's data at some moment.
#[derive(Clone)]
pub(crate) struct Snapshot(Store);

impl Snapshot {
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.0.has(key)
    }
}

impl PartialEq for Snapshot {
    fn eq(&self, other: &Self) -> bool {
        self.0.has_same_data(&other.0)
    }
}

/// Intercepts a master's commands, so that the simulation can add replication and Cluster behaviour.
pub(crate) trait Front: Send + Sync {
    /// Returns the encoded reply; `run` executes the command on the master itself. `None` blocks the
    /// connection until [`Memory::retry_blocked`].
    fn answer(&self, session: u64, words: &[Vec<u8>], run: &dyn Fn() -> Vec<u8>)
    -> Option<Vec<u8>>;
}

impl Memory {
    pub(crate) fn snapshot(&self) -> Snapshot {
        let store = &mut self.lock().store;
        store.advance((self.clock)());
        Snapshot(store.clone())
    }

    /// Replaces the data of a running process, as replication does.
    pub(crate) fn restore(&self, snapshot: Snapshot) {
        self.lock().store = snapshot.0;
    }

    /// Moves the key that `draw` selects to `target`. Returns how many are left; `None` if there was none.
    pub(crate) fn move_a_key(&self, target: &Self, draw: u64) -> Option<usize> {
        let keys = Vec::from_iter(self.snapshot().0.keys().map(<[u8]>::to_vec));
        let index = draw.checked_rem(keys.len() as u64)?;
        let key = &keys[usize::try_from(index).ok()?];
        self.lock().store.move_to(key, &mut target.lock().store);
        Some(keys.len() - 1)
    }

    pub(crate) fn is_up(&self) -> bool {
        self.lock().mode == Mode::Up
    }

    /// The ID by which a [`Front`] knows the connection that was accepted last.
    pub(crate) fn last_session(&self) -> u64 {
        self.lock().last_session
    }

    pub(crate) fn has_script(&self, hash: &[u8]) -> bool {
        self.lock().process.scripts.contains(hash)
    }

    pub(crate) fn put_behind(&self, front: Arc<dyn Front>) {
        self.lock().front = Some(front);
    }

    pub(crate) fn retry_blocked(&self) {
        if self.is_up() {
            self.recover();
        }
    }

    pub(super) fn handle_behind_front(&self, session: u64, words: &[Vec<u8>]) -> Next {
        let front = self.lock().front.clone();
        let run = || self.lock().reply(self, session, words);
        let Some(reply) = front.and_then(|front| front.answer(session, words, &run)) else {
            return Next::Wait;
        };
        self.lock().send(session, reply);
        Next::Read
    }

    /// Ends the process. The next one starts from `snapshot`, or empty.
    pub(crate) fn crash(&self, snapshot: Option<Snapshot>) {
        self.fail();
        let (mut state, now) = (self.lock(), (self.clock)());
        state.store = snapshot.map_or_else(|| Store::new(now), |snapshot| snapshot.0);
        // Change the `run_id` now, so that the restart marker does not look valid while it is down.
        state.process.restart(now);
    }

    /// Starts a new process after a [`crash`](Self::crash).
    pub(crate) fn start(&self) {
        self.lock().process.restart((self.clock)());
        self.lock().store.has_deleted = false;
        self.lock().store.flushes = 0;
        self.lock().store.evictions = 0;
        self.recover();
    }

    /// Gives the subscribers of `replicas` what was published here since the previous call.
    pub(crate) fn forward_messages<'a>(&self, replicas: impl Iterator<Item = &'a Self>) {
        let messages = std::mem::take(&mut self.lock().published);
        if messages.is_empty() {
            return;
        }

        for replica in replicas {
            for (channel, text) in &messages {
                replica.lock().publish(channel, text);
            }
        }
    }

    /// Acts like an ACL without the floors of fencing counters.
    pub(crate) fn forbid_floors(&self) {
        self.lock().process.allows_floors = false;
    }

    /// Gives it a memory limit with this `maxmemory-policy`.
    pub(crate) fn evict_by(&self, policy: &'static str) {
        self.lock().process.eviction_policy = Some(policy);
    }

    /// Evicts and returns the keys that its policy allows and `is_chosen` accepts. That is also told
    /// whether a key has an expiry.
    pub(crate) fn fill(&self, mut is_chosen: impl FnMut(&[u8], bool) -> bool) -> Vec<Vec<u8>> {
        let state = &mut *self.lock();
        let (store, policy) = (&mut state.store, state.process.eviction_policy);
        store.advance((self.clock)());

        let may_evict = |key: &&[u8]| {
            policy.is_some_and(|policy| policy.starts_with("allkeys") || store.ms_left(key) >= 0)
        };
        let keys = store
            .keys()
            .filter(may_evict)
            .filter(|key| is_chosen(key, store.ms_left(key) >= 0));
        let keys = Vec::from_iter(keys.map(<[u8]>::to_vec));
        for key in &keys {
            store.expire_now(key);
            store.evictions += 1;
        }
        keys
    }

    /// The field `key` of the hash `ledger`.
    pub(crate) fn listed(&self, ledger: &[u8], key: &[u8]) -> Option<String> {
        let store = &self.lock().store;
        String::from_utf8(store.field(ledger, key).ok()??.to_vec()).ok()
    }

    pub(crate) fn run_id(&self) -> RunId {
        self.lock().process.facts((self.clock)()).run_id
    }

    /// The string under `key`, and for how many milliseconds of this master's clock it stays.
    pub(crate) fn string(&self, key: &[u8]) -> Option<(Vec<u8>, i64)> {
        let store = &mut self.lock().store;
        store.advance((self.clock)());
        Some((store.get(key).ok()??.to_vec(), store.ms_left(key)))
    }

    /// The time by which its readers expire.
    pub(crate) fn server_time(&self) -> ServerTime {
        server_time((self.clock)())
    }

    /// The strings under all keys that are not reserved.
    pub(crate) fn locks(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let store = &mut self.lock().store;
        store.advance((self.clock)());
        let keys = store.keys().filter(|key| !key.starts_with(RESERVED_PREFIX));
        keys.filter_map(|key| Some((key.to_vec(), store.get(key).ok()??.to_vec())))
            .collect()
    }

    /// The keys in whose stored queue the handle with this ID is behind another one.
    pub(crate) fn queues_with_others_before(&self, handle: &str) -> Vec<Vec<u8>> {
        let (store, prefix) = (&self.lock().store, queue_of(b""));
        let is_behind = |key: &&[u8]| {
            let mut waiters = queue::waiters_in(store.get(key).ok().flatten().unwrap_or_default());
            waiters.any(|id| !id.starts_with(handle)) && waiters.any(|id| id.starts_with(handle))
        };
        let queues = store.keys_under(&prefix).filter(is_behind);
        queues.map(|key| key[prefix.len()..].to_vec()).collect()
    }
}

/// Abbreviates the text of a script for a trace.
pub(crate) fn script_name(text: &[u8]) -> String {
    Script::of(text).map_or_else(|| "?".to_owned(), |(script, _)| format!("{script:?}"))
}
