//! `run --once-per`: checks the period before COMMAND, and records it after a success.

use std::time::SystemTime;

use quorumlock::any::Guard;
use quorumlock::{Period, PeriodState};
use serde_json::{Value, json};

use crate::args::Periodic;
use crate::failure::Failure;
use crate::render;

/// The period of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    period: Period,
    at_most_once: bool,
    state: Option<PeriodState>,
    recorded: bool,
}

impl Job {
    /// Fixes the period now, since the wait for the lock may cross a boundary.
    pub(super) fn of(args: Periodic) -> Result<Option<Self>, Failure> {
        let Some(length) = args.once_per else {
            return Ok(None);
        };
        // Otherwise two periods could share a QUORUMLOCK_PERIOD_START.
        if length.as_secs() == 0 {
            return Err(Failure::bad_input("--once-per must be at least one second"));
        }
        let period = Period::current(length, args.offset.unwrap_or_default())?;
        Ok(Some(Self {
            period: if args.at_most_once {
                period.at_most_once()
            } else {
                period
            },
            at_most_once: args.at_most_once,
            state: None,
            recorded: false,
        }))
    }

    /// The period's start in Unix seconds.
    pub(super) fn start(&self) -> u64 {
        let start = self.period.start().duration_since(SystemTime::UNIX_EPOCH);
        start.unwrap_or_default().as_secs()
    }

    pub(super) async fn begin(&mut self, guard: &Guard) -> Result<(), Failure> {
        self.state = Some(guard.begin_period(self.period).await?);
        self.recorded = self.at_most_once || self.is_done();
        if self.state == Some(PeriodState::Unknown) {
            render::complain(
                "COMMAND may already have run in this period, because masters have restarted; running it anyway (--at-most-once would not)",
            );
        }
        Ok(())
    }

    pub(super) fn is_done(&self) -> bool {
        self.state == Some(PeriodState::Done)
    }

    /// Records the period. A failure does not change the exit status, because COMMAND has succeeded.
    pub(super) async fn complete(&mut self, guard: &Guard, asked_to_stop: bool) {
        if asked_to_stop && !self.at_most_once {
            return render::complain(
                "the period is not recorded, because COMMAND was asked to stop; it may run again",
            );
        }
        match guard.complete_period(self.period).await {
            Ok(()) => self.recorded = true,
            Err(error) => render::complain(&error.to_string()),
        }
    }

    pub(super) fn to_json(self) -> Value {
        json!({
            "start": self.start(),
            "may_repeat": self.state == Some(PeriodState::Unknown),
            "recorded": self.recorded,
        })
    }
}
