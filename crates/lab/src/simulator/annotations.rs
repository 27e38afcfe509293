//! What the simulator knows of a run beyond its events.
//!
//! Only a narrative needs these facts, so a search does not spend time on recording them. An `event`
//! is an index into the history.

use super::AdmissionResult;
use crate::history::TokenId;
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};

/// The facts that a narrative needs, and that a history does not record.
#[derive(Clone, Debug, Default)]
pub(crate) struct Annotations {
    /// What the clients concluded from the masters' markers, in the order of the events.
    pub(crate) admissions: Vec<AdmissionResult>,
    /// For each execution and each reply, the event in which its request was sent.
    pub(crate) requests: BTreeMap<usize, usize>,
    /// Each master's fencing counter at the start. Empty unless a client is fenced.
    pub(crate) initial_counters: Vec<u64>,
    /// In the order of the events. An event changes at most one counter.
    pub(crate) counter_changes: Vec<CounterChange>,
    /// The attempts and masters whose grant cannot count, because the counter is not restored.
    pub(crate) unrestored: BTreeSet<(TokenId, u8)>,
    /// The events in which a master is quarantined for a client whose lock it has lost.
    pub(crate) objections: BTreeSet<usize>,
    /// In the order of their beginnings.
    pub(crate) listings: Vec<Listing>,
}

/// An interval in which a master's ledger lists a holder whose key is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Listing {
    pub(crate) master: u8,
    pub(crate) holder: TokenId,
    pub(crate) from: Time,
    pub(crate) until: Time,
}

/// A request or a fault changes a master's fencing counter. A missing counter is zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CounterChange {
    pub(crate) event: usize,
    pub(crate) master: u8,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl Annotations {
    /// The change that this event made, if any.
    pub(crate) fn counter_change(&self, event: usize) -> Option<CounterChange> {
        let changes = &self.counter_changes;
        let found = changes.binary_search_by_key(&event, |change| change.event);
        found.ok().map(|index| changes[index])
    }

    /// The holder that only the ledger of `master` lists at this time, if any.
    pub(crate) fn listed(&self, master: u8, at: Time) -> Option<TokenId> {
        let covers = |one: &&Listing| one.master == master && (one.from..=one.until).contains(&at);
        Some(self.listings.iter().rfind(covers)?.holder)
    }

    /// Notes whom only the ledger of `master` lists from now on, and when that entry expires.
    pub(super) fn note_listing(&mut self, master: u8, entry: Option<(TokenId, Time)>, now: Time) {
        let is_open = |one: &&mut Listing| one.master == master && now < one.until;
        match (self.listings.iter_mut().rfind(is_open), entry) {
            (Some(open), Some((holder, until))) if open.holder == holder => open.until = until,
            (open, entry) => {
                if let Some(open) = open {
                    open.until = now;
                }
                self.listings.extend(entry.map(|(holder, until)| Listing {
                    master,
                    holder,
                    from: now,
                    until,
                }));
            }
        }
    }

    /// Notes a master's counter after an event, if that has changed it.
    pub(super) fn note_counter(&mut self, event: usize, master: u8, from: u64, to: u64) {
        if from != to {
            self.counter_changes.push(CounterChange {
                event,
                master,
                from,
                to,
            });
        }
    }
}
