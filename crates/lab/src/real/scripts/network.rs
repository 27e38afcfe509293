//! Scenarios with network delays and inconsistent master lists.
//!
//! Each script drives the scenario of the same name in `crates/lab/scenarios`.

use super::{A, B, C, EXTENDED, LONG, MEDIUM, SHORT, Script};
use crate::history::RequestKind;
use crate::plan::Trigger;
use crate::real::RunError;
use crate::real::protocol::Step;
use crate::real::testbed::Testbed;
use quorumlock_masters::Rule;
use std::time::Duration;

/// Both clients acquire the lock through disjoint majorities.
fn both_hold(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    testbed.run_to(B, Step::Works)?;
    testbed.finish()
}

/// `a` holds the lock until `b` has been denied. Without contention, mutual exclusion is not tested.
fn b_waits_for_a(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    testbed.run_until_denied(B)?;
    testbed.finish()
}

/// Keeps the active faults until `a` rolls back, then runs all clients.
fn clear_faults_after_rollback(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_until_rollback(A)?;
    let all = testbed.faults(|_| true);
    testbed.clear_faults(&all)?;
    testbed.finish()
}

pub(super) const SCRIPTS: &[Script] = &[
    Script {
        name: "split-votes",
        ttl: MEDIUM,
        steps: |testbed| {
            testbed.client_ids().for_each(|client| testbed.run(client));
            testbed.wait_for("one vote for each", |testbed| {
                let has_vote = |client| {
                    testbed
                        .requests_of(client)
                        .iter()
                        .any(|captured| captured.is_granted())
                };
                [A, B, C].into_iter().all(has_vote)
            })?;
            let all = testbed.faults(|_| true);
            testbed.clear_faults(&all)?;
            testbed.finish()
        },
    },
    Script {
        name: "late-set",
        ttl: MEDIUM,
        steps: |testbed| {
            // Hold the requests, so that none arrives before the connections break.
            testbed
                .relays_of(A)
                .for_each(|relay| relay.requests(Rule::Hold));
            testbed.run(A);
            testbed.wait_for("a request to each master", |testbed| {
                let requests = testbed.requests_of(A);
                let is_asked = |master| {
                    let mut requests = requests
                        .iter()
                        .filter(|captured| captured.request.kind == RequestKind::Set);
                    requests.any(|captured| captured.master == master)
                };
                (0..3).all(is_asked)
            })?;
            let late = testbed.event_faults();
            testbed.inject(&late)?;
            testbed
                .relays_of(A)
                .for_each(|relay| relay.requests(Rule::Pass));
            testbed.finish_one(A)?;
            testbed.clear_faults(&late)?;
            // Connections break one by one, so on the last the rollback may still follow its SET.
            testbed.wait_for("a late key", |testbed| {
                (0..3).any(|master| testbed.look_up(master).is_some())
            })?;
            testbed.run_until_denied(B)?;
            testbed.finish()
        },
    },
    Script {
        name: "late-set-in-order",
        ttl: MEDIUM,
        steps: clear_faults_after_rollback,
    },
    Script {
        name: "ghost-script-whole",
        ttl: MEDIUM,
        steps: |testbed| {
            let lost_replies = testbed.event_faults();
            testbed.inject(&lost_replies)?;
            clear_faults_after_rollback(testbed)
        },
    },
    Script {
        name: "short-extension-kept",
        ttl: MEDIUM,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            let answers = testbed.faults(|when| matches!(when, Trigger::Holds(..)));
            let requests = testbed.faults(|when| matches!(when, Trigger::Sends(..)));
            testbed.inject(&answers)?;
            testbed.extend(A)?;
            testbed.inject(&requests)?;
            let extension = testbed.plan.setting.extension.unwrap_or(Duration::ZERO);
            testbed.run_until_denied_after(B, extension)?;
            let all = testbed.event_faults();
            testbed.clear_faults(&all)?;
            testbed.finish()
        },
    },
    Script {
        name: "majority-cut",
        ttl: SHORT,
        steps: |testbed| {
            testbed.run_until_rollback(A)?;
            testbed.run_until_rollback(B)?;
            testbed.let_pass(SHORT)
        },
    },
    Script {
        name: "minority-cut",
        ttl: LONG,
        steps: b_waits_for_a,
    },
    Script {
        name: "listed-once",
        ttl: LONG,
        steps: |testbed| testbed.finish(),
    },
    Script {
        name: "listed-once-extended",
        ttl: EXTENDED,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            let cut = testbed.event_faults();
            testbed.inject(&cut)?;
            testbed.run_until_denied_after(B, EXTENDED * 5 / 4)?;
            testbed.finish()
        },
    },
    Script {
        name: "list-swapped",
        ttl: LONG,
        steps: both_hold,
    },
    Script {
        name: "list-two-added",
        ttl: LONG,
        steps: both_hold,
    },
    Script {
        name: "list-one-added",
        ttl: LONG,
        steps: b_waits_for_a,
    },
];
