//! Groups related events, such as an attempt and its votes or a release and its deletes.
//!
//! Every event belongs to exactly one such group, a *bundle*. A request that arrives long after its
//! bundle ended starts a new one, so that the trace stays chronological.

use super::exchange::{Exchange, Exchanges};
use crate::history::{Effect, Event, EventKind, History, Message, RequestKind, TokenId};
use crate::plan::{FaultKind, Plan};
use crate::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// What a bundle is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// An attempt, with its votes and rollback.
    Attempt(TokenId),
    /// The outcome of an attempt that was decided long after it began.
    Decision(TokenId),
    /// A successful acquisition.
    Holds(TokenId),
    /// An extension, including any keys that it recreated.
    Extension(TokenId),
    /// The client detects a lost lock.
    Loss(TokenId),
    /// A release, or the cleanup after a loss.
    Release(TokenId),
    /// A client's requests that arrive long after their operation ended.
    Late(u8),
    /// A read of a job's status from the resource.
    Look(TokenId),
    /// The holder checks its lock's validity.
    Check(TokenId),
    /// A write to the resource.
    Charge(TokenId),
    /// A check of which masters may vote.
    Admission(u8),
    /// A holder looks for its keys, because a marker has changed.
    Inspection(TokenId),
    /// Lost fencing counters are restored, or the masters are asked about permits or a period.
    Restoring(u8),
    /// A rollback that a master could not execute, so that the key stays.
    FailedRollback(TokenId),
    /// A fault that lasts throughout the run. Indexes the plan's standing faults.
    Standing(usize),
    /// A fault, or several simultaneous faults of the same kind.
    Fault,
    /// The end of a fault.
    Recovery,
    /// A client finishes or gives up.
    Finish(u8),
    /// A validity ends unnoticed by its holder. Indexes the hold intervals.
    RunsOut(usize),
    /// One attempt's keys expire.
    Expiry(TokenId),
}

/// Events that belong together.
#[derive(Clone, Debug)]
pub(super) struct Bundle {
    pub(super) topic: Topic,
    pub(super) at: Time,
    pub(super) until: Time,
    /// Indices into the history's events.
    pub(super) events: Vec<usize>,
    /// Unique indices into the exchanges.
    pub(super) exchanges: Vec<usize>,
    /// Indices into the plan's faults.
    pub(super) faults: Vec<u8>,
    /// When the operation ended. Only late messages can follow.
    ended: Option<Time>,
}

impl Bundle {
    pub(super) fn new(topic: Topic, at: Time) -> Self {
        Self {
            topic,
            at,
            until: at,
            events: Vec::new(),
            exchanges: Vec::new(),
            faults: Vec::new(),
            ended: None,
        }
    }
}

/// The delay beyond which an event is reported as late.
pub(super) fn late_threshold(plan: &Plan) -> Duration {
    (plan.setting.most_delay * 5).max(Duration::from_millis(10))
}

struct Bundler<'a> {
    exchanges: &'a Exchanges,
    bundles: Vec<Bundle>,
    /// The indices of each topic's bundles, in order.
    by_topic: BTreeMap<Topic, Vec<usize>>,
    /// The current bundle of each exchange.
    assigned: Vec<Option<usize>>,
    late_threshold: Duration,
    plan: &'a Plan,
}

/// Bundles the events of a history, in the order in which the bundles begin.
pub(super) fn bundle(plan: &Plan, history: &History, exchanges: &Exchanges) -> Vec<Bundle> {
    let mut bundler = Bundler {
        exchanges,
        bundles: Vec::new(),
        by_topic: BTreeMap::new(),
        assigned: vec![None; exchanges.all.len()],
        late_threshold: late_threshold(plan),
        plan,
    };
    for (index, event) in history.events.iter().enumerate() {
        let bundle = match exchanges.by_event[index] {
            Some(exchange) => bundler.place_message(exchange, event),
            None => bundler.place_event(event, &history.events[..index]),
        };
        let is_heard = matches!(event.what, EventKind::Heard(..));
        let bundle = &mut bundler.bundles[bundle];
        bundle.events.push(index);
        if !is_heard {
            bundle.until = event.at;
        }
    }
    bundler.bundles
}

impl Bundler<'_> {
    fn open(&mut self, topic: Topic, at: Time) -> usize {
        let index = self.bundles.len();
        self.bundles.push(Bundle::new(topic, at));
        self.by_topic.entry(topic).or_default().push(index);
        index
    }

    fn latest(&self, topic: Topic, fits: impl Fn(&Bundle) -> bool) -> Option<usize> {
        let mut indices = self.by_topic.get(&topic)?.iter().copied();
        indices.rfind(|index| fits(&self.bundles[*index]))
    }

    /// Changes the topic of the last bundle, if it is `from`.
    fn continue_last(&mut self, from: Topic, to: Topic) -> Option<usize> {
        self.bundles
            .last_mut()
            .filter(|last| last.topic == from)?
            .topic = to;
        let index = self.by_topic.get_mut(&from)?.pop()?;
        self.by_topic.entry(to).or_default().push(index);
        Some(index)
    }

    /// The latest bundle of this topic, or a new one.
    fn of(&mut self, topic: Topic, at: Time) -> usize {
        self.latest(topic, |_| true)
            .unwrap_or_else(|| self.open(topic, at))
    }

    /// Like `of`, but opens a new bundle if the latest has been idle too long.
    fn recent(&mut self, topic: Topic, at: Time) -> usize {
        self.latest(topic, |_| true)
            .filter(|last| at <= self.bundles[*last].until.plus(self.late_threshold))
            .unwrap_or_else(|| self.open(topic, at))
    }

    /// Assigns a request, its execution or its reply to a bundle, and returns the index of that.
    fn place_message(&mut self, exchange: usize, event: &Event) -> usize {
        let Exchange {
            message, holder, ..
        } = self.exchanges.all[exchange];
        let assigned = match (self.assigned[exchange], event.what) {
            (Some(assigned), EventKind::Heard(..)) => assigned,
            (_, EventKind::Done(_, Effect::NoScript)) if holder == Some(message.token) => {
                self.recent(Topic::FailedRollback(message.token), event.at)
            }
            (assigned, _) => {
                let assigned = assigned.unwrap_or_else(|| self.bundle_for(message, event.at));
                let ended = self.bundles[assigned].ended;
                if ended.is_some_and(|ended| event.at > ended.plus(self.late_threshold)) {
                    self.recent(Topic::Late(message.token.client), event.at)
                } else {
                    assigned
                }
            }
        };
        if self.assigned[exchange].replace(assigned) != Some(assigned) {
            self.bundles[assigned].exchanges.push(exchange);
        }
        assigned
    }

    /// The bundle for a newly sent request.
    fn bundle_for(&mut self, message: Message, at: Time) -> usize {
        let token = message.token;
        match message.kind {
            RequestKind::Admit => self.recent(Topic::Admission(token.client), at),
            RequestKind::Inspect => self.recent(Topic::Inspection(token), at),
            RequestKind::Count => self.recent(Topic::Restoring(token.client), at),
            // Attempt zero marks a request that belongs to no attempt.
            RequestKind::Spread if token.attempt == 0 => {
                self.recent(Topic::Restoring(token.client), at)
            }
            // It can precede the hand-over of the lock, and must not be told as an acquisition.
            RequestKind::Spread => self
                .latest(Topic::Holds(token), |_| true)
                .unwrap_or_else(|| self.attempt_of(token, at)),
            RequestKind::Release => self.of(Topic::Release(token), at),
            RequestKind::Extend => {
                let topic = Topic::Extension(token);
                self.latest(topic, |_| true)
                    .filter(|last| self.bundles[*last].at == at)
                    .unwrap_or_else(|| self.open(topic, at))
            }
            RequestKind::Heal => {
                let topic = Topic::Extension(token);
                self.latest(topic, |bundle| !bundle.exchanges.is_empty())
                    .unwrap_or_else(|| self.open(topic, at))
            }
            RequestKind::Set
            | RequestKind::Undo
            | RequestKind::Raise
            | RequestKind::Listen
            | RequestKind::Expire => self.attempt_of(token, at),
        }
    }

    /// The bundle of an attempt, or of its late decision.
    fn attempt_of(&mut self, token: TokenId, at: Time) -> usize {
        let decided = self.latest(Topic::Decision(token), |_| true);
        decided.unwrap_or_else(|| self.of(Topic::Attempt(token), at))
    }

    fn place_event(&mut self, event: &Event, earlier: &[Event]) -> usize {
        let at = event.at;
        match event.what {
            EventKind::Tries(token) => self.open(Topic::Attempt(token), at),
            EventKind::Refused(token, _) | EventKind::Wins(token) => self.decide(token, at),
            EventKind::Holds { token, .. } => {
                let decided = self.continue_last(Topic::Decision(token), Topic::Holds(token));
                decided.unwrap_or_else(|| {
                    self.end(Topic::Attempt(token), at);
                    self.open(Topic::Holds(token), at)
                })
            }
            EventKind::Extended(token, _) => {
                let topic = Topic::Extension(token);
                // A stopped clock moves the end of the validity, but concludes no extension.
                let extension = self
                    .latest(topic, |bundle| bundle.ended.is_none())
                    .filter(|_| !earlier.last().is_some_and(|last| self.stops_a_clock(last)));
                let extension = extension.unwrap_or_else(|| self.open(topic, at));
                self.bundles[extension].ended = Some(at);
                extension
            }
            EventKind::Lost(token, _) => {
                // Keys that are set from now on do not belong to an earlier extension.
                self.by_topic.remove(&Topic::Extension(token));
                self.open(Topic::Loss(token), at)
            }
            EventKind::Releases(token) => self.open(Topic::Release(token), at),
            EventKind::Released(token, _) => self.end(Topic::Release(token), at),
            EventKind::Looked { token, .. } => self.open(Topic::Look(token), at),
            EventKind::Checks(token) => self.open(Topic::Check(token), at),
            // Merge the check and the write if nothing happened between them.
            EventKind::Charged { token, .. } => self
                .continue_last(Topic::Check(token), Topic::Charge(token))
                .unwrap_or_else(|| self.open(Topic::Charge(token), at)),
            EventKind::Finished(client) | EventKind::GivesUp(client) => {
                let is_last = |bundle: &Bundle| {
                    matches!(bundle.topic, Topic::Release(token) if token.client == client)
                        && bundle.ended == Some(at)
                };
                self.bundles
                    .iter()
                    .rposition(is_last)
                    .unwrap_or_else(|| self.open(Topic::Finish(client), at))
            }
            EventKind::FaultBegins(fault) => self.with_alike(Topic::Fault, fault, at),
            EventKind::FaultEnds(fault) => self.with_alike(Topic::Recovery, fault, at),
            // A key change without a request was caused by the preceding fault.
            EventKind::Key { .. } => match self.bundles.len().checked_sub(1) {
                Some(last) => last,
                None => self.open(Topic::Fault, at),
            },
            EventKind::Sent(_) | EventKind::Done(..) | EventKind::Heard(..) => {
                unreachable!("every message belongs to an exchange")
            }
        }
    }

    fn stops_a_clock(&self, event: &Event) -> bool {
        let EventKind::FaultBegins(fault) = event.what else {
            return false;
        };
        let kind = self.plan.faults.get(usize::from(fault)).map(|one| one.kind);
        matches!(kind, Some(FaultKind::Suspend(..) | FaultKind::Freeze(..)))
    }

    /// Ends an attempt. A decision over half a TTL after its last event gets its own bundle.
    fn decide(&mut self, token: TokenId, at: Time) -> usize {
        let attempt = self.of(Topic::Attempt(token), at);
        let long = self.plan.setting.ttl / 2;
        let decided = self.latest(Topic::Decision(token), |_| true);
        if decided.is_some() || at > self.bundles[attempt].until.plus(long) {
            let until = self.bundles[attempt].until;
            self.bundles[attempt].ended.get_or_insert(until);
            let decision = decided.unwrap_or_else(|| self.open(Topic::Decision(token), at));
            self.bundles[decision].ended = Some(at);
            return decision;
        }
        self.end(Topic::Attempt(token), at)
    }

    fn end(&mut self, topic: Topic, at: Time) -> usize {
        let index = self.of(topic, at);
        self.bundles[index].ended.get_or_insert(at);
        index
    }

    /// Bundles simultaneous faults of the same kind.
    fn with_alike(&mut self, topic: Topic, fault: u8, at: Time) -> usize {
        let last = self.bundles.len().checked_sub(1);
        let last = last.filter(|last| {
            let last = &self.bundles[*last];
            last.topic == topic && last.at == at && self.is_alike(last, fault)
        });
        let index = last.unwrap_or_else(|| self.open(topic, at));
        self.bundles[index].faults.push(fault);
        index
    }

    fn is_alike(&self, bundle: &Bundle, fault: u8) -> bool {
        let kind_of = |fault: u8| {
            self.plan
                .faults
                .get(usize::from(fault))
                .map(|fault| fault.kind)
        };
        let first = bundle.faults.first().and_then(|first| kind_of(*first));
        match (first, kind_of(fault)) {
            (Some(first), Some(other)) => super::fault::is_alike(first, other),
            _ => false,
        }
    }
}
