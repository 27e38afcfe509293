//! The server: its marker, keys, ledger and traces. Subscriptions are kept with their clients.

use super::super::process::Process;
use super::super::time::server_time;
use super::MAX_CLIENTS;
use quorumlock::quorum::{Marker, MarkerState, Origin};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) now: u8,
    /// The lifetime of a lock, in ticks.
    pub(super) lifetime: u8,
    pub(super) process: Process,
    /// The milliseconds that its clock is past the tick. Each loss adds one, so that markers differ.
    pub(super) millis: u8,
    /// So does each reading for a claim. Otherwise two clients may compute the same marker.
    pub(super) has_distinct_claims: bool,
    pub(super) marker: Option<Marker>,
    pub(super) keys: [Option<Key>; 2],
    pub(super) evicts: bool,
    pub(super) ledger: Option<Ledger>,
    /// How many ledgers it has had.
    ledgers: u8,
    /// A trace lasts an hour or more, and so for the whole search.
    pub(super) has_detached_trace: bool,
    pub(super) has_unsubscribed_trace: bool,
}

/// Names a client's lock on the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Token {
    pub(super) client: usize,
    pub(super) resource: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key {
    token: Token,
    until: u8,
    /// Its grant has not counted, and a running client is about to delete it.
    pub(super) is_rolling_back: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Ledger {
    pub(super) id: u8,
    pub(super) created: u8,
    /// A client has recorded the end of its roll call.
    pub(super) has_ended: bool,
    entries: [Option<Key>; MAX_CLIENTS],
}

impl Server {
    /// Creates the ledger if one is needed and missing.
    pub(super) fn open_ledger(&mut self) -> Option<&mut Ledger> {
        if self.evicts && self.ledger.is_none() {
            self.ledgers += 1;
            self.ledger = Some(Ledger {
                id: self.ledgers,
                created: self.now,
                has_ended: false,
                entries: [None; MAX_CLIENTS],
            });
        }
        self.ledger.as_mut()
    }

    pub(super) fn ledger_id(&self) -> Option<u8> {
        self.ledger.map(|ledger| ledger.id)
    }

    pub(super) fn roll_call(&self) -> Option<Marker> {
        self.marker.filter(Marker::is_roll_call)
    }

    pub(super) fn quarantine(&self) -> Option<Marker> {
        (self.marker).filter(|it| (it.state, it.origin()) == (MarkerState::Member, Origin::Loss))
    }

    /// Whether it votes, or is quarantined.
    pub(super) fn is_closed(&self) -> bool {
        self.marker.is_some_and(|marker| !marker.is_roll_call())
    }

    pub(super) fn has_key(&self, token: Token) -> bool {
        self.keys[token.resource].is_some_and(|key| key.token == token)
    }

    /// Whether it has a lock's key or its ledger entry, or is quarantined `until` that expires.
    pub(super) fn protects(&self, token: Token, until: u8) -> bool {
        let is_listed = |ledger: Ledger| ledger.entries[token.client].is_some();
        let outlasts = |marker: Marker| marker.since >= server_time(until - self.lifetime);
        self.has_key(token)
            || self.ledger.is_some_and(is_listed)
            || self.quarantine().is_some_and(outlasts)
    }

    /// Another client's key or ledger entry for the same resource.
    pub(super) fn obstacle(&self, token: Token) -> Option<Key> {
        let entries = self.ledger.iter().flat_map(|ledger| &ledger.entries);
        let mut all = self.keys.iter().chain(entries).flatten().copied();
        all.find(|key| key.token.resource == token.resource && key.token != token)
    }

    /// Sets a key and its entry, unless another client has the resource.
    pub(super) fn set(&mut self, token: Token, until: u8, is_rolling_back: bool) -> bool {
        if self.obstacle(token).is_some() {
            return false;
        }

        let key = Some(Key {
            token,
            until,
            is_rolling_back,
        });
        self.keys[token.resource] = key;
        if let Some(ledger) = self.open_ledger() {
            ledger.entries[token.client] = key;
        }
        true
    }

    /// Enters a lock in the ledger, even beside another holder.
    pub(super) fn list(&mut self, token: Token, until: u8) {
        if let Some(ledger) = self.open_ledger() {
            ledger.entries[token.client] = Some(Key {
                token,
                until,
                is_rolling_back: false,
            });
        }
    }

    pub(super) fn delete(&mut self, token: Token) {
        self.remove_if(|key| key.token == token);
    }

    fn remove_if(&mut self, is_removed: impl Fn(&Key) -> bool) {
        let entries = self.ledger.iter_mut().flat_map(|it| &mut it.entries);
        for key in self.keys.iter_mut().chain(entries) {
            key.take_if(|key| is_removed(key));
        }
    }

    pub(super) fn tick(&mut self) {
        self.now += 1;
        let now = self.now;
        self.remove_if(|key| key.until <= now);
    }

    pub(super) fn evict(&mut self) {
        (self.keys, self.ledger) = ([None; 2], None);
    }

    pub(super) fn flush(&mut self) {
        self.evict();
        self.marker = None;
        self.millis += 1;
        self.process.was_flushed = true;
    }

    pub(super) fn flush_scripts(&mut self) {
        (self.has_detached_trace, self.has_unsubscribed_trace) = (false, false);
    }

    pub(super) fn restart_empty(&mut self) {
        self.flush();
        self.flush_scripts();
        self.process = Process {
            id: self.process.id + 1,
            started: self.now,
            was_flushed: false,
            ..self.process
        };
    }
}
