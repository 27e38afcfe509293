//! Telemetry of one acquisition: its span, its attempts and its result.

use super::event::{Completion, Event, Level, Votes};
#[cfg(feature = "tracing")]
use super::trace::OpenSpan;
use super::{HoldTrace, Telemetry};
use crate::error::names::Resources;
use crate::error::{Error, ErrorKind};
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
    began: Moment,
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
        ttl: Duration,
        fenced: bool,
    ) -> Self {
        let names = names.into();
        let muted = cfg!(any(feature = "tracing", feature = "metrics"))
            && crate::sys::process::id() != telemetry.process;
        Self {
            #[cfg(feature = "tracing")]
            span: if muted || !telemetry.queue.has_room_for_spans() {
                OpenSpan::none()
            } else {
                OpenSpan::acquire(&names, ttl, fenced, telemetry.queue.masters())
            },
            telemetry: Arc::clone(telemetry),
            names,
            began: clock::now(),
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
    pub(crate) fn still_waiting(&self, refusal: Option<&Error>) {
        self.record(Level::Warning, |now| Event::LongWait {
            names: self.names.clone(),
            waited: now.since(self.began),
            refusal: refusal.cloned(),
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
    pub(crate) fn failed(&mut self, kind: ErrorKind) {
        self.completion = Completion::Refused(kind);
    }

    fn record(&self, level: Level, event: impl FnOnce(Moment) -> Event) {
        if !self.muted {
            self.telemetry.record(level, || event(clock::now()));
        }
    }
}

impl Drop for AcquireTrace {
    fn drop(&mut self) {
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
            completion: self.completion,
            attempts: self.attempts,
            waited: now.since(self.began),
            #[cfg(feature = "tracing")]
            span,
        });
    }
}
