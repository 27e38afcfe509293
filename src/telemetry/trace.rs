//! Spans and events for `tracing`: the only file that knows that crate.
//!
//! Only [`Open::acquire`] runs in the caller's task; all else is called where events are emitted.

use super::event::{Event, Level, Over, Votes, answer_label, attempt_label, by_label};
use crate::error::names::Names;
use crate::master::Keys;
use crate::quorum::{ExtendOutcome, quorum_of};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tracing::field::Empty;
use tracing::level_filters::LevelFilter;
use tracing::span::Id;
use tracing::{Dispatch, Span, debug, dispatcher, info_span, warn};

/// What all spans and events of locks have as their target.
const TARGET: &str = "quorumlock";
/// The parent of what stands in no span.
const ROOT: Option<Id> = None;

/// Whether a subscriber may want such an event; asks an atomic, and calls nobody.
pub(super) fn is_wanted(level: Level) -> bool {
    LevelFilter::current()
        >= match level {
            Level::Debug => LevelFilter::DEBUG,
            Level::Warning => LevelFilter::WARN,
            Level::Span => LevelFilter::OFF,
        }
}

/// The span of an acquisition, while it is open; dropping it calls its subscriber.
#[derive(Debug)]
pub(super) struct Open(Option<Span>);

/// Which span an event stands in, without keeping it open.
#[derive(Debug)]
pub(super) struct Within(Option<(Id, Dispatch)>);

impl Open {
    pub(super) fn none() -> Self {
        Self(None)
    }

    /// Opens a span below the caller's own; nothing has been sent yet.
    pub(super) fn acquire(names: &Keys, ttl: Duration, fenced: bool, masters: usize) -> Self {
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
        // A subscriber that panics does not take the acquisition with it.
        let span = catch_unwind(AssertUnwindSafe(open)).ok();
        Self(span.filter(|span| !span.is_disabled()))
    }

    pub(super) fn within(&self) -> Within {
        let span = self.0.as_ref();
        Within(span.and_then(|span| span.with_subscriber(|(id, by)| (id.clone(), by.clone()))))
    }

    /// The end of an open span is told whoever listens.
    pub(super) fn level(&self) -> Level {
        if self.0.is_some() {
            Level::Span
        } else {
            Level::Debug
        }
    }

    fn record(&self, over: Over, attempts: u32) {
        let Some(span) = &self.0 else { return };
        span.record("attempts", attempts);
        span.record("outcome", &*over.label());
        if let Over::Acquired { lock, .. } = over {
            span.record("lock", lock);
        }
    }
}

impl Within {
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

/// Emits an event.
pub(super) fn emit(event: &Event, addresses: &[Arc<str>]) {
    match event {
        Event::Attempt { within, .. } => within.emit(|parent| attempt(event, parent, addresses)),
        Event::Over {
            over,
            attempts,
            span,
            ..
        } => {
            span.record(*over, *attempts);
            span.within().emit(|parent| acquisition(event, parent));
        }
        Event::BehindOwn {
            names,
            waited,
            within,
        } => within.emit(|parent| behind_own(names, *waited, parent)),
        Event::MayRepeat { .. }
        | Event::Extended { .. }
        | Event::Lost { .. }
        | Event::LetGo { .. }
        | Event::Released { .. }
        | Event::HeldLong { .. } => hold(event),
    }
}

/// Tells that events found no room.
pub(super) fn dropped(events: u64) {
    warn!(target: TARGET, parent: ROOT, events, "events were dropped: they come faster than they are emitted");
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
    let Event::Over {
        names,
        over,
        attempts,
        waited,
        ..
    } = event
    else {
        return;
    };
    let (resource, waited_ms) = (Names(Some(names)), millis(*waited));
    match *over {
        Over::Acquired { lock, validity } => {
            let validity_ms = millis(validity);
            debug!(target: TARGET, parent: parent, %resource, lock, attempts, validity_ms, waited_ms, "held");
        }
        Over::Refused(_) | Over::Dropped => {
            let outcome = over.label();
            debug!(target: TARGET, parent: parent, %resource, %outcome, attempts, waited_ms, "not acquired");
        }
    }
}

fn behind_own(names: &Keys, waited: Duration, parent: Option<Id>) {
    warn!(
        target: TARGET,
        parent: parent,
        resource = %Names(Some(names)),
        waited_ms = millis(waited),
        "still waits for a lock that its own handle holds: a task may be waiting for itself",
    );
}

/// Events of a held lock stand in no span: none of the application's lasts as long for sure.
fn hold(event: &Event) {
    match event {
        Event::MayRepeat { of } => {
            let (resource, lock) = (Names(Some(&of.names)), of.lock);
            warn!(target: TARGET, parent: ROOT, %resource, lock, "its fencing numbers may have been given before: too many masters lost their counters");
        }
        Event::Extended {
            of,
            outcome,
            by,
            validity,
        } => {
            let (resource, lock) = (Names(Some(&of.names)), of.lock);
            let (by, validity_ms) = (by_label(*by), millis(*validity));
            match *outcome {
                ExtendOutcome::Extended { .. } => {
                    debug!(target: TARGET, parent: ROOT, %resource, lock, by, validity_ms, "extended");
                }
                ExtendOutcome::NotOurs { missing, foreign } => {
                    debug!(target: TARGET, parent: ROOT, %resource, lock, by, missing, foreign, "not extended: not ours");
                }
                ExtendOutcome::Unsure => {
                    warn!(target: TARGET, parent: ROOT, %resource, lock, by, validity_ms, "not extended: no quorum answered");
                }
            }
        }
        Event::Lost {
            of,
            loss,
            answers,
            late,
            held,
        } => {
            let answers = answers
                .iter()
                .map(|master| format!("{} {}", master.address(), master.answer()));
            let answers = answers.reduce(|all, next| all + "; " + &next);
            let (resource, lock) = (Names(Some(&of.names)), of.lock);
            let (late_ms, held_ms) = (late.map(millis), millis(*held));
            warn!(target: TARGET, parent: ROOT, %resource, lock, reason = %loss, answers, late_ms, held_ms, "lost");
        }
        Event::LetGo { of, held, ttl } => {
            let (resource, lock) = (Names(Some(&of.names)), of.lock);
            let (held_ms, ttl_ms) = (millis(*held), millis(*ttl));
            debug!(target: TARGET, parent: ROOT, %resource, lock, held_ms, ttl_ms, "let go");
        }
        Event::Released { of, answer } => {
            let (resource, lock) = (Names(Some(&of.names)), of.lock);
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
            "one lock in a hundred is held for a great share of its TTL: ask for longer TTLs, or make the work shorter",
        ),
        Event::Attempt { .. } | Event::Over { .. } | Event::BehindOwn { .. } => {}
    }
}

/// Why an attempt was not granted everywhere: each master that failed, as errors tell it.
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
