//! Generates a soak test's faults from a seed, within quorumlock's assumptions.
//!
//! Client and network faults are unrestricted. No two masters lose data within the maximum TTL
//! (assumption A2 in `docs/guarantees.md`), and clocks step forward only while no lock is held (A3).
//!
//! The test runs in parts, each of which starts without locks and has its own list of faults.

use super::{CLIENTS, MASTERS, TTL};
use crate::plan::{Direction, Fault, FaultKind, Trigger};
use crate::rng::SeededRng;
use crate::time::Time;
use std::time::Duration;

/// The maximum offset of a master's clock at the start of a part.
const MAX_CLOCK_OFFSET: Duration = Duration::from_millis(3_000);
/// The maximum backward clock step.
const MAX_STEP_BACK: Duration = Duration::from_millis(1_500);
/// The maximum duration of a client or network fault.
const MAX_FAULT: Duration = Duration::from_millis(4_000);

/// Generates the faults of successive parts.
pub(super) struct FaultSchedule {
    draws: SeededRng,
    /// How far the masters' clocks are ahead of the host's, in milliseconds.
    clocks: [i64; MASTERS as usize],
    /// How long into the next part no master may restart, because one did in the previous part.
    quiet_until: Duration,
}

impl FaultSchedule {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            draws: SeededRng::new(seed),
            clocks: [0; MASTERS as usize],
            quiet_until: Duration::ZERO,
        }
    }

    /// Draws new clock offsets, to be applied before any client acquires.
    pub(super) fn set_clocks(&mut self) -> Vec<Fault> {
        let set = |master: u8| {
            let clock = &mut self.clocks[usize::from(master)];
            let was = std::mem::replace(
                clock,
                millis(self.draws.span(Duration::ZERO, MAX_CLOCK_OFFSET)),
            );
            at(Duration::ZERO, FaultKind::SetClock(master, *clock - was))
        };
        (0..MASTERS).map(set).collect()
    }

    /// Draws one master's extra latency for the next part.
    pub(super) fn latency(&mut self) -> Duration {
        let most = self.draws.one_of(&[0, 0, 2, 20]);
        self.draws.span(Duration::ZERO, Duration::from_millis(most))
    }

    /// Draws the faults for a part of the given length.
    pub(super) fn draw(&mut self, length: Duration) -> Vec<Fault> {
        let mut faults = self.set_clocks();
        loop {
            let now = self.quiet_until + self.draws.span(Duration::ZERO, TTL);
            if now >= length {
                break;
            }
            let (kind, after) = self.master_fault(length.saturating_sub(now));
            faults.push(at(now, kind));
            self.quiet_until = now + kind.lasts() + after;
        }
        self.quiet_until = self.quiet_until.saturating_sub(length);
        let draws = &mut self.draws;
        let mut now = draws.span(Duration::ZERO, MAX_FAULT / 4);
        while now < length {
            faults.push(at(
                now,
                client_or_network_fault(draws, length.saturating_sub(now)),
            ));
            now += draws.span(Duration::from_millis(50), MAX_FAULT / 2);
        }
        // A client crashes in half of the parts.
        if draws.happens(500) {
            // Client 0 is never killed, so that leaks accumulate in it.
            let client = 1 + below(draws, CLIENTS - 1);
            let when = draws.span(Duration::ZERO, length);
            faults.push(at(when, FaultKind::Crash(client)));
        }
        faults
    }

    /// Draws a master fault and the time that must pass before the next one.
    fn master_fault(&mut self, left: Duration) -> (FaultKind, Duration) {
        let draws = &mut self.draws;
        let master = below(draws, MASTERS);
        match draws.below(4) {
            0 => {
                let back = millis(draws.span(Duration::from_millis(1), MAX_STEP_BACK));
                self.clocks[usize::from(master)] -= back;
                (FaultKind::SetClock(master, -back), Duration::ZERO)
            }
            1 => {
                let span = draws.span(Duration::from_millis(1), MAX_FAULT).min(left);
                (partition(0, 1 << master, span), Duration::ZERO)
            }
            _ => {
                let down = draws.span(Duration::ZERO, Duration::from_secs(1));
                (FaultKind::Restart(master, down.min(left)), TTL * 5 / 4)
            }
        }
    }
}

fn at(when: Duration, kind: FaultKind) -> Fault {
    Fault {
        when: Trigger::At(Time::ZERO.plus(when)),
        kind,
    }
}

/// Draws a client or network fault.
fn client_or_network_fault(draws: &mut SeededRng, left: Duration) -> FaultKind {
    let (client, master) = (below(draws, CLIENTS), below(draws, MASTERS));
    let span = draws.span(Duration::from_millis(1), MAX_FAULT).min(left);
    match draws.below(10) {
        0..3 => FaultKind::Pause(client, span),
        3..7 => FaultKind::Cut {
            client,
            master,
            way: draws.one_of(&[Direction::Requests, Direction::Answers, Direction::Both]),
            span,
        },
        7 => FaultKind::Strand(client, master, span),
        _ => {
            // Include at least one client, because isolating a lone master means pausing it.
            let clients = 1 + below(draws, (1 << CLIENTS) - 1);
            partition(clients, below(draws, 1 << MASTERS), span / 2)
        }
    }
}

/// Separates these clients and masters, given as bit sets, from all others.
fn partition(clients: u8, masters: u8, span: Duration) -> FaultKind {
    FaultKind::Part {
        clients,
        masters,
        breaks: false,
        span,
    }
}

fn below(draws: &mut SeededRng, bound: u8) -> u8 {
    u8::try_from(draws.below(bound.into())).unwrap_or(0)
}

fn millis(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::inject::can_inject;

    const LENGTH: Duration = Duration::from_secs(20);

    #[test]
    fn restarts_are_a_ttl_apart_and_clocks_step_forward_only_at_the_start() {
        let mut restarts = 0;
        for seed in 0..250 {
            let mut schedule = FaultSchedule::new(seed);
            let (mut next_allowed, mut clocks) = (Time::ZERO, [0; MASTERS as usize]);
            // Parts never overlap.
            for part in 0..2 {
                let faults = schedule.draw(LENGTH);
                for fault in &faults {
                    let Trigger::At(when) = fault.when else {
                        panic!("{fault:?}");
                    };
                    assert!(can_inject(fault.kind), "{fault:?}");
                    let ends = when.plus(fault.kind.lasts());
                    assert!(ends <= Time::ZERO.plus(LENGTH), "{fault:?}");
                    match fault.kind {
                        FaultKind::Restart(_, down) => {
                            let when = when.plus(LENGTH * part);
                            assert!(when >= next_allowed, "seed {seed}: {faults:?}");
                            next_allowed = when.plus(down + TTL);
                            restarts += 1;
                        }
                        FaultKind::SetClock(master, by) => {
                            assert!(by < 0 || when == Time::ZERO, "seed {seed}: {faults:?}");
                            clocks[usize::from(master)] += by;
                        }
                        FaultKind::Crash(client) => assert_ne!(client, 0),
                        _ => {}
                    }
                }
                assert_eq!(clocks, schedule.clocks, "steps add up");
            }
        }
        assert!(restarts > 500, "only {restarts}");
    }
}
