//! Plans with many tasks or handles.

use super::super::plan::{
    Client, Data, Direction, FOREVER, Fault, Job, Kind, Link, Millis, Plan, TTL, Usage,
};
use super::Dice;

/// Tasks that wait without a limit. They start together if their pause is long.
pub(super) fn client(job: Job, tasks: usize, hold: Millis, pause: Millis) -> Client {
    Client {
        job,
        usage: Usage::Release,
        tasks,
        wait: FOREVER,
        hold,
        pause,
        aligned: pause > 100,
        cancels: false,
        lifetime: FOREVER,
    }
}

impl Dice {
    /// A network with constant delays, for the `Latency` check.
    pub(super) fn fill_steady(&mut self, plan: &mut Plan) {
        plan.duration = 4_500 + plan.warm_up();
        let (handles, tasks) = self.pick(&[(1, 40), (4, 10), (24, 1)]);
        let crowd = |job| vec![client(job, tasks, 300, 1_000); handles];
        let writer = client(Job::Exclusive, 1, 600, 950);
        let job = self.pick(&[Job::Exclusive, Job::Fenced, Job::Leader, Job::Permit(2)]);
        // The delay of every link. With zero, one master is slow instead.
        let (clients, link_delay) = match self.below(7) {
            0 => (crowd(Job::Permit(50)), 20),
            1 => ([vec![writer], crowd(Job::Reader)].concat(), 20),
            // Readers whose holds always overlap.
            2 => (
                [vec![writer], vec![client(Job::Reader, 2, 300, 1); 3]].concat(),
                5,
            ),
            // Single tries, as under cron.
            3 => (
                vec![
                    Client {
                        wait: 0,
                        ..client(job, 1, 30, 500)
                    };
                    5
                ],
                self.pick(&[0, 1]),
            ),
            4 => (vec![client(job, self.pick(&[1, 3]), 300, 1); 3], 5),
            _ => (
                vec![client(self.pick(&[Job::Exclusive, Job::Fenced]), 1, 30, 1); 4],
                0,
            ),
        };
        plan.clients = clients;
        let slow = Link(None, Some(self.index(plan.masters)));
        let delay = match link_delay {
            0 => Kind::Delay(slow, 40),
            _ => Kind::Delay(Link(None, None), link_delay),
        };
        plan.faults.push(Fault(delay, 0, FOREVER));
    }

    /// Many tasks of one handle wait briefly for one name, while it is held or the masters are down.
    pub(super) fn fill_crowd(&mut self, plan: &mut Plan) {
        plan.duration = 7_000;
        let job = self.pick(&[
            Job::Exclusive,
            Job::Exclusive,
            Job::Fenced,
            Job::Set,
            Job::Reader,
            Job::Permit(1),
        ]);
        plan.clients.push(Client {
            wait: self.pick(&[300, 500]),
            ..client(job, self.pick(&[5, 30]), 20, self.pick(&[100, 1_000]))
        });
        if self.chance(50) {
            let job = if job == Job::Reader {
                Job::Exclusive
            } else {
                job
            };
            return plan.clients.push(client(job, 1, 5 * TTL, 1));
        }
        let (from, kind) = (self.pick(&[0, 1_500]), self.below(3));
        for master in 0..self.pick(&[plan.masters, plan.masters / 2 + 1]) {
            let kind = match kind {
                0 => Kind::Restart(master, Data::Kept),
                1 => Kind::Hang(master),
                _ => Kind::Cut(Link(None, Some(master)), Direction::Both),
            };
            plan.faults.push(Fault(kind, from, FOREVER));
        }
    }

    /// More readers or permits are wanted at once than one name has room for. The seed cycles
    /// through four variants: either kind, with waits or single tries.
    pub(super) fn fill_hot(&mut self, plan: &mut Plan) {
        (plan.masters, plan.duration) = (3, 2_900 + plan.warm_up());
        let (job, tasks) =
            [(Job::Reader, 300), (Job::Permit(20), 60)][usize::from(plan.seed & 64 != 0)];
        let handles = self.pick(&[1, 3]);
        let crowd = Client {
            wait: if plan.seed & 128 == 0 {
                self.pick(&[FOREVER, FOREVER, 300])
            } else {
                0
            },
            cancels: self.chance(20),
            ..client(job, tasks / handles, 100, 1_500)
        };
        plan.clients = vec![crowd; handles];
        if job == Job::Reader && self.chance(50) {
            let pause = self.pick(&[1_490, 1_510]);
            plan.clients.push(client(Job::Exclusive, 1, 100, pause));
        }
        plan.faults
            .push(Fault(Kind::Delay(Link(None, None), 10), 0, FOREVER));
        if self.chance(50) {
            self.add_swarm(plan, 4);
        }
    }

    /// The usual faults, while tasks ask for several names at once, so that their scripts are
    /// merged. The seed cycles through four variants.
    pub(super) fn fill_batches(&mut self, plan: &mut Plan) {
        self.fill_faulty(plan);
        let job = match plan.seed / 32 % 4 {
            0 => Job::Reader,
            1 => Job::Leader,
            variant => {
                plan.floors = variant == 2;
                Job::Fenced
            }
        };
        plan.names = 16;
        for client in &mut plan.clients[..2] {
            (client.job, client.tasks, client.pause, client.aligned) = (job, 10, 2_000, true);
        }
    }

    /// More requests at once than the engine lets through. The seed cycles through four variants.
    pub(super) fn fill_burst(&mut self, plan: &mut Plan) {
        (plan.masters, plan.names, plan.duration) = (3, 1_000_000, 2_900);
        plan.declared_new = true;
        let job = [Job::Fenced, Job::Exclusive][usize::from(plan.seed & 128 != 0)];
        plan.clients.push(client(job, 1_200, 1_000, 1_500));
        plan.faults
            .push(Fault(Kind::Delay(Link(None, None), 10), 0, FOREVER));
        if plan.seed & 256 == 0 {
            return;
        }
        let link = Link(None, Some(self.index(3)));
        let kind = self.pick(&[Kind::Reset(link), Kind::Cut(link, Direction::Replies)]);
        let from = 1_500 + self.below(30);
        plan.faults.push(Fault(kind, from, from + 100));
    }
}
