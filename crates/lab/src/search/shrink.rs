//! Minimizes a plan while preserving its violation of a claim.
//!
//! Clients, faults, delays and clock errors that the violation does not need are removed. Shrinking
//! is deterministic.

use crate::claims::{Claim, Findings, Judge};
use crate::history::History;
use crate::plan::{Fault, FaultKind, Jobs, MAX_MASTERS, Persistence, Plan, Trigger};
use crate::simulator::run;
use crate::time::Time;
use std::time::Duration;

/// A minimized plan that violates the same claim.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest plan found.
    pub plan: Plan,
    /// Its history.
    pub history: History,
    /// The verdicts for that history.
    pub findings: Findings,
    /// The number of plans tried.
    pub tried: usize,
}

/// Minimizes `plan` while it still violates `claim`.
pub fn shrink(plan: &Plan, claim: Claim) -> Shrunk {
    let mut shrinker = Shrinker {
        claim,
        judge: Judge::default(),
        tried: 0,
    };
    let mut best = plan.clone();
    let mut length = shrinker.length(&best).unwrap_or(usize::MAX);
    loop {
        let smaller = candidates(&best).into_iter().find_map(|candidate| {
            let found = shrinker.length(&candidate)?;
            // Accept a simpler plan even if its history is somewhat longer.
            (found <= length.saturating_mul(2)).then_some((candidate, found))
        });
        let Some((plan, found)) = smaller else {
            break;
        };
        (best, length) = (plan, found);
    }
    let history = run(&best);
    Shrunk {
        findings: shrinker.judge.judge(&best, &history),
        plan: best,
        history,
        tried: shrinker.tried,
    }
}

struct Shrinker {
    claim: Claim,
    judge: Judge,
    tried: usize,
}

impl Shrinker {
    /// The number of events in the plan's history, if it violates the claim.
    fn length(&mut self, plan: &Plan) -> Option<usize> {
        self.tried += 1;
        let history = run(plan);
        let findings = self.judge.judge(plan, &history);
        findings.broken(self.claim).map(|_| history.events.len())
    }
}

/// Plans that are simpler in one respect, largest change first. Each change is idempotent.
fn candidates(plan: &Plan) -> Vec<Plan> {
    let mut all = Vec::new();
    let mut add = |change: &dyn Fn(&mut Plan)| {
        let mut changed = plan.clone();
        change(&mut changed);
        if changed != *plan {
            all.push(changed);
        }
    };
    for client in (0..plan.clients.len())
        .rev()
        .filter(|_| plan.clients.len() > 1)
    {
        add(&|plan| drop_client(plan, client));
    }
    for fault in (0..plan.faults.len()).rev() {
        add(&|plan| {
            plan.faults.remove(fault);
        });
    }
    add(&|plan| plan.setting.is_new = false);
    add(&|plan| plan.setting.persistence = Persistence::None);
    add(&|plan| plan.setting.clocks_ppm = [0; MAX_MASTERS]);
    add(&|plan| plan.setting.clocks_ahead = [0; MAX_MASTERS]);
    add(&|plan| plan.setting.slow_by = [Duration::ZERO; MAX_MASTERS]);
    add(&|plan| plan.setting.most_delay = plan.setting.least_delay);
    for client in 0..plan.clients.len() {
        add(&|plan| plan.clients[client].jobs = one_job(plan.clients[client].jobs));
        add(&|plan| plan.clients[client].clock_ppm = 0);
        add(&|plan| plan.clients[client].watchdog = false);
        add(&|plan| plan.clients[client].starts = Duration::ZERO);
        add(&|plan| plan.clients[client].more_work = Duration::ZERO);
        add(&|plan| plan.clients[client].more_work = rounded(plan.clients[client].more_work));
        add(&|plan| plan.clients[client].work = rounded(plan.clients[client].work));
    }
    for fault in 0..plan.faults.len() {
        add(&|plan| plan.faults[fault] = simpler(plan.faults[fault]));
    }
    // A violation that needs long work can do without the randomness.
    for client in 0..plan.clients.len() {
        add(&|plan| {
            let client = &mut plan.clients[client];
            client.work += std::mem::take(&mut client.more_work);
        });
    }
    all
}

fn one_job(jobs: Jobs) -> Jobs {
    match jobs {
        Jobs::Own(_) => Jobs::Own(1),
        Jobs::Shared(_) => Jobs::Shared(1),
    }
}

/// Rounds down to 1, 2 or 5 times a power of ten, for readability.
fn rounded(span: Duration) -> Duration {
    let mut unit = Duration::from_millis(1);
    let mut best = Duration::ZERO;
    while unit <= span {
        for step in [unit, unit * 2, unit * 5] {
            if step <= span {
                best = step;
            }
        }
        unit *= 10;
    }
    best
}

fn simpler(fault: Fault) -> Fault {
    let when = match fault.when {
        // Rounding could put two restarts within the maximum TTL, which breaks an assumption.
        at if matches!(fault.kind, FaultKind::Restart(..) | FaultKind::Failover(..)) => at,
        Trigger::At(time) => Trigger::At(Time::ZERO.plus(rounded(time.since(Time::ZERO)))),
        Trigger::Holds(client, after) => Trigger::Holds(client, rounded(after)),
        Trigger::Tries(client, after) => Trigger::Tries(client, rounded(after)),
        other => other,
    };
    let mut kind = fault.kind;
    if let Some(span) = span_of(&mut kind) {
        // A fault without a duration would never end.
        *span = rounded(*span).max(Duration::from_micros(1));
    }
    Fault { when, kind }
}

pub(super) fn span_of(kind: &mut FaultKind) -> Option<&mut Duration> {
    match kind {
        FaultKind::Pause(_, span)
        | FaultKind::Suspend(_, span)
        | FaultKind::Freeze(_, span)
        | FaultKind::Block(_, span)
        | FaultKind::Restart(_, span)
        | FaultKind::Failover(_, span)
        | FaultKind::Full(_, span)
        | FaultKind::Strand(_, _, span)
        | FaultKind::DelayWrites(_, span)
        | FaultKind::Cut { span, .. }
        | FaultKind::Part { span, .. } => Some(span),
        FaultKind::Crash(_)
        | FaultKind::ReplicaReturns(_)
        | FaultKind::Flush(_)
        | FaultKind::Evict(_)
        | FaultKind::SetClock(..)
        | FaultKind::Break(..) => None,
    }
}

/// Removes a client and its faults, and renumbers the other clients.
fn drop_client(plan: &mut Plan, gone: usize) {
    plan.clients.remove(gone);
    let gone = u8::try_from(gone).unwrap_or(u8::MAX);
    plan.faults.retain_mut(|fault| {
        let mut clients = Vec::new();
        match &mut fault.when {
            Trigger::At(_) | Trigger::Chance(_) => {}
            Trigger::Holds(client, _)
            | Trigger::Tries(client, _)
            | Trigger::Checks(client)
            | Trigger::Wins(client)
            | Trigger::Loses(client)
            | Trigger::Granted(client, _)
            | Trigger::Sends(client, _) => clients.push(client),
        }
        match &mut fault.kind {
            FaultKind::Pause(client, _)
            | FaultKind::Suspend(client, _)
            | FaultKind::Freeze(client, _)
            | FaultKind::Block(client, _)
            | FaultKind::Crash(client)
            | FaultKind::Cut { client, .. }
            | FaultKind::Break(client, _)
            | FaultKind::Strand(client, ..)
            | FaultKind::DelayWrites(client, _) => clients.push(client),
            FaultKind::Part { clients, .. } => {
                // Remove the client's bit, and shift the higher ones down.
                let below = (1 << gone) - 1;
                *clients = *clients & below | *clients >> 1 & !below;
            }
            FaultKind::Restart(..)
            | FaultKind::Failover(..)
            | FaultKind::ReplicaReturns(_)
            | FaultKind::Flush(_)
            | FaultKind::Evict(_)
            | FaultKind::SetClock(..)
            | FaultKind::Full(..) => {}
        }
        let stays = clients.iter().all(|client| **client != gone);
        for client in clients {
            if *client > gone {
                *client -= 1;
            }
        }
        stays
    });
}

#[cfg(test)]
mod tests {
    use super::super::{World, draw};
    use super::*;

    /// Moving two restarts closer together could produce a different violation.
    #[test]
    fn masters_that_forget_one_at_a_time_go_on_doing_so() {
        let restart = |at_ms| Fault {
            when: Trigger::At(Time::from_millis(at_ms)),
            kind: FaultKind::Restart(0, Duration::from_millis(300)),
        };
        for (first, second) in [(1_900, 3_400), (999, 2_400)] {
            let apart = |one: Fault, other: Fault| match (one.when, other.when) {
                (Trigger::At(one), Trigger::At(other)) => other.since(one),
                _ => Duration::ZERO,
            };
            let (first, second) = (restart(first), restart(second));
            let before = apart(first, second);
            for (first, second) in [(simpler(first), second), (first, simpler(second))] {
                assert!(apart(first, second) >= before, "{first:?} {second:?}");
            }
        }
    }

    #[test]
    fn a_late_write_shrinks_to_two_clients_and_one_pause() {
        let breaks = |seed: &u64| {
            let plan = draw(World::Careless, *seed);
            let history = run(&plan);
            Judge::default()
                .judge(&plan, &history)
                .broken(Claim::InOrder)
                .is_some()
        };
        let seed = (0..2_000).find(breaks).expect("some seed breaks it");
        let shrunk = shrink(&draw(World::Careless, seed), Claim::InOrder);
        assert!(shrunk.findings.broken(Claim::InOrder).is_some());
        assert_eq!(shrunk.plan.clients.len(), 2, "{:#?}", shrunk.plan);
        assert_eq!(shrunk.plan.faults.len(), 1, "{:#?}", shrunk.plan);
        let jitter = shrunk.plan.clients.iter().map(|client| client.more_work);
        assert!(jitter.sum::<Duration>().is_zero(), "{:#?}", shrunk.plan);
    }
}
