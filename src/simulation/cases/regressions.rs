//! Shrunk plans of faults that the search has found. Each runs under several seeds.
//!
//! With `QUORUMLOCK_TRACE` set, they print their traffic.

use crate::lock::Restarts::*;
use crate::simulation::checks::HEALTHY_GAP;
use crate::simulation::history::History;
use crate::simulation::plan::{
    Client, Data::*, Direction::*, FOREVER, Fault, Job, Job::*, Kind::*, Link, Millis, Plan,
    Procedure::*, Step, TTL, Threads, Trigger, Usage::*,
};
use crate::simulation::{search, world};

pub(super) fn passes(plan: &Plan) {
    passing_histories(plan);
}

#[expect(clippy::print_stdout, reason = "prints the trace on request")]
pub(super) fn passing_histories(plan: &Plan) -> Vec<History> {
    let mut histories = Vec::new();
    for seed in plan.seed..plan.seed + 2 {
        let plan = Plan {
            seed,
            ..plan.clone()
        };
        if std::env::var_os("QUORUMLOCK_TRACE").is_some() {
            println!("{}", search::trace(&plan));
        }

        let report = world::run(&plan, false);
        assert!(
            report.violations.is_empty(),
            "seed {seed}: {:?}",
            report.violations
        );

        // A change of timing can make a plan miss its fault, and it would then pass for no reason.
        assert_eq!(report.unfired_triggers, [], "seed {seed}: never fired");
        assert!(!report.history.holds.is_empty());
        assert_eq!(report.history.procedure_done, plan.procedure.is_some());
        histories.push(report.history);
    }
    histories
}

pub(super) fn plan(clients: Vec<Client>, faults: Vec<Fault>) -> Plan {
    Plan {
        seed: 0,
        masters: 3,
        group: None,
        floors: false,
        info: true,
        eviction: None,
        declared_new: true,
        ttl: TTL,
        restarts: Guarded,
        fence_jump: true,
        period: 2_000,
        names: 1,
        duration: 14_000,
        clients,
        procedure: None,
        faults,
        triggers: Vec::new(),
    }
}

pub(super) fn client(job: Job, hold: Millis, pause: Millis) -> Client {
    Client {
        job,
        usage: Release,
        tasks: 1,
        wait: FOREVER,
        hold,
        pause,
        aligned: false,
        cancels: false,
        lifetime: FOREVER,
    }
}

pub(super) fn cut(client: Option<usize>, master: usize, from: Millis, until: Millis) -> Fault {
    Fault(Cut(Link(client, Some(master)), Both), from, until)
}

fn delay(client: Option<usize>, master: Option<usize>, millis: Millis, from: Millis) -> Fault {
    Fault(Delay(Link(client, master), millis), from, FOREVER)
}

/// Both clients give up before any master has answered, so neither has seen a queue.
#[test]
fn a_competing_call_is_not_reported_as_a_queue() {
    let hasty = Client {
        wait: 5,
        aligned: true,
        ..client(Exclusive, 20, 500)
    };
    let plan = Plan {
        duration: 900,
        ..plan(vec![hasty; 2], vec![delay(None, None, 10, 0)])
    };
    let report = world::run(&plan, false);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    assert!(report.history.calls.iter().any(|call| call.error.is_some()));
}

/// Their replies come too late for any grant. If they set keys nevertheless, so many tasks would
/// leave no moment in which the masters are free.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn distant_clients_do_not_starve_a_near_one() {
    let distant = Client {
        tasks: 8,
        wait: 0,
        ..client(Exclusive, 20, 1)
    };
    let mut clients = vec![client(Exclusive, 20, 500)];
    let mut faults = vec![delay(Some(0), None, 30, 0)];

    // Their delay starts when they have logged in.
    for index in 1..=16 {
        clients.push(distant.clone());
        faults.push(delay(Some(index), None, 300, 300));
    }
    passes(&plan(clients, faults));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn tokens_grow_when_five_masters_become_three() {
    let clients = vec![client(Set, 20, 300), client(Fenced, 20, 300)];
    let faults = vec![
        cut(Some(0), 2, 100, FOREVER),
        cut(Some(0), 3, 100, FOREVER),
        delay(None, Some(0), 15, 0),
    ];
    passes(&Plan {
        masters: 5,
        names: 80,
        procedure: Some(ChangeList(vec![1, 4])),
        ..plan(clients, faults)
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn tokens_grow_when_a_master_is_replaced() {
    let clients = vec![client(Fenced, 20, 100), client(Fenced, 20, 300)];
    let faults = vec![cut(Some(0), 0, 100, FOREVER), delay(None, Some(1), 15, 0)];
    passes(&Plan {
        seed: 2,
        names: 80,
        procedure: Some(ChangeList(vec![3, 2])),
        ..plan(clients, faults)
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_dead_master_is_replaced_by_removing_it_first() {
    let faults = vec![Fault(Restart(2, Kept), 1_000, FOREVER)];
    let clients = vec![client(Fenced, 20, 300); 2];
    passes(&Plan {
        names: 8,
        procedure: Some(ChangeList(vec![2, 3])),
        ..plan(clients, faults)
    });
}

#[test]
fn a_changed_max_ttl_stays_after_restarts() {
    let faults = vec![
        cut(Some(0), 2, 7_000, 16_000),
        Fault(Restart(0, Empty), 8_000, 8_050),
        Fault(Restart(1, Backup), 8_500, 8_550),
    ];
    let clients = vec![client(Exclusive, 20, 1_000)];
    passes(&Plan {
        procedure: Some(ChangeMaxTtl),
        ..plan(clients, faults)
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_wrong_max_ttl_on_two_empty_masters_is_corrected() {
    let faults = vec![
        Fault(Cut(Link(Some(0), None), Both), 2_000, 5_000),
        Fault(Restart(0, Empty), 2_100, 2_150),
        Fault(Restart(1, Empty), 2_100, 2_150),
        cut(None, 2, 2_000, 5_000),
        Fault(Misconfigured(500), 2_200, 4_500),
    ];
    let short_lived = Client {
        lifetime: 1_000,
        ..client(Exclusive, 20, 200)
    };
    passes(&plan(vec![short_lived], faults));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_writer_without_a_quorum_lets_readers_in() {
    let reader = Client {
        tasks: 2,
        ..client(Reader, 1_000, 200)
    };
    let faults = vec![
        delay(Some(0), Some(2), 102, 2_000),
        delay(Some(0), Some(0), 139, 2_000),
    ];
    passes(&plan(vec![client(Exclusive, 20, 500), reader], faults));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_client_that_cannot_win_does_not_starve_another() {
    let loser = Client {
        tasks: 2,
        wait: 300,
        ..client(Exclusive, 20, 200)
    };
    let faults = vec![
        delay(Some(0), Some(0), 113, 266),
        delay(Some(0), Some(1), 129, 266),
    ];
    passes(&Plan {
        duration: 20_000,
        ..plan(vec![loser, client(Exclusive, 200, 200)], faults)
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn no_slow_master_sets_the_pace() {
    for slow in 0..3 {
        let faults = vec![delay(None, Some(slow), 40, 0)];
        passes(&Plan {
            duration: 3_000,
            ..plan(vec![client(Exclusive, 30, 1); 3], faults)
        });
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn permits_and_readers_are_granted_together() {
    let crowd = |job, tasks| Client {
        tasks,
        aligned: true,
        ..client(job, 300, 1_000)
    };
    let writer = Client {
        aligned: true,
        ..client(Exclusive, 600, 950)
    };
    let readers = [vec![writer], vec![crowd(Reader, 1); 16]].concat();
    for clients in [vec![crowd(Permit(50), 30)], readers] {
        passes(&Plan {
            duration: 4_000,
            ..plan(clients, vec![delay(None, None, 20, 0)])
        });
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_campaign_ends_within_its_wait() {
    let candidate = Client {
        wait: 300,
        ..client(Leader, 3_000, 200)
    };
    passes(&Plan {
        duration: 4_000,
        ..plan(vec![candidate; 2], vec![])
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_silent_socket_is_replaced_soon_after_a_partition() {
    let (all, healed) = (Link(None, None), 4_700);
    let faults = vec![
        Fault(Cut(all, Replies), 2_000, healed),
        Fault(Silence(all), 2_600, 2_600),
    ];
    let impatient = Client {
        tasks: 3,
        wait: 300,
        ..client(Exclusive, 20, 100)
    };
    let report = world::run(
        &Plan {
            duration: 9_000,
            ..plan(vec![impatient], faults)
        },
        false,
    );
    let next = report.history.holds.iter().find(|hold| hold.from > healed);
    assert!(
        next.is_some_and(|hold| hold.from < healed + 1_000),
        "{next:?}"
    );
}

#[test]
fn a_paused_process_loses_its_lock_to_a_rival() {
    let rival = Client {
        aligned: true,
        ..client(Fenced, 20, 500)
    };
    let faults = vec![Fault(Pause(0, Threads::All), 1_000, 5_000)];
    let clients = vec![client(Fenced, FOREVER, 1), rival];
    let report = world::run(
        &Plan {
            duration: 6_000,
            ..plan(clients, faults)
        },
        false,
    );
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    let next = &report.history.holds[1];
    assert!(next.request.client == 1 && next.from < 5_000, "{next:?}");
}

/// The first master lacks the key when it returns, and the second is cut off for longer than a TTL
/// soon afterwards. The times of the return cover the interval between two extensions.
#[test]
fn a_holder_survives_minority_faults_in_turn() {
    let away = [
        Cut(Link(None, Some(0)), Both),
        Restart(0, Empty),
        Restart(0, Kept),
        Hang(0),
        Reject(0, "LOADING"),
    ];
    for kind in away {
        for returned in [3_500, 3_720, 3_940] {
            let faults = vec![
                Fault(kind, 1_000, returned),
                cut(None, 1, returned + HEALTHY_GAP, FOREVER),
            ];
            let plan = Plan {
                duration: 7_000,
                ..plan(vec![client(Exclusive, FOREVER, 1)], faults)
            };

            let report = world::run(&plan, false);
            let violations = report.violations;
            assert!(
                violations.is_empty(),
                "{kind:?}, {returned}: {violations:?}"
            );
            assert_eq!(report.history.holds.len(), 1, "{kind:?}, {returned}");
        }
    }
}

/// A SET is delayed on a socket that is then replaced, and arrives when its handle has been dropped.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_set_that_outlasts_its_handle_is_deleted() {
    let short_lived = Client {
        tasks: 2,
        lifetime: 1_000,
        ..client(Reader, 20, 20)
    };
    let delay = |from| Fault(Delay(Link(None, Some(1)), 1_200), from, from + 40);
    passes(&plan(
        vec![short_lived],
        [1_000, 5_000, 9_000].map(delay).into(),
    ));
}

/// Master 1 reconnects while an early extension for master 2 is in flight.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_master_that_reconnects_during_an_extension_gets_the_key_without_a_pause() {
    let crowd = Client {
        tasks: 6,
        ..client(Leader, 60_000, 200)
    };
    let faults = vec![
        Fault(Reject(0, "LOADING"), 2_881, 3_226),
        Fault(Hang(1), 2_881, 3_226),
        Fault(Restart(2, Empty), 3_658, 4_275),
        cut(None, 3, 3_658, 4_275),
        cut(None, 4, 4_715, 7_263),
        Fault(Restart(0, Kept), 4_715, 7_263),
        Fault(Restart(1, Kept), 7_706, 10_055),
        Fault(Reject(2, "LOADING"), 7_706, 10_055),
        cut(None, 3, 10_460, 13_402),
        Fault(Reject(4, "LOADING"), 10_460, 13_402),
    ];
    passes(&Plan {
        seed: 927_301_353,
        masters: 5,
        duration: 16_000,
        ..plan(vec![client(Leader, 60_000, 200), crowd], faults)
    });
}

/// The third client last saw master 0 in a roll call. Long after its end, another quarantine ends,
/// so that only this master is missing for a quorum.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_wait_is_not_prolonged_for_a_roll_call_whose_time_has_passed() {
    let waiting = |wait, tasks, hold| Client {
        wait,
        tasks,
        ..client(Fenced, hold, 500)
    };
    let clients = vec![
        client(Exclusive, 9_000, 2_000),
        waiting(0, 1, 9_000),
        waiting(300, 3, 2_000),
    ];

    let flush = |(master, at)| Fault(Flush(master), at, at + 5);
    let faults = [(0, 2_751), (2, 2_751), (1, 3_283), (2, 3_283)].map(flush);
    let trigger = Trigger {
        step: Step::Acquire,
        client: None,
        from: 3_460,
        skip: 0,
        faults: [(0, 6), (1, 6), (2, 6)].map(flush).into(),
    };

    passes(&Plan {
        seed: 416_540_280,
        info: false,
        ttl: 9_000,
        duration: 21_460,
        triggers: vec![trigger],
        ..plan(clients, faults.into())
    });
}

/// The third master ends its roll call while the counters are restored on the others, of which one
/// then rejects the request.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_single_try_is_repeated_with_a_master_that_its_restoration_has_missed() {
    let leader = |wait, tasks, hold| Client {
        wait,
        tasks,
        aligned: true,
        ..client(Leader, hold, 2_000)
    };
    let trigger = Trigger {
        step: Step::Acquire,
        client: None,
        from: 387,
        skip: 2,
        faults: vec![Fault(Reject(0, "MISCONF"), 0, 9)],
    };

    passes(&Plan {
        seed: 416_545_704,
        floors: true,
        declared_new: false,
        names: 16,
        duration: 10_000,
        triggers: vec![trigger],
        ..plan(
            vec![leader(0, 1, 200), leader(FOREVER, 0, 3_000)],
            Vec::new(),
        )
    });
}
