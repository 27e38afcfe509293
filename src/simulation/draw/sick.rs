//! Plans in which one master is sick throughout: it loses packets, stalls, or is far away.

use super::super::plan::{Direction, FOREVER, Fault, Job, Kind, Link, Plan, SICK_FROM};
use super::{Dice, crowds};

#[derive(Clone, Copy, Debug)]
pub(in crate::simulation) enum Sickness {
    Loss(Direction),
    Stalls,
    Distance,
}

pub(in crate::simulation) const SICKNESSES: [Sickness; 5] = [
    Sickness::Loss(Direction::Both),
    Sickness::Loss(Direction::Requests),
    Sickness::Loss(Direction::Replies),
    Sickness::Stalls,
    Sickness::Distance,
];

impl Dice {
    /// Either steady contention, for the `Latency` check, or any jobs with the usual faults on top.
    pub(super) fn fill_sick(&mut self, plan: &mut Plan) {
        if self.chance(50) {
            let job = self.pick(&[Job::Exclusive, Job::Exclusive, Job::Fenced, Job::Leader]);
            (plan.duration, plan.declared_new) = (11_000, true);
            plan.clients = vec![crowds::client(job, 1, 80, 1); 3];
        } else {
            self.fill_faulty(plan);
        }

        let master = self.index(plan.masters);
        let sickness = self.pick(&SICKNESSES);
        self.add_sickness(plan, master, sickness);
    }

    pub(in crate::simulation) fn add_sickness(
        &mut self,
        plan: &mut Plan,
        master: usize,
        sickness: Sickness,
    ) {
        match sickness {
            // To a client, a lost packet is a partition of its own until a retransmission arrives.
            Sickness::Loss(direction) => {
                for client in 0..plan.clients.len() {
                    let cut = Kind::Cut(Link(Some(client), Some(master)), direction);
                    let mut from = SICK_FROM;
                    while from < plan.duration {
                        let until = from + self.pick(&[250, 250, 600]);
                        plan.faults.push(Fault(cut, from, until));
                        from = until + self.below(200);
                    }
                }
            }
            Sickness::Stalls => {
                let stall = |from| Fault(Kind::Hang(master), from, from + 1_000);
                plan.faults
                    .extend((SICK_FROM..plan.duration).step_by(3_000).map(stall));
            }
            Sickness::Distance => {
                let delay = Kind::Delay(Link(None, Some(master)), 150);
                plan.faults.push(Fault(delay, SICK_FROM, FOREVER));
            }
        }
    }
}
