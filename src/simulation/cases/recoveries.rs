//! Plans that show what is right again after a loss, and what needs the operator.

use super::failovers::contended;
use super::regressions::{client, cut, passes, passing_histories, plan};
use crate::config::Topology;
use crate::lock::Restarts;
use crate::simulation::checks::Check;
use crate::simulation::group::NODES;
use crate::simulation::history::History;
use crate::simulation::plan::{
    Client, Data, FOREVER, Fault, Job::*, Kind::*, Millis, Plan, Procedure, Replicated, Step, TTL,
    Threads, Trigger,
};
use crate::simulation::time::{now, sleep_until};
use crate::simulation::world;

fn history(plan: &Plan) -> History {
    let report = world::run(plan, false);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    assert_eq!(report.history.procedure_done, plan.procedure.is_some());
    report.history
}

/// An at-most-once job with a single period, which is tried at each multiple of `every`.
fn job(procedure: Procedure, every: Millis, faults: Vec<Fault>) -> Plan {
    let clients = vec![Client {
        aligned: true,
        ..client(AtMostOnce, 20, every)
    }];
    Plan {
        period: 3_600_000,
        procedure: Some(procedure),
        ..plan(clients, faults)
    }
}

#[test]
fn a_job_runs_once_before_or_after_a_rolling_restart() {
    for data in [Data::Empty, Data::Backup] {
        for (every, faults) in [
            (10_000, vec![]),
            (1_700, vec![Fault(Death(0), 1_900, 10_000)]),
        ] {
            let history = history(&job(Procedure::RollingRestart(data), every, faults));
            assert_eq!(history.runs.len(), 1);
            assert!(history.calls.iter().all(|call| call.error.is_none()));
        }
    }
}

#[test]
fn forget_ends_the_refusal_of_a_job_for_one_loss() {
    for masters in [1, 3] {
        let again = (0..masters).map(|master| Fault(Restart(master, Data::Backup), 9_000, 9_100));
        let history = history(&Plan {
            masters,
            ..job(Procedure::Forget, 2_500, again.collect())
        });
        let starts = Vec::from_iter(history.runs.iter().map(|run| run.1.start / 100));
        assert_eq!(starts, [75]);
        let mut later = history.calls.iter().filter(|call| call.from > 9_000);
        assert!(later.any(|call| call.error.is_some()));
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn admission_with_a_shorter_max_ttl_ends_a_quarantine_of_days() {
    for masters in [1, 3] {
        for data in [Data::Kept, Data::Backup, Data::Empty] {
            let jobs = [Fenced, Fenced, Exclusive, Periodic];
            let plan = Plan {
                masters,
                procedure: Some(Procedure::EndQuarantine(data)),
                ..plan(jobs.map(|job| client(job, 200, 200)).to_vec(), Vec::new())
            };

            for history in passing_histories(&plan) {
                let quarantine = history.outages.last().unwrap();
                for client in 0..jobs.len() {
                    // A periodic job's failed call is recorded as an empty hold.
                    let mut holds = history.holds.iter().filter(|hold| hold.until > hold.from);
                    let next = holds
                        .find(|hold| hold.request.client == client && hold.from > quarantine.from);

                    // It gets no lock before the admission, and no further quarantine follows.
                    let soon = quarantine.until..quarantine.until + TTL;
                    assert!(
                        next.is_some_and(|hold| soon.contains(&hold.from)),
                        "{plan:?}: {next:?} is not in {soon:?}"
                    );
                }
            }
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn the_clock_floor_outlasts_changes_of_the_list() {
    let mut faults = vec![cut(Some(0), 3, 0, 1_000), cut(Some(0), 4, 0, 1_000)];
    faults.extend((0..3).map(|master| Fault(Restart(master, Data::Kept), 1_200, 1_250)));
    let clients = vec![client(Fenced, 20, 100), client(Exclusive, 20, 2_000)];
    let history = history(&Plan {
        masters: 5,
        names: 80,
        procedure: Some(Procedure::ChangeList(vec![4, 0])),
        ..plan(clients, faults)
    });
    let late = history
        .fences
        .values()
        .flatten()
        .filter(|(_, at)| **at > 4_000);
    assert!(late.map(|(fence, _)| *fence).min() > Some(u32::MAX.into()));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_replica_is_added_after_the_url_counts_it() {
    for replicas in [2, 4] {
        let absent = Fault(
            Restart(NODES.start + usize::from(replicas), Data::Empty),
            0,
            7_000,
        );
        let plan = contended(Topology::Sentinel, true, vec![absent]);
        let histories = passing_histories(&Plan {
            group: plan.group.map(|group| Replicated { replicas, ..group }),
            clients: vec![client(Fenced, 200, 100); 2],
            procedure: Some(Procedure::AddReplica),
            ..plan
        });

        // By then the URL counts the replica, which has not started yet.
        for history in histories {
            let mut grants = history.holds.iter().map(|hold| hold.from);
            assert!(grants.any(|granted| (6_000..7_000).contains(&granted)));
        }
    }
}

#[test]
fn tokens_continue_when_replicas_is_added_to_the_url() {
    let history = history(&Plan {
        clients: vec![client(Fenced, 20, 200)],
        procedure: Some(Procedure::StateReplicas),
        ..contended(Topology::Single, true, Vec::new())
    });
    let (fence, at) = history.fences.values().flatten().max().unwrap();
    assert!(*fence < 1_000 && *at > 12_000, "{fence} at {at}");
    let mut pairs = history.holds.windows(2);
    assert!(pairs.all(|pair| pair[1].from < pair[0].until + TTL));
}

/// The holder stays at the old group, and a new client is the first at its copy.
#[test]
fn a_move_to_a_copy_is_safe_only_with_the_documented_step() {
    let (primary, at) = (NODES.start, 3 * TTL);
    let kill_links = vec![Flap(primary + 1), Flap(primary + 2)];
    for (replicas, step) in [
        (2, vec![]),
        (2, kill_links),
        (1, vec![Restart(primary, Data::Kept)]),
    ] {
        let mut plan = contended(
            Topology::Single,
            true,
            vec![
                cut(Some(0), primary, at, FOREVER),
                Fault(Death(1), 100, at + 300),
                Fault(OldLinks, at + 100, at + 100),
            ],
        );
        let group = Replicated {
            replicas,
            ..plan.group.unwrap()
        };
        (plan.group, plan.duration) = (Some(group), at + 2 * TTL);
        plan.faults.extend(
            group
                .nodes()
                .map(|node| Fault(Restart(node, Data::Backup), at, at + 20)),
        );
        plan.faults
            .extend(step.iter().map(|kind| Fault(*kind, at + 150, at + 170)));
        if step.is_empty() {
            let found = world::run(&plan, false).violations;
            assert!(
                found.iter().any(|it| it.check == Check::Holders),
                "{found:?}"
            );
        } else {
            assert!(history(&plan).holds.last().unwrap().from > at + TTL);
        }
    }
}

/// The name has no counter, so only the repair record shows how high its lost tokens were.
#[test]
fn tokens_stay_above_an_earlier_floor_and_are_flagged_until_the_clock_passes_it() {
    let faults = vec![
        Fault(Restart(0, Data::Kept), 500, 520),
        Fault(Jump(0, -20_000), 5_000, 5_000),
        Fault(Restart(0, Data::Kept), 5_010, 5_030),
    ];
    let plan = Plan {
        masters: 1,
        duration: 30_000,
        ..plan(vec![client(Exclusive, 20, 2_000)], faults)
    };
    let mut tokens = Vec::new();
    let report = world::run_beside(&plan, false, async |world| {
        for at in [3_000, 9_000, 10_000, 26_000] {
            sleep_until(at).await;
            let redlock = world.visitor(&world.current_settings());
            let is_repaired = redlock.repair_masters().await.is_ok();
            let guard = redlock
                .lock(at.to_string())
                .fenced()
                .acquire()
                .await
                .unwrap();
            assert_eq!(guard.fence_may_repeat(), !is_repaired);
            tokens.push((guard.fence(), guard.fence_may_repeat()));
            guard.release().await.unwrap();
        }
    });
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    assert!(tokens.is_sorted(), "{tokens:?}");
    assert!(
        tokens.iter().map(|it| it.1).eq([false, true, true, false]),
        "{tokens:?}"
    );
}

#[test]
fn a_strict_repair_waits_for_empty_masters_unless_they_fail() {
    for (down, from) in [(0, 0), (1, 0), (2, 500), (3, 0)] {
        let faults = (0..down).map(|master| Fault(Restart(master, Data::Kept), from, FOREVER));
        let plan = Plan {
            restarts: Restarts::Strict,
            ..plan(vec![client(Fenced, 20, 500)], faults.collect())
        };
        let mut outcome = None;
        let report = world::run_beside(&plan, false, async |world| {
            let redlock = world.visitor(&world.current_settings());
            outcome = Some((redlock.repair_masters().await.is_ok(), now() / TTL));
        });
        assert!(report.violations.is_empty(), "{:?}", report.violations);
        assert_eq!(
            outcome,
            Some((down == 0, u64::from(down == 0))),
            "{down} down"
        );
    }
}

/// The first to release is paused at once, while the other waits for the lock.
#[test]
fn a_period_is_recorded_before_its_lock_is_released() {
    let job = Client {
        aligned: true,
        ..client(Periodic, 200, 1_000)
    };
    let history = history(&Plan {
        masters: 1,
        period: 3_600_000,
        duration: 4_000,
        triggers: vec![Trigger {
            step: Step::Delete,
            client: None,
            // A handshake tries a delete too.
            from: 1_000,
            skip: 0,
            faults: vec![Fault(Pause(0, Threads::Application), 0, 1_000)],
        }],
        ..plan(vec![job; 2], Vec::new())
    });
    assert!(history.situations.contains_key("a fault at Delete"));
    assert_eq!(history.runs.len(), 1);
}

/// The other two masters lose their counters, so the repair gives the intact group their floor and a new marker.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_repair_shares_its_floor_with_a_group_without_a_quarantine() {
    let idle = |client| Client { tasks: 0, ..client };
    let cancelling = Client {
        cancels: true,
        ..client(Exclusive, 3_000, 500)
    };
    let fenced = client(Fenced, 200, 200);
    let aligned = Client {
        aligned: true,
        ..fenced.clone()
    };
    passes(&Plan {
        seed: 730_100_707,
        group: Some(Replicated {
            topology: Topology::Sentinel,
            replicas: 2,
            confirms: true,
            lists_links: true,
        }),
        period: 3_600_000,
        duration: 20_000,
        procedure: Some(Procedure::Repair),
        triggers: vec![Trigger {
            step: Step::Acquire,
            client: None,
            from: 1_394,
            skip: 2,
            faults: vec![
                Fault(Restart(0, Data::Backup), 4, 7),
                Fault(Restart(2, Data::Empty), 4, 452),
            ],
        }],
        ..plan(vec![idle(cancelling), idle(fenced), aligned], Vec::new())
    });
}
