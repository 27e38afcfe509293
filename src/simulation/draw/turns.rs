//! Plans in which faults strike one minority after another, with a short healthy gap in between.

use super::super::checks::HEALTHY_GAP;
use super::super::plan::{Client, Direction, FOREVER, Fault, Job, Kind, Link, Plan, TTL, Usage};
use super::Dice;

impl Dice {
    pub(super) fn fill_turns(&mut self, plan: &mut Plan) {
        plan.duration = 16_000;
        let job = self.pick(&[Job::Exclusive, Job::Set, Job::Leader, Job::Reader]);
        for _ in 0..=self.below(2) {
            plan.clients.push(Client {
                usage: self.pick(&[Usage::Release, Usage::Run]),
                wait: FOREVER,
                hold: 60_000,
                cancels: false,
                lifetime: FOREVER,
                ..self.client(job)
            });
        }

        let minority = plan.masters / 2;
        let mut masters = (0..plan.masters).cycle();
        let mut from = 2_500 + self.below(TTL);
        while from < plan.duration {
            // Most faults outlast the keys on their masters.
            let until = from + self.pick(&[50, TTL, TTL, TTL]) + self.below(TTL / 2);
            for master in masters.by_ref().take(minority) {
                let restart = Kind::Restart(master, self.data());
                let kind = self.pick(&[
                    Kind::Cut(Link(None, Some(master)), Direction::Both),
                    Kind::Hang(master),
                    Kind::Reject(master, "LOADING"),
                    restart,
                ]);
                plan.faults.push(Fault(kind, from, until));
            }
            from = until + HEALTHY_GAP + self.below(50);
        }
    }
}
