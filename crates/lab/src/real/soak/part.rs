//! One part of a soak test: inject faults, clear them, drain the clients and check the history.

use super::Usage;
use super::report::{Broke, Report};
use super::weather::Weather;
use crate::claims::{Claim, Judge};
use crate::plan::{Plan, Strike, When};
use crate::real::clock::Stamp;
use crate::real::stage::Stage;
use crate::real::talk::Step;
use crate::real::{Stuck, measured, record};
use crate::scenario::Outcome;
use crate::time::Time;
use std::time::Duration;

/// Keys that could not be deleted expire within this time, even after a backward clock step.
const GONE: Duration = Duration::from_secs(30);
/// The prefix of fencing counters, which never expire.
const COUNTER: &[u8] = b"quorumlock:fence:";

impl Stage {
    /// Injects faults for `length`, drains the clients and adds the results to `report`.
    ///
    /// Only harness failures, such as a process that does not start, are returned as errors.
    pub(super) fn play_part(
        &mut self,
        weather: &mut Weather,
        length: Duration,
        report: &mut Report,
    ) -> Result<(), Stuck> {
        self.begin(weather, length)?;
        self.suffer(length)?;
        let unfinished = self.calm_down().err().map(|stuck| stuck.to_string());
        let wrong = unfinished.or_else(|| self.left_behind());
        let part = self.judged();
        report.add(&part, &self.board.waits());
        let broken = part.findings.all_broken().map(Claim::sentence).next();
        let broken = broken.map(|claim| format!("claim violated: {claim}"));
        if let Some(why) = wrong.or(broken) {
            report.broke = Some(Broke { why, part });
            return Ok(());
        }
        report.note_usage(Usage::of(self.clients[0].id()));
        self.replace_the_dead()?;
        self.note_stuck(self.await_everybody(), report);
        Ok(())
    }

    /// The history of the current part, with its verdicts.
    fn judged(&self) -> Outcome {
        let history = record::history(self);
        let plan = measured::measured(&self.plan, &history);
        let findings = Judge::after(self.board.fence_before()).judge(&excusing(&plan), &history);
        Outcome {
            plan,
            history,
            findings,
        }
    }

    /// Fails the soak test if a client made no progress although no fault was active.
    fn note_stuck(&self, came: Result<(), Stuck>, report: &mut Report) {
        report.broke = came.err().map(|stuck| Broke {
            why: stuck.to_string(),
            part: self.judged(),
        });
    }

    fn begin(&mut self, weather: &mut Weather, length: Duration) -> Result<(), Stuck> {
        self.plan.faults = weather.draw(length);
        self.strikes.clear();
        self.found.clear();
        self.slowness.fill_with(|| weather.slowness());
        for (between, relay) in &self.relays {
            relay.forget_exchanges();
            self.heal(*between, relay);
        }
        self.began = Stamp::now();
        let clocks = self.faults(|when| when == When::At(Time::ZERO));
        self.strike_at(self.began, &clocks)?;
        self.board.open();
        Ok(())
    }

    /// Injects and clears each fault on schedule.
    fn suffer(&mut self, length: Duration) -> Result<(), Stuck> {
        let mut due = Vec::new();
        for (place, fault) in (0_u8..).zip(&self.plan.faults) {
            let When::At(at) = fault.when else { continue };
            let at = at.since(Time::ZERO);
            if !at.is_zero() {
                // Starts sort before ends, because a fault can have zero duration.
                due.push((at, false, place));
                due.push((at + fault.strike.lasts(), true, place));
            }
        }
        due.sort_unstable();
        for (at, is_over, place) in due {
            self.sleep_until(at);
            match is_over {
                false => self.strike(&[place])?,
                true => self.mend(&[place])?,
            }
        }
        self.sleep_until(length);
        Ok(())
    }

    fn sleep_until(&self, at: Duration) {
        let elapsed = Stamp::now().since(self.began);
        quorumlock_masters::pause(at.saturating_sub(elapsed));
    }

    /// Waits for every live client to finish its job, after all faults have ended.
    fn calm_down(&self) -> Result<(), Stuck> {
        self.board.close();
        for client in self.everybody().filter(|client| !self.has_crashed(*client)) {
            self.wait_for("a client to finish after all faults ended", |stage| {
                stage.board.is_at(client, Step::Wants)
            })?;
            self.board.note_finished(client);
        }
        Ok(())
    }

    /// Waits for all lock keys to disappear, and describes the first one that does not.
    fn left_behind(&self) -> Option<String> {
        let keys = || {
            let masters = self.masters.iter().enumerate();
            let mut keys = masters.flat_map(|(master, server)| {
                let keys = server.keys().into_iter();
                let keys = keys.filter(|key| !key.starts_with(COUNTER));
                keys.map(move |key| (master, key))
            });
            keys.next()
        };
        if quorumlock_masters::eventually(GONE, || keys().is_none()) {
            return None;
        }
        let (master, key) = keys()?;
        let key = key.escape_ascii();
        Some(format!(
            "leaked key: {key} is still on M{} after {GONE:?}",
            master + 1
        ))
    }

    /// Restarts the clients that were killed.
    fn replace_the_dead(&mut self) -> Result<(), Stuck> {
        while let Some(client) = self.killed.first().copied() {
            self.wait_for("a killed client to exit", |stage| {
                stage.board.is_gone(client)
            })?;
            self.clients[usize::from(client)] = self.start_client(client)?;
            self.killed.remove(&client);
        }
        Ok(())
    }

    /// Waits until all clients are ready. A new client first waits out any quarantine.
    fn await_everybody(&self) -> Result<(), Stuck> {
        self.everybody().try_for_each(|client| {
            self.wait_for("a client to be ready", |stage| {
                stage.board.is_at(client, Step::Wants)
            })
        })
    }

    /// Lets every client close its handle and exit. No cleanup may remain pending.
    pub(super) fn end(&self, report: &mut Report) {
        self.board.end();
        self.note_stuck(self.finish(), report);
    }
}

/// The plan to check against, with late delivery on a broken connection turned into a plain break.
///
/// The claims do not excuse late delivery, because a scenario demonstrates its effect. In a soak
/// test it must not count as a failure.
fn excusing(plan: &Plan) -> Plan {
    let mut plan = plan.clone();
    for fault in &mut plan.faults {
        if let Strike::Strand(client, master, _) = fault.strike {
            fault.strike = Strike::Break(client, master);
        }
    }
    plan
}
