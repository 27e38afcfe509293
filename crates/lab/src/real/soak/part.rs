//! One part of a soak test: inject faults, clear them, drain the clients and check the history.

use super::Usage;
use super::fault_schedule::FaultSchedule;
use super::report::{Failure, Report};
use super::stalls::{StallMonitor, withdraw_explained};
use crate::claims::{Claim, Judge};
use crate::plan::Trigger;
use crate::real::clock::Timestamp;
use crate::real::protocol::Step;
use crate::real::testbed::Testbed;
use crate::real::{RunError, measured, record};
use crate::scenario::Outcome;
use crate::time::Time;
use std::time::Duration;

/// Keys that could not be deleted expire within this time, even after a backward clock step.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The prefix of fencing counters, which never expire.
const COUNTER: &[u8] = b"quorumlock:fence:";
/// The permanent records of a restarted master, one of each. They belong to no lock.
const RECORDS: [&[u8]; 2] = [b"quorumlock:repair", b"quorumlock:cause"];

impl Testbed {
    /// Injects faults for `length`, drains the clients and adds the results to `report`.
    ///
    /// Only harness failures, such as a process that does not start, are returned as errors.
    pub(super) fn run_part(
        &mut self,
        schedule: &mut FaultSchedule,
        length: Duration,
        monitor: &StallMonitor,
        report: &mut Report,
    ) -> Result<(), RunError> {
        self.begin(schedule, length)?;
        self.run_faults(length)?;
        let unfinished = self.drain_clients().err().map(|error| error.to_string());
        let failure = unfinished.or_else(|| self.leaked_key());
        let mut part = self.outcome();
        withdraw_explained(&mut part, &monitor.take(self.began), &mut self.judge());
        report.add(&part, &self.coordinator.waits());
        let broken = part.findings.all_broken().map(Claim::sentence).next();
        let broken = broken.map(|claim| format!("claim violated: {claim}"));
        if let Some(why) = failure.or(broken) {
            report.broke = Some(Failure { why, part });
            return Ok(());
        }
        report.note_usage(Usage::of(self.clients[0].id()));
        self.restart_killed_clients()?;
        self.note_stuck(self.await_clients(), report);
        Ok(())
    }

    fn judge(&self) -> Judge {
        Judge::after(self.coordinator.fence_before()).tolerating_clock_steps()
    }

    /// The history of the current part, with its verdicts.
    fn outcome(&self) -> Outcome {
        let history = record::history(self);
        let plan = measured::measured(&self.plan, &history);
        let findings = self.judge().judge(&plan, &history);
        Outcome {
            plan,
            history,
            findings,
        }
    }

    /// Fails the soak test if a client made no progress although no fault was active.
    fn note_stuck(&self, waited: Result<(), RunError>, report: &mut Report) {
        report.broke = waited.err().map(|error| Failure {
            why: error.to_string(),
            part: self.outcome(),
        });
    }

    fn begin(&mut self, schedule: &mut FaultSchedule, length: Duration) -> Result<(), RunError> {
        self.plan.faults = schedule.draw(length);
        self.fault_log.clear();
        self.lookups.clear();
        self.latency.fill_with(|| schedule.latency());
        for (pair, relay) in &self.relays {
            relay.forget_exchanges();
            self.heal(*pair, relay);
        }
        self.began = Timestamp::now();
        let clocks = self.faults(|when| when == Trigger::At(Time::ZERO));
        self.inject_at(self.began, &clocks)?;
        self.coordinator.start_jobs();
        Ok(())
    }

    /// Injects and clears each fault on schedule.
    fn run_faults(&mut self, length: Duration) -> Result<(), RunError> {
        let mut due = Vec::new();
        for (index, fault) in (0_u8..).zip(&self.plan.faults) {
            let Trigger::At(at) = fault.when else {
                continue;
            };
            let at = at.since(Time::ZERO);
            if !at.is_zero() {
                // Starts sort before ends, because a fault can have zero duration.
                due.push((at, false, index));
                due.push((at + fault.kind.lasts(), true, index));
            }
        }
        due.sort_unstable();
        for (at, is_over, index) in due {
            self.sleep_until(at);
            match is_over {
                false => self.inject(&[index])?,
                true => self.clear_faults(&[index])?,
            }
        }
        self.sleep_until(length);
        Ok(())
    }

    fn sleep_until(&self, at: Duration) {
        let elapsed = Timestamp::now().since(self.began);
        quorumlock_masters::pause(at.saturating_sub(elapsed));
    }

    /// Waits for every live client to finish its job, after all faults have ended.
    fn drain_clients(&self) -> Result<(), RunError> {
        self.coordinator.stop_jobs();
        for client in self
            .client_ids()
            .filter(|client| !self.has_crashed(*client))
        {
            self.wait_for("a client to finish after all faults ended", |testbed| {
                testbed.coordinator.is_at(client, Step::Wants)
            })?;
            self.coordinator.note_finished(client);
        }
        Ok(())
    }

    /// Waits for all lock keys to disappear, and describes the first one that does not.
    fn leaked_key(&self) -> Option<String> {
        let keys = || {
            let masters = self.masters.iter().enumerate();
            let mut keys = masters.flat_map(|(master, server)| {
                let keys = server.keys().into_iter();
                let keys =
                    keys.filter(|key| !key.starts_with(COUNTER) && !RECORDS.contains(&&key[..]));
                keys.map(move |key| (master, key))
            });
            keys.next()
        };
        if quorumlock_masters::eventually(EXPIRY_TIMEOUT, || keys().is_none()) {
            return None;
        }
        let (master, key) = keys()?;
        let key = key.escape_ascii();
        Some(format!(
            "leaked key: {key} is still on M{} after {EXPIRY_TIMEOUT:?}",
            master + 1
        ))
    }

    /// Waits until all clients are ready. A new client first waits out any quarantine.
    fn await_clients(&self) -> Result<(), RunError> {
        self.client_ids().try_for_each(|client| {
            self.wait_for("a client to be ready", |testbed| {
                testbed.coordinator.is_at(client, Step::Wants)
            })
        })
    }

    /// Lets every client close its handle and exit. No cleanup may remain pending.
    pub(super) fn end(&self, report: &mut Report) {
        self.coordinator.end();
        self.note_stuck(self.finish(), report);
    }
}
