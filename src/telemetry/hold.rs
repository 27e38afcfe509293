//! Telemetry of one held lock: its extensions, its periodic job, and its loss or release.

use super::activity::{Activity, State};
use super::event::{By, Event, JobOutcome, Level, Subject};
use super::{Purpose, Telemetry};
use crate::answer::MasterAnswer;
use crate::error::names::Resources;
use crate::quorum::{ExtendOutcome, Loss, Moment, ReleaseOutcome};
use crate::sys::{clock, lock};
#[cfg(feature = "tracing")]
use std::sync::atomic::AtomicBool;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Granted, but not yet handed to the caller: no loss or release is reported.
const NEW: u8 = 0;
const HELD: u8 = 1;
const LOST: u8 = 2;
const ENDED: u8 = 3;

const NO_JOB: u8 = 0;
const JOB_RUNNING: u8 = 1;
const JOB_DONE: u8 = 2;

/// Reports the life of one held lock. A loss and an end are each reported at most once.
pub(crate) struct HoldTrace {
    telemetry: Arc<Telemetry>,
    pub(super) subject: Subject,
    pub(crate) purpose: Purpose,
    ttl: Duration,
    began: Moment,
    phase: AtomicU8,
    job: AtomicU8,
    /// Present while the lock is held and metrics are on.
    activity: Mutex<Option<Activity>>,
    #[cfg(feature = "tracing")]
    has_logged_age: AtomicBool,
}

impl HoldTrace {
    pub(crate) fn new(
        telemetry: &Arc<Telemetry>,
        names: impl Into<Resources>,
        ttl: Duration,
        now: Moment,
    ) -> Self {
        let lock = telemetry.next_lock_id.fetch_add(1, Relaxed);
        Self {
            telemetry: Arc::clone(telemetry),
            subject: Subject {
                names: names.into(),
                lock,
            },
            purpose: Purpose::Lock,
            ttl,
            began: now,
            phase: AtomicU8::new(NEW),
            job: AtomicU8::new(NO_JOB),
            activity: Mutex::default(),
            #[cfg(feature = "tracing")]
            has_logged_age: AtomicBool::new(false),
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

    /// The lock's age, if it has been held for a whole TTL, so that only extensions keep it.
    pub(crate) fn age_past_ttl(&self, now: Moment) -> Option<Duration> {
        Some(self.age(now)).filter(|age| *age >= self.ttl && self.phase.load(Relaxed) == HELD)
    }

    /// The lock was handed to the caller.
    pub(crate) fn held(&self, fence_may_repeat: bool) {
        self.phase.store(HELD, Relaxed);
        self.update_activity();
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

        // Python can turn metrics on while a lock is held.
        self.update_activity();
        #[cfg(feature = "tracing")]
        if let ExtendOutcome::Extended { .. } = outcome {
            self.log_if_past_ttl();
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
        self.update_activity();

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
    pub(crate) fn ended(&self, loss: Option<Loss>) {
        if let Some(loss) = loss {
            self.lost(loss, None, Vec::new());
        }
        if self.job.load(Relaxed) == JOB_RUNNING && self.job.swap(NO_JOB, Relaxed) == JOB_RUNNING {
            self.telemetry
                .count_job(&self.subject.names, JobOutcome::Failed);
        }
        if self.phase.swap(ENDED, Relaxed) != HELD {
            return;
        }
        self.update_activity();

        let ttl = self.ttl;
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

    /// The check of a periodic job has begun. The job has failed if the hold ends before it is done.
    pub(crate) fn job_began(&self) {
        self.job.store(JOB_RUNNING, Relaxed);
    }

    /// The job has succeeded, or is skipped. A repeated call counts nothing.
    pub(crate) fn job_done(&self, outcome: JobOutcome) {
        if self.job.swap(JOB_DONE, Relaxed) != JOB_DONE {
            self.telemetry.count_job(&self.subject.names, outcome);
        }
    }

    /// Starts or stops counting the seconds of the hold, to match its phase.
    fn update_activity(&self) {
        let mut activity = lock(&self.activity);
        if self.phase.load(Relaxed) != HELD {
            *activity = None;
        } else if activity.is_none() {
            let names = &self.subject.names;
            *activity = self
                .telemetry
                .open_activity(names, self.purpose, State::Held, self.began);
        }
    }

    /// Thousands of locks can reach that age together. They must not crowd warnings out of the queue,
    /// so those that find it busy are logged at a later extension.
    #[cfg(feature = "tracing")]
    fn log_if_past_ttl(&self) {
        if !self.has_logged_age.load(Relaxed)
            && let Some(held) = self.age_past_ttl(clock::now())
            && self.telemetry.queue.has_spare_room()
        {
            self.has_logged_age.store(true, Relaxed);
            self.record(Level::Info, |subject| Event::PastTtl { subject, held });
        }
    }

    fn record(&self, level: Level, event: impl FnOnce(Subject) -> Event) {
        self.telemetry.record(level, || event(self.subject.clone()));
    }
}
