//! Draws a random plan from a seed.
//!
//! Each plan uses only a few kinds of fault and job, so that those meet often (swarm testing).
//! Times are in milliseconds and chances in percent. A value that is repeated in a `pick` is more likely.

mod crowds;
mod emptied;
mod evicting;
mod faults;
mod group;
mod losses;
pub(super) mod sick;
mod turns;

use super::plan::{Client, FOREVER, Fault, Job, Kind, Plan, Procedure, Step, TTL, Usage};
use crate::config::Topology;
use crate::lock::Restarts;
use crate::sys::simulated::splitmix;

pub(super) use evicting::evicting_plan;

pub(super) const JOBS: [Job; 9] = [
    Job::Exclusive,
    Job::Fenced,
    Job::Set,
    Job::Reentrant,
    Job::Leader,
    Job::Reader,
    Job::Permit(3),
    Job::Periodic,
    Job::AtMostOnce,
];
pub(super) const USAGES: [Usage; 7] = [
    Usage::Release,
    Usage::DropGuard,
    Usage::Run,
    Usage::Manual,
    Usage::Bounded,
    Usage::Adopt,
    Usage::ByToken,
];
pub(super) const STEPS: [Step; 9] = [
    Step::Connect,
    Step::Admit,
    Step::Acquire,
    Step::Raise,
    Step::Extend,
    Step::Delete,
    Step::Queue,
    Step::Period,
    Step::Restore,
];
pub(super) const TOPOLOGIES: [Topology; 3] =
    [Topology::Single, Topology::Sentinel, Topology::Cluster];

/// A seeded random generator, with the methods that fill in a plan.
pub(super) struct Dice(pub(super) u64);

/// A plan without clients or faults.
fn blank_plan(seed: u64, dice: &mut Dice) -> Plan {
    Plan {
        seed,
        masters: dice.pick(&[3, 3, 5]),
        group: None,
        floors: dice.chance(10),
        info: true,
        eviction: None,
        declared_new: dice.chance(65),
        ttl: TTL,
        restarts: Restarts::Guarded,
        fence_jump: dice.chance(85),
        period: dice.pick(&[2_000, 2_000, 7_000, 3_600_000]),
        names: 1,
        duration: dice.pick(&[10_000, 12_000, 20_000]),
        clients: Vec::new(),
        procedure: None,
        faults: Vec::new(),
        triggers: Vec::new(),
    }
}

pub(super) fn plan(seed: u64) -> Plan {
    let mut dice = Dice(seed);
    let mut plan = blank_plan(seed, &mut dice);
    match dice.below(100) {
        _ if seed % 4 == 3 => dice.fill_replicated(&mut plan),
        _ if seed % 8 == 4 => dice.fill_emptied(&mut plan),
        _ if seed % 128 == 6 => dice.fill_burst(&mut plan),
        _ if seed % 32 == 5 => dice.fill_batches(&mut plan),
        _ if seed % 64 == 26 => dice.fill_hot(&mut plan),
        _ if seed % 32 == 9 => dice.fill_turns(&mut plan),
        _ if seed % 32 == 18 => dice.fill_sick(&mut plan),
        0..8 => dice.fill_steady(&mut plan),
        8..14 => dice.fill_crowd(&mut plan),
        14..18 => dice.fill_forced(&mut plan),
        18..28 => dice.fill_losses(&mut plan),
        28..72 => dice.fill_faulty(&mut plan),
        _ => {
            plan.procedure = Some(dice.procedure(plan.masters));
            plan.floors |= plan.procedure == Some(Procedure::BoundFences);
            dice.fill_faulty(&mut plan);
        }
    }
    dice.add_resharding(&mut plan);

    // With access to the floors, a new deployment has bounded storage, as the ordinary user's does.
    let is_new = !plan.declared_new || plan.group.is_some();
    plan.floors |= is_new && dice.chance(70);
    plan
}

impl Dice {
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        splitmix(&mut self.0) % bound
    }

    fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).unwrap()
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    fn fill_faulty(&mut self, plan: &mut Plan) {
        // Few jobs in one history, so that clients meet. Procedures put fencing tokens at risk.
        let mut jobs = vec![
            self.pick(&JOBS),
            self.pick(&JOBS),
            self.pick(&[Job::Exclusive, Job::Fenced]),
        ];
        match self.below(10) {
            0 | 1 => jobs = vec![Job::Reader, Job::Exclusive],
            2..5 => jobs.truncate(1),
            _ => {}
        }
        plan.names = self.pick(&[1, 1, 2]);
        if plan.procedure.is_some() && self.chance(70) {
            jobs = vec![Job::Fenced, Job::Fenced, self.pick(&JOBS)];
            plan.names = self.pick(&[2, 40, 40]);
        }
        if matches!(
            plan.procedure,
            Some(Procedure::RollingRestart(_) | Procedure::Repair)
        ) {
            jobs.push(Job::AtMostOnce);
        }
        plan.restarts = match self.below(10) {
            0 => Restarts::Strict,
            1 | 2 => Restarts::Watchful,
            _ => Restarts::Guarded,
        };
        for _ in 0..2 + self.below(3) {
            let job = self.pick(&jobs);
            plan.clients.push(self.client(job));
        }
        self.add_swarm(plan, if plan.procedure.is_some() { 5 } else { 10 });
        self.add_pattern(plan);
    }

    /// Holders on a healthy network, whose lock the operator takes away.
    fn fill_forced(&mut self, plan: &mut Plan) {
        (plan.duration, plan.declared_new) = (8_000, true);
        for _ in 0..2 {
            let job = self.pick(&[
                Job::Fenced,
                Job::Fenced,
                Job::Set,
                Job::Reentrant,
                Job::Reader,
            ]);
            let hold = self.pick(&[400, 3_000]);
            plan.clients.push(Client {
                hold,
                ..self.client(job)
            });
        }
        for from in [1_000, 4_000].map(|earliest| earliest + self.below(1_000)) {
            plan.faults.push(Fault(Kind::ForceRelease, from, from));
        }
    }

    fn client(&mut self, job: Job) -> Client {
        Client {
            job,
            usage: if self.chance(30) {
                Usage::Release
            } else {
                self.pick(&USAGES)
            },
            tasks: self.pick(&[1, 1, 1, 2, 3, 6]),
            wait: self.pick(&[0, 300, 3_000, FOREVER, FOREVER, FOREVER]),
            hold: self.pick(&[20, 200, 200, 3_000, 9_000]),
            pause: self.pick(&[200, 500, 2_000]),
            aligned: self.chance(30),
            cancels: self.chance(30),
            lifetime: self.pick(&[FOREVER, FOREVER, FOREVER, 3_000]),
        }
    }

    fn procedure(&mut self, masters: usize) -> Procedure {
        match self.below(12) {
            0 => Procedure::RollingRestart(self.data()),
            1 => Procedure::Repair,
            2 => Procedure::BoundFences,
            3..7 => Procedure::ChangeMaxTtl,
            _ => {
                let mut list = Vec::from_iter(0..masters);
                let mut step = || {
                    if list.len() == 5 || list.len() == 4 && self.chance(80) {
                        return list.remove(self.index(list.len()));
                    }
                    let added = (0..).find(|master| !list.contains(master)).unwrap();
                    list.push(added);
                    added
                };
                Procedure::ChangeList(vec![step(), step()])
            }
        }
    }
}
