//! `run --once-per`: the period of a run, and whether COMMAND is known to have finished it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorumlock::__private::{Skip, job_history, store_job_start};
use quorumlock::any::{Guard, Lock};
use quorumlock::{Answer, FaultKind, Job, MasterAnswer, Period};
use serde_json::{Value, json};

use super::boundary;
use super::supervise::Ending;
use super::warden::End;
use crate::args::Periodic;
use crate::output::failure::Failure;
use crate::output::{dates, render};
use crate::sys::clock;

/// What one run has learnt about its period.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeriodReport {
    pub(super) period: Period,
    /// The time that selected the period, counted from 1970.
    started: Duration,
    pub(super) at_most_once: bool,
    may_repeat: bool,
    /// The period was recorded before this run.
    pub(super) skipped: bool,
    /// The start of the period that made it so, if that could be read.
    pub(super) skipped_by: Option<SystemTime>,
    recorded: bool,
}

impl PeriodReport {
    /// Fixes the period now, since the wait for the lock may cross a boundary.
    pub(super) fn of(args: &Periodic) -> Result<Option<Self>, Failure> {
        let Some(mut schedule) = args.once_per.clone() else {
            return Ok(None);
        };
        // Otherwise two periods could share a QUORUMLOCK_PERIOD_START.
        if (schedule.fixed_length()).is_some_and(|length| length.as_secs() == 0) {
            return Err(Failure::bad_input("--once-per must be at least one second"));
        }
        if let Some(zone) = &args.time_zone {
            schedule = schedule.time_zone(zone);
        }
        let started = clock::wall();
        let period = schedule
            .offset(args.offset.unwrap_or_default())
            .at(UNIX_EPOCH + started)?;
        Ok(Some(Self {
            period: if args.at_most_once {
                period.at_most_once()
            } else {
                period
            },
            started,
            at_most_once: args.at_most_once,
            may_repeat: false,
            skipped: false,
            skipped_by: None,
            recorded: false,
        }))
    }

    /// The period's start in Unix seconds.
    pub(super) fn start(&self) -> u64 {
        dates::unix_seconds(self.period.start())
    }

    /// Notes whether the job is due. Returns the guard, unless another client held the lock.
    /// For a skipped job, the guard is already released.
    pub(super) fn begin(&mut self, job: Job<Guard>) -> Option<Guard> {
        match job {
            Job::Due {
                guard, may_repeat, ..
            } => {
                if may_repeat {
                    render::complain(
                        "COMMAND may already have run in this period, because masters are down or may have lost its record; running it anyway (--at-most-once would not)",
                    );
                }
                (self.may_repeat, self.recorded) = (may_repeat, self.at_most_once);
                Some(guard)
            }
            Job::Done { released, .. } => {
                (self.skipped, self.recorded) = (true, true);
                released
            }
        }
    }

    /// Reads the record behind a skip, and fails if this start is probably meant for the next period.
    pub(super) async fn check_skip(
        &mut self,
        lock: &Lock,
        resource: &[u8],
        args: &Periodic,
    ) -> Result<(), Failure> {
        let history = job_history(lock).await;
        let recorded = history.as_ref().ok().and_then(|history| history.period);
        self.skipped_by = recorded.map(|start| UNIX_EPOCH + start);

        // With either option, the job has stated its calendar.
        let is_exempt = args.time_zone.is_some() || args.offset.is_some();
        let [start, end] = [self.period.start(), self.period.next_start()].map(dates::since_1970);
        let skip = Skip {
            time: self.started,
            period: start..end,
        };
        let (Some(schedule), false, true) = (&args.once_per, is_exempt, skip.is_in_window()) else {
            return Ok(());
        };

        let note = "\n  note: the period is recorded, but this start may be meant for the next one";
        let history = history.map_err(|error| Failure::from(error).adding(note))?;
        match skip.ambiguous_after(history) {
            Some(idle) => Err(boundary::failure(resource, schedule, &skip, idle)),
            None => Ok(()),
        }
    }

    /// Stores the time of this start for later [checks](Self::check_skip). A failure stops no job.
    pub(super) async fn store_start(&self, lock: &Lock, guard: Option<&Guard>) {
        let held = guard.filter(|_| !self.skipped);

        // A user who may only skip, or only use the record's own key, would get the message every time.
        let is_forbidden = |master: &MasterAnswer| {
            matches!(master.answer(), Answer::Failed(fault)
                if matches!(fault.kind(), FaultKind::NoPermission | FaultKind::ReadOnly))
        };
        if let Err(error) = store_job_start(lock, held, self.started).await
            && !error.masters().iter().any(is_forbidden)
        {
            render::complain(&format!("cannot store the time of this start: {error}"));
        }
    }

    /// Whether the period is not recorded yet, so that it depends on how COMMAND ends.
    pub(super) fn is_pending(&self) -> bool {
        !self.recorded
    }

    /// Whether this run recorded the period before starting COMMAND.
    pub(super) fn was_recorded_in_advance(&self) -> bool {
        self.at_most_once && self.recorded && !self.skipped
    }

    /// Records the period if COMMAND has finished. A failure does not change the exit status.
    pub(super) async fn finish(&mut self, guard: &Guard, ending: &Ending) {
        if !ending.started || ending.loss.is_some() || ending.end != Some(End::Status(0)) {
            return;
        }
        if let Some(why) = ending.disturbance {
            return render::complain(&format!(
                "the period is not recorded, because {why}; COMMAND may run again"
            ));
        }
        match guard.complete_period(self.period).await {
            Ok(()) => self.recorded = true,
            Err(error) => render::complain(&error.to_string()),
        }
    }

    pub(super) fn to_json(self) -> Value {
        json!({
            "start": self.start(),
            "may_repeat": self.may_repeat,
            "recorded": self.recorded,
        })
    }
}
