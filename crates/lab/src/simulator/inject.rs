//! Fault triggers and fault injection in the simulator.

use super::World;
use super::master::Master;
use super::message::Scheduled;
use crate::history::EventKind;
use crate::plan::{Direction, FaultKind, LockStrategy, Trigger};
use crate::rules::Rules;
use crate::time::Time;
use std::time::Duration;

impl<R: Rules> World<'_, R> {
    /// Schedules timed faults and registers event-triggered ones.
    pub(super) fn schedule_faults(&mut self) {
        for (index, fault) in self.plan.faults.iter().enumerate() {
            let index = u8::try_from(index).unwrap_or(u8::MAX);
            match fault.when {
                Trigger::At(time) => self.env.at(time, Scheduled::Fault(index)),
                Trigger::Chance(per_mille) => {
                    if self.env.draws.happens(per_mille) {
                        self.env.at(Time::ZERO, Scheduled::Fault(index));
                    }
                }
                _ => self.pending_faults.push(index),
            }
        }
    }

    /// Schedules the faults that new events have triggered.
    pub(super) fn trigger_faults(&mut self) {
        if self.pending_faults.is_empty() {
            return;
        }
        while self.events_checked < self.env.events.len() {
            self.events_checked += 1;
            while let Some((position, span)) = self.next_triggered() {
                let at = self.env.now.plus(span);
                let fault = self.pending_faults.remove(position);
                self.env.at(at, Scheduled::Fault(fault));
            }
        }
    }

    /// The position of the first pending fault that the event being checked triggers, and its
    /// delay.
    fn next_triggered(&self) -> Option<(usize, Duration)> {
        let mut pending = self.pending_faults.iter().enumerate();
        pending.find_map(|(position, fault)| {
            let when = self.plan.faults[usize::from(*fault)].when;
            Some((
                position,
                when.delay_after(&self.env.events[..self.events_checked])?,
            ))
        })
    }

    /// Only a running process can flush or evict.
    fn can_inject(&self, kind: FaultKind) -> bool {
        match kind {
            FaultKind::Flush(master) | FaultKind::Evict(master) => {
                self.masters[usize::from(master)].is_up
            }
            _ => true,
        }
    }

    pub(super) fn begin_fault(&mut self, fault: u8) {
        let kind = self.plan.faults[usize::from(fault)].kind;
        if !self.can_inject(kind) {
            return;
        }

        self.env.record(EventKind::FaultBegins(fault));
        let now = self.env.now;
        let until = now.plus(kind.lasts());
        match kind {
            FaultKind::Pause(client, _) => self.pause(client, until, false),
            FaultKind::Suspend(client, _) => self.pause(client, until, !R::COUNTS_SUSPENSION),
            FaultKind::Freeze(client, _) => self.pause(client, until, true),
            FaultKind::Block(client, _) if !self.has_watchdog_apart(client) => {
                self.pause(client, until, false);
            }
            FaultKind::Block(client, _) => {
                let client = &mut self.clients[usize::from(client)];
                client.blocked_until = client.blocked_until.max(until);
            }
            FaultKind::Crash(client) => self.clients[usize::from(client)].is_alive = false,
            FaultKind::Restart(master, _) => {
                self.lose_data(master, Master::crash);
                self.sever_all(master);
            }
            FaultKind::Failover(master, lag) => self.fail_over(master, lag),
            FaultKind::ReplicaReturns(master) => self.followed = Some(master),
            FaultKind::Flush(master) => self.lose_data(master, Master::flush),
            FaultKind::Evict(master) => self.lose_data(master, Master::evict),
            FaultKind::SetClock(master, by_ms) => {
                let server = &mut self.masters[usize::from(master)];
                server.clock.step(now, by_ms);
                server.expire(now);
                self.note_key(master, self.masters[usize::from(master)].memory.key);
            }
            FaultKind::Full(master, _) => {
                let server = &mut self.masters[usize::from(master)];
                server.full_until = server.full_until.max(until);
            }
            FaultKind::Cut {
                client,
                master,
                way,
                ..
            } => {
                let ways = (way != Direction::Answers, way != Direction::Requests);
                for slot in self.places(client, master) {
                    self.env.cut(client, slot, ways, until);
                }
            }
            FaultKind::Part {
                clients,
                masters,
                breaks,
                span,
            } => self.partition(clients, masters, breaks, span),
            FaultKind::Break(client, master) => {
                for slot in self.places(client, master) {
                    self.env.sever(client, slot);
                }
            }
            FaultKind::Strand(client, master, _) => {
                for slot in self.places(client, master) {
                    self.env.strand(client, slot, until);
                }
            }
            FaultKind::DelayWrites(client, by) => self.env.slow_writes[usize::from(client)] = by,
        }
        self.note_listings();
        if until > now {
            self.env.at(until, Scheduled::FaultEnd(fault));
        }
    }

    /// Lets a master lose data, and records what remains of its key and its counter.
    fn lose_data(&mut self, master: u8, lose: fn(&mut Master, Time)) {
        let server = &mut self.masters[usize::from(master)];
        let counter = server.counter();
        lose(server, self.env.now);

        self.env.note_counter(master, counter, server.counter());
        let key = server.memory.key.filter(|_| server.is_up);
        self.note_key(master, key);
    }

    fn fail_over(&mut self, master: u8, lag: Duration) {
        let (now, group) = (self.env.now, self.env.model.group);
        let group = group.filter(|group| group.nodes.contains(&master));
        let primary = group.and(self.followed).unwrap_or(master);
        let counter = self.masters[usize::from(master)].counter();
        match self
            .masters
            .get_disjoint_mut([master, primary].map(usize::from))
        {
            Ok([replica, primary]) => replica.replace(primary, lag, now),
            Err(_) => self.masters[usize::from(master)].fail_over(lag, now),
        }
        let replicated = self.masters[usize::from(master)].counter();
        self.env.note_counter(master, counter, replicated);

        if group.is_some() {
            self.followed = Some(master);
        }
        self.sever_all(master);
        self.note_key(master, self.masters[usize::from(master)].memory.key);
    }

    /// Ends a fault. Only a restart needs action; other faults expire by themselves.
    pub(super) fn end_fault(&mut self, fault: u8) {
        self.env.record(EventKind::FaultEnds(fault));
        if let FaultKind::Restart(master, _) = self.plan.faults[usize::from(fault)].kind {
            let now = self.env.now;
            let restarted = &mut self.masters[usize::from(master)];
            restarted.start(now);
            restarted.expire(now);
            let key = restarted.memory.key;
            if key.is_some() {
                self.note_key(master, key);
            }
        }
    }

    /// Whether the client's watchdog runs independently of the application's threads.
    fn has_watchdog_apart(&self, client: u8) -> bool {
        let recipe = self.plan.clients[usize::from(client)].recipe;
        R::WATCHDOG_APART && recipe == LockStrategy::Quorumlock
    }

    /// The indices of a master in the client's list.
    fn places(&self, client: u8, master: u8) -> impl Iterator<Item = usize> + use<R> {
        let list = self.plan.clients[usize::from(client)].list;
        list.places(master)
    }

    fn pause(&mut self, client: u8, until: Time, stops_clock: bool) {
        let now = self.env.now;
        let client = &mut self.clients[usize::from(client)];
        client.paused_until = client.paused_until.max(until);
        if stops_clock {
            client.clock.stand_still(now, until);
            client.clock_changed(&mut self.env);
        }
    }

    /// Separates the clients and masters in the two bit sets from all others.
    fn partition(&mut self, clients: u8, masters: u8, breaks: bool, span: Duration) {
        let until = self.env.now.plus(span);
        for (client, plan) in (0_u8..).zip(&self.plan.clients) {
            for slot in 0..plan.list.len() {
                let side = masters >> plan.list.master(slot) & 1;
                if clients >> client & 1 != side {
                    if breaks {
                        self.env.sever(client, slot);
                    }
                    self.env.cut(client, slot, (true, true), until);
                }
            }
        }
    }

    fn sever_all(&mut self, master: u8) {
        for (client, plan) in (0_u8..).zip(&self.plan.clients) {
            plan.list
                .places(master)
                .for_each(|slot| self.env.sever(client, slot));
        }
    }
}
