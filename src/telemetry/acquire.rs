//! Telemetry of one acquisition: its span, its attempts and its result.

use super::activity::{Activity, State};
use super::event::{Completion, Event, Level, Votes};
#[cfg(feature = "tracing")]
use super::trace::OpenSpan;
use super::{HoldTrace, Purpose, Telemetry};
use crate::error::Error;
use crate::error::names::Resources;
use crate::master::Holder;
use crate::quorum::{AcquireOutcome, Moment};
use crate::sys::clock;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// When a wait is worth a warning: after a TTL, which outlasts a crashed holder's lock, or else after
/// ten seconds, when most callers have timed out.
pub(crate) fn long_wait(ttl: Duration) -> Duration {
    ttl.min(Duration::from_secs(10))
}

/// An acquisition in progress. Dropping it without a result reports a cancelled acquisition.
pub(crate) struct AcquireTrace {
    telemetry: Arc<Telemetry>,
    names: Resources,
    purpose: Purpose,
    began: Moment,
    waiting: Option<Activity>,
    attempts: u32,
    completion: Completion,
    /// Set in a forked child, where a thread that no longer exists may hold the queue's mutex.
    muted: bool,
    #[cfg(feature = "tracing")]
    span: OpenSpan,
}

impl AcquireTrace {
    /// Call this in the caller's task before sending anything: opening the span may block.
    #[cfg_attr(
        not(feature = "tracing"),
        expect(unused_variables, reason = "only the span records them")
    )]
    pub(crate) fn begin(
        telemetry: &Arc<Telemetry>,
        names: impl Into<Resources>,
        purpose: Purpose,
        ttl: Duration,
        fenced: bool,
    ) -> Self {
        let names = names.into();
        let muted = cfg!(any(feature = "tracing", feature = "metrics")) && telemetry.is_forked();
        #[cfg(feature = "metrics")]
        if !muted {
            telemetry.check_categories();
        }

        Self {
            #[cfg(feature = "tracing")]
            span: if muted || !telemetry.queue.has_spare_room() {
                OpenSpan::none()
            } else {
                OpenSpan::acquire(&names, ttl, fenced, telemetry.queue.masters())
            },
            telemetry: Arc::clone(telemetry),
            names,
            purpose,
            began: clock::now(),
            waiting: None,
            attempts: 0,
            completion: Completion::Dropped,
            muted,
        }
    }

    /// One attempt was decided.
    pub(crate) fn attempt(&mut self, outcome: AcquireOutcome, votes: impl FnOnce() -> Votes) {
        self.attempts = self.attempts.saturating_add(1);
        self.record(Level::Debug, |now| Event::Attempt {
            names: self.names.clone(),
            number: self.attempts,
            outcome,
            votes: votes(),
            validity: match outcome {
                AcquireOutcome::Granted { valid_until } => Some(now.until(valid_until)),
                _ => None,
            },
            waited: now.since(self.began),
            #[cfg(feature = "tracing")]
            parent: self.span.as_parent(),
        });
    }

    /// The request counts as waiting from now on. One that is granted at once never does, however
    /// distant the masters are.
    pub(crate) fn waits(&mut self) {
        if self.waiting.is_none() {
            let telemetry = &self.telemetry;
            self.waiting =
                telemetry.open_activity(&self.names, self.purpose, State::Waiting, self.began);
        }
    }

    /// Whether a subscriber may get warnings, so that their details are worth a request.
    pub(crate) fn logs_warnings() -> bool {
        #[cfg(feature = "tracing")]
        return super::trace::is_enabled(Level::Warning);
        #[cfg(not(feature = "tracing"))]
        false
    }

    /// Warns of a possible self-deadlock: the wait has lasted a TTL, and the same handle is the holder.
    pub(crate) fn behind_own(&self) {
        self.record(Level::Warning, |now| Event::SelfWait {
            names: self.names.clone(),
            waited: now.since(self.began),
            #[cfg(feature = "tracing")]
            parent: self.span.as_parent(),
        });
    }

    /// Warns of a [long wait](long_wait).
    pub(crate) fn still_waiting(&self, refusal: Option<&Error>, holder: Option<Holder>) {
        self.record(Level::Warning, |now| Event::LongWait {
            names: self.names.clone(),
            waited: now.since(self.began),
            refusal: refusal.cloned(),
            holder: holder.map(Box::new),
            #[cfg(feature = "tracing")]
            parent: self.span.as_parent(),
        });
    }

    /// The acquisition produced a guard.
    pub(crate) fn acquired(mut self, hold: &HoldTrace, valid_until: Moment) {
        self.completion = Completion::Acquired {
            lock: hold.subject.lock,
            validity: clock::now().until(valid_until),
        };
    }

    /// The acquisition ended with an error.
    pub(crate) fn failed(&mut self, error: &Error) {
        self.completion = Completion::Refused {
            kind: error.kind(),
            is_busy: error.is_held(),
        };
    }

    fn record(&self, level: Level, event: impl FnOnce(Moment) -> Event) {
        if !self.muted {
            self.telemetry.record(level, || event(clock::now()));
        }
    }
}

impl Drop for AcquireTrace {
    fn drop(&mut self) {
        // First, so that the report which the event below causes has the whole wait.
        self.waiting = None;

        if !matches!(self.completion, Completion::Acquired { .. }) {
            self.telemetry.not_acquired.fetch_add(1, Ordering::Relaxed);
        }
        // Closing a span calls its subscriber, so the span travels to the event thread.
        #[cfg(feature = "tracing")]
        let span = std::mem::replace(&mut self.span, OpenSpan::none());
        #[cfg(feature = "tracing")]
        let level = span.level();
        #[cfg(not(feature = "tracing"))]
        let level = Level::Debug;
        self.record(level, |now| Event::Completion {
            names: self.names.clone(),
            category: self.telemetry.categories.of(self.names.first()),
            purpose: self.purpose,
            completion: self.completion,
            attempts: self.attempts,
            waited: now.since(self.began),
            #[cfg(feature = "tracing")]
            span,
        });
    }
}
