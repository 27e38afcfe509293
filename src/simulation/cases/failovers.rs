//! Plans that show what the manual promises for a replicated group, and where that ends.

use super::regressions::{client, cut, passes, plan};
use crate::config::Topology;
use crate::simulation::checks::Check;
use crate::simulation::draw::TOPOLOGIES;
use crate::simulation::group::{NODES, OTHERS};
use crate::simulation::plan::{
    Client, Data, Direction, FOREVER, Fault, Job::*, Kind, Kind::*, Link, Millis, Plan, Replicated,
    TTL,
};
use crate::simulation::world;

pub(super) const PROMOTED: usize = NODES.start + 1;

/// One client holds the lock for as long as it can, and another wants it.
pub(super) fn contended(topology: Topology, confirms: bool, faults: Vec<Fault>) -> Plan {
    let holder = client(Fenced, FOREVER, 1);
    let rival = Client {
        aligned: true,
        ..client(Fenced, 20, 500)
    };
    Plan {
        masters: 1,
        group: Some(Replicated {
            topology,
            replicas: 2,
            confirms,
            lists_links: true,
        }),
        duration: 8_000,
        ..plan(vec![holder, rival], faults)
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_stale_primary_gives_two_holders_only_without_confirmed_writes() {
    for topology in TOPOLOGIES {
        let mut faults = vec![Fault(Failover(PROMOTED, 0), 3_000, FOREVER)];
        let hidden = OTHERS.chain(NODES.skip(1));
        faults.extend(hidden.map(|server| cut(Some(0), server, 3_000, FOREVER)));
        faults.push(cut(Some(1), NODES.start, 3_000, FOREVER));

        let unconfirmed = world::run(&contended(topology, false, faults.clone()), false);
        let checks = Vec::from_iter(unconfirmed.violations.iter().map(|found| found.check));
        assert!(checks.contains(&Check::Holders), "{topology:?}: {checks:?}");

        let confirmed = world::run(&contended(topology, true, faults), false);
        assert!(
            confirmed.violations.is_empty(),
            "{:?}",
            confirmed.violations
        );
        let holds = &confirmed.history.holds;
        assert!(holds[0].until <= 3_000 + TTL, "{topology:?}: {holds:?}");
        assert_eq!(holds[1].request.client, 1, "{topology:?}");
    }
}

/// The holder follows a failover, and its key expires on the old primary. Only then does an idle
/// client ask there. It cannot list links, so only the confirmation of its grant stops it.
#[test]
fn a_stale_primary_grants_no_new_lock() {
    let hidden = OTHERS.chain(NODES.skip(1));
    let mut faults = Vec::from_iter(hidden.map(|server| cut(Some(1), server, 1_000, FOREVER)));
    faults.extend([
        cut(Some(0), NODES.start, 1_000, FOREVER),
        Fault(Failover(PROMOTED, 0), 1_000, FOREVER),
    ]);
    let asks_at = 6_000;
    for topology in TOPOLOGIES {
        let mut plan = contended(topology, true, faults.clone());
        plan.clients[1] = Client {
            aligned: true,
            wait: 0,
            ..client(Exclusive, 20, asks_at)
        };
        plan.group.as_mut().unwrap().lists_links = false;
        let report = world::run(&plan, false);
        assert!(report.violations.is_empty(), "{:?}", report.violations);
        let last = report.history.holds.last().unwrap();
        assert_eq!(last.request.client, 0, "{topology:?}: {last:?}");
        assert!(last.until >= plan.duration, "{topology:?}: {last:?}");
    }
}

/// The old primary keeps its majority for longer than a quarantine lasts. Clients cannot list
/// links, and a reset hides the replica's move from the count. So only the confirmation of a
/// reading keeps the quarantine from starting too early.
#[test]
fn a_quarantine_starts_only_when_the_old_primary_has_lost_its_majority() {
    let (hidden, moved) = (OTHERS.chain(NODES.skip(1)), 1_000 + 2 * TTL);
    let mut faults = Vec::from_iter(hidden.map(|server| cut(Some(0), server, 1_000, FOREVER)));
    faults.extend([
        cut(Some(1), NODES.start, 1_000, FOREVER),
        Fault(Failover(PROMOTED, 2 * TTL), 1_000, FOREVER),
        Fault(Lag(PROMOTED + 1), moved, moved + 30),
        Fault(ResetStatistics, moved + 20, moved + 20),
    ]);
    let mut plan = contended(Topology::Sentinel, true, faults);
    plan.duration = moved + 2 * TTL;
    plan.group.as_mut().unwrap().lists_links = false;
    let report = world::run(&plan, false);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    let holds = &report.history.holds;
    assert!(holds[0].until > moved, "{holds:?}");
    assert_eq!(holds[1].request.client, 1);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_holder_survives_a_short_failover_or_migration() {
    let failovers = TOPOLOGIES.map(|topology| (topology, Failover(PROMOTED, 100)));
    for (topology, kind) in failovers
        .into_iter()
        .chain([(Topology::Cluster, Migration)])
    {
        let plan = contended(topology, true, vec![Fault(kind, 1_000, 1_300)]);
        let history = world::run(&plan, false).history;
        assert_eq!(history.primaries.len(), 1, "{topology:?}");
        assert_eq!(history.holds.len(), 1, "{topology:?}: {:?}", history.holds);
        assert!(history.holds[0].until >= plan.duration, "{topology:?}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_minority_of_sentinels_may_be_wrong_or_hung() {
    for kind in [Mislead(OTHERS.start), Hang(OTHERS.start)] {
        let faults = vec![
            Fault(kind, 0, FOREVER),
            Fault(Failover(PROMOTED, 0), 1_000, FOREVER),
        ];
        passes(&Plan {
            clients: vec![client(Exclusive, 20, 1_000)],
            duration: 15_000,
            ..contended(Topology::Sentinel, true, faults)
        });
    }
}

/// Checks that the first holder has the lock until the end.
pub(super) fn keeps_its_lock(plan: &Plan) {
    let report = world::run(plan, false);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    let holds = &report.history.holds;
    assert_eq!(holds[0].request.client, 0, "{holds:?}");
    assert!(holds[0].until >= plan.duration, "{holds:?}");
}

#[test]
fn a_holder_survives_a_full_primary() {
    for topology in TOPOLOGIES {
        let full = Fault(Reject(NODES.start, "OOM"), 1_000, FOREVER);
        keeps_its_lock(&contended(topology, true, vec![full, reset(0, 4_000)]));
    }
}

/// The old primary is never demoted, and every request there fails with the same error.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_client_leaves_a_replaced_primary_that_rejects_its_requests() {
    let single_tries = Client {
        wait: 0,
        ..client(Exclusive, 20, 500)
    };
    for code in ["OOM", "LOADING", "MISCONF", "BUSY"] {
        let faults = vec![
            Fault(Reject(NODES.start, code), 1_000, FOREVER),
            Fault(Failover(PROMOTED, 0), 2_000, FOREVER),
        ];
        for topology in TOPOLOGIES {
            passes(&Plan {
                clients: vec![single_tries.clone()],
                duration: 12_000,
                ..contended(topology, true, faults.clone())
            });
        }
    }
}

fn reset(client: usize, at: Millis) -> Fault {
    Fault(Reset(Link(Some(client), None)), at, at)
}

/// A group whose Sentinels all stop after a second.
fn without_sentinels(stop: fn(usize) -> Kind, faults: &[Fault]) -> Plan {
    let stopped = OTHERS.map(|sentinel| Fault(stop(sentinel), 1_000, FOREVER));
    let faults = stopped.chain(faults.iter().cloned()).collect();
    contended(Topology::Sentinel, true, faults)
}

fn crash(server: usize) -> Kind {
    Restart(server, Data::Kept)
}

#[test]
fn without_sentinels_a_holder_returns_to_its_primary() {
    for stop in [crash, Hang] {
        keeps_its_lock(&without_sentinels(stop, &[reset(0, 2_000)]));
    }
}

#[test]
fn another_group_at_the_last_known_address_gives_no_second_holder() {
    let faults = [
        Fault(Outsider(NODES.start), 1_500, FOREVER),
        reset(1, 2_000),
    ];
    keeps_its_lock(&without_sentinels(crash, &faults));
}

#[test]
fn a_last_known_primary_that_was_replaced_gives_no_second_holder() {
    let mut faults = Vec::from_iter(OTHERS.map(|sentinel| cut(Some(0), sentinel, 500, FOREVER)));
    faults.extend([
        reset(0, 1_000),
        Fault(Failover(PROMOTED, 0), 4_000, FOREVER),
    ]);
    let plan = Plan {
        duration: 10_000,
        ..contended(Topology::Sentinel, true, faults)
    };
    let report = world::run(&plan, false);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    let holds = &report.history.holds;
    assert!((4_000..=4_000 + TTL).contains(&holds[0].until), "{holds:?}");
    assert_eq!(holds[1].request.client, 1);
}

/// The first client subscribes on the old primary, and stays there after its demotion.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_waiter_that_listens_on_a_demoted_primary_is_woken() {
    let fenced = Client {
        tasks: 3,
        aligned: true,
        ..client(Fenced, 3_000, 500)
    };
    let plain = Client {
        tasks: 2,
        cancels: true,
        ..client(Exclusive, 3_000, 500)
    };
    let faults = vec![
        Fault(Failover(PROMOTED, 100), 273, 3_273),
        cut(Some(0), OTHERS.start, 273, 3_273),
        Fault(Cut(Link(Some(1), None), Direction::Both), 0, 273),
    ];

    let mut plan = Plan {
        seed: 416_321_113,
        fence_jump: false,
        period: 7_000,
        duration: 20_000,
        clients: vec![fenced, plain],
        ..contended(Topology::Cluster, true, faults)
    };
    plan.group.as_mut().unwrap().replicas = 3;
    passes(&plan);
}
