//! The designs, a scripted scenario for each flawed one, and random plans.

use super::{Flaw, LockKind, PERIOD, Run};
use crate::draws::Draws;
use crate::plan::{Barrier, ClientPlan, Fault, Jobs, List, Plan, Setting, Strike, Way, When};
use crate::search::{self, World};
use crate::time::Time;
use std::time::Duration;

/// A kind of lock as the library implements it, or with one flaw.
#[derive(Clone, Copy, Debug)]
pub struct Design {
    name: &'static str,
    summary: &'static str,
    pub(super) kind: LockKind,
    pub(super) flaw: Option<Flaw>,
}

/// The shipped designs, then the flawed ones.
pub const DESIGNS: &[Design] = &[
    Design {
        name: "shared",
        summary: "a writer is the only holder",
        kind: LockKind::Shared,
        flaw: None,
    },
    Design {
        name: "permits",
        summary: "two permits have at most two holders",
        kind: LockKind::Permits,
        flaw: None,
    },
    Design {
        name: "once-per",
        summary: "no silent repeat, and no skip before a success",
        kind: LockKind::OncePer,
        flaw: None,
    },
    Design {
        name: "at-most-once",
        summary: "a job starts at most once in a period",
        kind: LockKind::AtMostOnce,
        flaw: None,
    },
    Design {
        name: "counted-permits",
        summary: "each master admits two holders",
        kind: LockKind::Permits,
        flaw: Some(Flaw::CountsPerMaster),
    },
    Design {
        name: "readers-in-side-key",
        summary: "readers are listed beside the lock's key",
        kind: LockKind::Shared,
        flaw: Some(Flaw::ReadersInSideKey),
    },
    Design {
        name: "reader-deletes-key",
        summary: "any reader's release deletes the key",
        kind: LockKind::Shared,
        flaw: Some(Flaw::ReaderDeletesKey),
    },
    Design {
        name: "period-without-record",
        summary: "the lock alone guards the job",
        kind: LockKind::OncePer,
        flaw: Some(Flaw::NoRecord),
    },
    Design {
        name: "period-without-witnesses",
        summary: "a master is trusted once its quarantine ends",
        kind: LockKind::AtMostOnce,
        flaw: Some(Flaw::NoWitnesses),
    },
    Design {
        name: "period-exact-boundary",
        summary: "a start seconds early is in the previous period",
        kind: LockKind::OncePer,
        flaw: Some(Flaw::ExactBoundary),
    },
];

/// A start after a rolling restart has finished, in the first period.
const LATE: Duration = Duration::from_secs(25);

impl Design {
    /// Its name on the command line.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The invariant of a shipped design, or the flaw of another.
    pub fn summary(&self) -> &'static str {
        self.summary
    }

    /// Whether the library implements it.
    pub fn is_shipped(&self) -> bool {
        self.flaw.is_none()
    }

    /// Runs a flawed design's scenario twice: with the flaw, and as shipped.
    pub fn scenario(&self) -> Option<[Run; 2]> {
        let plan = scenario(self.flaw?);
        Some([self.flaw, None].map(|flaw| crate::world::run_kind(self.kind, flaw, plan.clone())))
    }
}

/// Three masters, and three clients that start one after another.
fn scenario(flaw: Flaw) -> Plan {
    let ms = Duration::from_millis;
    let client = |starts| ClientPlan {
        list: List::of(0..3),
        starts: ms(starts),
        work: ms(500),
        ..ClientPlan::default()
    };
    let mut plan = Plan {
        seed: 0,
        setting: Setting {
            masters: 3,
            ..Setting::default()
        },
        clients: [10, 100, 200].map(client).into(),
        faults: Vec::new(),
    };
    match flaw {
        Flaw::CountsPerMaster => plan.faults.extend((0..3).map(|index| Fault {
            when: When::At(Time::ZERO),
            strike: Strike::Cut {
                client: index,
                master: index,
                way: Way::Both,
                span: ms(1_000),
            },
        })),
        Flaw::NoWitnesses => {
            plan.clients[2].starts = LATE;
            rolling_restart(&mut plan);
        }
        Flaw::NoRecord => plan.clients[2].starts = LATE,
        Flaw::ReadersInSideKey | Flaw::ReaderDeletesKey | Flaw::ExactBoundary => {}
    }
    plan
}

/// Restarts each master in turn, after the previous one's quarantine.
fn rolling_restart(plan: &mut Plan) {
    let masters = (0_u8..).take(plan.setting.masters);
    plan.faults.extend(masters.map(|master| Fault {
        when: When::At(Time::from_millis(10_000 + 2_000 * u64::from(master))),
        strike: Strike::Restart(master, Duration::from_millis(100)),
    }));
}

/// Four clients on three or five masters, with pauses, crashes, partitions, restarts and failovers.
pub(super) fn draw(kind: LockKind, seed: u64) -> Plan {
    let mut draws = Draws::new(!seed);
    // These worlds have every kind of fault. Their fencing is of no use here.
    let mut plan = search::draw(draws.one_of(&[World::Counters, World::Fenced]), seed);
    plan.setting.resource = Barrier::default();
    plan.clients = plan.clients.iter().cycle().take(4).cloned().collect();
    for client in &mut plan.clients {
        client.fenced = false;
        client.jobs = Jobs::Own(client.jobs.count());
    }
    if kind.is_periodic() {
        plan.setting.ends = Time::ZERO.plus(PERIOD * 2);
        // A master that is hours behind refuses every period.
        plan.setting.clocks_ahead[1..]
            .iter_mut()
            .for_each(|hours| *hours = hours.abs());
        for client in &mut plan.clients {
            client.starts += draws.one_of(&[Duration::ZERO, Duration::ZERO, LATE, PERIOD]);
        }
        if draws.happens(300) {
            rolling_restart(&mut plan);
        }
    }
    plan
}
