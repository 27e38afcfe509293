//! Plans in which masters lose data again and again, or all at once.

use super::super::plan::{
    Client, Direction, Fault, Job, Kind, Link, Plan, Procedure, Step, TTL, Threads, Trigger,
};
use super::Dice;

impl Dice {
    pub(super) fn fill_losses(&mut self, plan: &mut Plan) {
        (plan.masters, plan.duration) = (self.pick(&[1, 3, 3, 5]), 16_000);
        plan.names = self.pick(&[1, 2, 40]);
        plan.procedure = self.chance(40).then_some(Procedure::Repair);
        let jobs = self.pick(&[
            [Job::Fenced, Job::Set],
            [Job::Fenced, Job::AtMostOnce],
            [Job::Periodic; 2],
            [Job::AtMostOnce; 2],
        ]);
        for job in [jobs[0], jobs[1], self.pick(&jobs)] {
            let lifetime = self.pick(&[1_000, 3_000, 60_000]);
            plan.clients.push(Client {
                lifetime,
                ..self.client(job)
            });
        }
        let first = 1_600 + self.below(2_000);
        let second = first + self.pick(&[300, TTL, 2 * TTL]) + self.below(TTL);
        let lowest = self.index(plan.masters);
        for from in [first, second] {
            for master in lowest..=lowest + self.index(plan.masters) {
                let master = master % plan.masters;
                let kind = match self.chance(20) {
                    true => Kind::Flush(master),
                    false => Kind::Restart(master, self.data()),
                };
                let at = from + self.below(100);
                plan.faults.push(Fault(kind, at, at + 20));
            }
        }
        // A token or record then reaches only a bare quorum.
        if plan.masters > 1 && self.chance(50) {
            let link = Link(None, Some(self.index(plan.masters)));
            plan.faults
                .push(Fault(Kind::Cut(link, Direction::Both), 60, first));
        }
        for step in [Step::Period, Step::Period, Step::Restore] {
            let pause = Kind::Pause(0, self.pick(&[Threads::All, Threads::Application]));
            let faults = vec![Fault(
                pause,
                self.below(5),
                self.pick(&[300, TTL + 500, 3 * TTL]),
            )];
            let (from, skip) = (self.below(second), self.below(12));
            plan.triggers.extend(self.chance(60).then_some(Trigger {
                step,
                client: None,
                from,
                skip,
                faults,
            }));
        }
    }
}
