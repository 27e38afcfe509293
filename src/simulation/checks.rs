//! The properties that every history (one simulated run) must have. `history.rs` checks those that
//! are decided at a grant.

use super::health::{Health, RECOVERY};
use super::history::{Demand, History, Request};
use super::plan::{FOREVER, Fault, Job, Kind, Link, Millis, Plan, TTL};
use super::time::{now, sleep, span};
use super::world::World;
use crate::error::{Error, ErrorKind};
use crate::quorum::{Loss, Readers};
use std::collections::BTreeMap;

/// A client with a healthy quorum gets a free lock within this time: the longest backoff, and the
/// time for which a dead waiter keeps its place.
const PROGRESS_LIMIT: Millis = 8_000;
/// A key that nobody holds is deleted within this time.
const CLEANUP_LIMIT: Millis = 750;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    /// No lock has more holders than its kind allows.
    Holders,
    /// Fencing tokens grow, unless they are flagged with `fence_may_repeat`.
    Fences,
    /// A recorded period does not run again, unless that is flagged.
    Periods,
    /// No key is left behind on a master that its client can reach.
    Cleanup,
    /// A client with a healthy quorum gets a free lock.
    Progress,
    /// On a steady network, that takes a few round trips on average.
    Latency,
    /// A holder that reaches all masters keeps its lock.
    Lease,
    /// No call outlasts its wait.
    Deadline,
    /// A correctly configured client is not refused, and a changed maximum TTL stays.
    Lockout,
    /// A procedure completes once the faults have ended.
    Procedure,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) check: Check,
    pub(super) at: Millis,
    pub(super) detail: String,
}

/// How long a call may take. A single try has no limit of its own, but its steps are bounded.
pub(super) fn call_limit(wait: Millis) -> Millis {
    match wait {
        0 => PROGRESS_LIMIT,
        _ => wait.saturating_add(2),
    }
}

/// The health of the deployment during the last `span`.
fn recently<'a>(plan: &'a Plan, history: &'a History, span: Millis) -> Health<'a> {
    let until = now();
    Health {
        plan,
        history,
        from: until.saturating_sub(span),
        until,
    }
}

/// Fails `Lockout` unless contention, the network or a disputed maximum TTL explains the error.
pub(super) fn judge_error(world: &World<'_>, request: &Request, error: &Error) {
    let history = &mut *world.history.borrow_mut();
    // An invalid marker is read again every two seconds.
    let health = recently(world.plan, history, 2_000);
    let excused = match error.kind() {
        ErrorKind::Held | ErrorKind::GaveUp | ErrorKind::Unreachable | ErrorKind::TooSlow => true,
        ErrorKind::BadConfiguration => {
            health.is_max_ttl_in_doubt()
                && !(health.knows_max_ttl(request) && health.has_healthy_quorum(request))
        }
        _ => false,
    };
    if !excused {
        history.fail(Check::Lockout, format!("{request:?}: {error}"));
    }
}

/// Fails `Lease` if the holder could reach all its masters during the last two TTLs.
pub(super) fn judge_loss(world: &World<'_>, request: &Request, loss: Loss) {
    let history = &mut *world.history.borrow_mut();
    if recently(world.plan, history, 2 * TTL).are_all_healthy(request) {
        history.fail(Check::Lease, format!("{request:?}: {loss:?}"));
    }
}

/// Whether the only master has just lost writes, and so may still have a former leader's key.
pub(super) fn may_show_an_old_leader(world: &World<'_>) -> bool {
    let history = world.history.borrow();
    let mut outages = history.outages.iter();
    world.plan.masters == 1
        && outages.any(|outage| outage.master == 0 && outage.until.saturating_add(TTL) >= now())
}

/// Inspects the masters four times a second. Never returns.
pub(super) async fn watch_masters(world: &World<'_>) {
    let mut strays = BTreeMap::new();
    loop {
        sleep(250).await;
        strays = stray_keys(world, &strays);
        let history = &mut *world.history.borrow_mut();
        for ((master, token), since) in &strays {
            if now() - since == CLEANUP_LIMIT
                && let Some(client) = world.network.sender_of(token.as_bytes())
                && recently(world.plan, history, CLEANUP_LIMIT).is_route_healthy(client, *master)
            {
                history.fail(
                    Check::Cleanup,
                    format!("c{client} has left {token} on m{master} since {since}"),
                );
            }
        }
        for (master, _) in world.masters() {
            if let Some((marker, changed)) = world.marker(master).zip(history.changed_max_ttl)
                && marker.longest_ttl != span(changed)
            {
                history.changed_max_ttl = None;
                history.fail(
                    Check::Lockout,
                    format!("m{master} has reverted to {marker}"),
                );
            }
        }
    }
}

/// The tokens on each master that no task holds, with the time at which each was first seen so.
fn stray_keys(
    world: &World<'_>,
    before: &BTreeMap<(usize, String), Millis>,
) -> BTreeMap<(usize, String), Millis> {
    let (history, mut strays) = (world.history.borrow(), BTreeMap::new());
    for (master, server) in world.masters() {
        for (key, value) in server.locks() {
            // These are held at times that the history does not show.
            if key[world.tag().len()..].starts_with(b"job:") || key.ends_with(b"#writers") {
                continue;
            }
            let text = String::from_utf8_lossy(&value);
            let tokens = Readers::parse(&value)
                .map_or(vec![&*text], |readers| readers.tokens().copied().collect());
            for token in tokens
                .into_iter()
                .filter(|token| history.open.values().all(|held| held.token() != *token))
            {
                let stray = (master, token.to_owned());
                let since = before.get(&stray).copied().unwrap_or_else(now);
                strays.insert(stray, since);
            }
        }
    }
    strays
}

/// The liveness checks, which need the whole history.
pub(super) fn after(plan: &Plan, history: &History) -> Vec<Violation> {
    let starved = history
        .demands
        .iter()
        .find_map(|demand| starvation(plan, history, demand));
    let lasts = |fault: &Fault| fault.2 == FOREVER && !matches!(fault.0, Kind::Death(_));
    let stuck = plan
        .procedure
        .as_ref()
        .filter(|_| !history.procedure_done && !plan.faults.iter().any(lasts));
    let stuck = stuck.map(|procedure| Violation {
        check: Check::Procedure,
        at: 0,
        detail: format!("{procedure:?} did not complete"),
    });
    Vec::from_iter(
        [starved, stuck, high_latency(plan, history)]
            .into_iter()
            .flatten(),
    )
}

/// Finds an interval of `PROGRESS_LIMIT` in which the lock was free and the waiter had a healthy quorum.
fn starvation(plan: &Plan, history: &History, demand: &Demand) -> Option<Violation> {
    if demand.until - demand.from < PROGRESS_LIMIT {
        return None;
    }
    let holds = history
        .holds
        .iter()
        .map(|hold| (&hold.request, hold.from, hold.until));
    let starts =
        |(from, until): (Millis, Millis)| (from..until.saturating_sub(PROGRESS_LIMIT)).step_by(250);
    let from = free_stretches(demand, holds)
        .into_iter()
        .flat_map(starts)
        .find(|from| {
            let (from, until) = (*from, from + PROGRESS_LIMIT);
            Health {
                plan,
                history,
                from,
                until,
            }
            .has_healthy_quorum(&demand.request)
        })?;
    Some(Violation {
        check: Check::Progress,
        at: from + PROGRESS_LIMIT,
        detail: format!("the lock was free since {from} for {demand:?}"),
    })
}

/// Compares the time for which a waiter's lock lies free with a round trip to the quorum.
fn high_latency(plan: &Plan, history: &History) -> Option<Violation> {
    let [Fault(Kind::Delay(Link(None, master), delay), 0, FOREVER)] = plan.faults[..] else {
        return None;
    };
    let steady = plan
        .clients
        .iter()
        .all(|client| client.wait == FOREVER && !client.cancels && client.lifetime == FOREVER);
    // The base latency is 1 or 2 ms each way. A delay on only one master does not slow the quorum.
    let round_trip = 3 + master.map_or(2 * delay, |_| 0);
    let idle = |demand: &Demand| {
        let holds = history
            .holds
            .iter()
            .map(|hold| (&hold.request, hold.from, hold.until));
        // Readers also yield to a writer that waits.
        let writers = history
            .demands
            .iter()
            .filter(|_| demand.request.job == Job::Reader);
        let rivals = holds.chain(writers.map(|other| (&other.request, other.from, other.until)));
        free_stretches(demand, rivals)
            .iter()
            .map(|(from, until)| until - from)
            .max()
            .unwrap_or(0)
    };
    let after_warm_up = history
        .demands
        .iter()
        .filter(|demand| demand.from > RECOVERY);
    let idle = Vec::from_iter(after_warm_up.map(idle));
    let mean = idle.iter().sum::<Millis>().checked_div(idle.len() as u64)?;
    (steady && plan.procedure.is_none() && mean > 5 * round_trip).then(|| Violation {
        check: Check::Latency,
        at: plan.duration,
        detail: format!(
            "a free lock took {mean} ms on average, with a round trip of {round_trip} ms"
        ),
    })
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
