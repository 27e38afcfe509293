//! Scenarios with network delays and inconsistent master lists.

use super::{A, B, C, EXTENDED, KEPT, LONG, SHORT, Staged};
use crate::history::Kind;
use crate::plan::When;
use crate::real::Stuck;
use crate::real::stage::Stage;
use crate::real::talk::Step;
use quorumlock_masters::Rule;
use std::time::Duration;

/// Both clients acquire the lock through disjoint majorities.
fn both_hold(stage: &mut Stage) -> Result<(), Stuck> {
    stage.run_to(A, Step::Works)?;
    stage.run_to(B, Step::Works)?;
    stage.finish()
}

/// Delays the traffic of `a` until it rolls back, then runs all clients.
fn held_up(stage: &mut Stage) -> Result<(), Stuck> {
    stage.give_up(A)?;
    let all = stage.faults(|_| true);
    stage.mend(&all)?;
    stage.finish()
}

pub(super) const PLAYS: &[Staged] = &[
    Staged {
        name: "split-votes",
        ttl: KEPT,
        play: |stage| {
            stage.everybody().for_each(|client| stage.run(client));
            stage.wait_for("one vote for each", |stage| {
                let has_vote = |client| stage.asked_by(client).iter().any(|seen| seen.is_granted());
                [A, B, C].into_iter().all(has_vote)
            })?;
            let all = stage.faults(|_| true);
            stage.mend(&all)?;
            stage.finish()
        },
    },
    Staged {
        name: "late-set",
        ttl: KEPT,
        play: |stage| {
            // Hold the requests, so that none arrives before the connections break.
            stage
                .relays_of(A)
                .for_each(|relay| relay.requests(Rule::Hold));
            stage.run(A);
            stage.wait_for("a request to each master", |stage| {
                let asked = stage.asked_by(A);
                let is_asked = |master| {
                    let mut asked = asked.iter().filter(|seen| seen.asked.kind == Kind::Set);
                    asked.any(|seen| seen.master == master)
                };
                (0..3).all(is_asked)
            })?;
            let late = stage.later();
            stage.strike(&late)?;
            stage
                .relays_of(A)
                .for_each(|relay| relay.requests(Rule::Pass));
            stage.finish_one(A)?;
            stage.mend(&late)?;
            // Connections break one by one, so on the last the rollback may still follow its SET.
            stage.wait_for("a late key", |stage| {
                (0..3).any(|master| stage.look_up(master).is_some())
            })?;
            stage.refuse(B)?;
            stage.finish()
        },
    },
    Staged {
        name: "late-set-in-order",
        ttl: KEPT,
        play: held_up,
    },
    Staged {
        name: "ghost-script-whole",
        ttl: KEPT,
        play: |stage| {
            let unheard = stage.later();
            stage.strike(&unheard)?;
            held_up(stage)
        },
    },
    Staged {
        name: "short-extension-kept",
        ttl: KEPT,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            let answers = stage.faults(|when| matches!(when, When::Holds(..)));
            let requests = stage.faults(|when| matches!(when, When::Sends(..)));
            stage.strike(&answers)?;
            stage.extend(A)?;
            stage.strike(&requests)?;
            let extension = stage.plan.setting.extension.unwrap_or(Duration::ZERO);
            stage.refuse_for(B, extension)?;
            let all = stage.later();
            stage.mend(&all)?;
            stage.finish()
        },
    },
    Staged {
        name: "majority-cut",
        ttl: SHORT,
        play: |stage| {
            stage.give_up(A)?;
            stage.give_up(B)?;
            stage.let_pass(SHORT)
        },
    },
    Staged {
        name: "minority-cut",
        ttl: LONG,
        play: |stage| stage.finish(),
    },
    Staged {
        name: "listed-once",
        ttl: LONG,
        play: |stage| stage.finish(),
    },
    Staged {
        name: "listed-once-extended",
        ttl: EXTENDED,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            let unseen = stage.later();
            stage.strike(&unseen)?;
            stage.refuse_for(B, EXTENDED * 5 / 4)?;
            stage.finish()
        },
    },
    Staged {
        name: "list-swapped",
        ttl: LONG,
        play: both_hold,
    },
    Staged {
        name: "list-two-added",
        ttl: LONG,
        play: both_hold,
    },
    Staged {
        name: "list-one-added",
        ttl: LONG,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            stage.refuse(B)?;
            stage.finish()
        },
    },
];
