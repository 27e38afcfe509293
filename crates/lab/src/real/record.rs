//! Builds a history from client messages, captured traffic and injected faults.
//!
//! All timestamps come from one host-wide clock, which serves as true time. Attempts and keys are
//! derived from the traffic rather than from the clients' own reports.

mod keys;
mod tokens;

use self::keys::Keys;
use self::tokens::Tokens;
use super::capture::Captured;
use super::clock::Timestamp;
use super::coordinator::LogEntry;
use super::protocol::{ClientMessage, Step};
use super::testbed::{KeyLookup, Testbed};
use crate::history::{Effect, Event, EventKind, History, Message, RequestKind, TokenId};
use crate::plan::LockStrategy;
use crate::time::Time;
use quorumlock::quorum::AcquireOutcome;
use std::collections::BTreeMap;
use std::time::Duration;

/// Extensions that are sent to several masters within this time are one round.
const ROUND: Duration = Duration::from_millis(200);

/// A first request that is delayed by more than this is attributed to a quarantine.
const QUARANTINE_THRESHOLD: Duration = Duration::from_millis(100);

/// Collects events before they are sorted.
struct Record<'a> {
    testbed: &'a Testbed,
    tokens: Tokens,
    events: Vec<(Timestamp, Rank, EventKind)>,
}

/// Orders events with equal timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// An attempt is decided before its rollback.
    Decision,
    /// An attempt begins before anything is sent for it.
    Beginning,
    Request,
    Other,
    /// A command is executed before its key changes.
    Effect,
    Key,
}

/// The history of the run so far.
pub(super) fn history(testbed: &Testbed) -> History {
    let ended = Timestamp::now();
    let mut traffic: Vec<Captured> = testbed
        .client_ids()
        .flat_map(|client| testbed.requests_of(client))
        .filter(|captured| captured.sent >= testbed.began)
        .collect();
    traffic.sort_by_key(|captured| captured.sent);
    let mut record = Record {
        testbed,
        tokens: Tokens::new(&traffic, &testbed.coordinator.log()),
        events: Vec::new(),
    };
    record.note_faults();
    record.note_client_messages();
    record.note_attempts(&traffic);
    record.note_messages(&traffic);
    record.into_history(ended)
}

impl Record<'_> {
    fn add(&mut self, at: Timestamp, rank: Rank, what: EventKind) {
        self.events.push((at, rank, what));
    }

    fn time(&self, at: Timestamp) -> Time {
        Time::ZERO.plus(at.since(self.testbed.began))
    }

    fn into_history(mut self, ended: Timestamp) -> History {
        self.events.retain(|(at, ..)| *at <= ended);
        self.events.sort_by_key(|(at, rank, _)| (*at, *rank));
        let event = |(at, _, what): &(Timestamp, Rank, EventKind)| Event {
            at: self.time(*at),
            what: *what,
        };
        History {
            events: self.events.iter().map(event).collect(),
            ended: self.time(ended),
        }
    }

    fn note_faults(&mut self) {
        for (at, fault, is_start) in &self.testbed.fault_log {
            let what = match is_start {
                true => EventKind::FaultBegins(*fault),
                false => EventKind::FaultEnds(*fault),
            };
            self.add(*at, Rank::Other, what);
        }
    }

    /// Records client messages and account operations.
    fn note_client_messages(&mut self) {
        let mut holds: Vec<Option<TokenId>> = vec![None; self.testbed.plan.clients.len()];
        for entry in self.testbed.coordinator.log() {
            let client = entry.client;
            let held = &mut holds[usize::from(client)];
            if let ClientMessage::Holds { token, .. } = &entry.message {
                *held = self.tokens.id(token);
            }
            // A client without a lock has no owner token and counts as attempt 1.
            let token = held.unwrap_or(TokenId { client, attempt: 1 });
            let what = match (&entry.message, entry.answer) {
                (ClientMessage::Holds { until, fence, .. }, _) => EventKind::Holds {
                    token,
                    until: until.map_or(Time::NEVER, |until| self.time(until)),
                    fence: *fence,
                },
                (ClientMessage::Extended { token, until }, _) => match self.tokens.id(token) {
                    Some(token) => EventKind::Extended(token, self.time(*until)),
                    None => continue,
                },
                (ClientMessage::Lost { token, why }, _) => match self.tokens.id(token) {
                    Some(token) => EventKind::Lost(token, (*why).into()),
                    None => continue,
                },
                (ClientMessage::Released(how), _) => EventKind::Released(token, (*how).into()),
                (ClientMessage::Finished, _) => EventKind::Finished(client),
                (ClientMessage::At(Step::Checks), _) => EventKind::Checks(token),
                (ClientMessage::At(Step::Releases), _) => EventKind::Releases(token),
                (ClientMessage::At(Step::Looks(job)), Some(answer)) => EventKind::Looked {
                    token,
                    job: *job,
                    answer,
                },
                (ClientMessage::At(Step::Charges(job)), Some(answer)) => EventKind::Charged {
                    token,
                    job: *job,
                    answer,
                },
                (ClientMessage::At(_), _) => continue,
            };
            self.add(entry.at, Rank::Other, what);
        }
    }

    /// Records the start of each attempt and the end of each failed one.
    fn note_attempts(&mut self, traffic: &[Captured]) {
        for attempt in self.tokens.attempts(traffic) {
            let own = &self.testbed.plan.clients[usize::from(attempt.token.client)];
            if attempt.token.attempt == 1 {
                self.note_quarantine(attempt.token.client, attempt.began);
            }
            self.add(
                attempt.began,
                Rank::Beginning,
                EventKind::Tries(attempt.token),
            );
            if let Some((at, outcome)) = attempt.refused(own.list.len()) {
                self.add(
                    at,
                    Rank::Decision,
                    EventKind::Refused(attempt.token, outcome),
                );
            }
        }
    }

    /// Records a long delay before a client's first request as its attempt 0, which was refused.
    ///
    /// A client that waits out a quarantine sends no lock request, so the traffic does not show it.
    fn note_quarantine(&mut self, client: u8, asked: Timestamp) {
        let wants = |entry: &&LogEntry| {
            entry.client == client && entry.message == ClientMessage::At(Step::Wants)
        };
        let log = self.testbed.coordinator.log();
        let wanted = log.iter().rfind(wants).map(|entry| entry.at);
        if let Some(wanted) = wanted.filter(|wanted| asked.since(*wanted) > QUARANTINE_THRESHOLD) {
            let token = TokenId { client, attempt: 0 };
            let refused = EventKind::Refused(token, AcquireOutcome::Refused);
            self.add(wanted, Rank::Beginning, EventKind::Tries(token));
            self.add(asked, Rank::Decision, refused);
        }
    }

    /// Records requests, replies and key changes.
    fn note_messages(&mut self, traffic: &[Captured]) {
        // When each round of extensions began. All its requests are recorded at that time.
        let mut round: Vec<(TokenId, Timestamp)> = Vec::new();
        let mut done = Vec::new();
        for captured in without_repeats(traffic) {
            let Some(message) = self.message(captured) else {
                continue;
            };
            let mut sent = captured.sent;
            if message.kind == RequestKind::Extend {
                let is_same = |(token, began): &&(TokenId, Timestamp)| {
                    *token == message.token && sent.since(*began) < ROUND
                };
                match round.iter().find(is_same) {
                    Some((_, began)) => sent = *began,
                    None => round.push((message.token, sent)),
                }
            }
            self.add(sent, Rank::Request, EventKind::Sent(message));
            if let Some((at, effect)) = captured.done {
                done.push((at, message, effect, captured));
                if let Some(heard) = captured.heard {
                    // Order the reply after the execution even if their timestamps are equal.
                    let heard = heard.max(at).plus(Duration::from_nanos(1));
                    self.add(heard, Rank::Other, EventKind::Heard(message, effect));
                }
            }
        }
        done.sort_by_key(|(at, ..)| *at);
        let mut keys = Keys::new(self.testbed.plan.setting.masters);
        let mut lookups = self.testbed.lookups.iter().peekable();
        for (at, message, effect, captured) in done {
            while let Some(lookup) = lookups.next_if(|lookup| lookup.at <= at) {
                self.note_lookup(&mut keys, lookup);
            }
            let (effect, key) = keys.apply(at, message, effect, captured);
            self.add(at, Rank::Effect, EventKind::Done(message, effect));
            if let Some((holder, until)) = key {
                self.note_key(at, message.master, holder, until);
            }
        }
        lookups.for_each(|lookup| self.note_lookup(&mut keys, lookup));
    }

    fn note_lookup(&mut self, keys: &mut Keys, lookup: &KeyLookup) {
        let key = lookup.key.as_ref().and_then(|(token, left)| {
            let until = left.map(|left| lookup.at.plus(left));
            Some((self.tokens.id(token)?, until))
        });
        if keys.replace(lookup.at, lookup.master, key) {
            let holder = key.map(|(holder, _)| holder);
            let until = key.map_or(Some(lookup.at), |(_, until)| until);
            self.note_key(lookup.at, lookup.master, holder, until);
        }
    }

    fn note_key(
        &mut self,
        at: Timestamp,
        master: u8,
        holder: Option<TokenId>,
        until: Option<Timestamp>,
    ) {
        let until = until.map_or(Time::NEVER, |until| self.time(until));
        let what = EventKind::Key {
            master,
            holder,
            until,
        };
        self.add(at, Rank::Key, what);
    }

    /// Converts a captured request to a history message.
    fn message(&self, captured: &Captured) -> Option<Message> {
        let plan = &self.testbed.plan;
        let is_naive = plan.clients[usize::from(captured.client)].recipe
            != LockStrategy::Quorumlock
            && !plan.model.is_plain(captured.client);
        let token = match &captured.request.token {
            Some(token) => self.tokens.id(token)?,
            None if captured.request.kind == RequestKind::Admit => TokenId {
                client: captured.client,
                attempt: 0,
            },
            None => self.tokens.latest(captured.client, captured.sent)?,
        };
        let kind = match captured.request.kind {
            // A SET after an extension recreates a missing key.
            RequestKind::Set if self.tokens.was_extended(token, captured.sent) => RequestKind::Heal,
            RequestKind::Release if !is_naive && !self.tokens.was_held(token, captured.sent) => {
                RequestKind::Undo
            }
            kind => kind,
        };
        Some(Message {
            token,
            master: captured.master,
            kind,
        })
    }
}

/// Filters out retransmitted deletes.
///
/// For each token and master, keeps the delete that removed the key, or else the first one
/// answered.
fn without_repeats(traffic: &[Captured]) -> impl Iterator<Item = &Captured> {
    let delete = |captured: &Captured| {
        let token = captured.request.token.clone()?;
        (captured.request.kind == RequestKind::Release).then_some((captured.master, token))
    };
    // The lowest value is kept.
    let preference = |captured: &Captured| match captured.done {
        Some((at, Effect::Yes)) => (0, at),
        Some((at, _)) => (1, at),
        None => (2, captured.sent),
    };
    let mut best: BTreeMap<(u8, String), (i32, Timestamp)> = BTreeMap::new();
    for captured in traffic {
        if let Some(delete) = delete(captured) {
            let best = best.entry(delete).or_insert(preference(captured));
            *best = preference(captured).min(*best);
        }
    }
    traffic
        .iter()
        .filter(move |captured| match delete(captured) {
            Some(delete) => best.get(&delete) == Some(&preference(captured)),
            None => true,
        })
}
