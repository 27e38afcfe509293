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
use super::testbed::{Found, Testbed};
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
    let mut seen: Vec<Captured> = testbed
        .client_ids()
        .flat_map(|client| testbed.requests_of(client))
        .filter(|seen| seen.sent >= testbed.began)
        .collect();
    seen.sort_by_key(|seen| seen.sent);
    let mut record = Record {
        testbed,
        tokens: Tokens::new(&seen, &testbed.coordinator.notes()),
        events: Vec::new(),
    };
    record.note_faults();
    record.note_client_messages();
    record.note_attempts(&seen);
    record.note_messages(&seen);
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
                true => EventKind::Struck(*fault),
                false => EventKind::Mended(*fault),
            };
            self.add(*at, Rank::Other, what);
        }
    }

    /// Records client messages and account operations.
    fn note_client_messages(&mut self) {
        let mut holds: Vec<Option<TokenId>> = vec![None; self.testbed.plan.clients.len()];
        for note in self.testbed.coordinator.notes() {
            let client = note.client;
            let held = &mut holds[usize::from(client)];
            if let ClientMessage::Holds { token, .. } = &note.said {
                *held = self.tokens.id(token);
            }
            // A client without a lock has no owner token and counts as attempt 1.
            let token = held.unwrap_or(TokenId { client, attempt: 1 });
            let what = match (&note.said, note.answer) {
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
                (ClientMessage::At(Step::LetsGo), _) => EventKind::LetsGo(token),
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
            self.add(note.at, Rank::Other, what);
        }
    }

    /// Records the start of each attempt and the end of each failed one.
    fn note_attempts(&mut self, seen: &[Captured]) {
        for attempt in self.tokens.attempts(seen) {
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

    /// Records a refused attempt without requests if the client's first request was long delayed.
    fn note_quarantine(&mut self, client: u8, asked: Timestamp) {
        let wants =
            |note: &&LogEntry| note.client == client && note.said == ClientMessage::At(Step::Wants);
        let notes = self.testbed.coordinator.notes();
        let wanted = notes.iter().rfind(wants).map(|note| note.at);
        if let Some(wanted) = wanted.filter(|wanted| asked.since(*wanted) > QUARANTINE_THRESHOLD) {
            let token = TokenId { client, attempt: 0 };
            let refused = EventKind::Refused(token, AcquireOutcome::Refused);
            self.add(wanted, Rank::Beginning, EventKind::Tries(token));
            self.add(asked, Rank::Decision, refused);
        }
    }

    /// Records requests, replies and key changes.
    fn note_messages(&mut self, seen: &[Captured]) {
        let mut round: Vec<(TokenId, Timestamp)> = Vec::new();
        let mut done = Vec::new();
        for one in without_repeats(seen) {
            let Some(message) = self.message(one) else {
                continue;
            };
            let mut sent = one.sent;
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
            if let Some((at, effect)) = one.done {
                done.push((at, message, effect, one));
                if let Some(heard) = one.heard {
                    // Order the reply after the execution even if their timestamps are equal.
                    let heard = heard.max(at).plus(Duration::from_nanos(1));
                    self.add(heard, Rank::Other, EventKind::Heard(message, effect));
                }
            }
        }
        done.sort_by_key(|(at, ..)| *at);
        let mut keys = Keys::new(self.testbed.plan.setting.masters);
        let mut found = self.testbed.found.iter().peekable();
        for (at, message, effect, one) in done {
            while let Some(found) = found.next_if(|found| found.at <= at) {
                self.note_found(&mut keys, found);
            }
            let (effect, key) = keys.apply(at, message, effect, one);
            self.add(at, Rank::Effect, EventKind::Done(message, effect));
            if let Some((holder, until)) = key {
                self.note_key(at, message.master, holder, until);
            }
        }
        found.for_each(|found| self.note_found(&mut keys, found));
    }

    fn note_found(&mut self, keys: &mut Keys, found: &Found) {
        let key = found.key.as_ref().and_then(|(token, left)| {
            let until = left.map(|left| found.at.plus(left));
            Some((self.tokens.id(token)?, until))
        });
        if keys.replace(found.at, found.master, key) {
            let holder = key.map(|(holder, _)| holder);
            let until = key.map_or(Some(found.at), |(_, until)| until);
            self.note_key(found.at, found.master, holder, until);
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
    fn message(&self, seen: &Captured) -> Option<Message> {
        let is_naive =
            self.testbed.plan.clients[usize::from(seen.client)].recipe != LockStrategy::Quorumlock;
        let token = match &seen.asked.token {
            Some(token) => self.tokens.id(token)?,
            None if seen.asked.kind == RequestKind::Admit => TokenId {
                client: seen.client,
                attempt: 0,
            },
            None => self.tokens.latest(seen.client, seen.sent)?,
        };
        let kind = match seen.asked.kind {
            // A SET after an extension recreates a missing key.
            RequestKind::Set if self.tokens.was_extended(token, seen.sent) => RequestKind::Heal,
            RequestKind::Release if !is_naive && !self.tokens.was_held(token, seen.sent) => {
                RequestKind::Undo
            }
            kind => kind,
        };
        Some(Message {
            token,
            master: seen.master,
            kind,
        })
    }
}

/// Filters out retransmitted deletes.
///
/// For each token and master, keeps the delete that removed the key, or else the first one
/// answered.
fn without_repeats(seen: &[Captured]) -> impl Iterator<Item = &Captured> {
    let delete = |one: &Captured| {
        let token = one.asked.token.clone()?;
        (one.asked.kind == RequestKind::Release).then_some((one.master, token))
    };
    let worth = |one: &Captured| match one.done {
        Some((at, Effect::Yes)) => (0, at),
        Some((at, _)) => (1, at),
        None => (2, one.sent),
    };
    let mut best: BTreeMap<(u8, String), (i32, Timestamp)> = BTreeMap::new();
    for one in seen {
        if let Some(delete) = delete(one) {
            let best = best.entry(delete).or_insert(worth(one));
            *best = worth(one).min(*best);
        }
    }
    seen.iter().filter(move |one| match delete(one) {
        Some(delete) => best.get(&delete) == Some(&worth(one)),
        None => true,
    })
}
