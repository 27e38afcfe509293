//! Writes the sentences of a trace: one for each `Bundle`, a group of related events.

use super::exchange::Exchange;
use super::fault;
use super::grouping::{Bundle, Topic, late_threshold};
use super::sentence::{Sentence, Who, capitalize, client, list, masters_among, moment};
use super::settings::standing_faults;
use super::spans::{FaultInterval, HoldInterval, KeyInterval, Milestones, lasting};
use super::work::NewestFence;
use crate::claims::{Break, Claim};
use crate::history::{Effect, Event, EventKind, History, RequestKind, TokenId};
use crate::plan::{FaultKind, LockStrategy, Persistence, Plan};
use crate::simulator::Annotations;
use crate::time::Time;
use quorumlock::quorum::{Loss, quorum_of};
use std::collections::{BTreeMap, BTreeSet};

/// A history and the data derived from it.
pub(super) struct Narrator<'a> {
    pub(super) plan: &'a Plan,
    pub(super) history: &'a History,
    pub(super) exchanges: &'a [Exchange],
    /// The intervals in which a client relied on its lock.
    pub(super) hold_intervals: &'a [HoldInterval],
    /// The intervals in which a master stored a key.
    pub(super) keys: &'a [KeyInterval],
    /// The intervals in which a fault was active.
    pub(super) fault_intervals: &'a [FaultInterval],
    pub(super) milestones: &'a BTreeMap<TokenId, Milestones>,
    pub(super) newest_fences: &'a [NewestFence],
    /// Empty unless the run could be simulated again.
    pub(super) annotations: &'a Annotations,
}

impl Narrator<'_> {
    pub(super) fn sentence(&self, bundle: &Bundle) -> Sentence {
        Sentence::read(&match bundle.topic {
            Topic::Attempt(token) => self.attempt(bundle, token),
            Topic::Decision(token) => self.decision(bundle, token),
            Topic::Holds(token) => self.holds(bundle, token),
            Topic::Extension(token) => self.extension(bundle, token),
            Topic::Loss(token) => self.loss(bundle, token),
            Topic::Release(token) => self.release(bundle, token),
            Topic::Late(client) => self.late(bundle, client),
            Topic::Look(token) | Topic::Check(token) | Topic::Charge(token) => {
                self.work(bundle, token)
            }
            Topic::Admission(of) => self.admission(bundle, of),
            Topic::Inspection(token) => self.inspection(bundle, token),
            Topic::Restoring(of) => {
                let does = match (self.plan.model.period, self.plan.model.permits) {
                    (Some(_), _) => "asks the masters about the period",
                    (_, Some(_)) => "looks for a free permit",
                    _ => &self.restoration(bundle),
                };
                format!("{} {does}", client(of))
            }
            Topic::FailedRollback(token) => self.failed_rollback(bundle, token),
            Topic::Standing(index) => standing_faults(self.plan).swap_remove(index).1,
            Topic::Fault => {
                let kinds = self.fault_kinds(bundle);
                let keys = self.replicated_key(&kinds, bundle.at);
                capitalize(&self.injection(&kinds, bundle.at))
                    + &keys.unwrap_or_else(|| self.keys_gone(bundle))
                    + &self.counters_lost(bundle)
            }
            Topic::Recovery => self.recovery(bundle),
            Topic::Finish(of) => {
                let gives_up = |event: &Event| event.what == EventKind::GivesUp(of);
                let does = match self.events(bundle).any(gives_up) {
                    true => "gives up",
                    false => "finishes",
                };
                format!("{} {does}", client(of))
            }
            Topic::RunsOut(hold) => self.runs_out(self.hold_intervals[hold]),
            Topic::Expiry(token) => self.expiry(bundle, token),
        })
    }

    pub(super) fn events<'b>(&'b self, bundle: &'b Bundle) -> impl Iterator<Item = &'b Event> {
        let indices = bundle.events.iter();
        indices.map(|index| &self.history.events[*index])
    }

    pub(super) fn exchanges<'b>(
        &'b self,
        bundle: &'b Bundle,
        kind: RequestKind,
    ) -> impl Iterator<Item = &'b Exchange> {
        let all = bundle.exchanges.iter().map(|index| &self.exchanges[*index]);
        all.filter(move |exchange| exchange.message.kind == kind)
    }

    /// `all five masters`, or their names.
    pub(super) fn masters(&self, masters: Vec<u8>) -> String {
        masters_among(masters, self.plan.setting.masters)
    }

    pub(super) fn milestones(&self, token: TokenId) -> Milestones {
        self.milestones.get(&token).copied().unwrap_or_default()
    }

    /// Whether the client locks a single server and counts no votes.
    pub(super) fn is_naive(&self, client: u8) -> bool {
        let plan = self.plan.clients.get(usize::from(client));
        plan.is_some_and(|plan| plan.recipe != LockStrategy::Quorumlock)
            && !self.plan.model.is_plain(client)
    }

    /// The number of votes that a client needs.
    pub(super) fn quorum(&self, client: u8) -> usize {
        match self.plan.clients.get(usize::from(client)) {
            Some(plan) if !self.is_naive(client) => quorum_of(plan.list.len()),
            _ => 1,
        }
    }

    fn recovery(&self, bundle: &Bundle) -> String {
        let kinds = self.fault_kinds(bundle);
        let text = capitalize(&fault::recovery(self.plan, &kinds));
        let pending = match *kinds {
            [
                FaultKind::Pause(of, _)
                | FaultKind::Suspend(of, _)
                | FaultKind::Freeze(of, _)
                | FaultKind::Block(of, _),
            ] => self.pending_write(bundle, of),
            _ => None,
        };
        match pending {
            Some((_, at)) => format!(
                "{text} and goes on with the write: the check was at {}, before the pause",
                moment(at)
            ),
            None => text,
        }
    }

    fn holds(&self, bundle: &Bundle, token: TokenId) -> String {
        let held = self.events(bundle).find_map(|event| match event.what {
            EventKind::Holds { until, fence, .. } => Some((until, fence)),
            _ => None,
        });
        let (until, fence) = held.unwrap_or((bundle.until, 0));
        let numbered = match fence {
            0 => String::new(),
            fence => format!(" with fencing token {fence}"),
        };
        if until <= bundle.at {
            let (a, until) = (client(token.client), moment(until));
            return format!("{a} acquires the lock{numbered}, although it expired at {until}");
        }
        let (a, validity, rivals) = (
            client(token.client),
            validity(until),
            self.rivals(token, bundle.at),
        );
        let lock = match self.plan.model.permits {
            Some(_) => "a permit",
            None if self.plan.model.is_reader(token.client) => "a read lock",
            None => "the lock",
        };
        format!("{a} acquires {lock}{numbered}, {validity}{rivals}")
    }

    /// Names any other clients that rely on the lock at `at`.
    pub(super) fn rivals(&self, token: TokenId, at: Time) -> String {
        let rivals = self
            .hold_intervals
            .iter()
            .filter(|hold| hold.token.client != token.client && hold.from <= at && at < hold.until);
        let rivals = list(rivals.map(|hold| client(hold.token.client)));
        match rivals.is_empty() {
            true => rivals,
            false if self.plan.model.permits.is_some() => format!(", beside {rivals}"),
            false => format!(". It is also held by {rivals}"),
        }
    }

    fn loss(&self, bundle: &Bundle, token: TokenId) -> String {
        let loss = self.events(bundle).find_map(|event| match event.what {
            EventKind::Lost(_, loss) => Some(loss),
            _ => None,
        });
        let why = match loss {
            // A holder stops a little early, so that it has stopped when its validity ends.
            Some(Loss::Expired) if self.is_still_valid(bundle, token) => {
                "its validity is about to end"
            }
            Some(Loss::Expired) | None => "it expired",
            Some(Loss::HeldTooLong) => "the maximum hold time was reached",
            Some(Loss::NotOurs { .. }) => "too few masters have its key",
            Some(Loss::WatchdogDied) => "the watchdog stopped",
            Some(Loss::Forked) => "the process forked",
            Some(_) => "ownership cannot be confirmed",
        };

        let pending = self.pending_write(bundle, token.client);
        if let Some((_, checked_at)) = pending.filter(|(checked, _)| *checked == token) {
            let a = client(token.client);
            return match self.has_sent_write(token.client, checked_at, bundle.at) {
                true => format!(
                    "The write is already on its way when {a} detects the loss of its lock: {why}"
                ),
                false => format!(
                    "{a} loses the lock: {why}. That does not stop the write, because the last check was at {}",
                    moment(checked_at)
                ),
            };
        }

        let over = self
            .hold_intervals
            .iter()
            .rev()
            .find(|hold| hold.token == token);
        let late = late_threshold(self.plan);
        let now = match over.is_some_and(|over| bundle.at > over.until.plus(late)) {
            true => " belatedly",
            false => "",
        };
        format!(
            "{}{now} detects that it has lost the lock: {why}",
            client(token.client)
        )
    }

    /// Whether the validity that a hold was last given lasts beyond the start of `bundle`.
    fn is_still_valid(&self, bundle: &Bundle, token: TokenId) -> bool {
        let before = &self.history.events[..bundle.events.first().copied().unwrap_or(0)];
        let valid_until = before.iter().rev().find_map(|event| match event.what {
            EventKind::Holds {
                token: of, until, ..
            }
            | EventKind::Extended(of, until) => (of == token).then_some(until),
            _ => None,
        });

        valid_until.is_some_and(|until| bundle.at < until)
    }

    fn runs_out(&self, hold: HoldInterval) -> String {
        let holder = hold.token.client;
        let pause_label = |interval: &FaultInterval| {
            let kind = self.fault_kind(interval.fault)?;
            let stops = matches!(
                kind,
                FaultKind::Pause(..)
                    | FaultKind::Suspend(..)
                    | FaultKind::Freeze(..)
                    | FaultKind::Block(..)
            );
            (stops && fault::targets_of(kind).0 == [holder])
                .then(|| fault::label(&[kind], Who::Client(holder)))
        };
        let asleep = lasting(self.fault_intervals, hold.until).find_map(pause_label);
        let notices = match asleep {
            Some(asleep) => format!("is {asleep} and cannot notice"),
            None => "does not notice".to_owned(),
        };
        let a = client(holder);
        format!("{a}'s validity ends, but it {notices}")
    }

    fn expiry(&self, bundle: &Bundle, token: TokenId) -> String {
        let gone = self.keys.iter().filter(|key| {
            let together = bundle.at..=bundle.until;
            key.holder == token && key.expired && together.contains(&key.until)
        });
        let masters = self.masters(gone.map(|key| key.master).collect());
        let a = client(token.client);
        let relies = self
            .hold_intervals
            .iter()
            .any(|hold| hold.token == token && hold.from <= bundle.at && bundle.at < hold.until);
        match relies {
            true => format!("{a}'s key expires on {masters} while {a} still relies on it"),
            false => format!("{a}'s key expires on {masters}"),
        }
    }

    /// The first target of a bundle's faults.
    pub(super) fn fault_target(&self, bundle: &Bundle) -> Who {
        let kinds = self.fault_kinds(bundle);
        let Some((clients, masters)) = kinds.first().copied().map(fault::targets_of) else {
            return Who::Account;
        };
        let client = clients.first().copied().map(Who::Client);
        client
            .or(masters.first().copied().map(Who::Master))
            .unwrap_or(Who::Account)
    }

    /// The kind of the fault at this index of the plan.
    pub(super) fn fault_kind(&self, fault: u8) -> Option<FaultKind> {
        let fault = self.plan.faults.get(usize::from(fault))?;
        Some(fault.kind)
    }

    fn fault_kinds(&self, bundle: &Bundle) -> Vec<FaultKind> {
        let faults = bundle.faults.iter();
        faults.filter_map(|fault| self.fault_kind(*fault)).collect()
    }

    /// All injected faults, grouped by time and kind.
    pub(super) fn simultaneous_faults(&self) -> Vec<(Time, Vec<FaultKind>)> {
        let mut groups: Vec<(Time, Vec<FaultKind>)> = Vec::new();
        for interval in self.fault_intervals {
            let Some(kind) = self.fault_kind(interval.fault) else {
                continue;
            };
            let same = groups
                .iter_mut()
                .find(|(at, others)| *at == interval.from && fault::is_alike(others[0], kind));
            match same {
                Some((_, others)) => others.push(kind),
                None => groups.push((interval.from, vec![kind])),
            }
        }
        groups
    }

    /// Names the owners of the keys that a fault destroys.
    fn keys_gone(&self, bundle: &Bundle) -> String {
        let masters = self.events(bundle).filter_map(|event| match event.what {
            EventKind::Key { master, .. } => Some(master),
            _ => None,
        });
        let masters: Vec<u8> = masters.collect();
        let gone = self.keys.iter().filter(|key| {
            masters.contains(&key.master)
                && key.until == bundle.at
                && key.from < bundle.at
                && !self.survives_restart(bundle, key)
        });
        let whose: BTreeSet<_> = gone.map(|key| client(key.holder.client)).collect();
        match whose.is_empty() {
            true => String::new(),
            false => format!(", losing the key of {}", list(whose)),
        }
    }

    /// Whether persistence restores this key after the restart.
    fn survives_restart(&self, bundle: &Bundle, gone: &KeyInterval) -> bool {
        let restarts = self.fault_kinds(bundle).into_iter();
        let mut restarts = restarts.filter(|kind| matches!(kind, FaultKind::Restart(..)));
        restarts.any(|kind| match self.plan.setting.persistence {
            Persistence::None => false,
            Persistence::EverySecond => {
                let back = bundle.at.plus(kind.lasts());
                let is_same =
                    |key: &KeyInterval| (key.master, key.holder) == (gone.master, gone.holder);
                self.keys.iter().any(|key| is_same(key) && key.from == back)
            }
            Persistence::Always => true,
        })
    }

    /// The index of the event to mark as the violation.
    ///
    /// A key is orphaned only once it is set and its attempt or hold has ended, so the later of
    /// those two events is marked, or else the rollback that failed to delete it.
    pub(super) fn breaks_at(&self, claim: Claim, broken: Break) -> usize {
        let (master, holder) = match self.history.events[broken.at].what {
            EventKind::Key { master, holder, .. } if claim == Claim::NothingLeft => {
                (master, holder)
            }
            _ => return broken.at,
        };

        let is_failed_rollback = |event: &Event| {
            matches!(event.what, EventKind::Done(undo, Effect::NoScript)
                if (undo.master, Some(undo.token)) == (master, holder))
        };
        let is_over = |event: &Event| match event.what {
            EventKind::Refused(token, _)
            | EventKind::Releases(token)
            | EventKind::Lost(token, _) => Some(token) == holder,
            EventKind::FaultBegins(fault) => holder.is_some_and(|holder| {
                self.fault_kind(fault) == Some(FaultKind::Crash(holder.client))
            }),
            _ => false,
        };

        let events = || self.history.events.iter();
        let over = (events().position(is_failed_rollback)).or_else(|| events().position(is_over));
        over.map_or(broken.at, |over| over.max(broken.at))
    }
}

pub(super) fn validity(until: Time) -> String {
    match until {
        // A client with a naive single-server lock has no deadline.
        Time::NEVER => "without tracking its expiry".to_owned(),
        until => format!("valid until {}", moment(until)),
    }
}
