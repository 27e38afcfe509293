//! Fault injection on the testbed: signals, restarts, lost keys, clock steps and relay rules.

use super::RunError;
use super::clock::Timestamp;
use super::protocol::Reply;
use super::testbed::{KeyLookup, MEMORY_LIMIT, Testbed};
use crate::plan::{Direction, Fault, FaultKind, LockStrategy};
use quorumlock_masters::{Close, Relay, Rule, Shift};
use std::time::Duration;

/// Whether the fault can be injected on real servers.
pub(super) fn can_inject(kind: FaultKind) -> bool {
    match kind {
        FaultKind::Pause(..)
        | FaultKind::Block(..)
        | FaultKind::Crash(_)
        | FaultKind::Restart(..)
        | FaultKind::Flush(_)
        | FaultKind::Evict(_)
        | FaultKind::SetClock(..)
        | FaultKind::Cut { .. }
        | FaultKind::Part { .. }
        | FaultKind::Strand(..)
        | FaultKind::DelayWrites(..) => true,
        FaultKind::Suspend(..)
        | FaultKind::Freeze(..)
        | FaultKind::Failover(..)
        | FaultKind::ReplicaReturns(_)
        | FaultKind::Full(..)
        | FaultKind::Break(..) => false,
    }
}

impl Testbed {
    /// Injects the plan's faults with these indices, all at once.
    pub(super) fn inject(&mut self, faults: &[u8]) -> Result<(), RunError> {
        self.inject_at(Timestamp::now(), faults)
    }

    /// As `inject`, and logs the faults as starting at `at`.
    pub(super) fn inject_at(&mut self, at: Timestamp, faults: &[u8]) -> Result<(), RunError> {
        self.fault_log
            .extend(faults.iter().map(|fault| (at, *fault, true)));
        let mut down = Vec::new();
        for kind in self.fault_kinds(faults) {
            match kind {
                FaultKind::Pause(client, _) if self.has_crashed(client) => {}
                FaultKind::Pause(client, _) => self.clients[usize::from(client)].pause()?,
                FaultKind::Block(client, _) => self.block(client),
                FaultKind::Crash(client) => {
                    self.killed.insert(client);
                    self.clients[usize::from(client)].kill();
                }
                FaultKind::Restart(master, _) => {
                    self.take_down(master);
                    down.push(master);
                }
                FaultKind::Flush(master) => {
                    self.command(master, &["FLUSHALL"])?;
                    self.note_key(at, master);
                }
                FaultKind::Evict(master) => {
                    self.evict(master)?;
                    self.note_key(at, master);
                }
                FaultKind::SetClock(master, by_ms) => {
                    let shift = &mut self.shifts[usize::from(master)];
                    *shift += by_ms;
                    let by = Duration::from_millis(shift.unsigned_abs());
                    self.masters[usize::from(master)].shift_clock(match *shift < 0 {
                        true => Shift::Behind(by),
                        false => Shift::Ahead(by),
                    });
                    self.note_key(at, master);
                }
                FaultKind::Cut { way, .. } => {
                    self.for_each_relay(kind, |_, relay| hold(relay, way))
                }
                FaultKind::Part { .. } => match isolated_master(kind) {
                    Some(master) => self.masters[usize::from(master)].pause(),
                    None => self.for_each_relay(kind, |_, relay| relay.both(Rule::Hold)),
                },
                // Breaks the connection, and holds its in-flight requests until the fault ends.
                FaultKind::Strand(..) => self.for_each_relay(kind, |_, relay| relay.strand()),
                // The script delays the write with a breakpoint.
                FaultKind::DelayWrites(..) => {}
                // Rejected when the testbed is created.
                FaultKind::Suspend(..)
                | FaultKind::Freeze(..)
                | FaultKind::Failover(..)
                | FaultKind::ReplicaReturns(_)
                | FaultKind::Full(..)
                | FaultKind::Break(..) => {}
            }
        }
        let gone = down.into_iter().map(|master| KeyLookup {
            at,
            master,
            key: None,
        });
        self.lookups.extend(gone);
        Ok(())
    }

    /// Ends these faults, all at once.
    pub(super) fn clear_faults(&mut self, faults: &[u8]) -> Result<(), RunError> {
        let kinds = self.fault_kinds(faults);
        let restarted: Vec<u8> = kinds
            .iter()
            .filter_map(|kind| match kind {
                FaultKind::Restart(master, _) => Some(*master),
                _ => None,
            })
            .collect();
        self.start_again(&restarted)?;
        let at = Timestamp::now();
        self.fault_log
            .extend(faults.iter().map(|fault| (at, *fault, false)));
        for kind in kinds {
            match kind {
                FaultKind::Pause(client, _) if self.has_crashed(client) => {}
                FaultKind::Pause(client, _) => {
                    let pauses = |other| matches!(other, FaultKind::Pause(of, _) if of == client);
                    if !self.active_faults().any(pauses) {
                        self.clients[usize::from(client)].resume()?;
                    }
                }
                FaultKind::Restart(master, _) => self.note_key(at, master),
                FaultKind::Cut { .. } | FaultKind::Part { .. } | FaultKind::Strand(..) => {
                    match isolated_master(kind) {
                        Some(master) => {
                            if !self
                                .active_faults()
                                .any(|other| isolated_master(other) == Some(master))
                            {
                                self.masters[usize::from(master)].resume();
                            }
                        }
                        None => self.for_each_relay(kind, |way, relay| self.heal(way, relay)),
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Kills these masters, and starts them again when all of them are down.
    pub(super) fn restart(&mut self, faults: &[u8]) -> Result<(), RunError> {
        self.inject(faults)?;
        self.clear_faults(faults)
    }

    /// Lowers a master's memory limit until it has evicted the lock's key.
    fn evict(&self, master: u8) -> Result<(), RunError> {
        self.command(master, &["CONFIG", "SET", "maxmemory", "1"])?;
        self.wait_for("an eviction", |testbed| testbed.look_up(master).is_none())?;
        self.command(master, &["CONFIG", "SET", "maxmemory", MEMORY_LIMIT])
    }

    fn command(&self, master: u8, words: &[&str]) -> Result<(), RunError> {
        let reply = self.masters[usize::from(master)].command(words);
        reply
            .map(drop)
            .map_err(|error| RunError::new(error.to_string()))
    }

    /// Kills a master and closes all client connections to it before returning.
    ///
    /// Otherwise a client could still consider it up after another master has already restarted.
    fn take_down(&self, master: u8) {
        self.masters[usize::from(master)].kill();
        let relays = self.relays.iter();
        let relays = relays.filter(|((_, of), _)| *of == master);
        relays.for_each(|(_, relay)| relay.cut(Close::Reset));
    }

    /// Restarts masters in parallel, so that they return at nearly the same time.
    fn start_again(&self, masters: &[u8]) -> Result<(), RunError> {
        std::thread::scope(|scope| {
            let start = |master: &u8| {
                let server = &self.masters[usize::from(*master)];
                scope.spawn(|| server.try_restart())
            };
            let starting: Vec<_> = masters.iter().map(start).collect();
            for thread in starting {
                match thread.join() {
                    Ok(started) => started.map_err(|error| RunError::new(error.to_string()))?,
                    Err(panic) => std::panic::resume_unwind(panic),
                }
            }
            Ok(())
        })
    }

    fn fault_kinds(&self, faults: &[u8]) -> Vec<FaultKind> {
        let kind = |fault: &u8| self.plan.faults[usize::from(*fault)].kind;
        faults.iter().map(kind).collect()
    }

    /// Blocks the application's threads.
    ///
    /// A client at a breakpoint is already blocked. Only a naive client, which runs its watchdog on
    /// that thread, needs a message. The protocol's message for "block" is [`Reply::Failed`]: it
    /// stops that watchdog, but does not end the wait at the breakpoint.
    fn block(&self, client: u8) {
        let strategy = self.plan.clients[usize::from(client)].recipe;
        if strategy != LockStrategy::Quorumlock {
            self.coordinator.answer(client, Reply::Failed);
        }
    }

    /// Looks up the lock's key on a master, and records the result for the history.
    fn note_key(&mut self, at: Timestamp, master: u8) {
        let key = self.look_up(master);
        self.lookups.push(KeyLookup { at, master, key });
    }

    /// The faults that are still active.
    fn active_faults(&self) -> impl Iterator<Item = FaultKind> {
        active_faults(&self.plan.faults, &self.fault_log)
    }

    /// Restores a relay to the master's usual latency, except where another fault is still active.
    ///
    /// `pair` is its client and master.
    pub(super) fn heal(&self, pair: (u8, u8), relay: &Relay) {
        let usual = match self.latency[usize::from(pair.1)] {
            Duration::ZERO => Rule::Pass,
            latency => Rule::Delay(latency),
        };
        let is_held = |way| self.active_faults().any(|kind| blocks(kind, pair, way));
        let rule = |way| if is_held(way) { Rule::Hold } else { usual };
        relay.requests(rule(Direction::Requests));
        relay.answers(rule(Direction::Answers));
        let strands = |kind| matches!(kind, FaultKind::Strand(..)) && affects(kind, pair);
        if !self.active_faults().any(strands) {
            relay.deliver_stranded();
        }
    }

    /// Calls `act` for every relay that a network fault affects.
    fn for_each_relay(&self, kind: FaultKind, act: impl Fn((u8, u8), &Relay)) {
        for (pair, relay) in &self.relays {
            if affects(kind, *pair) {
                act(*pair, relay);
            }
        }
    }
}

/// The faults that are still active.
fn active_faults(
    faults: &[Fault],
    log: &[(Timestamp, u8, bool)],
) -> impl Iterator<Item = FaultKind> {
    let is_active = |fault: u8| {
        let mut entries = log.iter().rev();
        let last = entries.find(|(_, of, _)| *of == fault);
        last.is_some_and(|(_, _, is_start)| *is_start)
    };
    let faults = (0_u8..).zip(faults);
    faults.filter_map(move |(index, fault)| is_active(index).then_some(fault.kind))
}

/// Whether a network fault affects this pair of client and master.
fn affects(kind: FaultKind, (client, master): (u8, u8)) -> bool {
    match kind {
        FaultKind::Cut {
            client: of,
            master: at,
            ..
        }
        | FaultKind::Strand(of, at, _) => (of, at) == (client, master),
        // The fields are bit sets of one side. The pair is separated if only one of them is on it.
        FaultKind::Part {
            clients, masters, ..
        } => clients >> client & 1 != masters >> master & 1,
        _ => false,
    }
}

/// Whether a fault blocks this direction between the pair.
fn blocks(kind: FaultKind, pair: (u8, u8), way: Direction) -> bool {
    let is_held = match kind {
        FaultKind::Cut { way: held, .. } => held == Direction::Both || held == way,
        FaultKind::Part { .. } => isolated_master(kind).is_none(),
        _ => false,
    };
    is_held && affects(kind, pair)
}

/// The master that a partition isolates, if it is just one. Pausing its process is equivalent.
fn isolated_master(kind: FaultKind) -> Option<u8> {
    match kind {
        FaultKind::Part {
            clients: 0,
            masters,
            ..
        } if masters.is_power_of_two() => u8::try_from(masters.trailing_zeros()).ok(),
        _ => None,
    }
}

fn hold(relay: &Relay, way: Direction) {
    match way {
        Direction::Requests => relay.requests(Rule::Hold),
        Direction::Answers => relay.answers(Rule::Hold),
        Direction::Both => relay.both(Rule::Hold),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Trigger;
    use crate::time::Time;

    #[test]
    fn a_direction_stays_blocked_until_its_last_fault_ends() {
        let span = Duration::from_secs(1);
        let cut = |master, way| FaultKind::Cut {
            client: 0,
            master,
            way,
            span,
        };
        let part = FaultKind::Part {
            clients: 1,
            masters: 0,
            breaks: false,
            span,
        };
        let kinds = [cut(0, Direction::Requests), part, cut(1, Direction::Both)];
        let faults = kinds.map(|kind| Fault {
            when: Trigger::At(Time::ZERO),
            kind,
        });
        let is_held = |ended: &[u8], way| {
            let mut log: Vec<_> = (0..3)
                .map(|fault| (Timestamp::default(), fault, true))
                .collect();
            log.extend(
                ended
                    .iter()
                    .map(|fault| (Timestamp::default(), *fault, false)),
            );
            active_faults(&faults, &log).any(|kind| blocks(kind, (0, 0), way))
        };
        assert!(is_held(&[0], Direction::Requests) && is_held(&[0], Direction::Answers));
        assert!(is_held(&[1], Direction::Requests) && !is_held(&[1], Direction::Answers));
        assert!(
            !is_held(&[1, 0], Direction::Requests),
            "the third fault is on another master"
        );
    }
}
