//! Checks each fencing token against the earlier ones, and against the masters' counters.

use super::super::health::{Health, RECOVERY};
use super::super::history::{History, Request};
use super::super::plan::{FOREVER, Millis, TTL};
use super::super::time::now;
use super::super::world::World;
use super::Check;
use super::holds::may_overlap;
use crate::lock::Held;
use crate::master::counter_of;
use crate::quorum::quorum_of;

/// Within this time after its grant, a token reaches all healthy masters.
const SPREAD_LIMIT: Millis = 500;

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
    if held.fence_may_repeat() {
        let health = Health::recently(world.plan, history, 0);
        if health.is_unsuspected(request) {
            history.fail(
                Check::Report,
                format!("{request:?} is flagged, but no counter was lost"),
            );
        }
        return history.count("a flagged fencing token");
    }
    if history.accepts_loss {
        return;
    }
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
        let earlier = granted
            .range(fence..)
            .find(|(other, at)| **other == fence || **at < before);
        let detail = earlier.map(|(earlier, _)| format!("{request:?} got {fence} after {earlier}"));
        granted.insert(fence, now());
        detail
            .into_iter()
            .for_each(|detail| history.fail(Check::Fences, detail));
    }
    check_copies(world, history, request, held);
}

/// A quorum has a token when it is granted. Floors are not read, so their plans are left out.
fn check_copies(world: &World<'_>, history: &mut History, request: &Request, held: &Held) {
    if world.plan.floors || !request.job.is_fenced() {
        return;
    }
    let copies = copies(world, request, held);
    if copies < quorum_of(request.list.len())
        && !Health::recently(world.plan, history, TTL).has_lost_keys()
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
        let health = Health::during(world.plan, history, at.saturating_sub(TTL), now());
        // A master that is still connecting is not waited for.
        if at > request.built + RECOVERY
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
