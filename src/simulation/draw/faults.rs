//! Draws faults: at random times, at chosen requests, and in patterns that chance would rarely form.

use super::super::plan::{
    Data, Direction, FOREVER, Fault, Job, Kind, Link, Millis, Plan, Procedure, Step, TIMEOUT,
    Threads, Trigger,
};
use super::Dice;

/// The fastest drift of a master's clock, in parts per million. Assumption A4 allows 10,000.
const MAX_DRIFT: i64 = 9_900;

#[derive(Clone, Copy, PartialEq)]
enum Family {
    Delay,
    Cut,
    Reset,
    Silence,
    Restart,
    Hang,
    Reject,
    Jump,
    Death,
    Pause,
}

const FAMILIES: [Family; 16] = {
    use Family::{Cut, Death, Delay, Hang, Jump, Pause, Reject, Reset, Restart, Silence};
    [
        Delay, Delay, Cut, Cut, Cut, Reset, Reset, Silence, Restart, Restart, Hang, Reject, Jump,
        Death, Pause, Pause,
    ]
};

impl Dice {
    /// Adds up to `most` faults of a few families at random times, and as many at requests.
    pub(super) fn add_swarm(&mut self, plan: &mut Plan, most: u64) {
        let count = self.pick(&[1, 2, 2, 3, 8]);
        let families = Vec::from_iter((0..count).map(|_| self.pick(&FAMILIES)));
        let (timed, triggered) = self.pick(&[(most, 0), (most / 2, most / 2), (0, most)]);
        for _ in 0..timed.min(1 + self.below(most)) {
            let (family, from) = (self.pick(&families), self.below(plan.duration * 2 / 3));
            let (client, server) = (self.index(plan.clients.len()), self.server(plan));
            plan.faults
                .push(self.fault(plan, family, client, server, from));
        }
        for _ in 0..triggered.min(1 + self.below(most)) {
            let step = self.step(plan);
            let faults = Vec::from_iter((0..=self.below(2)).map(|_| {
                // A request arrives after 1 or 2 ms, and its reply after as many again.
                let (family, from) = (self.pick(&families), self.below(5));
                let master = if self.chance(70) {
                    0
                } else {
                    self.index(plan.masters)
                };
                self.fault(plan, family, 0, master, from)
            }));
            plan.triggers.push(Trigger {
                step,
                client: None,
                from: self.below(plan.duration / 2),
                skip: self.below(4),
                faults,
            });
        }
        if self.chance(25) {
            for master in 0..plan.masters {
                let ppm = self.pick(&[-MAX_DRIFT, 0, MAX_DRIFT, MAX_DRIFT]);
                plan.faults
                    .push(Fault(Kind::Drift(master, ppm), 0, FOREVER));
            }
        }
    }

    /// A step that the plan's clients or its operator are likely to take.
    pub(super) fn step(&mut self, plan: &Plan) -> Step {
        let mut steps = vec![
            Step::Acquire,
            Step::Acquire,
            Step::Extend,
            Step::Delete,
            Step::Queue,
            Step::Connect,
        ];
        let has_job = |test: fn(Job) -> bool| plan.clients.iter().any(|client| test(client.job));
        if has_job(Job::is_fenced) {
            steps.extend([Step::Raise, Step::Restore]);
        }
        if has_job(Job::is_periodic) {
            steps.extend([Step::Period; 6]);
        }
        if plan.procedure.is_some() {
            steps.extend([Step::Admit, Step::Restore].repeat(3));
        }
        self.pick(&steps)
    }

    fn server(&mut self, plan: &Plan) -> usize {
        match plan.group {
            Some(group) => self.pick(&Vec::from_iter(
                (1..plan.masters).chain(group.nodes()).chain(group.others()),
            )),
            None => self.index(plan.servers()),
        }
    }

    pub(super) fn data(&mut self) -> Data {
        self.pick(&[Data::Empty, Data::Empty, Data::Kept, Data::Backup])
    }

    fn fault(
        &mut self,
        plan: &Plan,
        family: Family,
        client: usize,
        master: usize,
        from: Millis,
    ) -> Fault {
        let link = match self.below(10) {
            0 | 1 => Link(Some(client), None),
            2 | 3 => Link(None, Some(master)),
            _ => Link(Some(client), Some(master)),
        };
        let directions = [Direction::Requests, Direction::Replies, Direction::Both];
        let kind = match family {
            Family::Delay if self.chance(40) => Kind::Delay(link, 1 + self.below(TIMEOUT / 2)),
            Family::Delay => Kind::Delay(
                link,
                TIMEOUT / 2 + self.below(TIMEOUT / 4) * self.pick(&[1, 1, 8]),
            ),
            Family::Cut => Kind::Cut(link, self.pick(&directions)),
            Family::Reset => Kind::Reset(link),
            Family::Silence => Kind::Silence(link),
            Family::Restart if self.chance(30) => Kind::Flush(master),
            Family::Restart if plan.group.is_none() && self.chance(10) => Kind::Evict(master),
            Family::Restart => Kind::Restart(master, self.data()),
            Family::Hang => Kind::Hang(master),
            Family::Reject => Kind::Reject(
                master,
                self.pick(&["LOADING", "BUSY", "MISCONF", "NOREPLICAS"]),
            ),
            Family::Jump => Kind::Jump(master, self.pick(&[-1_000, 500, 3_000])),
            Family::Death => Kind::Death(client),
            Family::Pause => Kind::Pause(
                client,
                self.pick(&[
                    Threads::All,
                    Threads::All,
                    Threads::Application,
                    Threads::Engine,
                ]),
            ),
        };
        let (percent_permanent, spans) = match kind {
            Kind::Delay(..) | Kind::Cut(..) => (30, [100, 1_000, 6_000]),
            Kind::Restart(..) | Kind::Hang(_) | Kind::Reject(..) => (10, [10, 1_000, 6_000]),
            Kind::Death(_) => (50, [1_000, 1_000, 6_000]),
            Kind::Pause(..) => (0, [500, 3_000, 6_000]),
            _ => return Fault(kind, from, from),
        };
        let span = self.pick(&spans);
        match self.chance(percent_permanent) {
            true => Fault(kind, from, FOREVER),
            false => Fault(kind, from, from + 1 + self.below(span)),
        }
    }

    /// Adds faults that are dangerous only together, to some plans without a group.
    pub(super) fn add_pattern(&mut self, plan: &mut Plan) {
        if plan.procedure == Some(Procedure::ChangeMaxTtl) || self.chance(10) {
            self.add_outage(plan);
        } else if plan.procedure.is_none() && plan.masters == 3 && self.chance(10) {
            return self.add_misconfigured(plan);
        }
        if matches!(plan.procedure, Some(Procedure::ChangeList(_))) {
            self.isolate(plan, plan.masters / 2, 0);
        } else if self.chance(25) {
            plan.faults.truncate(self.index(4));
            plan.duration = 20_000;
            let from = self.below(6_000);
            self.isolate(plan, plan.masters / 2 + 1, from);
            // A writer that cannot win must not keep readers out.
            if plan.procedure.is_none() && self.chance(30) {
                plan.names = 1;
                for (client, job) in plan.clients.iter_mut().zip([Job::Exclusive, Job::Reader]) {
                    (client.job, client.wait, client.hold) = (job, FOREVER, 200);
                    (client.cancels, client.lifetime) = (false, FOREVER);
                }
            }
        } else if self.chance(35) {
            self.add_bare_quorum(plan);
        }
    }

    /// The first client is cut off from a minority. Then a master that it needs loses its keys, just
    /// after a request.
    fn add_bare_quorum(&mut self, plan: &mut Plan) {
        plan.faults.truncate(self.index(3));
        plan.triggers.truncate(1);
        let (from, minority) = (1_600 + self.below(3_000), plan.masters / 2);
        let until = self.pick(&[from + 8_000, FOREVER]);
        let cut = |master| {
            Fault(
                Kind::Cut(Link(Some(0), Some(master)), Direction::Both),
                from,
                until,
            )
        };
        plan.faults.extend((0..minority).map(cut));
        plan.clients[0].hold = self.pick(&[3_000, 9_000]);
        let at = self.pick(&[1, 2, 3, 5, 50]);
        let loss = match self.below(5) {
            0 | 1 => Kind::Jump(0, 3_000),
            2 => Kind::Flush(0),
            _ => Kind::Restart(0, self.pick(&[Data::Empty, Data::Backup])),
        };
        plan.triggers.push(Trigger {
            step: self.pick(&[Step::Acquire, Step::Extend, Step::Extend]),
            client: Some(0),
            from: from + 1_000,
            skip: self.below(4),
            faults: vec![Fault(loss, at, at + 2)],
        });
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
        plan.triggers.clear();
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
