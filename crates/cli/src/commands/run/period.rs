//! `run --once-per`: the period of a run, and whether COMMAND is known to have finished it.

use std::time::{Duration, SystemTime};

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorumlock::__private::layout::period_record_of;
use quorumlock::any::{Guard, Locks};
use quorumlock::{Job, Period};
use serde_json::{Value, json};

use super::supervise::Ending;
use super::warden::End;
use crate::args::Periodic;
use crate::client::direct;
use crate::client::settings::Settings;
use crate::output::failure::Failure;
use crate::output::{dates, render};

/// What one run has learnt about its period.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeriodReport {
    pub(super) period: Period,
    pub(super) at_most_once: bool,
    may_repeat: bool,
    /// The period was recorded before this run.
    pub(super) skipped: bool,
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
        let period = schedule.offset(args.offset.unwrap_or_default()).current()?;
        Ok(Some(Self {
            period: if args.at_most_once {
                period.at_most_once()
            } else {
                period
            },
            at_most_once: args.at_most_once,
            may_repeat: false,
            skipped: false,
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

/// How long a skipped run spends on reading the record for its message.
const LIMIT: Duration = Duration::from_secs(1);

/// The latest start that is recorded for a name, for a message. The library's check says only
/// whether there is a record.
pub(super) async fn read_record(
    locks: &Locks,
    settings: &Settings,
    resource: &[u8],
) -> Option<SystemTime> {
    match locks {
        #[cfg(feature = "postgres")]
        Locks::Postgres(postgres) => {
            let read = tokio::time::timeout(LIMIT, postgres.last_period(resource));
            read.await.ok()?.ok()?
        }
        _ => read_from_masters(settings, resource).await,
    }
}

/// Asks the first quorum that answers, since the library's `status` waits for a hung master.
async fn read_from_masters(settings: &Settings, resource: &[u8]) -> Option<SystemTime> {
    /// The year 10000 in Unix milliseconds, which cannot be shown as a date.
    const TOO_LATE: u64 = 253_402_300_800_000;
    let key = period_record_of(&[settings.prefix().unwrap_or_default(), resource].concat());
    let read = async |master: &direct::Entry| {
        let mut connection = master.locate().await?.connect(LIMIT).await?;
        connection.query(&[b"GET", &key]).await
    };
    let masters = direct::entries(settings).ok()?;
    let records: Vec<_> = FuturesUnordered::from_iter(masters.iter().map(read))
        .filter_map(async |reply| reply.ok())
        .take(masters.len() / 2 + 1)
        .take_until(tokio::time::sleep(LIMIT))
        .collect()
        .await;
    let start = records.iter().filter_map(direct::number).max()?;
    (start < TOO_LATE).then(|| SystemTime::UNIX_EPOCH + Duration::from_millis(start))
}
