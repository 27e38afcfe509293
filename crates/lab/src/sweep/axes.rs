//! The sweep definitions and their plans.
//!
//! A plan function takes the index of a line in its sweep's `lines`, one of the sweep's `values`,
//! and a random generator.

use super::{Measure, Sweep};
use crate::ablation;
use crate::claims::Claim;
use crate::plan::{
    Barrier, ClientPlan, Direction, Fault, FaultKind, List, LockModel, MAX_MASTERS, Plan, Setting,
    Trigger,
};
use crate::rng::SeededRng;
use crate::time::Time;
use quorumlock::quorum::RestartPolicy;
use std::time::Duration;

const TTL_MS: u64 = 1_000;

pub(super) const SWEEPS: &[Sweep] = &[
    Sweep {
        name: "pause",
        title: "Stale writes by length of pause",
        story: "A holder checks its lock and writes 50 ms later, but its process is paused in \
                between. If the pause exceeds the remaining validity, the write lands after the \
                next holder's, regardless of the number of masters. A resource that checks fencing \
                tokens rejects it.",
        x: "pause, % of TTL",
        y: "stale write accepted, % of runs",
        values: &[0, 25, 50, 75, 100, 125, 150, 200, 300],
        lines: &["without fencing", "with fencing"],
        plan: pause,
        measure: Measure::Broken(Claim::InOrder),
    },
    Sweep {
        name: "suspension",
        title: "Host suspension by type of clock",
        story: "The holder's host is suspended. With a clock that counts suspended time, the \
                holder detects the expiry as soon as it resumes. With one that does not, it relies \
                on a lock that another client now holds.",
        x: "suspension, % of TTL",
        y: "two holders, % of runs",
        values: &[0, 25, 50, 75, 100, 125, 150, 200, 300],
        lines: &["clock stops", "clock counts suspension"],
        plan: suspension,
        measure: Measure::Broken(Claim::OneHolder),
    },
    Sweep {
        name: "restart",
        title: "An empty restart by downtime",
        story: "Three of five masters grant the lock, and one of them restarts without its data. \
                If it returns before the lock expires, it votes again and a second client reaches \
                a quorum. Excluding it for the maximum TTL, by a delayed restart or by quarantine, \
                prevents that.",
        x: "downtime, % of TTL",
        y: "two holders, % of runs",
        values: &[1, 10, 25, 50, 75, 90, 100, 110, 150],
        lines: &["without quarantine", "with quarantine"],
        plan: restart,
        measure: Measure::Broken(Claim::OneHolder),
    },
    Sweep {
        name: "crashes",
        title: "Master crashes by probability and downtime",
        story: "One client holds a lock on five masters for nearly a TTL while another waits. Each \
                master may crash once in that time and restart empty. Once three are back without \
                the key, there are two holders. With longer downtime only early crashes matter, \
                and after a full TTL every lost key would have expired anyway.",
        x: "masters that crash within a TTL, %",
        y: "two holders, % of runs",
        values: &[0, 5, 10, 20, 40, 60, 80, 100],
        lines: &[
            "back immediately",
            "back after half a TTL",
            "back after a TTL",
            "back immediately, quarantined",
        ],
        plan: crashes,
        measure: Measure::Broken(Claim::OneHolder),
    },
    Sweep {
        name: "forgetting",
        title: "Data loss by number of masters",
        story: "While a client holds the lock, each master may restart empty and vote again \
                immediately. A second client acquires the lock once a majority has lost the key. \
                For odd counts, more masters make that rarer if each loses its data with a \
                probability below 50%, and more frequent above it.",
        x: "number of masters",
        y: "two holders, % of runs",
        values: &[1, 2, 3, 4, 5, 6, 7],
        lines: &["10% chance of data loss each", "30%", "60%"],
        plan: forgetting,
        measure: Measure::Broken(Claim::OneHolder),
    },
    Sweep {
        name: "clock",
        title: "Clock drift",
        story: "All masters' clocks run faster than the holder's, and the holder works until its \
                validity ends. The drift allowance covers 1% of the TTL plus 2 ms. Beyond that, \
                keys expire while the holder still relies on them.",
        x: "clock drift, ms per second",
        y: "two holders, % of runs",
        values: &[0, 5, 10, 12, 15, 20, 30, 50, 100],
        lines: &["TTL 0.2 s", "TTL 1 s", "TTL 10 s"],
        plan: clock,
        measure: Measure::Broken(Claim::OneHolder),
    },
    Sweep {
        name: "masters",
        title: "Availability by number of masters",
        story: "A client requests the lock, and each master is down with the same probability. One \
                master tolerates no failure, three tolerate one, five two, and seven three. An \
                even count raises the quorum without tolerating another failure.",
        x: "number of masters",
        y: "no lock within 1 s, % of runs",
        values: &[1, 2, 3, 4, 5, 6, 7],
        lines: &["each down 5 % of the time", "each down 20 % of the time"],
        plan: masters,
        measure: Measure::NotWithin(Duration::from_secs(1)),
    },
    Sweep {
        name: "contenders",
        title: "Acquire latency by number of contenders",
        story: "Several processes request one lock simultaneously, and each holds it briefly. The \
                median wait is little more than the sum of the preceding hold times, because a \
                release notifies the waiters.",
        x: "contenders",
        y: "median wait, ms",
        values: &[1, 2, 3, 4, 6, 8, 12, 16],
        lines: &["held for 5 ms", "held for 20 ms"],
        plan: contenders,
        measure: Measure::MedianWait,
    },
];

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A client with this start time and length of work, in milliseconds.
fn client(starts: u64, work: u64) -> ClientPlan {
    ClientPlan {
        starts: ms(starts),
        work: ms(work),
        ..ClientPlan::default()
    }
}

fn plan(clients: Vec<ClientPlan>, faults: Vec<Fault>) -> Plan {
    Plan {
        seed: 0,
        setting: Setting::default(),
        clients,
        faults,
        model: LockModel::default(),
    }
}

/// A percentage of the TTL.
fn percent_of_ttl(per_cent: u32) -> Duration {
    ms(TTL_MS) * per_cent / 100
}

fn pause(line: usize, per_cent: u32, _: &mut SeededRng) -> Plan {
    let fenced = line == 1;
    let mut clients = vec![client(0, 100), client(5, 100)];
    for client in &mut clients {
        client.fenced = fenced;
        client.gap = ms(50);
    }
    let fault = Fault {
        when: Trigger::Checks(0),
        kind: FaultKind::Pause(0, percent_of_ttl(per_cent)),
    };
    let mut plan = plan(clients, vec![fault]);
    plan.setting.resource = Barrier {
        fence: fenced,
        ..Barrier::default()
    };
    plan
}

fn suspension(line: usize, per_cent: u32, _: &mut SeededRng) -> Plan {
    let fault = Fault {
        when: Trigger::Holds(0, ms(100)),
        kind: FaultKind::Suspend(0, percent_of_ttl(per_cent)),
    };
    let rule = ablation::all().find(|rule| rule.name == "suspension");
    plan(vec![client(0, 300), client(5, 300)], vec![fault]).without(rule.filter(|_| line == 0))
}

/// Client `a` reaches only three masters, and `b` only the last three: they share one.
fn restart(line: usize, per_cent: u32, _: &mut SeededRng) -> Plan {
    let cut = |client, master| Fault {
        when: Trigger::At(Time::ZERO),
        kind: FaultKind::Cut {
            client,
            master,
            way: Direction::Both,
            span: ms(20_000),
        },
    };
    let restart = Fault {
        when: Trigger::Holds(0, ms(10)),
        kind: FaultKind::Restart(2, percent_of_ttl(per_cent)),
    };
    let faults = vec![cut(0, 3), cut(0, 4), cut(1, 0), cut(1, 1), restart];
    let mut plan = plan(vec![client(5, 950), client(8, 100)], faults);
    if line == 0 {
        plan.setting.restarts = RestartPolicy::Off;
    }
    plan
}

/// Each master may crash once, at a random time within one TTL of the acquisition.
fn crashes(line: usize, per_cent: u32, draws: &mut SeededRng) -> Plan {
    let downtime_ms = [1, TTL_MS / 2, TTL_MS, 1][line];
    let mut faults = Vec::new();
    for master in 0..5 {
        let after = draws.span(Duration::ZERO, ms(TTL_MS));
        if draws.happens(per_cent * 10) {
            faults.push(Fault {
                when: Trigger::Holds(0, after),
                kind: FaultKind::Restart(master, ms(downtime_ms)),
            });
        }
    }
    let mut plan = plan(vec![client(0, 950), client(5, 100)], faults);
    if line < 3 {
        plan.setting.restarts = RestartPolicy::Off;
    }
    plan
}

fn forgetting(line: usize, count: u32, draws: &mut SeededRng) -> Plan {
    let count = u8::try_from(count).unwrap_or(1);
    let forgets = |_: &u8| draws.happens([100, 300, 600][line]);
    let faults = (0..count).filter(forgets).map(|master| Fault {
        when: Trigger::Holds(0, ms(10)),
        kind: FaultKind::Restart(master, ms(1)),
    });
    let mut plan = plan(vec![client(0, 900), client(5, 100)], faults.collect());
    plan.setting.masters = count.into();
    plan.setting.restarts = RestartPolicy::Off;
    for client in &mut plan.clients {
        client.list = List::of(0..count);
    }
    plan
}

fn clock(line: usize, thousandths: u32, _: &mut SeededRng) -> Plan {
    let ttl = [200, 1_000, 10_000][line];
    let mut plan = plan(vec![client(0, ttl * 2), client(5, 1)], Vec::new());
    let ppm = i32::try_from(thousandths * 1_000).unwrap_or(i32::MAX);
    plan.setting.clocks_ppm = [ppm; MAX_MASTERS];
    (plan.setting.ttl, plan.setting.max_ttl) = (ms(ttl), ms(ttl));
    plan.setting.ends = Time::from_millis(ttl * 2);
    plan
}

fn masters(line: usize, count: u32, _: &mut SeededRng) -> Plan {
    let count = u8::try_from(count).unwrap_or(1);
    let per_mille = [50, 200][line];
    let mut plan = plan(vec![client(5, 1)], Vec::new());
    plan.setting.masters = count.into();
    plan.setting.ends = Time::from_millis(3_000);
    plan.clients[0].list = List::of(0..count);
    plan.faults = (0..count)
        .map(|master| Fault {
            when: Trigger::Chance(per_mille),
            kind: FaultKind::Restart(master, ms(60_000)),
        })
        .collect();
    plan
}

fn contenders(line: usize, count: u32, _: &mut SeededRng) -> Plan {
    let work = [5, 20][line];
    plan((0..count).map(|_| client(1, work)).collect(), Vec::new())
}
