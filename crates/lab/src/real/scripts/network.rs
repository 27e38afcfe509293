//! Scenarios with network delays and inconsistent master lists.

use super::{A, B, C, EXTENDED, KEPT, LONG, SHORT, Script};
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

/// Delays the traffic of `a` until it rolls back, then runs all clients.
fn held_up(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.give_up(A)?;
    let all = testbed.faults(|_| true);
    testbed.clear_faults(&all)?;
    testbed.finish()
}

pub(super) const SCRIPTS: &[Script] = &[
    Script {
        name: "split-votes",
        ttl: KEPT,
        play: |testbed| {
            testbed.client_ids().for_each(|client| testbed.run(client));
            testbed.wait_for("one vote for each", |testbed| {
                let has_vote = |client| {
                    testbed
                        .requests_of(client)
                        .iter()
                        .any(|seen| seen.is_granted())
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
        ttl: KEPT,
        play: |testbed| {
            // Hold the requests, so that none arrives before the connections break.
            testbed
                .relays_of(A)
                .for_each(|relay| relay.requests(Rule::Hold));
            testbed.run(A);
            testbed.wait_for("a request to each master", |testbed| {
                let asked = testbed.requests_of(A);
                let is_asked = |master| {
                    let mut asked = asked
                        .iter()
                        .filter(|seen| seen.asked.kind == RequestKind::Set);
                    asked.any(|seen| seen.master == master)
                };
                (0..3).all(is_asked)
            })?;
            let late = testbed.later();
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
            testbed.refuse(B)?;
            testbed.finish()
        },
    },
    Script {
        name: "late-set-in-order",
        ttl: KEPT,
        play: held_up,
    },
    Script {
        name: "ghost-script-whole",
        ttl: KEPT,
        play: |testbed| {
            let unheard = testbed.later();
            testbed.inject(&unheard)?;
            held_up(testbed)
        },
    },
    Script {
        name: "short-extension-kept",
        ttl: KEPT,
        play: |testbed| {
            testbed.run_to(A, Step::Works)?;
            let answers = testbed.faults(|when| matches!(when, Trigger::Holds(..)));
            let requests = testbed.faults(|when| matches!(when, Trigger::Sends(..)));
            testbed.inject(&answers)?;
            testbed.extend(A)?;
            testbed.inject(&requests)?;
            let extension = testbed.plan.setting.extension.unwrap_or(Duration::ZERO);
            testbed.refuse_for(B, extension)?;
            let all = testbed.later();
            testbed.clear_faults(&all)?;
            testbed.finish()
        },
    },
    Script {
        name: "majority-cut",
        ttl: SHORT,
        play: |testbed| {
            testbed.give_up(A)?;
            testbed.give_up(B)?;
            testbed.let_pass(SHORT)
        },
    },
    Script {
        name: "minority-cut",
        ttl: LONG,
        play: |testbed| testbed.finish(),
    },
    Script {
        name: "listed-once",
        ttl: LONG,
        play: |testbed| testbed.finish(),
    },
    Script {
        name: "listed-once-extended",
        ttl: EXTENDED,
        play: |testbed| {
            testbed.run_to(A, Step::Works)?;
            let unseen = testbed.later();
            testbed.inject(&unseen)?;
            testbed.refuse_for(B, EXTENDED * 5 / 4)?;
            testbed.finish()
        },
    },
    Script {
        name: "list-swapped",
        ttl: LONG,
        play: both_hold,
    },
    Script {
        name: "list-two-added",
        ttl: LONG,
        play: both_hold,
    },
    Script {
        name: "list-one-added",
        ttl: LONG,
        play: |testbed| {
            testbed.run_to(A, Step::Works)?;
            testbed.refuse(B)?;
            testbed.finish()
        },
    },
];
