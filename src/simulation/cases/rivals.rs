//! Plans in which a primary gets its majority back, and harmless ones that resemble them.

use super::failovers::{PROMOTED, contended, keeps_its_lock};
use super::regressions::{client, passes};
use crate::config::Topology;
use crate::simulation::checks::Check;
use crate::simulation::draw::{self, TOPOLOGIES};
use crate::simulation::group::NODES;
use crate::simulation::plan::{
    Client, Data, FOREVER, Fault, Job::*, Kind::*, Millis, Plan, Replicated, Return, TTL,
};
use crate::simulation::world;

/// A group with one client, which tries a fenced lock again and again.
fn busy(replicas: u8, faults: Vec<Fault>) -> Plan {
    let mut plan = contended(Topology::Sentinel, true, faults);
    plan.clients = vec![Client {
        wait: 0,
        ..client(Fenced, 20, 100)
    }];
    plan.group = plan.group.map(|group| Replicated { replicas, ..group });
    plan
}

/// The same plan under an ACL that leaves clients only the count of synchronizations.
fn counting(plan: &Plan) -> Plan {
    let group = plan.group.map(|group| Replicated {
        lists_links: false,
        ..group
    });
    Plan {
        group,
        ..plan.clone()
    }
}

/// Checks that the client waits for less than `limit`, which is no quarantine. Returns its failures.
fn pauses_less_than(limit: Millis, plan: &Plan) -> usize {
    let report = world::run(plan, false);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    let (holds, calls) = (&report.history.holds, &report.history.calls);
    let gaps = holds
        .windows(2)
        .map(|pair| pair[1].from.saturating_sub(pair[0].until));
    assert!(gaps.max().unwrap() < limit, "{plan:?}");
    assert!(holds.last().unwrap().until + 300 > plan.duration);
    calls.iter().filter(|call| call.error.is_some()).count()
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn maintenance_fails_no_try() {
    let restart = Fault(Restart(PROMOTED, Data::Empty), 1_000, 1_005);
    let lasting = |kind| Fault(kind, 1_000, 4_000);
    for faults in [
        vec![
            restart.clone(),
            lasting(Flap(PROMOTED)),
            lasting(Lag(PROMOTED)),
        ],
        vec![restart, lasting(Stall(PROMOTED))],
        vec![lasting(Flap(PROMOTED))],
        vec![
            lasting(Dump),
            lasting(Dump),
            Fault(ResetStatistics, 2_000, 2_000),
        ],
    ] {
        for replicas in 2..=4 {
            assert_eq!(pauses_less_than(200, &busy(replicas, faults.clone())), 0);
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn resharding_fails_no_try_and_ends_no_hold() {
    let brief = (1_000..2_000)
        .step_by(25)
        .map(|at| Fault(Resharding, at, at + 20));
    let faults = Vec::from_iter(brief.chain([Fault(Resharding, 2_000, FOREVER)]));
    for replicas in 2..=4 {
        let mut plan = contended(Topology::Cluster, true, faults.clone());
        (plan.group, plan.duration) = (plan.group.map(|it| Replicated { replicas, ..it }), 5_000);
        keeps_its_lock(&plan);
        plan.clients = busy(replicas, Vec::new()).clients;
        plan.clients.push(Client {
            wait: 0,
            lifetime: 1_000,
            ..client(Permit(3), 20, 100)
        });
        assert_eq!(pauses_less_than(200, &plan), 0);
    }
}

#[test]
fn resharding_hides_no_failback() {
    let back = 1_000 + 2 * TTL;
    let faults = vec![
        Fault(Resharding, 0, FOREVER),
        Fault(Failover(PROMOTED, 0), 1_000, FOREVER),
        Fault(Failback(Return::Snapshot), back, back + 20),
        Fault(Death(0), 1_000, back + 100),
        super::regressions::cut(Some(1), NODES.start, 1_000, FOREVER),
    ];
    let plan = Plan {
        clients: vec![client(Fenced, 20, 100); 2],
        duration: 9_000,
        ..contended(Topology::Cluster, true, faults)
    };
    let report = world::run(&plan, false);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    let mut starts = report.history.holds.iter().map(|hold| hold.from);
    assert!(starts.any(|from| (1_000 + TTL..back).contains(&from)));
    assert!(starts.find(|from| *from > back + 100) > Some(back + TTL));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn the_search_finds_the_failbacks_that_the_count_misses() {
    for how in [Return::Snapshot, Return::Chain] {
        let has_it = |plan: &Plan| {
            plan.masters == 1 && plan.faults.iter().any(|fault| fault.0 == Failback(how))
        };
        let is_unsafe = |plan: &Plan| {
            let violations = world::run(&counting(plan), false).violations;
            violations
                .iter()
                .any(|it| [Check::Holders, Check::Fences].contains(&it.check))
        };
        passes(
            &(0..20_000)
                .map(draw::plan)
                .filter(has_it)
                .find(is_unsafe)
                .unwrap(),
        );
    }
}

#[test]
fn a_replica_that_reconnects_confirms_only_once() {
    let kinds = [Lag(PROMOTED), Lag(PROMOTED + 1), Flap(PROMOTED + 2)];
    let plan = busy(3, kinds.map(|kind| Fault(kind, 1_000, FOREVER)).into());
    let holds = world::run(&plan, false).history.holds;
    assert!(holds.last().unwrap().from < 1_050, "{holds:?}");
}

/// Only the second client sees one replica reconnect before the other hangs.
#[test]
fn a_try_succeeds_by_a_link_that_another_client_has_recorded() {
    let mut plan = busy(
        2,
        vec![
            Fault(Flap(PROMOTED), 1_100, 1_110),
            Fault(Lag(PROMOTED + 1), 1_400, FOREVER),
        ],
    );
    plan.clients.insert(
        0,
        Client {
            wait: 0,
            aligned: true,
            ..client(Permit(3), 20, 1_500)
        },
    );
    assert_eq!(pauses_less_than(200, &plan), 0);
}

#[test]
fn a_client_that_comes_long_after_a_failover_does_not_wait() {
    for topology in TOPOLOGIES {
        let back = 1_000 + 2 * TTL + 2_100;
        let faults = vec![
            Fault(Death(0), 900, back),
            Fault(Failover(PROMOTED, 0), 1_000, 1_020),
        ];
        let plan = Plan {
            clients: vec![client(Exclusive, 20, 100)],
            ..contended(topology, true, faults)
        };
        let holds = world::run(&plan, false).history.holds;
        assert!(
            holds
                .iter()
                .any(|hold| (back..back + 300).contains(&hold.from)),
            "{topology:?}"
        );
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn replicas_that_restart_in_turn_cause_no_quarantine() {
    for replicas in 2..=4 {
        let restart = |(node, at)| {
            [
                Fault(Restart(node, Data::Empty), at, at + 300),
                Fault(Lag(node), at, at + 800),
            ]
        };
        let nodes = NODES.skip(1).take(replicas.into());
        let faults = nodes.zip([1_000, 2_000, 3_000, 4_000]).flat_map(restart);
        let plan = busy(replicas, faults.collect());
        assert_eq!(pauses_less_than(200, &plan), 0);
        pauses_less_than(300, &counting(&plan));
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn synchronizations_that_break_off_cause_no_quarantine() {
    for replicas in 2..=4 {
        let restart = |at| Fault(Restart(PROMOTED, Data::Empty), at, at + 300);
        let mut faults = Vec::from([1_000, 2_000, 3_000].map(restart));
        faults.push(Fault(Lag(PROMOTED), 1_000, 5_000));
        pauses_less_than(300, &counting(&busy(replicas, faults)));
    }
}

#[test]
fn a_replica_that_never_catches_up_postpones_no_verdict() {
    let restart = |node| Fault(Restart(node, Data::Empty), 1_000, 1_300);
    let stuck = Fault(Lag(PROMOTED), 1_000, FOREVER);
    let faults = vec![restart(PROMOTED), restart(PROMOTED + 1), stuck];
    let plan = counting(&busy(4, faults));
    let holds = world::run(&plan, false).history.holds;
    assert!(holds.last().unwrap().from > 1_300 + TTL, "{holds:?}");
}

#[test]
fn an_uncounted_synchronization_ends_no_hold_and_causes_no_quarantine() {
    let faults = vec![
        Fault(Restart(PROMOTED, Data::Empty), 1_000, 1_300),
        Fault(Stall(PROMOTED), 1_000, 2_000),
    ];
    keeps_its_lock(&counting(&contended(
        Topology::Sentinel,
        true,
        faults.clone(),
    )));
    pauses_less_than(1_500, &counting(&busy(2, faults)));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_uncounted_synchronization_hides_no_failover_and_back() {
    let (first, back) = (NODES.start, 1_000 + 2 * TTL);
    let faults = vec![
        Fault(Failover(PROMOTED, 0), 1_000, FOREVER),
        Fault(Failover(first, 0), back, back + 20),
        Fault(Stall(PROMOTED), back, back + 500),
        Fault(Death(0), 1_000, back + 100),
    ];
    let plan = Plan {
        clients: vec![client(Fenced, 20, 100), client(Fenced, 200, 100)],
        duration: 12_000,
        ..counting(&contended(Topology::Single, true, faults))
    };
    let report = world::run(&plan, false);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    let mut later = report.history.holds.iter().map(|hold| hold.from);
    let resumed = later.find(|from| *from > back + 100).unwrap();
    assert!(resumed > back + 500 + TTL, "{resumed}");
}
