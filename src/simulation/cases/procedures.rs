//! Plans in which a visitor checks what a procedure has done to a name that no client uses.

use super::failovers::contended;
use super::races::run_with;
use super::regressions::{client, cut, plan};
use crate::config::Topology;
use crate::lock::{Job, Period, Redlock, Restarts};
use crate::simulation::group::NODES;
use crate::simulation::plan::{Data, Direction, Fault, Job::*, Kind::*, Link, Plan, Procedure};
use crate::simulation::time::{sleep, sleep_until, span};
use crate::simulation::world::{Settings, World};
use redis::Value;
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

/// One master becomes three, and then leaves. Each new one is admitted before the clients list it.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn admitted_masters_join_without_a_pause_and_get_tokens_and_periods() {
    let plan = Plan {
        masters: 1,
        duration: 30_000,
        procedure: Some(Procedure::ChangeList(vec![1, 2, 0])),
        ..plan(vec![client(Fenced, 20, 100); 2], Vec::new())
    };

    passes_with(&plan, async |world| {
        assert_eq!(token(visitor(world, &[0])).await, 1);
        assert!(is_due(visitor(world, &[0])).await);

        for added in [1, 2] {
            let settings = Settings {
                list: Vec::from_iter(0..=added),
                ..world.current_settings()
            };
            let command = world.builder(plan.operator(), &settings);
            let redlock = command.restarts(Restarts::Off).connect().await.unwrap();
            redlock.admit_masters(&[added]).await.unwrap();

            while world.current_settings().list != settings.list {
                sleep(20).await;
            }
            let newcomer = visitor(world, &settings.list);
            let lock = newcomer.lock("free").fenced().wait(span(200));
            lock.acquire().await.unwrap().release().await.unwrap();
        }

        end_of_procedure(world).await;
        assert_eq!(token(visitor(world, &[1, 2])).await, 2);
        assert!(!is_due(visitor(world, &[1, 2])).await);
    });
}

/// On full masters the migration comes before the repair, and so can meet a master that has lost data.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn tokens_grow_if_the_migration_precedes_the_repair() {
    for migration_at in [1_200, 3_000, 8_000] {
        let faults = vec![Fault(Restart(0, Data::Empty), 1_000, 1_100)];
        let plan = Plan {
            floors: true,
            duration: 20_000,
            ..plan(vec![client(Exclusive, 20, 100); 2], faults)
        };

        passes_with(&plan, async |world| {
            let all = || visitor(world, &[0, 1, 2]);
            let first = token(all()).await;

            sleep_until(migration_at).await;
            all().bound_fence_storage().await.unwrap();
            let second = token(all()).await;

            // Master 0 can learn of this token only from the repair.
            let third = token(visitor(world, &[1, 2])).await;
            all().repair_masters().await.unwrap();

            let fourth = token(visitor(world, &[0])).await;
            assert!(first < second && second < third && third < fourth && fourth < 100);
        });
    }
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

/// The operator's requests arrive, but the replies are late: first those of all masters, then of one.
#[test]
fn a_forced_release_deletes_only_on_masters_that_answer() {
    let mut plan = plan(vec![client(Exclusive, 5_000, 20); 2], Vec::new());
    let operator = Some(plan.operator() + 1);
    let late = |master, from| {
        let replies = Cut(Link(operator, master), Direction::Replies);
        Fault(replies, from, from + 3_000)
    };
    plan.faults = vec![late(None, 1_000), late(Some(0), 5_000)];

    passes_with(&plan, async |world| {
        let redlock = visitor(world, &[0, 1, 2]);
        let on_each = |words: &[&str]| {
            let words = Vec::from_iter(words.iter().map(|word| word.as_bytes().to_vec()));
            let masters = world.masters();
            Vec::from_iter(masters.map(|(_, server)| server.call(&words).unwrap()))
        };
        let token = "00112233445546778899aabbccddeeff";
        on_each(&["SET", "stuck", token, "PX", "60000"]);
        on_each(&["SET", "data", "3 pears", "PX", "60000"]);

        // A client holds `r0`, and the checks would see its rival get in.
        sleep_until(1_100).await;
        for name in ["stuck", "r0"] {
            let error = redlock.force_release(name).await.unwrap_err();
            assert!(error.to_string().contains("nothing was deleted"), "{error}");
        }

        sleep_until(5_100).await;
        let answers = redlock.force_release("stuck").await.unwrap();
        assert_eq!(answers[1].removed_token(), Some(token.as_bytes()));
        assert_eq!(
            on_each(&["GET", "stuck"]),
            [Value::BulkString(token.into()), Value::Nil, Value::Nil]
        );

        let error = redlock.force_release("data").await.unwrap_err();
        assert_eq!(error.kind(), crate::ErrorKind::NotALock, "{error}");
        assert_eq!(
            on_each(&["GET", "data"]),
            vec![Value::BulkString(b"3 pears".into()); 3]
        );
    });
}
