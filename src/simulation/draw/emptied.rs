//! Plans in which all masters lose their markers at once, under clients with the default settings.
//!
//! Locks outlast a roll call here, so only its wait for the holders, or an objection, keeps a second holder out.

use super::super::plan::{
    Client, Data, Direction, FOREVER, Fault, Job, Kind, LONG_TTL, Link, Millis, Plan, ROLL_CALL,
    SHORT_HOLD, Step, Threads, Trigger, Usage,
};
use super::{Dice, JOBS};

/// What happens to each master.
type Loss = fn(usize) -> Kind;

const RESTART: Loss = |master| Kind::Restart(master, Data::Empty);

/// After a lock was detached, every roll call lasts a quarantine.
fn avoid_traces(plan: &mut Plan) {
    for client in &mut plan.clients {
        if matches!(client.usage, Usage::Adopt | Usage::ByToken | Usage::Manual) {
            client.usage = Usage::Release;
        }
    }
}

impl Dice {
    pub(super) fn fill_emptied(&mut self, plan: &mut Plan) {
        (plan.masters, plan.ttl) = (self.pick(&[1, 1, 3, 3, 5]), LONG_TTL);
        plan.info = self.chance(80);

        // Some plans have nothing that justifies a quarantine.
        let (is_harmless, first) = (self.chance(35), 1_000 + self.below(5_000));
        let loss = match is_harmless {
            true => self.pick(&[Kind::Flush, Kind::Flush, Kind::Evict as Loss]),
            false => self.pick(&[Kind::Flush, Kind::Flush, RESTART]),
        };
        let is_short =
            is_harmless && loss(0) == Kind::Flush(0) && plan.masters > 1 || self.chance(15);
        self.add_rivals(plan, is_short, first);

        let mut at = first;
        for _ in 0..=self.below(3) {
            self.add_loss(plan, loss, at);
            plan.duration = at + if is_harmless { 6_000 } else { 2 * LONG_TTL };
            at += self.pick(&[100, ROLL_CALL, 2 * ROLL_CALL]) + self.below(ROLL_CALL);
        }

        match self.below(5) {
            _ if is_harmless => avoid_traces(plan),
            0..3 => self.add_absence(plan, first),
            3 => self.add_swarm(plan, 3),
            _ => {}
        }
        if !is_harmless && self.chance(25) {
            let client = self.index(2);
            plan.faults
                .push(Fault(Kind::NoPresence(client), 0, FOREVER));
        }

        let keeps_time = |fault: &Fault| !matches!(fault.0, Kind::Jump(..));
        plan.faults.retain(keeps_time);
        for trigger in &mut plan.triggers {
            trigger.faults.retain(keeps_time);
        }
    }

    /// A holder, and rivals that have just started at the `first` loss, or that start again and again.
    pub(super) fn add_rivals(&mut self, plan: &mut Plan, is_short: bool, first: Millis) {
        let job = self.pick(&JOBS);
        let jobs = match job {
            Job::Reader => [Job::Exclusive, Job::Fenced, Job::Reader],
            Job::Permit(_) | Job::Periodic | Job::AtMostOnce => [job; 3],
            _ => [job, Job::Fenced, Job::Reader],
        };
        let holds = match is_short {
            true => [20, 200, SHORT_HOLD * 3 / 4],
            false => [2 * SHORT_HOLD, LONG_TTL, 10 * LONG_TTL],
        };
        plan.clients.push(Client {
            hold: self.pick(&holds[1..]),
            wait: FOREVER,
            cancels: false,
            lifetime: FOREVER,
            ..self.client(job)
        });

        for rival in 1..=1 + self.index(2) {
            let job = self.pick(&jobs);
            plan.clients.push(Client {
                hold: self.pick(&[20, holds[0], holds[1]]),
                lifetime: self.pick(&[FOREVER, 1_000, 6_000]),
                ..self.client(job)
            });
            if self.chance(50) {
                let start = first + self.below(10);
                plan.faults.push(Fault(Kind::Death(rival), 1, start));
            }
        }
    }

    /// Strikes all masters at that time, or during a later request.
    fn add_loss(&mut self, plan: &mut Plan, loss: Loss, at: Millis) {
        let masters = 0..plan.masters;
        let strike = |from| masters.map(move |master| Fault(loss(master), from, from + 5));
        if self.chance(60) {
            return plan.faults.extend(strike(at));
        }
        plan.triggers.push(Trigger {
            step: self.pick(&[Step::Acquire, Step::Acquire, Step::Admit, Step::Delete]),
            client: None,
            from: at,
            skip: 0,
            faults: strike(self.below(8)).collect(),
        });
    }

    /// At the `first` loss, the holder is frozen, far away, behind a stall, cut off or detached. Its
    /// sockets may be reset meanwhile.
    pub(super) fn add_absence(&mut self, plan: &mut Plan, first: Millis) {
        let all = Link(Some(0), None);
        let one = Link(Some(0), Some(self.index(plan.masters)));
        let delay = self.pick(&[150, 300, 1_000]);
        let kind = self.pick(&[
            Kind::Pause(0, Threads::All),
            Kind::Pause(0, Threads::Engine),
            Kind::Pause(0, Threads::Application),
            Kind::Cut(all, Direction::Both),
            Kind::Cut(all, Direction::Both),
            Kind::Cut(one, Direction::Both),
            Kind::Delay(all, delay),
            Kind::Hang(0),
        ]);
        let length = self.pick(&[SHORT_HOLD / 2, 2 * ROLL_CALL, 2 * ROLL_CALL, 3 * ROLL_CALL]);

        // A master that hangs cannot be emptied, and its roll call must have begun.
        let from = first + if kind == Kind::Hang(0) { 100 } else { 0 };
        plan.faults.push(Fault(kind, from, from + length));

        if self.chance(25) {
            let at = first + self.below(2 * ROLL_CALL);
            plan.faults.push(Fault(Kind::Reset(all), at, at));
        }
        if self.chance(25) && !plan.clients[0].job.is_periodic() {
            plan.clients[0].usage = Usage::Detach;
        }
    }
}
