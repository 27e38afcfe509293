//! The masters' side of shared locks, semaphores and periodic jobs.
//!
//! A semaphore has one exclusive key, a *slot*, for each permit. A periodic job has an ordinary
//! lock, and a *record* of the latest period that is done.

use super::message::{Command, Reply};
use crate::history::TokenId;
use crate::plan::{Flaw, LockModel, MAX_PERMITS};
use quorumlock::quorum::{MAX_CLOCK_LEAD, Marker, Readers, ServerTime};
use std::collections::BTreeMap;
use std::time::Duration;

/// The masters' data for a lock that is not an ordinary exclusive one.
pub(crate) struct Kinds {
    model: LockModel,
    /// The slot that each attempt's commands name.
    pub(super) slots: BTreeMap<TokenId, usize>,
    /// Every state that any master has had, the empty one first. A master's memory holds an index, so
    /// persistence and replication apply to these keys too.
    versions: Vec<Data>,
}

#[derive(Clone, Default, PartialEq)]
struct Data {
    /// Exclusive keys, as lists of one entry. The first is the lock's own key.
    slots: [Readers<TokenId>; MAX_PERMITS],
    readers: Readers<TokenId>,
    /// The start of the latest recorded period.
    record: Option<ServerTime>,
}

/// A request that concerns no single attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Query {
    /// Reads each slot's holder and remaining TTL.
    Slots,
    /// Checks whether the period that begins at `start` is recorded, and records it if `writes`.
    Period { start: ServerTime, writes: bool },
}

/// The reply to a [`Query`].
#[derive(Clone, Debug)]
pub(crate) enum Found {
    Slots([Option<(TokenId, Duration)>; MAX_PERMITS]),
    Recorded,
    NoRecord(Option<Marker>),
    Error,
}

/// The state of the master that executes a command.
#[derive(Clone, Copy)]
pub(super) struct Server {
    pub(super) now: ServerTime,
    pub(super) marker: Option<Marker>,
    pub(super) is_full: bool,
}

impl Kinds {
    pub(super) fn new(model: LockModel) -> Self {
        Self {
            model,
            slots: BTreeMap::new(),
            versions: vec![Data::default()],
        }
    }

    /// Executes a command on the data at `version`, and updates that index if the data changes.
    /// Returns `None` for a command that an ordinary lock's code handles.
    pub(super) fn execute(
        &mut self,
        version: &mut usize,
        token: TokenId,
        command: &Command,
        server: Server,
    ) -> Option<Reply> {
        // A periodic job's lock is an ordinary one.
        if !self.model.is_shared() && !matches!(command, Command::Query(_)) {
            return None;
        }
        let (mut data, now) = (self.versions[*version].clone(), server.now);
        data.slots
            .iter_mut()
            .chain([&mut data.readers])
            .for_each(|list| list.expire(now));
        let conflict = self.conflict(&data, token, now);
        let is_reader = self.model.is_reader(token.client);
        let list = if is_reader {
            &mut data.readers
        } else {
            &mut data.slots[self.slot(token)]
        };
        let is_listed = list.tokens().any(|other| *other == token);
        let reply = match *command {
            Command::Set { .. } if server.is_full => Reply::Full,
            Command::Set { ttl, .. } if conflict.is_none() && list.join(token, now.plus(ttl?)) => {
                Reply::Granted(None)
            }
            Command::Set { .. } => Reply::Denied(conflict),
            Command::Extend { ttl, .. } if list.extend(&token, now.plus(ttl)) => Reply::Done,
            Command::Delete { .. }
                if is_listed && self.model.flaw == Some(Flaw::ReaderDeletesKey) =>
            {
                *list = Readers::default();
                Reply::Done
            }
            Command::Delete { .. } if list.leave(&token) => Reply::Done,
            Command::Inspect if is_listed => Reply::Done,
            Command::Extend { .. } | Command::Delete { .. } | Command::Inspect => {
                conflict.map_or(Reply::Missing, |_| Reply::Foreign)
            }
            Command::Query(query) => Reply::Found(Box::new(self.query(&mut data, query, server))),
            _ => return None,
        };
        if data != self.versions[*version] {
            *version = self.versions.len();
            self.versions.push(data);
        }
        Some(reply)
    }

    fn slot(&self, token: TokenId) -> usize {
        self.slots.get(&token).copied().unwrap_or_default()
    }

    /// The holder that keeps this attempt out, and its key's TTL.
    fn conflict(
        &self,
        data: &Data,
        token: TokenId,
        now: ServerTime,
    ) -> Option<(TokenId, Duration)> {
        let key = &data.slots[self.slot(token)];
        let limit = self
            .model
            .permits
            .filter(|_| self.model.flaw == Some(Flaw::CountsPerMaster))
            .unwrap_or(1);
        let sees_readers =
            !self.model.is_reader(token.client) && self.model.flaw != Some(Flaw::ReadersInSideKey);
        let exclusive = holder(key, now).filter(|_| key.tokens().len() >= limit);
        exclusive.or(holder(&data.readers, now).filter(|_| sees_readers))
    }

    fn query(&self, data: &mut Data, query: Query, server: Server) -> Found {
        let Query::Period { start, writes } = query else {
            return Found::Slots(data.slots.each_ref().map(|key| holder(key, server.now)));
        };
        if data.record >= Some(start) {
            return Found::Recorded;
        }
        if start > server.now.plus(MAX_CLOCK_LEAD) || writes && server.is_full {
            return Found::Error;
        }
        if writes && self.model.flaw != Some(Flaw::NoRecord) {
            data.record = Some(start);
        }
        Found::NoRecord(server.marker)
    }
}

fn holder(key: &Readers<TokenId>, now: ServerTime) -> Option<(TokenId, Duration)> {
    Some((*key.tokens().next()?, now.until(key.expiry()?)))
}
