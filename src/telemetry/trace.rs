//! Exports spans and events through `tracing`.
//!
//! Only [`OpenSpan::acquire`] runs in the caller's task; everything else runs on the event thread.

use super::event::{Completion, Event, Level, Votes, answer_label, attempt_label, by_label};
use crate::answer::MasterAnswer;
use crate::error::Error;
use crate::error::names::{Names, Resources};
use crate::master::Holder;
use crate::quorum::{ExtendOutcome, quorum_of};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tracing::field::Empty;
use tracing::level_filters::LevelFilter;
use tracing::span::Id;
use tracing::{Dispatch, Span, debug, dispatcher, info, info_span, warn};

const TARGET: &str = "quorumlock";
/// The parent of events outside any span.
const ROOT: Option<Id> = None;

/// Whether this level is enabled. Reads an atomic and calls no subscriber.
pub(super) fn is_enabled(level: Level) -> bool {
    LevelFilter::current()
        >= match level {
            Level::Debug => LevelFilter::DEBUG,
            Level::Info => LevelFilter::INFO,
            Level::Warning => LevelFilter::WARN,
            Level::Span => LevelFilter::OFF,
        }
}

/// The span of an acquisition, while it is open; dropping it calls its subscriber.
#[derive(Debug)]
pub(super) struct OpenSpan(Option<Span>);

/// An event's parent span. Does not keep the span open.
#[derive(Debug)]
pub(super) struct ParentSpan(Option<(Id, Dispatch)>);

impl OpenSpan {
    pub(super) fn none() -> Self {
        Self(None)
    }

    /// Opens a child of the caller's current span, before any request is sent.
    pub(super) fn acquire(names: &Resources, ttl: Duration, fenced: bool, masters: usize) -> Self {
        let open = || {
            info_span!(
                target: TARGET,
                "acquire",
                resource = %Names(Some(names)),
                masters,
                quorum = quorum_of(masters),
                ttl_ms = millis(ttl),
                fenced,
                attempts = Empty,
                outcome = Empty,
                lock = Empty,
            )
        };
        // A panicking subscriber must not abort the acquisition.
        let span = catch_unwind(AssertUnwindSafe(open)).ok();
        Self(span.filter(|span| !span.is_disabled()))
    }

    pub(super) fn as_parent(&self) -> ParentSpan {
        let span = self.0.as_ref();
        ParentSpan(span.and_then(|span| span.with_subscriber(|(id, by)| (id.clone(), by.clone()))))
    }

    /// An open span must be closed whatever the level filter.
    pub(super) fn level(&self) -> Level {
        if self.0.is_some() {
            Level::Span
        } else {
            Level::Debug
        }
    }

    fn record(&self, completion: Completion, attempts: u32) {
        let Some(span) = &self.0 else { return };
        span.record("attempts", attempts);
        span.record("outcome", &*completion.label());
        if let Completion::Acquired { lock, .. } = completion {
            span.record("lock", lock);
        }
    }
}

impl ParentSpan {
    /// Emits under the subscriber that has the span, within the span.
    fn emit(&self, event: impl FnOnce(Option<Id>)) {
        match &self.0 {
            Some((id, dispatch)) => {
                dispatcher::with_default(dispatch, || event(Some(id.clone())));
            }
            None => event(None),
        }
    }
}

pub(super) fn emit(event: &Event, addresses: &[Arc<str>]) {
    match event {
        Event::Attempt { parent, .. } => parent.emit(|id| attempt(event, id, addresses)),
        Event::Completion {
            completion,
            attempts,
            span,
            ..
        } => {
            span.record(*completion, *attempts);
            span.as_parent().emit(|parent| acquisition(event, parent));
        }
        Event::SelfWait {
            names,
            waited,
            parent,
        } => parent.emit(|id| self_wait(names, *waited, id)),
        Event::LongWait {
            names,
            waited,
            refusal,
            holder,
            parent,
        } => parent.emit(|id| long_wait(names, *waited, refusal.as_ref(), holder.as_deref(), id)),
        Event::Notice(text) => warn!(target: TARGET, parent: ROOT, "{text}"),
        #[cfg(feature = "metrics")]
        Event::MistypedCategories(text) => warn!(target: TARGET, parent: ROOT, "{text}"),
        Event::Failing { master, fault } => {
            let master = &*addresses[*master];
            warn!(target: TARGET, parent: ROOT, master, reason = %fault, "master is failing");
        }
        Event::Answering { master } => {
            let master = &*addresses[*master];
            info!(target: TARGET, parent: ROOT, master, "master answers again");
        }
        Event::Recovered { master } => {
            let master = &*addresses[*master];
            info!(target: TARGET, parent: ROOT, master, "master has recovered");
        }
        Event::MasterFault { .. } | Event::Job { .. } | Event::PutBack { .. } => {}
        Event::PastTtl { subject, held } => {
            let (resource, lock) = (Names(Some(&subject.names)), subject.lock);
            let held_ms = millis(*held);
            info!(target: TARGET, parent: ROOT, %resource, lock, held_ms, "held for longer than its TTL, and still being extended");
        }
        Event::Erratic { master } => {
            let master = &*addresses[*master];
            warn!(target: TARGET, parent: ROOT, master, "master is erratic: its replies keep being late while other masters are prompt; check it for stalls and packet loss");
        }
        Event::NoLongerErratic { master } => {
            let master = &*addresses[*master];
            info!(target: TARGET, parent: ROOT, master, "master is no longer erratic");
        }
        Event::UnconfirmedRelease { subject, answers } => {
            let (resource, lock) = (Names(Some(&subject.names)), subject.lock);
            let answers = one_line(answers);
            warn!(target: TARGET, parent: ROOT, %resource, lock, answers, "release not confirmed: the lock may remain until its TTL expires");
        }
        Event::MayRepeat { .. }
        | Event::Extended { .. }
        | Event::Lost { .. }
        | Event::HoldEnded { .. }
        | Event::Released { .. }
        | Event::HeldLong { .. } => hold(event),
    }
}

pub(super) fn dropped(events: u64) {
    warn!(target: TARGET, parent: ROOT, events, "events were dropped: the event queue is full");
}

fn attempt(event: &Event, parent: Option<Id>, addresses: &[Arc<str>]) {
    let Event::Attempt {
        names,
        number,
        outcome,
        votes,
        validity,
        waited,
        ..
    } = event
    else {
        return;
    };
    debug!(
        target: TARGET,
        parent: parent,
        resource = %Names(Some(names)),
        attempt = number,
        outcome = attempt_label(*outcome),
        granted = votes.granted.len(),
        denied = votes.denied.len(),
        failed = votes.faults.len(),
        validity_ms = validity.map(millis),
        waited_ms = millis(*waited),
        reason = %Reason(votes, addresses),
        "attempt",
    );
}

fn acquisition(event: &Event, parent: Option<Id>) {
    let Event::Completion {
        names,
        completion,
        attempts,
        waited,
        ..
    } = event
    else {
        return;
    };
    let (resource, waited_ms) = (Names(Some(names)), millis(*waited));
    match *completion {
        Completion::Acquired { lock, validity } => {
            let validity_ms = millis(validity);
            debug!(target: TARGET, parent: parent, %resource, lock, attempts, validity_ms, waited_ms, "held");
        }
        Completion::Refused { .. } | Completion::Dropped => {
            let outcome = completion.label();
            debug!(target: TARGET, parent: parent, %resource, %outcome, attempts, waited_ms, "not acquired");
        }
    }
}

fn self_wait(names: &Resources, waited: Duration, parent: Option<Id>) {
    warn!(
        target: TARGET,
        parent: parent,
        resource = %Names(Some(names)),
        waited_ms = millis(waited),
        "possible self-deadlock: still waiting for a lock that the same handle holds; either the holder waits for itself, or its work is slow or hangs",
    );
}

fn long_wait(
    names: &Resources,
    waited: Duration,
    refusal: Option<&Error>,
    holder: Option<&Holder>,
    parent: Option<Id>,
) {
    let (resource, waited_ms) = (Names(Some(names)), millis(waited));
    let reason = refusal.map(|error| error.to_string().replace("\n  ", "; "));
    let holder = holder.map(tracing::field::display);
    warn!(target: TARGET, parent: parent, %resource, waited_ms, holder, reason, "still waiting");
}

fn one_line(answers: &[MasterAnswer]) -> Option<String> {
    let describe = |master: &MasterAnswer| format!("{} {}", master.address(), master.answer());
    answers
        .iter()
        .map(describe)
        .reduce(|all, next| all + "; " + &next)
}

/// Events of a held lock have no parent, because the lock may outlive any application span.
fn hold(event: &Event) {
    match event {
        Event::MayRepeat { subject } => {
            let (resource, lock) = (Names(Some(&subject.names)), subject.lock);
            warn!(target: TARGET, parent: ROOT, %resource, lock, "fencing tokens may repeat: too many masters lost their counters");
        }
        Event::Extended {
            subject,
            outcome,
            by,
            validity,
        } => {
            let (resource, lock) = (Names(Some(&subject.names)), subject.lock);
            let (by, validity_ms) = (by_label(*by), millis(*validity));
            match *outcome {
                ExtendOutcome::Extended { .. } => {
                    debug!(target: TARGET, parent: ROOT, %resource, lock, by, validity_ms, "extended");
                }
                ExtendOutcome::NotOurs { missing, foreign } => {
                    debug!(target: TARGET, parent: ROOT, %resource, lock, by, missing, foreign, "not extended: ownership lost");
                }
                ExtendOutcome::Unsure => {
                    warn!(target: TARGET, parent: ROOT, %resource, lock, by, validity_ms, "not extended: no quorum answered");
                }
            }
        }
        Event::Lost {
            subject,
            loss,
            answers,
            late,
            held,
        } => {
            let answers = one_line(answers);
            let (resource, lock) = (Names(Some(&subject.names)), subject.lock);
            let (late_ms, held_ms) = (late.map(millis), millis(*held));
            warn!(target: TARGET, parent: ROOT, %resource, lock, reason = %loss, answers, late_ms, held_ms, "lost");
        }
        Event::HoldEnded { subject, held, ttl } => {
            let (resource, lock) = (Names(Some(&subject.names)), subject.lock);
            let (held_ms, ttl_ms) = (millis(*held), millis(*ttl));
            debug!(target: TARGET, parent: ROOT, %resource, lock, held_ms, ttl_ms, "hold ended");
        }
        Event::Released { subject, answer } => {
            let (resource, lock) = (Names(Some(&subject.names)), subject.lock);
            let answer = answer_label(*answer);
            debug!(target: TARGET, parent: ROOT, %resource, lock, answer, "released");
        }
        Event::HeldLong {
            p99_percent,
            warn_percent,
        } => warn!(
            target: TARGET,
            parent: ROOT,
            p99_percent,
            warn_percent,
            "p99 hold time exceeds the configured percentage of the TTL: if long holds are expected, \
             set `warn_held(0)`; otherwise use a longer TTL or shorten the work",
        ),
        _ => {}
    }
}

/// Displays the failed masters of an attempt on one line.
struct Reason<'a>(&'a Votes, &'a [Arc<str>]);

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(votes, addresses) = self;
        for (place, (index, fault)) in votes.faults.iter().enumerate() {
            let comma = if place == 0 { "" } else { ", " };
            let address = addresses.get(*index).map_or("?", |address| &**address);
            write!(f, "{comma}master {} ({address}) failed: {fault}", index + 1)?;
        }
        Ok(())
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
