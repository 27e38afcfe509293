//! The scripts that drive scenarios on real servers: breakpoints, faults and awaited events.
//!
//! A script has the name of a scenario in `crates/lab/scenarios`, which tells the story and defines
//! the clients and faults. The script decides when each fault starts and ends, and refers to it by
//! its index in the scenario's plan, as in `inject(&[0])`. Faults at time zero are already active.
//!
//! Where a lock must not expire, its TTL is [`LONG`] and the script ends well before that. Where it
//! must expire, its TTL is [`SHORT`], which leaves at least a second for the preceding steps.

mod debate;
mod lost_keys;
mod network;
mod payment;
mod servers;

use super::RunError;
use super::capture::Captured;
use super::clock::Timestamp;
use super::testbed::Testbed;
use crate::history::RequestKind;
use crate::plan::Trigger;
use std::time::Duration;

pub(super) struct Script {
    /// The scenario's name.
    pub(super) name: &'static str,
    /// The TTL of its locks, also used as the maximum TTL.
    pub(super) ttl: Duration,
    /// The script, which starts once every client is ready.
    pub(super) steps: fn(&mut Testbed) -> Result<(), RunError>,
}

/// The TTL of locks that must not expire.
const LONG: Duration = Duration::from_secs(30);
/// The TTL of locks that must expire.
const SHORT: Duration = Duration::from_secs(2);
/// The TTL for scripts that wait out a quarantine or a late key.
const MEDIUM: Duration = Duration::from_secs(3);
/// The TTL of extended locks. It leaves four seconds for each extension.
const EXTENDED: Duration = Duration::from_secs(6);
/// The time allowed for a rollback. It is below every TTL, so expiry cannot hide a leaked key.
pub(super) const SOON: Duration = Duration::from_secs(1);

// The clients' indices.
const A: u8 = 0;
const B: u8 = 1;
const C: u8 = 2;

/// All scripts.
pub(super) fn all() -> impl Iterator<Item = &'static Script> {
    let all = [
        payment::SCRIPTS,
        debate::SCRIPTS,
        servers::SCRIPTS,
        lost_keys::SCRIPTS,
        network::SCRIPTS,
    ];
    all.into_iter().flatten()
}

impl Testbed {
    /// The indices of the faults that are triggered by an event rather than a time.
    fn event_faults(&self) -> Vec<u8> {
        self.faults(|when| !matches!(when, Trigger::At(_)))
    }

    /// Resumes a client and waits until it has sent a matching request.
    fn run_until(
        &self,
        client: u8,
        what: &str,
        like: impl Fn(&Captured) -> bool,
    ) -> Result<(), RunError> {
        let from = Timestamp::now();
        self.run(client);
        let has_sent = || {
            let requests = self.requests_of(client);
            requests
                .iter()
                .any(|captured| captured.sent >= from && like(captured))
        };
        self.wait_for(what, |testbed| {
            has_sent() || testbed.coordinator.has_finished(client)
        })?;
        // A finished client sends no further requests.
        match has_sent() {
            true => Ok(()),
            false => Err(self.wait_error(what)),
        }
    }

    /// Resumes a client and waits until a master denies its SET.
    fn run_until_denied(&self, client: u8) -> Result<(), RunError> {
        self.run_until(client, "a refusal", Captured::is_denied)
    }

    /// Waits for a denial at least `span` from now, which shows that the lock stayed taken.
    fn run_until_denied_after(&self, client: u8, span: Duration) -> Result<(), RunError> {
        let from = Timestamp::now().plus(span);
        self.run_until(client, "a late refusal", |captured| {
            captured.sent >= from && captured.is_denied()
        })
    }

    /// Starts a client's first attempt and waits for its rollback.
    fn run_until_rollback(&self, client: u8) -> Result<(), RunError> {
        self.run(client);
        self.wait_for("a rollback", |testbed| {
            let requests = testbed.requests_of(client);
            requests
                .iter()
                .any(|captured| captured.request.kind == RequestKind::Release)
        })
    }

    /// Waits for `span`, for scenarios in which elapsed time is the point.
    fn let_pass(&self, span: Duration) -> Result<(), RunError> {
        let until = Timestamp::now().plus(span);
        self.wait_for("time to pass", |_| Timestamp::now() >= until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::inject::can_inject;
    use std::collections::BTreeSet;

    #[test]
    fn every_script_has_a_scenario_whose_faults_can_be_injected() {
        let names: BTreeSet<&str> = all().map(|script| script.name).collect();
        assert_eq!(names.len(), all().count());
        for script in all() {
            let scenario = crate::scenario::file(script.name).expect(script.name);
            let plan = scenario.plan();
            let mut faults = plan.faults.iter();
            assert!(
                faults.all(|fault| can_inject(fault.kind)),
                "{}",
                script.name
            );
        }
    }
}
