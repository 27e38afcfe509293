//! Tells which masters a client lets vote, and which it quarantines.
//!
//! A history has the requests for a master's marker. What the client concluded is an annotation.

use super::exchange::Exchange;
use super::grouping::Bundle;
use super::narrator::Narrator;
use super::sentence::{client, moment};
use crate::history::{Event, History, RequestKind, TokenId};
use crate::simulator::{AdmissionResult, Eligibility};
use crate::time::Time;
use std::collections::BTreeMap;

/// An interval in which clients kept a master from voting: a quarantine, or a roll call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NoVoteInterval {
    pub(crate) master: u8,
    /// The index of the event in which the first client learned of it.
    pub(crate) event: usize,
    pub(crate) from: Time,
    pub(crate) until: Time,
}

/// Each master's quarantines. Clients learn of one at different times, so overlapping ones are merged.
pub(crate) fn quarantines(history: &History, results: &[AdmissionResult]) -> Vec<NoVoteInterval> {
    let mut quarantines: Vec<NoVoteInterval> = Vec::new();
    // A master has no vote from the first doubt on, although its quarantine is dated only later.
    let mut first_doubts: BTreeMap<u8, usize> = BTreeMap::new();

    for result in results {
        let master = result.master;
        let until = match result.eligibility {
            Eligibility::QuarantinedUntil(until) => until,
            Eligibility::Undecided => {
                first_doubts.entry(master).or_insert(result.event);
                continue;
            }
            // A roll call has a bar of its own.
            Eligibility::MayVote | Eligibility::InRollCallUntil(_) => {
                first_doubts.remove(&master);
                continue;
            }
        };

        let event = first_doubts.remove(&master).unwrap_or(result.event);
        let from = history.events[event].at;
        let is_running =
            |other: &&mut NoVoteInterval| other.master == master && from <= other.until;
        match quarantines.iter_mut().find(is_running) {
            Some(running) => running.until = running.until.max(until),
            None => quarantines.push(NoVoteInterval {
                master,
                event,
                from,
                until,
            }),
        }
    }
    quarantines
}

/// Each master's roll calls, up to their end or to the first reading that shows an objection.
pub(crate) fn roll_calls(history: &History, results: &[AdmissionResult]) -> Vec<NoVoteInterval> {
    let mut roll_calls: Vec<NoVoteInterval> = Vec::new();
    for result in results {
        let (master, from) = (result.master, history.events[result.event].at);
        let is_running = |other: &&mut NoVoteInterval| other.master == master && from < other.until;

        match (result.eligibility, roll_calls.iter_mut().rfind(is_running)) {
            (Eligibility::InRollCallUntil(until), None) => roll_calls.push(NoVoteInterval {
                master,
                event: result.event,
                from,
                until,
            }),
            (Eligibility::QuarantinedUntil(_), Some(running)) => running.until = from,
            _ => {}
        }
    }
    roll_calls
}

impl Narrator<'_> {
    pub(super) fn admission(&self, bundle: &Bundle, of: u8) -> String {
        let asked = self.exchanges(bundle, RequestKind::Admit);
        let asked: Vec<u8> = asked.map(|exchange| exchange.message.master).collect();

        let result = match self.events(bundle).find_map(Event::misled_client) {
            Some(_) => {
                ". Nobody has objected to the roll call, so there is no quarantine".to_owned()
            }
            None => self.eligibility(bundle, &asked),
        };

        let (a, masters) = (client(of), self.masters(asked));
        match self.is_objection(bundle) {
            true => format!(
                "{a} objects, since its key is gone, and checks whether {masters} may vote{result}"
            ),
            false => format!("{a} checks whether {masters} may vote{result}"),
        }
    }

    /// Whether a holder has a master quarantined in this bundle, because its key is gone.
    pub(super) fn is_objection(&self, bundle: &Bundle) -> bool {
        let mut events = bundle.events.iter();
        events.any(|event| self.annotations.objections.contains(event))
    }

    pub(super) fn inspection(&self, bundle: &Bundle, token: TokenId) -> String {
        let is_gone = |read: &&Exchange| read.heard.is_some() && !read.succeeded();
        let reads = || self.exchanges(bundle, RequestKind::Inspect);
        let gone = Vec::from_iter(reads().filter(is_gone).map(|read| read.message.master));

        let result = match gone.is_empty() {
            false => format!(": it is gone from {}", self.masters(gone)),
            true if reads().all(|read| read.heard.is_some()) => ": it is still there".to_owned(),
            true => String::new(),
        };
        let a = client(token.client);
        format!("{a} has noticed a changed marker, and looks for its key{result}")
    }

    /// The answer to a check of the masters `asked`, or nothing if the replies give none.
    fn eligibility(&self, bundle: &Bundle, asked: &[u8]) -> String {
        // A master can be asked several times, and its last reply counts.
        let results = bundle.events.iter().filter_map(|event| {
            let admissions = &self.annotations.admissions;
            let found = admissions.binary_search_by_key(event, |result| result.event);
            found.ok().map(|index| admissions[index])
        });
        let latest: BTreeMap<u8, Eligibility> = results
            .map(|result| (result.master, result.eligibility))
            .collect();

        let (mut quarantined, mut undecided) = (BTreeMap::new(), Vec::new());
        let mut roll_calls = Vec::new();
        for (master, eligibility) in &latest {
            match eligibility {
                Eligibility::QuarantinedUntil(end) => _ = quarantined.insert(*master, *end),
                Eligibility::Undecided => undecided.push(*master),
                Eligibility::InRollCallUntil(end) => {
                    undecided.push(*master);
                    roll_calls.push(*end);
                }
                Eligibility::MayVote => {}
            }
        }

        if let Some(end) = describe_end(quarantined.values().copied()) {
            let is_everyone = asked.iter().all(|master| quarantined.contains_key(master));
            let names = self.masters(quarantined.keys().copied().collect());
            let subject = match (is_everyone, quarantined.len()) {
                (true, 1) => "no, it is".to_owned(),
                (true, _) => "no, they are".to_owned(),
                (false, 1) => format!("{names} is"),
                (false, _) => format!("{names} are"),
            };
            return format!(": {subject} in quarantine until {end}");
        }

        if asked.iter().all(|master| undecided.contains(master)) {
            match describe_end(roll_calls.into_iter()) {
                Some(end) => {
                    format!(": not yet, since a roll call waits for objections until {end}")
                }
                None => ": not yet".to_owned(),
            }
        } else if !undecided.is_empty() {
            format!(": {} may not yet", self.masters(undecided))
        } else if asked.iter().all(|master| latest.contains_key(master)) {
            ": yes".to_owned()
        } else {
            String::new()
        }
    }
}

/// When the waits with these ends are over, or `None` if there is none.
fn describe_end(ends: impl Iterator<Item = Time> + Clone) -> Option<String> {
    let (first, last) = (moment(ends.clone().min()?), moment(ends.max()?));
    Some(match first == last {
        true => last,
        false => format!("{last} at the latest"),
    })
}
