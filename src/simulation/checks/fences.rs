//! Checks each fencing token against the earlier ones, and against the masters' counters.

use super::super::health::{Health, RECOVERY};
use super::super::history::{History, Request};
use super::super::plan::{FOREVER, Millis, Procedure, TIMEOUT};
use super::super::time::now;
use super::super::world::World;
use super::Check;
use super::holds::may_overlap;
use super::roll_calls::{latest_unopposed, time_in_roll_calls};
use crate::lock::Held;
use crate::master::{FLOOR_FLAG_KEY, counter_of};
use crate::quorum::quorum_of;

/// Within this time after its grant, a token reaches all healthy masters.
const SPREAD_LIMIT: Millis = 500;

pub(super) const BOUNDED_BY_DEFAULT: &str = "a fencing token on a new deployment with floors";

/// A token is new, and exceeds all earlier ones. If two holders can overlap, it need only exceed
/// those that were granted before its call began (rule R23).
pub(super) fn check_fences(
    world: &World<'_>,
    history: &mut History,
    request: &Request,
    held: &Held,
    asked: Millis,
) {
    if held.fences().len()
        != if request.job.is_fenced() {
            request.names.len()
        } else {
            0
        }
    {
        history.fail(
            Check::Fences,
            format!("{request:?} got {} tokens", held.fences().len()),
        );
    }
    check_copies(world, history, request, held);
    check_storage(world, history, request);
    let has_jumped = held.fences().any(|fence| fence.number() > u32::MAX.into());
    if held.fence_may_repeat() || has_jumped {
        check_loss(world, history, request, held, has_jumped);
    }
    // The jump assumes that the clocks agree.
    if held.fence_may_repeat()
        || history.accepts_loss
        || has_jumped
            && world.faults.clocks_disagree()
            && may_have_lost_a_quorum(world, history, request)
    {
        return;
    }
    // If tokens may not jump, they start at 1 after each roll call, which may be that of new masters.
    let restarted = latest_unopposed(history).filter(|_| !world.plan.fence_jump);
    let before = if may_overlap(history, asked) {
        asked
    } else {
        FOREVER
    };
    for (name, fence) in held.resources().zip(held.fences()) {
        let (fence, granted) = (
            fence.number(),
            history.fences.entry(name.to_vec()).or_default(),
        );
        granted.retain(|_, at| Some(*at) > restarted.map(|roll_call| roll_call.from + TIMEOUT));
        let earlier = granted
            .range(fence..)
            .find(|(other, at)| **other == fence || **at < before);
        let detail = earlier.map(|(earlier, _)| format!("{request:?} got {fence} after {earlier}"));
        granted.insert(fence, now());
        detail
            .into_iter()
            .for_each(|detail| history.fail(Check::Fences, detail));
    }
}

/// Tokens jump only if a quorum may have lost counters, and are flagged only if they cannot jump.
fn check_loss(
    world: &World<'_>,
    history: &mut History,
    request: &Request,
    held: &Held,
    has_jumped: bool,
) {
    // The operator admits a group that clients have met, and so may have used.
    let may_be_used = !world.plan.declared_new || world.plan.procedure == Some(Procedure::Admit);
    let is_lost = may_have_lost_a_quorum(world, history, request)
        || may_be_used && (has_jumped || world.faults.clocks_disagree());
    let flaw = if !is_lost {
        "without the loss of a quorum"
    } else if has_jumped && !world.plan.fence_jump {
        "although tokens may not jump"
    } else if held.fence_may_repeat() && world.plan.fence_jump && !world.faults.clocks_disagree() {
        "flagged, although tokens may jump"
    } else {
        return history.count(if has_jumped {
            "a fencing token that has jumped"
        } else {
            "a flagged fencing token"
        });
    };
    history.fail(
        Check::Fences,
        format!("{request:?} got {:?}, {flaw}", held.fence()),
    );
}

fn may_have_lost_a_quorum(world: &World<'_>, history: &History, request: &Request) -> bool {
    let health = Health::recently(world.plan, history, 0);
    let suspects = world
        .masters()
        .filter(|(master, _)| health.suspect_since(*master).is_some());
    suspects.count() >= quorum_of(world.plan.masters.min(request.list.len()))
}

/// Without faults, a new deployment keeps no permanent counter.
fn check_storage(world: &World<'_>, history: &mut History, request: &Request) {
    let is_permanent = |key: &[u8]| {
        let mut stored = world.servers.iter().filter_map(|server| server.string(key));
        stored.any(|(_, ms_left)| ms_left < 0)
    };
    let tag = world.tag().trim_end_matches(':');
    if !request.job.is_fenced() || !is_permanent(format!("{FLOOR_FLAG_KEY}{tag}").as_bytes()) {
        return;
    }
    history.count(BOUNDED_BY_DEFAULT);

    let plan = world.plan;
    let is_calm = plan.faults.is_empty() && plan.triggers.is_empty() && plan.procedure.is_none();
    let counter = |name: &String| counter_of(format!("{}{name}", world.tag()).as_bytes());
    if is_calm
        && request
            .names
            .iter()
            .any(|name| is_permanent(&counter(name)))
    {
        history.fail(
            Check::Fences,
            format!("{request:?} left a permanent counter"),
        );
    }
}

/// A quorum has a token when it is granted. Floors are not read, so their plans are left out.
fn check_copies(world: &World<'_>, history: &mut History, request: &Request, held: &Held) {
    if world.plan.floors || !request.job.is_fenced() {
        return;
    }
    let copies = copies(world, request, held);
    if copies < quorum_of(request.list.len())
        && !Health::recently(world.plan, history, world.plan.ttl).has_lost_keys()
    {
        history.fail(
            Check::Fences,
            format!("only {copies} masters have the token of {request:?}"),
        );
    } else if copies < request.list.len() {
        history
            .spreading
            .push((now(), request.clone(), held.clone()));
    }
}

/// Checks that the other masters get the tokens that they lacked.
pub(super) fn inspect(world: &World<'_>) {
    let history = &mut *world.history.borrow_mut();
    let due = history
        .spreading
        .partition_point(|(at, ..)| at + SPREAD_LIMIT <= now());
    for (at, request, held) in Vec::from_iter(history.spreading.drain(..due)) {
        let health = Health::during(
            world.plan,
            history,
            at.saturating_sub(world.plan.ttl),
            now(),
        );
        // A master that is still connecting, or ending its roll call, is not waited for.
        if at > request.built + RECOVERY
            && time_in_roll_calls(history, at - 1, at) == 0
            && health.are_all_healthy(&request)
            && health.is_unsuspected(&request)
            && copies(world, &request, &held) < request.list.len()
        {
            history.fail(
                Check::Fences,
                format!("the token that {request:?} got at {at} was not spread"),
            );
        }
    }
}

/// How many masters have counters of at least the tokens of `held`.
fn copies(world: &World<'_>, request: &Request, held: &Held) -> usize {
    let has_tokens = |master: &&usize| {
        held.resources().zip(held.fences()).all(|(name, fence)| {
            let key = counter_of(&[world.tag().as_bytes(), name].concat());
            let counter = world.servers[world.server_index(**master)].string(&key);
            counter.and_then(|(text, _)| str::from_utf8(&text).ok()?.parse().ok())
                >= Some(fence.number())
        })
    };
    request.list.iter().filter(has_tokens).count()
}
