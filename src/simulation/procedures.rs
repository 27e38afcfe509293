//! Plans in which a procedure must restore a name that no client has used for a while.

use super::failovers::contended;
use super::group::NODES;
use super::plan::{Data, Fault, Job::*, Kind::*, Plan, Procedure};
use super::races::run_with;
use super::regressions::{client, cut, plan};
use super::time::{sleep, span};
use super::world::{Settings, World};
use crate::config::Topology;
use crate::lock::{Job, Period, Redlock, Restarts};
use std::time::Duration;

/// Runs `visits` beside the plan's clients, and requires that they come to an end.
fn passes_with(plan: &Plan, visits: impl AsyncFnOnce(&World<'_>)) {
    let report = run_with(plan, visits);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    assert!(!report.history.holds.is_empty());
}

async fn end_of_procedure(world: &World<'_>) {
    while !world.history.borrow().procedure_done {
        sleep(100).await;
    }
}

/// A visitor that needs each of these masters, like a client whose quorum they happen to be.
fn visitor(world: &World<'_>, list: &[usize]) -> Redlock {
    world.visitor(&Settings {
        list: list.to_vec(),
        ..world.current_settings()
    })
}

/// The next token of a name that only visitors lock. It must not be flagged.
async fn token(redlock: Redlock) -> u64 {
    let lock = redlock.lock("idle").fenced().wait(span(500));
    let guard = lock.acquire().await.unwrap();
    guard.release().await.unwrap();

    assert!(!guard.fence_may_repeat());
    guard.fence().unwrap().number()
}

/// Whether a visitor may run an at-most-once job whose period outlasts the history.
async fn is_due(redlock: Redlock) -> bool {
    let period = Period::current(Duration::from_secs(10_000 * 86_400), Duration::ZERO).unwrap();
    let lock = redlock.lock("rare").wait(span(500));
    match lock.acquire_if_due(period.at_most_once()).await.unwrap() {
        Job::Due { guard, .. } => guard.release().await.is_ok(),
        Job::Done { .. } => false,
    }
}

/// Master 3 joins the list, and 2 leaves it. The quorums before and after have no master in common.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_change_of_the_list_without_restart_detection_keeps_tokens_and_periods() {
    let faults = vec![cut(None, 0, 0, 1_900)];
    let plan = Plan {
        restarts: Restarts::Off,
        procedure: Some(Procedure::ChangeList(vec![3, 2])),
        ..plan(vec![client(Fenced, 20, 100); 2], faults)
    };

    passes_with(&plan, async |world| {
        assert_eq!(token(visitor(world, &[1, 2])).await, 1);
        assert!(is_due(visitor(world, &[1, 2])).await);

        end_of_procedure(world).await;
        assert_eq!(token(visitor(world, &[0, 3])).await, 2);
        assert!(!is_due(visitor(world, &[0, 3])).await);

        let mut masters = world.masters();
        assert!(masters.all(|(master, _)| world.marker(master).is_none()));
    });
}

/// The running client notices the loss, but uses no fencing and so repairs nothing.
#[test]
fn tokens_jump_when_replicas_is_added_to_the_url_after_a_loss() {
    let loss = Fault(Restart(NODES.start, Data::Empty), 700, 720);
    let old_links = Fault(OldLinks, 2_000, 2_000);
    for faults in [vec![loss.clone()], vec![loss, old_links]] {
        let plan = Plan {
            clients: vec![client(Exclusive, 20, 200)],
            procedure: Some(Procedure::StateReplicas),
            ..contended(Topology::Single, true, faults)
        };

        passes_with(&plan, async |world| {
            assert_eq!(token(visitor(world, &[0])).await, 1);
            end_of_procedure(world).await;
            assert!(token(visitor(world, &[0])).await > u32::MAX.into());
        });
    }
}
