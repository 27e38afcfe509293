//! Draws a random plan from a seed.
//!
//! Times are in milliseconds and chances in percent. A value that is repeated in a `pick` is more likely.

use super::group::{NODES, OTHERS};
use super::plan::{
    Client, Data, Direction, FOREVER, Fault, Job, Kind, Link, Millis, Plan, Procedure, Replicated,
    TIMEOUT, TTL,
};
use crate::config::Topology;
use crate::sys::simulated::splitmix;

const DURATION: Millis = 20_000;
const JOBS: [Job; 9] = [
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

/// A seeded random generator, with the methods that fill in a plan.
struct Dice(u64);

pub(super) fn plan(seed: u64) -> Plan {
    let mut dice = Dice(seed);
    let mut plan = Plan {
        seed,
        masters: dice.pick(&[3, 3, 5]),
        group: None,
        floors: dice.chance(10),
        names: 1,
        duration: DURATION,
        clients: Vec::new(),
        procedure: None,
        faults: Vec::new(),
    };
    match dice.below(100) {
        _ if seed % 4 == 3 => dice.fill_replicated(&mut plan),
        0..8 => dice.fill_steady(&mut plan),
        8..60 => dice.fill_faulty(&mut plan),
        _ => {
            plan.procedure = Some(dice.procedure(plan.masters));
            plan.floors |= plan.procedure == Some(Procedure::BoundFences);
            dice.fill_faulty(&mut plan);
        }
    }
    plan
}

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        splitmix(&mut self.0) % bound
    }

    fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).unwrap()
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    /// Clients without a wait limit, on a network with constant delays, for the `Latency` check.
    fn fill_steady(&mut self, plan: &mut Plan) {
        plan.duration = 6_000;
        let client = |job, tasks, hold, pause| Client {
            job,
            tasks,
            wait: FOREVER,
            hold,
            pause,
            aligned: pause > 100,
            cancels: false,
            lifetime: FOREVER,
        };
        let (handles, tasks) = self.pick(&[(1, 40), (4, 10), (24, 1)]);
        let crowd = |job| vec![client(job, tasks, 300, 1_000); handles];
        // The delay of every link. With zero, one master is slow instead.
        let (clients, link_delay) = match self.below(4) {
            0 => (crowd(Job::Permit(50)), 20),
            1 => (
                [
                    vec![client(Job::Exclusive, 1, 600, 950)],
                    crowd(Job::Reader),
                ]
                .concat(),
                20,
            ),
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

    fn fill_faulty(&mut self, plan: &mut Plan) {
        // Few jobs in one history, so that clients meet. Procedures put fencing tokens at risk.
        let mut jobs = vec![self.pick(&JOBS), self.pick(&JOBS), Job::Exclusive];
        if self.chance(20) {
            jobs = vec![Job::Reader, Job::Exclusive];
        }
        plan.names = self.pick(&[1, 1, 2]);
        if plan.procedure.is_some() && self.chance(70) {
            jobs = vec![Job::Fenced, Job::Fenced, self.pick(&JOBS)];
            plan.names = self.pick(&[2, 40, 40]);
        }
        for _ in 0..2 + self.below(3) {
            let job = self.pick(&jobs);
            plan.clients.push(self.client(job));
        }
        let most = if plan.procedure.is_some() { 5 } else { 10 };
        for _ in 0..=self.below(most) {
            let fault = self.fault(plan);
            plan.faults.push(fault);
        }
        if plan.procedure == Some(Procedure::ChangeMaxTtl) || self.chance(10) {
            self.add_outage(plan);
        } else if plan.procedure.is_none() && plan.masters == 3 && self.chance(10) {
            return self.add_misconfigured(plan);
        }
        if matches!(plan.procedure, Some(Procedure::ChangeList(_))) {
            self.isolate(plan, plan.masters / 2, 0);
        } else if self.chance(40) {
            plan.faults.truncate(self.index(4));
            let from = self.below(6_000);
            self.isolate(plan, plan.masters / 2 + 1, from);
        }
    }

    /// A group, alone or as one of three masters, whose primary changes.
    fn fill_replicated(&mut self, plan: &mut Plan) {
        let topologies = [Topology::Single, Topology::Sentinel, Topology::Cluster];
        let topology = topologies[usize::try_from(plan.seed / 4 % 3).unwrap()];
        plan.group = Some(Replicated {
            topology,
            replicas: 2,
        });
        (plan.masters, plan.floors) = (self.pick(&[1, 1, 3]), false);
        plan.procedure = self.chance(15).then_some(Procedure::Repair);
        let jobs = [self.pick(&JOBS), Job::Fenced, Job::Exclusive];
        for _ in 0..2 + self.below(2) {
            let job = self.pick(&jobs);
            let hold = self.pick(&[20, 200, 3_000, 9_000]);
            plan.clients.push(Client {
                hold,
                ..self.client(job)
            });
        }
        for _ in 0..self.below(4) {
            let fault = self.fault(plan);
            plan.faults.push(fault);
        }
        if self.chance(15) {
            return self.add_failover_and_back(plan);
        }
        for _ in 0..=self.below(3) {
            self.add_group_fault(plan, topology);
        }
    }

    /// The first primary returns without the locks of its successor, and the first client's
    /// connection to it outlasts both failovers.
    fn add_failover_and_back(&mut self, plan: &mut Plan) {
        let (first, from) = (NODES.start, 1_000 + self.below(5_000));
        let back = from + 2 * TTL;
        plan.faults.extend([
            Fault(Kind::Failover(first + 1, 0), from, from + 20),
            Fault(Kind::Lag(first), from, back + 1),
            Fault(Kind::Failover(first, 0), back, back + 20),
            Fault(Kind::Cut(Link(Some(0), None), Direction::Both), from, back),
        ]);
    }

    fn add_group_fault(&mut self, plan: &mut Plan, topology: Topology) {
        let (node, from) = (
            NODES.start + self.index(NODES.len()),
            self.below(DURATION / 2),
        );
        let until = from.saturating_add(self.pick(&[20, 300, 3_000, 7_000, FOREVER]));
        let kind = match self.below(10) {
            0 => Kind::Lag(node),
            1 => Kind::Restart(node, self.data()),
            2 if topology != Topology::Single => {
                Kind::Mislead(OTHERS.start + self.index(OTHERS.len()))
            }
            3..6 if topology == Topology::Cluster && until != FOREVER => Kind::Migration,
            _ => Kind::Failover(node, self.pick(&[0, 100, 3 * TTL])),
        };
        plan.faults.push(Fault(kind, from, until));
        if !matches!(kind, Kind::Failover(..)) {
            return;
        }
        // The promoted replica lacks the latest writes, or all of them.
        if self.chance(60) {
            let since = from.saturating_sub(self.pick(&[50, TTL, FOREVER]));
            plan.faults.push(Fault(Kind::Lag(node), since, from + 1));
        }
        // A client that does not hear of the failover stays with the old primary.
        if self.chance(50) {
            let cut = |server| Kind::Cut(Link(Some(0), Some(server)), Direction::Both);
            plan.faults.extend(
                OTHERS
                    .chain([node])
                    .map(|server| Fault(cut(server), from, until)),
            );
        }
        // Another one has never seen the old primary.
        if self.chance(30) {
            let cut = Kind::Cut(Link(Some(1), None), Direction::Both);
            plan.faults.push(Fault(cut, 0, from));
        }
    }

    fn client(&mut self, job: Job) -> Client {
        Client {
            job,
            tasks: self.pick(&[1, 1, 2, 3]),
            wait: self.pick(&[0, 300, 3_000, FOREVER, FOREVER, FOREVER]),
            hold: self.pick(&[20, 200, 200, 3_000]),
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

    fn data(&mut self) -> Data {
        self.pick(&[Data::Empty, Data::Empty, Data::Kept, Data::Backup])
    }

    fn fault(&mut self, plan: &Plan) -> Fault {
        let (client, master) = (self.index(plan.clients.len()), self.index(plan.servers()));
        let link = match self.below(10) {
            0 => Link(Some(client), None),
            1 | 2 => Link(None, Some(master)),
            _ => Link(Some(client), Some(master)),
        };
        let directions = [Direction::Requests, Direction::Replies, Direction::Both];
        let kind = match self.below(20) {
            0..3 => Kind::Delay(link, 1 + self.below(TIMEOUT / 2)),
            3..7 => Kind::Delay(
                link,
                TIMEOUT / 2 + self.below(TIMEOUT / 4) * self.pick(&[1, 1, 8]),
            ),
            7..12 => Kind::Cut(link, self.pick(&directions)),
            12 | 13 => Kind::Reset(link),
            14 => Kind::Silence(link),
            15..18 => Kind::Restart(master, self.data()),
            18 => Kind::Hang(master),
            _ => Kind::Death(client),
        };
        let from = self.below(DURATION * 2 / 3);
        let percent_permanent = match kind {
            Kind::Delay(..) | Kind::Cut(..) => 40,
            Kind::Restart(..) | Kind::Hang(_) => 10,
            Kind::Death(_) => 100,
            _ => return Fault(kind, from, from),
        };
        let span = self.pick(&[100, 1_000, 6_000]);
        match self.chance(percent_permanent) {
            true => Fault(kind, from, FOREVER),
            false => Fault(kind, from, from + self.below(span)),
        }
    }

    /// Cuts or slows the first client's links to this many masters permanently. The other clients
    /// may lose a minority of the masters.
    fn isolate(&mut self, plan: &mut Plan, masters: usize, from: Millis) {
        let (first, is_slow) = (self.index(plan.masters), self.chance(60));
        for step in 0..masters {
            let link = Link(Some(0), Some((first + step) % plan.masters));
            let kind = match is_slow && masters > plan.masters / 2 {
                true => Kind::Delay(link, TIMEOUT / 2 + self.below(TIMEOUT / 4)),
                false => Kind::Cut(link, self.pick(&[Direction::Replies, Direction::Both])),
            };
            plan.faults.push(Fault(kind, from.max(100), FOREVER));
            if step > 0 && plan.procedure.is_none() && self.chance(50) {
                plan.faults.push(Fault(
                    Kind::Cut(Link(None, link.1), Direction::Both),
                    from,
                    FOREVER,
                ));
            }
        }
    }

    /// Two masters restart close together while another is out of reach, which independent faults
    /// would rarely arrange.
    fn add_outage(&mut self, plan: &mut Plan) {
        let (first, from) = (self.index(plan.masters), 3_000 + self.below(9_000));
        let away = (first + 2) % plan.masters;
        let span = self.pick(&[20, 3_000]);
        for master in [first, (first + 1) % plan.masters] {
            let at = from + self.below(span);
            plan.faults
                .push(Fault(Kind::Restart(master, self.data()), at, at + 50));
        }
        let client = self.chance(50).then(|| self.index(plan.clients.len()));
        let kind = match self.chance(70) {
            true => Kind::Cut(Link(client, Some(away)), Direction::Both),
            false => Kind::Restart(away, Data::Kept),
        };
        plan.faults.push(Fault(kind, from, from + 4_000));
    }

    /// A client with a wrong maximum TTL is the first to find a majority of empty masters.
    fn add_misconfigured(&mut self, plan: &mut Plan) {
        let from = 2_000 + self.below(6_000);
        let until = from + 3_000;
        let cut = |link| Fault(Kind::Cut(link, Direction::Both), from, until);
        plan.faults.truncate(2);
        plan.faults
            .extend((0..plan.clients.len()).map(|client| cut(Link(Some(client), None))));
        plan.faults.push(cut(Link(None, Some(2))));
        plan.faults.extend(
            [0, 1].map(|master| Fault(Kind::Restart(master, Data::Empty), from, from + 50)),
        );
        plan.faults.push(Fault(
            Kind::Misconfigured(self.pick(&[500, 5_000])),
            from + 100,
            until,
        ));
    }
}
