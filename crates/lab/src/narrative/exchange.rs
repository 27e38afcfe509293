//! Pairs requests with their replies.
//!
//! A history identifies a message only by attempt, master and kind. The simulator's annotations say
//! which request it belongs to. Without them, identical in-flight messages are assumed to arrive in
//! FIFO order, as on one connection. If the older one is stranded on a broken connection, the newer
//! one arrives first.

use super::sentence::{Sentence, client, exact, master, moment};
use crate::history::{Effect, EventKind, History, Message, RequestKind, TokenId};
use crate::plan::{FaultKind, Flaw, LockModel, Plan};
use crate::simulator::Annotations;
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};

/// A request to a master and its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exchange {
    /// The request.
    pub(crate) message: Message,
    /// When it was sent, if known.
    pub sent: Option<Time>,
    /// When the master executed it, and the result.
    pub(crate) done: Option<(Time, Effect)>,
    /// When the client received the reply.
    pub(crate) heard: Option<Time>,
    /// The key's owner when the request arrived.
    pub(crate) holder: Option<TokenId>,
    /// The holder that only the master's ledger listed then, if the run shows ledgers.
    pub(super) listed: Option<TokenId>,
    /// Whether the master had stored this attempt's key at any time before that.
    pub(super) had_key: bool,
    /// The key's new expiry, if this request set or extended it.
    pub(crate) until: Option<Time>,
    /// The master's fencing counter before and after the request, if the run shows counters.
    pub(super) counter: Option<(u64, u64)>,
    /// The index of the event in which the client received the reply.
    heard_in: Option<usize>,
    /// The master's process ended before the request arrived.
    is_lost: bool,
    /// A `Count` request queries permits or a period in this run, rather than the fencing counter.
    reads_state: bool,
    /// A delete removes only the client's entry from a list of readers.
    pub(super) removes_reader: bool,
}

/// All exchanges of a history, and to which one each event belongs.
#[derive(Clone, Debug, Default)]
pub(super) struct Exchanges {
    pub(super) all: Vec<Exchange>,
    /// The exchange index of each event.
    pub(super) by_event: Vec<Option<usize>>,
    /// The indices of the exchanges that lack a reply, oldest first.
    unanswered: BTreeMap<(TokenId, u8, u8), Vec<usize>>,
    /// Each master's key and expiry after the events so far.
    keys: Vec<Option<(TokenId, Time)>>,
    /// Each attempt with each master that has stored its key so far.
    stored: BTreeSet<(TokenId, u8)>,
    /// Each master's fencing counter after the events so far. Empty if the run shows none.
    counters: Vec<u64>,
    /// The (client, master) pairs that currently have stranded requests.
    stranded: Vec<(u8, u8)>,
    model: LockModel,
}

impl Exchanges {
    pub(super) fn pair(plan: &Plan, history: &History, annotations: &Annotations) -> Self {
        let mut paired = Self {
            keys: vec![None; plan.setting.masters],
            counters: annotations.initial_counters.clone(),
            model: plan.model,
            ..Self::default()
        };
        for (index, event) in history.events.iter().enumerate() {
            if let Some(change) = annotations.counter_change(index) {
                paired.counters[usize::from(change.master)] = change.to;
            }
            let exchange = paired.take(plan, annotations, event.at, event.what);
            paired.by_event.push(exchange);
        }
        paired
    }

    /// Applies one event, and returns the index of the exchange that it belongs to.
    fn take(
        &mut self,
        plan: &Plan,
        annotations: &Annotations,
        at: Time,
        what: EventKind,
    ) -> Option<usize> {
        let event = self.by_event.len();
        let sent = annotations.requests.get(&event);
        let known = sent.and_then(|sent| self.by_event[*sent]);

        match what {
            EventKind::Sent(message) => Some(self.begin(message, Some(at))),
            EventKind::Done(message, effect) => {
                let open = |exchange: &Exchange| exchange.done.is_none() && !exchange.is_lost;
                let link = (message.token.client, message.master);
                let is_stranded = self.stranded.contains(&link);
                let index = known.unwrap_or_else(|| self.find(message, is_stranded, open));
                self.execute(index, annotations, at, effect);
                Some(index)
            }
            EventKind::Heard(message, _) => {
                // Keep the result from `Done`: a reply does not identify the key's owner.
                let open =
                    |exchange: &Exchange| exchange.heard.is_none() && exchange.done.is_some();
                let index = known.unwrap_or_else(|| self.find(message, false, open));
                self.all[index].heard_in = Some(event);
                self.all[index].heard = Some(at);
                self.unanswered_of(message).retain(|other| *other != index);
                Some(index)
            }
            EventKind::Key {
                master,
                holder,
                until,
            } => {
                if let Some(key) = self.keys.get_mut(usize::from(master)) {
                    *key = holder.map(|holder| (holder, until));
                }
                self.stored.extend(holder.map(|holder| (holder, master)));

                // A key change directly follows the request that caused it.
                let cause = self.by_event.last().copied().flatten()?;
                let exchange = &mut self.all[cause];
                let is_cause = exchange.message.master == master
                    && exchange.heard.is_none()
                    && exchange.done.is_some_and(|(done, _)| done == at);
                exchange.until = holder.filter(|_| is_cause).map(|_| until);
                is_cause.then_some(cause)
            }
            EventKind::FaultBegins(fault) => {
                let kind = kind_of(plan, fault);
                if let Some(FaultKind::Strand(client, master, _)) = kind {
                    self.stranded.push((client, master));
                }
                if let Some(FaultKind::Restart(master, _) | FaultKind::Failover(master, _)) = kind {
                    let unread = self.all.iter_mut().filter(|exchange| {
                        exchange.message.master == master && exchange.done.is_none()
                    });
                    unread.for_each(|exchange| exchange.is_lost = true);
                }
                None
            }
            EventKind::FaultEnds(fault) => {
                if let Some(FaultKind::Strand(client, master, _)) = kind_of(plan, fault) {
                    self.stranded.retain(|link| *link != (client, master));
                }
                None
            }
            _ => None,
        }
    }

    /// Completes the exchange at `index` with what its master did and had.
    fn execute(&mut self, index: usize, annotations: &Annotations, at: Time, effect: Effect) {
        let (event, message) = (self.by_event.len(), self.all[index].message);
        let key = self.keys.get(usize::from(message.master)).copied();
        let key = key.flatten().filter(|(_, until)| at <= *until);
        self.all[index].done = Some((at, effect));
        self.all[index].holder = key.map(|(holder, _)| holder);
        self.all[index].listed = annotations.listed(message.master, at);

        // The history has no events for the keys of permits and readers.
        let place = (message.token, message.master);
        self.all[index].had_key = self.stored.contains(&place);
        if matches!(message.kind, RequestKind::Set | RequestKind::Heal)
            && self.all[index].succeeded()
        {
            self.stored.insert(place);
        }

        let after = self.counters.get(usize::from(message.master)).copied();
        let before = annotations.counter_change(event).map(|change| change.from);
        self.all[index].counter = after.map(|after| (before.unwrap_or(after), after));
    }

    fn begin(&mut self, message: Message, sent: Option<Time>) -> usize {
        let index = self.all.len();
        self.unanswered_of(message).push(index);
        self.all.push(Exchange {
            message,
            sent,
            done: None,
            heard: None,
            holder: None,
            listed: None,
            had_key: false,
            until: None,
            counter: None,
            heard_in: None,
            is_lost: false,
            reads_state: !self.model.is_ordinary(),
            removes_reader: self.model.is_reader(message.token.client)
                && self.model.flaw != Some(Flaw::ReaderDeletesKey),
        });
        index
    }

    fn unanswered_of(&mut self, message: Message) -> &mut Vec<usize> {
        self.unanswered.entry(key_of(message)).or_default()
    }

    /// Finds the oldest or the newest exchange of `message` that satisfies `open`, or creates one if
    /// the send was not recorded.
    fn find(&mut self, message: Message, newest: bool, open: impl Fn(&Exchange) -> bool) -> usize {
        let indices = self.unanswered.get(&key_of(message)).into_iter().flatten();
        let mut fitting = indices.copied().filter(|index| open(&self.all[*index]));
        let found = if newest {
            fitting.next_back()
        } else {
            fitting.next()
        };
        found.unwrap_or_else(|| self.begin(message, None))
    }
}

fn key_of(message: Message) -> (TokenId, u8, u8) {
    (message.token, message.master, message.kind as u8)
}

fn kind_of(plan: &Plan, fault: u8) -> Option<FaultKind> {
    let fault = plan.faults.get(usize::from(fault))?;
    Some(fault.kind)
}

impl Exchange {
    /// Describes the exchange with exact times.
    pub fn sentence(&self) -> Sentence {
        let a = client(self.message.token.client);
        let m = master(self.message.master);
        let request = self.request();
        Sentence::read(&match (self.done, self.heard) {
            (None, _) => format!("{a} {request}. The request never arrives."),
            (Some((done, _)), heard) => {
                let (done, effect) = (exact(done), self.describe_effect());
                let heard = match heard {
                    Some(heard) => format!("receives the reply at {}", exact(heard)),
                    None => "never receives the reply".to_owned(),
                };
                format!("{a} {request}. At {done} {m} {effect}; {a} {heard}.")
            }
        })
    }

    /// Whether the master did what was asked.
    pub(super) fn succeeded(&self) -> bool {
        matches!(
            self.done,
            Some((_, Effect::Yes | Effect::Unmarked | Effect::ToAnother(_)))
        )
    }

    /// The index of the event in which the client received the reply, if that precedes `limit`.
    pub(super) fn heard_before(&self, limit: Option<usize>) -> Option<usize> {
        self.heard_in
            .filter(|heard| limit.is_none_or(|limit| *heard < limit))
    }

    /// The verb phrase for the client's request.
    fn request(&self) -> String {
        let m = master(self.message.master);
        match self.message.kind {
            RequestKind::Set => format!("asks {m} for the lock"),
            RequestKind::Heal => format!("asks {m} to recreate its key"),
            RequestKind::Extend => format!("asks {m} to extend the lock"),
            RequestKind::Release if self.removes_reader => {
                format!("asks {m} to remove it from the readers")
            }
            RequestKind::Release => format!("asks {m} to delete its key"),
            RequestKind::Undo => format!("sends a rollback to {m}"),
            RequestKind::Raise => format!("asks {m} to raise its fencing counter"),
            RequestKind::Spread if self.message.token.attempt == 0 => {
                format!("asks {m} to restore its fencing counter")
            }
            RequestKind::Spread => {
                format!("asks {m} in the background to raise its fencing counter")
            }
            RequestKind::Count if self.reads_state => {
                format!("reads or updates the lock's state on {m}")
            }
            RequestKind::Count => format!("reads the fencing counter on {m}"),
            RequestKind::Admit => format!("checks whether {m} may vote"),
            RequestKind::Inspect => format!("looks for its key on {m}"),
            RequestKind::Listen => format!("subscribes to release notifications on {m}"),
            RequestKind::Expire => format!("sends EXPIRE to {m}"),
        }
    }

    /// The verb phrase for the master's response.
    fn describe_effect(&self) -> String {
        let Some((_, effect)) = self.done else {
            return "never receives it".to_owned();
        };
        let whose = match self.holder {
            Some(holder) => client(holder.client).to_string(),
            None => "another client".to_owned(),
        };
        let until = match self.until {
            Some(Time::NEVER) => " without expiry".to_owned(),
            Some(until) => format!(" until {}", moment(until)),
            None => String::new(),
        };
        if let Some(text) = self.describe_counter(effect, &until) {
            return text;
        }

        if let (RequestKind::Set | RequestKind::Heal, Effect::Foreign, Some(listed)) =
            (self.message.kind, effect, self.listed)
        {
            return format!("refuses: its ledger lists {}", client(listed.client));
        }

        match (self.message.kind, effect) {
            (RequestKind::Count, Effect::Unmarked) => {
                "replies, but its marker has changed".to_owned()
            }
            (_, Effect::Unmarked) => format!("sets the key{until}, but its marker has changed"),
            (RequestKind::Inspect, Effect::Yes) => "has it".to_owned(),
            (RequestKind::Inspect, Effect::Foreign) => format!("has the key of {whose} instead"),
            (RequestKind::Set, Effect::Yes) => format!("grants it{until}"),
            (RequestKind::Set, Effect::Foreign) => format!("refuses: held by {whose}"),
            (RequestKind::Heal, Effect::Yes) => format!("recreates it{until}"),
            (RequestKind::Heal, Effect::Foreign) => format!("refuses: held by {whose}"),
            (RequestKind::Extend | RequestKind::Expire, Effect::Yes) => {
                format!("keeps the key{until}")
            }
            (RequestKind::Release | RequestKind::Undo, Effect::Yes) if self.removes_reader => {
                "removes it".to_owned()
            }
            (RequestKind::Release | RequestKind::Undo, Effect::Yes) => "deletes the key".to_owned(),
            (RequestKind::Raise | RequestKind::Spread, Effect::Yes) => "accepts".to_owned(),
            (RequestKind::Count | RequestKind::Admit | RequestKind::Listen, Effect::Yes) => {
                "replies".to_owned()
            }
            (RequestKind::Admit, Effect::Missing) => "is admitted by its roll call".to_owned(),
            (RequestKind::Raise, Effect::Foreign) => {
                "refuses: the key is gone, or the counter is not lower".to_owned()
            }
            (RequestKind::Extend | RequestKind::Expire, Effect::ToAnother(other)) => {
                format!("extends {}'s key instead{until}", client(other.client))
            }
            (_, Effect::ToAnother(other)) => {
                format!("deletes {}'s key instead", client(other.client))
            }
            (_, Effect::Foreign) => format!("leaves the key alone: it belongs to {whose}"),
            (_, Effect::Missing) => self.lacks_key().to_owned(),
            (_, Effect::NoScript) => "fails: unknown script (NOSCRIPT)".to_owned(),
            (_, Effect::Full) => "fails: out of memory (OOM)".to_owned(),
        }
    }

    fn lacks_key(&self) -> &'static str {
        match self.had_key {
            true => "no longer has the key",
            false => "never had the key",
        }
    }

    /// The verb phrase for a response that involves the fencing counter, if the run shows counters.
    fn describe_counter(&self, effect: Effect, until: &str) -> Option<String> {
        let (from, to) = self.counter?;
        let has_key = self.holder == Some(self.message.token);

        Some(match (self.message.kind, effect) {
            // The grant to a client without fencing leaves the counter alone.
            (RequestKind::Set, Effect::Yes) if from != to => {
                format!("grants it{until} and counts {to}")
            }
            (RequestKind::Raise | RequestKind::Spread, Effect::Yes) if from != to => {
                format!("raises it from {from} to {to}")
            }
            (RequestKind::Raise, Effect::Foreign) if !has_key => {
                format!("{}, and leaves the counter at {to}", self.lacks_key())
            }
            (RequestKind::Raise, Effect::Foreign) => format!("refuses: it is already {to}"),
            (RequestKind::Raise | RequestKind::Spread, Effect::Yes) => format!("leaves it at {to}"),
            (RequestKind::Count, Effect::Yes) if !self.reads_state => format!("replies {to}"),
            _ => return None,
        })
    }
}
