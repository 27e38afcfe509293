//! Checks that clients and procedures make progress, and soon enough.

use super::super::health::{Health, RECOVERY, TOLERATED_DELAY};
use super::super::history::{Call, Demand, History, Request};
use super::super::plan::{
    Client, FOREVER, Fault, Job, Kind, Link, Millis, Plan, SICKNESS_NOTICED, TTL,
};
use super::super::time::span;
use super::super::world::World;
use super::roll_calls::{flush_allowance, outlasts_roll_calls, roll_call_allowance};
use super::{Check, Violation};
use crate::quorum::MAX_READERS;
use std::ops::Range;

/// A client with a healthy quorum gets a free lock within this time: the longest backoff, and the
/// time for which a dead waiter keeps its place.
const PROGRESS_LIMIT: Millis = 8_000;
/// The same while no client has had a fault for [`PROGRESS_LIMIT`].
const CALM_LIMIT: Millis = 1_000;
/// On a steady network, no later request overtakes one that has waited this long.
const OVERTAKING_LIMIT: Millis = 1_500;

pub(super) fn after(plan: &Plan, history: &History) -> Vec<Violation> {
    let mut demands = history.demands.iter();
    let starved = demands.find_map(|demand| {
        starvation(plan, history, demand).or_else(|| overtaking(plan, history, demand))
    });
    let overdue = history
        .calls
        .iter()
        .find_map(|call| overdue(plan, history, call));
    let stuck = plan
        .procedure
        .as_ref()
        .filter(|_| !history.procedure_done && !is_operator_blocked(plan, history));
    let stuck = stuck.map(|procedure| Violation {
        check: Check::Procedure,
        at: 0,
        detail: format!("{procedure:?} did not complete"),
    });
    let all = [starved, overdue, stuck, high_latency(plan, history)];
    all.into_iter().flatten().collect()
}

/// Whether a permanent fault may keep the operator from some master. Procedures need them all.
pub(in crate::simulation) fn is_operator_blocked(plan: &Plan, history: &History) -> bool {
    history.faults.iter().any(|Fault(kind, _, until)| {
        *until == FOREVER
            && match *kind {
                Kind::Drift(..) | Kind::Delay(_, ..=TOLERATED_DELAY) => false,
                Kind::Death(client)
                | Kind::Cut(Link(Some(client), _), _)
                | Kind::Delay(Link(Some(client), _), _) => client == plan.operator(),
                _ => true,
            }
    })
}

/// Fails `Lockout` if a master has gone back to an earlier maximum TTL.
pub(super) fn inspect_markers(world: &World<'_>) {
    let history = &mut *world.history.borrow_mut();
    for (master, _) in world.masters() {
        if let Some((marker, changed)) = world.marker(master).zip(history.changed_max_ttl)
            && marker.max_ttl != span(changed)
        {
            history.changed_max_ttl = None;
            history.fail(
                Check::Lockout,
                format!("m{master} has reverted to {marker}"),
            );
        }
    }
}

/// Fails `Deadline` if a task of a closed handle still waits.
pub(in crate::simulation) fn judge_waiters_after_close(
    world: &World<'_>,
    client: usize,
    list: &[usize],
) {
    let history = &mut *world.history.borrow_mut();
    let health = Health::recently(world.plan, history, world.plan.ttl);
    let waits = |call: &&Call| call.request.client == client && call.until == FOREVER;
    if let Some(call) = history.calls.iter().find(waits)
        && list
            .iter()
            .all(|master| health.is_link_healthy(client, *master))
    {
        history.fail(Check::Deadline, format!("{call:?} outlasts its handle"));
    }
}

fn overdue(plan: &Plan, history: &History, call: &Call) -> Option<Violation> {
    let limit = match plan.clients[call.request.client].wait {
        // A single try has no limit of its own, but its steps are bounded.
        0 => PROGRESS_LIMIT,
        // The wait does not cover the check of whether the period has already run.
        wait if call.request.job.is_periodic() => wait.saturating_add(PROGRESS_LIMIT),
        wait => wait.saturating_add(2),
    };
    // After a pause, the call may need a further round to learn where it stands.
    let pause = |Fault(kind, from, until): &Fault| match kind {
        Kind::Pause(client, _)
            if *client == call.request.client && *from <= call.until && *until >= call.from =>
        {
            until - from + plan.ttl
        }
        _ => 0,
    };
    let limit = limit
        .saturating_add(history.faults.iter().map(pause).sum())
        .saturating_add(
            roll_call_allowance(plan, history, call) + flush_allowance(plan, history, call),
        );
    (call.until - call.from > limit).then(|| Violation {
        check: Check::Deadline,
        at: call.until,
        detail: format!("{call:?} outlasts its limit of {limit}"),
    })
}

/// Finds an interval in which the lock was free for too long, and the waiter had a healthy quorum.
fn starvation(plan: &Plan, history: &History, demand: &Demand) -> Option<Violation> {
    if demand.until - demand.from < CALM_LIMIT {
        return None;
    }
    // The keys of a dead holder stay for longer under a longer TTL.
    let limit = PROGRESS_LIMIT + (plan.ttl - TTL);
    let is_starved = |from: Millis, until: Millis| {
        let is_calm = || {
            let health =
                Health::during(plan, history, from.saturating_sub(limit), from + CALM_LIMIT);
            let is_well = |client| {
                demand
                    .request
                    .list
                    .iter()
                    .all(|master| health.is_link_healthy(client, *master))
            };
            plan.procedure.is_none()
                && (0..plan.clients.len()).all(is_well)
                && health.has_healthy_quorum(&demand.request)
                && from >= plan.warm_up() - RECOVERY
        };
        let health = Health::during(plan, history, from, from + limit);
        until - from > limit && health.has_healthy_quorum(&demand.request) || is_calm()
    };
    // A reader also yields to a writer that waits for other readers.
    let is_reader = |request: &Request| request.job == Job::Reader;
    let writers = history
        .demands
        .iter()
        .filter(|other| is_reader(&demand.request) && !is_reader(&other.request));
    let waiting = writers.flat_map(|writer| {
        let readers = history
            .holds
            .iter()
            .chain(history.handed_over.values())
            .filter(|hold| {
                hold.from < writer.until
                    && hold.until > writer.from
                    && hold.request.competes_with(&writer.request)
            });
        readers.map(|hold| (&writer.request, hold.from, hold.until))
    });
    let (from, until) = free_stretches(demand, holds(plan, history).chain(waiting))
        .into_iter()
        .find(|(from, until)| {
            // No client can serve a task that sleeps, but one pause must be enough for a free lock.
            let is_too_long = |start: &Millis| {
                until - start > CALM_LIMIT + longest_pause_within(demand, *start..*until)
            };
            let mut starts = (*from..*until).step_by(250).filter(is_too_long);
            starts.any(|from| is_starved(from, *until))
                || outlasts_roll_calls(plan, history, *from, *until)
        })?;
    Some(Violation {
        check: Check::Progress,
        at: until,
        detail: format!("the lock was free from {from} until {until} for {demand:?}"),
    })
}

/// The most of `interval` that one of the task's own pauses has taken.
fn longest_pause_within(demand: &Demand, interval: Range<Millis>) -> Millis {
    let overlap = |pause: &Range<Millis>| {
        let end = pause.end.min(interval.end);
        end.saturating_sub(pause.start.max(interval.start))
    };
    demand.pauses.iter().map(overlap).max().unwrap_or(0)
}

/// Finds a request that was made long after `demand`, and granted before it.
fn overtaking(plan: &Plan, history: &History, demand: &Demand) -> Option<Violation> {
    let late = demand.from.max(plan.warm_up()) + OVERTAKING_LIMIT;
    if demand.until <= late || !is_steady_queue(plan) {
        return None;
    }
    let other = history.demands.iter().find(|other| {
        other.from > late
            && other.until < demand.until
            && demand.request.competes_with(&other.request)
    })?;
    Some(Violation {
        check: Check::Latency,
        at: other.until,
        detail: format!("{other:?} overtook {demand:?}"),
    })
}

/// Whether all clients wait without a limit for one resource each, on a steady network.
fn is_steady_queue(plan: &Plan) -> bool {
    plan.is_steady() && plan.clients.iter().all(waits_in_queue)
}

/// Whether they wait like that, and without pauses. An idle client cannot see that a master is sick.
fn is_busy_queue(plan: &Plan) -> bool {
    let mut clients = plan.clients.iter();
    clients.all(|client| waits_in_queue(client) && client.pause <= 1)
}

fn waits_in_queue(client: &Client) -> bool {
    client.wait == FOREVER && client.job != Job::Set && !client.job.is_periodic()
}

/// Compares the time for which a waiter's lock lies free with a round trip to the quorum.
fn high_latency(plan: &Plan, history: &History) -> Option<Violation> {
    // The base latency is 1 or 2 ms each way. A fault of only one master does not slow the quorum.
    let (round_trip, warm_up) = match plan.faults[..] {
        // A group adds round trips to its replicas.
        _ if plan.group.is_some() => return None,
        [Fault(Kind::Delay(Link(None, master), delay), ..)] if is_steady_queue(plan) => {
            (3 + master.map_or(2 * delay, |_| 0), plan.warm_up())
        }
        _ if plan.has_one_sick_master() && is_busy_queue(plan) => (3, SICKNESS_NOTICED),
        _ => return None,
    };

    let idle = |demand: &Demand| {
        // Readers also yield to a writer that waits.
        let writers = history
            .demands
            .iter()
            .filter(|_| demand.request.job == Job::Reader);
        let rivals = holds(plan, history)
            .chain(writers.map(|other| (&other.request, other.from, other.until)));
        let stretches = free_stretches(demand, rivals);
        let spans = stretches.iter().map(|(from, until)| until - from);
        let crowd = plan
            .clients
            .iter()
            .filter(|client| client.job == demand.request.job);
        let tasks: usize = crowd.map(|client| client.tasks).sum();
        match demand.request.job {
            // Permits that are freed together are handed over in turn, within one stretch. In a
            // crowd, each permit changes hands several times, although some other is always free.
            Job::Permit(permits) => {
                spans.sum::<Millis>() / stretches.len().max(tasks / permits).max(1) as u64
            }
            // More readers than the list holds need several turns.
            Job::Reader => spans.max().unwrap_or(0) / tasks.div_ceil(MAX_READERS) as u64,
            _ => spans.max().unwrap_or(0),
        }
    };
    // A handle connects at the start, and opens its pub/sub connections when it first has to wait.
    let mut has_waited = vec![false; plan.clients.len()];
    let after_warm_up = history.demands.iter().filter(|demand| {
        let waits = demand.until - demand.from > 3 * round_trip;
        let is_first_wait =
            waits && !std::mem::replace(&mut has_waited[demand.request.client], true);
        demand.from > warm_up && !is_first_wait
    });

    // Beside a sick master, a waiter may first let a rival go ahead for a share of the last hold.
    let head_start = |demand: &Demand| match plan.has_one_sick_master() {
        true => longest_hold_during(demand, history) / 16,
        false => 0,
    };
    let idle = after_warm_up.map(|demand| idle(demand).saturating_sub(head_start(demand)));
    let idle = Vec::from_iter(idle);
    let mean = idle.iter().sum::<Millis>().checked_div(idle.len() as u64)?;
    (mean > 5 * round_trip).then(|| Violation {
        check: Check::Latency,
        at: plan.duration,
        detail: format!(
            "a free lock took {mean} ms on average, with a round trip of {round_trip} ms"
        ),
    })
}

/// The length of the longest hold that ended while the demand lasted.
fn longest_hold_during(demand: &Demand, history: &History) -> Millis {
    let holds = history.holds.iter();
    let ended = holds.filter(|hold| (demand.from..demand.until).contains(&hold.until));
    ended.map(|hold| hold.until - hold.from).max().unwrap_or(0)
}

/// The intervals in which each lock was held.
///
/// A periodic job has its lock before its work begins, and keeps it if it is paused just then.
fn holds<'a>(
    plan: &'a Plan,
    history: &'a History,
) -> impl Iterator<Item = (&'a Request, Millis, Millis)> {
    let paused = history.calls.iter().filter(|call| {
        call.request.job.is_periodic()
            && Health::during(plan, history, call.from, call.until).was_paused(call.request.client)
    });
    let holds = history
        .holds
        .iter()
        .chain(history.handed_over.values())
        .map(|hold| (&hold.request, hold.from, hold.until));
    holds.chain(paused.map(|call| (&call.request, call.from, call.until)))
}

/// The intervals of a demand in which the holds in `others` would have allowed a grant.
fn free_stretches<'a>(
    demand: &Demand,
    others: impl Iterator<Item = (&'a Request, Millis, Millis)>,
) -> Vec<(Millis, Millis)> {
    let rivals = others.filter(|(other, from, until)| {
        *from < demand.until && *until >= demand.from && demand.request.competes_with(other)
    });
    // At one moment, starts sort before ends.
    let mut edges =
        Vec::from_iter(rivals.flat_map(|(_, from, until)| [(from, false), (until, true)]));
    edges.sort_unstable();
    let (mut stretches, mut count, mut since) = (Vec::new(), 0, demand.from);
    for (at, ends) in edges.into_iter().chain([(FOREVER, false)]) {
        let at = at.clamp(demand.from, demand.until);
        match ends {
            true if count == demand.request.limit() => since = at,
            false
                if count + 1 == demand.request.limit()
                    || at == demand.until && count < demand.request.limit() =>
            {
                stretches.push((since, at))
            }
            _ => {}
        }
        count = if ends { count - 1 } else { count + 1 };
    }
    stretches
}
