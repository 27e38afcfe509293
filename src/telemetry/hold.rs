//! Telemetry of one held lock: its extensions, and its loss or release.

use super::Telemetry;
use super::event::{By, Event, Level, Subject};
use crate::answer::MasterAnswer;
use crate::error::names::Resources;
use crate::quorum::{ExtendOutcome, Loss, Moment, ReleaseOutcome};
use crate::sys::{clock, lock};
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Granted, but not yet handed to the caller: no loss or release is reported.
const NEW: u8 = 0;
const HELD: u8 = 1;
const LOST: u8 = 2;
const ENDED: u8 = 3;

/// Reports the life of one held lock. A loss and an end are each reported at most once.
pub(crate) struct HoldTrace {
    telemetry: Arc<Telemetry>,
    pub(super) subject: Subject,
    began: Moment,
    phase: AtomicU8,
}

impl HoldTrace {
    pub(crate) fn new(
        telemetry: &Arc<Telemetry>,
        names: impl Into<Resources>,
        now: Moment,
    ) -> Self {
        let lock = telemetry.next_lock_id.fetch_add(1, Relaxed);
        Self {
            telemetry: Arc::clone(telemetry),
            subject: Subject {
                names: names.into(),
                lock,
            },
            began: now,
            phase: AtomicU8::new(NEW),
        }
    }

    /// The lock's number, which is unique within its handle.
    pub(crate) fn number(&self) -> u64 {
        self.subject.lock
    }

    /// Time since the lock was granted.
    pub(crate) fn age(&self, now: Moment) -> Duration {
        now.since(self.began)
    }

    /// The lock was handed to the caller.
    pub(crate) fn held(&self, fence_may_repeat: bool) {
        self.phase.store(HELD, Relaxed);
        self.telemetry.acquired.fetch_add(1, Relaxed);
        if fence_may_repeat {
            self.record(Level::Warning, |subject| Event::MayRepeat { subject });
        }
    }

    /// An extension finished, leaving `validity`. One that the release has overtaken is not reported.
    pub(crate) fn extended(&self, outcome: ExtendOutcome, by: By, validity: Duration) {
        if self.phase.load(Relaxed) == ENDED {
            return;
        }

        let level = match outcome {
            ExtendOutcome::Extended { .. } | ExtendOutcome::NotOurs { .. } => Level::Debug,
            ExtendOutcome::Unsure => Level::Warning,
        };
        self.record(level, |subject| Event::Extended {
            subject,
            outcome,
            by,
            validity,
        });
    }

    /// The lock was lost. For an expiry, `due` is when the holder should have been notified.
    pub(crate) fn lost(&self, loss: Loss, due: Option<Moment>, answers: Vec<MasterAnswer>) {
        if self
            .phase
            .compare_exchange(HELD, LOST, Relaxed, Relaxed)
            .is_err()
        {
            return;
        }
        let now = clock::now();
        let due = due.filter(|_| matches!(loss, Loss::Expired | Loss::HeldTooLong));
        self.telemetry.lost.fetch_add(1, Relaxed);
        self.record(Level::Warning, |subject| Event::Lost {
            subject,
            loss,
            answers,
            late: due.map(|due| now.since(due)),
            held: self.age(now),
        });
    }

    /// The holder ended the hold, possibly after a `loss` that has not been reported yet.
    pub(crate) fn ended(&self, ttl: Duration, loss: Option<Loss>) {
        if let Some(loss) = loss {
            self.lost(loss, None, Vec::new());
        }
        if self.phase.swap(ENDED, Relaxed) != HELD {
            return;
        }
        let now = clock::now();
        let held = self.age(now);
        let warn_percent = self.telemetry.warn_percent.load(Relaxed);
        let p99 = lock(&self.telemetry.ttl_usage).record(held, ttl, warn_percent, now);
        self.record(Level::Debug, |subject| Event::HoldEnded {
            subject,
            held,
            ttl,
        });
        if let Some(p99_percent) = p99 {
            self.record(Level::Warning, |_| Event::HeldLong {
                p99_percent,
                warn_percent,
            });
        }
    }

    /// A release finished; `None` for a release in the background.
    pub(crate) fn released(&self, answer: Option<ReleaseOutcome>) {
        if self.phase.load(Relaxed) != NEW {
            self.record(Level::Debug, |subject| Event::Released { subject, answer });
        }
    }

    /// No quorum has acknowledged the release, awaited or not.
    pub(crate) fn unconfirmed(&self, answers: Vec<MasterAnswer>) {
        if self.phase.load(Relaxed) != NEW {
            self.record(Level::Warning, |subject| Event::UnconfirmedRelease {
                subject,
                answers,
            });
        }
    }

    fn record(&self, level: Level, event: impl FnOnce(Subject) -> Event) {
        self.telemetry.record(level, || event(self.subject.clone()));
    }
}
