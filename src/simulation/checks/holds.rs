//! Checks each hold against the other holds, and against the keys that the masters really have.

use super::super::health::Health;
use super::super::history::{Detached, History, Hold, Open, Outage, Request};
use super::super::plan::{
    FOREVER, Job, Kind, MAX_HOLD, MIN_VALIDITY, Millis, Plan, Procedure, ROLL_CALL, TIMEOUT, TTL,
    Usage,
};
use super::super::time::{now, sleep, span};
use super::super::world::World;
use super::Check;
use super::fences::check_fences;
use super::ledgers::{awaits_ledger, has_lost_ledger, lists};
use super::presence::{PUT_BACK, UNHEARD, was_detached_lock_passed_over, was_passed_over};
use super::roll_calls::harmless_until;
use super::turns::had_only_minority_faults;
use crate::lock::Held;
use crate::quorum::{Readers, quorum_of};
use std::collections::BTreeSet;
use std::time::Duration;

/// How soon after a pause a holder hears of its loss (rule R15).
const RESUME_LIMIT: Millis = 250;

/// Records a grant, and returns its index. `asked` is when its call began; `None` for an adoption.
pub(in crate::simulation) fn begin_hold(
    world: &World<'_>,
    request: &Request,
    held: &Held,
    asked: Option<Millis>,
) -> usize {
    let history = &mut *world.history.borrow_mut();
    let least = if is_bounded(world, request) && asked.is_some() {
        MIN_VALIDITY
    } else {
        0
    };
    if held.remaining() <= span(least) {
        history.fail(
            Check::Report,
            format!("{request:?} got {held:?}, which is too late"),
        );
    }
    let began = valid_until(held)
        .unwrap_or(0)
        .saturating_sub(world.plan.ttl);
    let backs = |master: &usize| {
        has_keys(world, *master, held, Duration::ZERO) || world.faults.has_jumped(*master, began)
    };
    let backers = request.list.iter().copied().filter(backs).collect();
    check_limit(world.plan, history, request, held, &backers);
    check_detached(world.plan, history, request, held);
    check_backing(world, history, request, held, None);
    if let Some(asked) = asked {
        check_fences(world, history, request, held, asked);
    }

    // A periodic job first reads its record, and waits there for masters that have failed since.
    let granted = match request.job.is_periodic() {
        true => now().min(began + TIMEOUT),
        false => now(),
    };
    let open = Open {
        held: held.clone(),
        granted,
        backers,
        seen: vec![now(); request.list.len()],
        contested: None,
    };
    history.open.insert(history.holds.len(), open);
    history.holds.push(Hold {
        request: request.clone(),
        from: now(),
        until: FOREVER,
    });
    match (request.job, history.open.len()) {
        (Job::Reader, 240..) => history.count("a nearly full list of readers"),
        (Job::Permit(permits @ 20..), open) if open == permits => {
            history.count("a crowd that holds every permit")
        }
        _ => {}
    }
    history.holds.len() - 1
}

/// Records that a guard is turned into its parts, under which its task works `until` then.
pub(in crate::simulation) fn begin_detached(
    world: &World<'_>,
    request: &Request,
    held: &Held,
    until: Millis,
) {
    let hold = Hold {
        request: request.clone(),
        from: now(),
        until,
    };
    let slot = held.slot();
    (world.history.borrow_mut().detached).push(Detached { hold, slot });
}

/// Ends a hold, and fails `Lease` if nothing explains its loss.
pub(in crate::simulation) fn end_hold(world: &World<'_>, index: usize) {
    let history = &mut *world.history.borrow_mut();
    history.end_validity(index);
    let Open {
        held,
        granted,
        contested,
        ..
    } = history.open.remove(&index).unwrap();
    let hold = &history.holds[index];
    let (request, health) = (
        &hold.request,
        Health::recently(world.plan, history, 2 * world.plan.ttl),
    );
    let Some(loss) = held
        .loss()
        .filter(|_| !is_bounded(world, request) || now() < hold.from + MAX_HOLD)
    else {
        return;
    };
    let could_extend = |master: &&usize| {
        health.is_link_healthy(request.client, **master)
            && has_keys(world, **master, &held, Duration::ZERO)
    };
    let was_only_flushed = world.plan.masters == 1 && now() < harmless_until(world.plan, history);
    if was_only_flushed
        || health.are_all_healthy(request)
        || request.list.iter().filter(could_extend).count() >= quorum_of(request.list.len())
    {
        history.fail(Check::Lease, format!("{request:?}: {loss:?}"));
    } else if had_only_minority_faults(world.plan, history, request, granted, contested) {
        let detail = format!("{request:?}, with a minority away at a time: {loss:?}");
        history.fail(Check::Lease, detail);
    } else if health.was_paused(request.client) {
        history.count("a holder that was paused past its validity");
    }
}

/// Fails `Loss` and returns if the work under `held` is still alive after its validity.
pub(in crate::simulation) async fn watch_validity(
    world: &World<'_>,
    request: &Request,
    held: &Held,
) {
    let was_paused = || {
        Health::recently(world.plan, &world.history.borrow(), RESUME_LIMIT)
            .was_paused(request.client)
    };
    while held.is_held() || was_paused() {
        tokio::time::sleep(held.remaining()).await;
        sleep(1).await;
    }
    let detail = format!("{request:?} works on after its validity");
    world.history.borrow_mut().fail(Check::Loss, detail);
}

/// Notes which masters have the keys of each hold, just before a clock jumps. A master that has
/// `jumped` already may have had any.
pub(in crate::simulation) fn note_backers(world: &World<'_>, jumped: Option<usize>) {
    for Open { held, backers, .. } in world.history.borrow_mut().open.values_mut() {
        let masters = world.masters().map(|(master, _)| master);
        backers.extend(
            masters
                .filter(|master| has_keys(world, *master, held, Duration::ZERO))
                .chain(jumped),
        );
    }
}

/// Checks the holds that have not ended.
pub(super) fn inspect(world: &World<'_>) {
    let history = &mut *world.history.borrow_mut();
    for index in Vec::from_iter(history.open.keys().copied()) {
        let (held, from) = (history.open[&index].held.clone(), history.holds[index].from);
        if !held.is_held() {
            history.end_validity(index);
            continue;
        }
        let request = history.holds[index].request.clone();
        check_backing(world, history, &request, &held, Some(index));
        check_recreation(world, history, index);
        if has_put_back(world, history, from, &held) {
            history.count(PUT_BACK);
        }
        if is_bounded(world, &request) && now() > from + MAX_HOLD + world.plan.ttl {
            history.fail(
                Check::Deadline,
                format!("{request:?} has held since {from}"),
            );
        }
    }
}

/// Whether a sole server has the keys of a hold, although it was flushed `since` that began.
fn has_put_back(world: &World<'_>, history: &History, since: Millis, held: &Held) -> bool {
    let is_flush = |outage: &Outage| {
        outage.loses_keys && outage.is_quarantined && !outage.is_down && outage.from > since
    };
    world.plan.masters == 1
        && world.plan.group.is_none()
        && history.outages.iter().any(is_flush)
        && has_keys(world, 0, held, Duration::ZERO)
}

/// The end of the validity, rounded down; `None` if it is over.
pub(in crate::simulation) fn valid_until(held: &Held) -> Option<Millis> {
    let left = u64::try_from(held.remaining().as_millis()).unwrap();
    held.is_held().then(|| now() + left)
}

/// Whether a lock that was valid at `since` may have lost its keys without a quarantine: to a clock
/// that jumped ahead, or to a forced release.
///
/// That breaks assumption A2 or A3, so nothing is promised but fencing and at-most-once jobs.
pub(in crate::simulation) fn may_overlap(history: &History, since: Millis) -> bool {
    robbed_masters(history, since).next().is_some()
}

fn robbed_masters(history: &History, since: Millis) -> impl Iterator<Item = usize> {
    let takes_keys = move |outage: &&Outage| {
        outage.loses_keys
            && !outage.is_quarantined
            && outage.from <= now()
            && outage.until + TTL >= since
    };
    history
        .outages
        .iter()
        .filter(takes_keys)
        .map(|outage| outage.master)
}

/// Whether the masters may show another leader than the one that holds the lock: the only master
/// has just lost writes, or two holders [may overlap](may_overlap).
pub(in crate::simulation) fn may_show_an_old_leader(world: &World<'_>) -> bool {
    let history = world.history.borrow();
    let has_lost_writes = Health::recently(world.plan, &history, world.plan.ttl).has_lost_keys();
    world.plan.masters == 1 && has_lost_writes || may_overlap(&history, now())
}

fn is_bounded(world: &World<'_>, request: &Request) -> bool {
    world.plan.clients[request.client].usage == Usage::Bounded
        && request.job != Job::Leader
        && !request.job.is_periodic()
}

/// Checks the number of valid holders. Doing so at each grant suffices, since only a grant adds one.
fn check_limit(
    plan: &Plan,
    history: &mut History,
    request: &Request,
    held: &Held,
    backers: &BTreeSet<usize>,
) {
    let rivals = Vec::from_iter(history.open.iter().filter(|(index, other)| {
        request.competes_with(&history.holds[**index].request) && other.held.is_held()
    }));
    if leave_room(&rivals, request, held) {
        return;
    }

    let mut heard = rivals.clone();
    heard.retain(|(index, _)| !was_passed_over(plan, history, &history.holds[**index]));
    if leave_room(&heard, request, held) {
        return history.count(UNHEARD);
    }

    // One master must have backed both. After a restart or failover, its jump ends the quarantine.
    let has_restarted = |master| {
        let mut outages = history.outages.iter();
        outages.any(|it| {
            it.master == master && it.is_quarantined && it.until.saturating_add(TTL) >= now()
        })
    };
    let has_backed_both = |master| {
        has_restarted(master)
            || backers.contains(&master)
                && rivals
                    .iter()
                    .any(|(_, other)| other.backers.contains(&master))
    };
    let is_forced = history
        .faults
        .iter()
        .any(|fault| fault.0 == Kind::ForceRelease);
    if robbed_masters(history, now()).any(|master| is_forced || has_backed_both(master)) {
        let fenced = if request.job.is_fenced() {
            "fenced "
        } else {
            ""
        };
        return history.count(format!(
            "a second {fenced}holder after keys were taken away"
        ));
    }
    let rivals = Vec::from_iter(rivals.iter().map(|(index, _)| &history.holds[**index]));
    history.fail(
        Check::Holders,
        format!("{request:?} was granted beside {rivals:?}"),
    );
}

/// Checks a grant against the detached locks that are in use.
fn check_detached(plan: &Plan, history: &mut History, request: &Request, held: &Held) {
    let mut rivals = history.detached.iter().filter(|Detached { hold, slot }| {
        hold.until > now() && request.competes_with(&hold.request) && *slot == held.slot()
    });
    if rivals.clone().next().is_none() || may_overlap(history, now()) {
        return;
    }

    match rivals.find(|it| !was_detached_lock_passed_over(plan, history, &it.hold)) {
        Some(rival) => {
            let detail = format!("{request:?} was granted beside {rival:?}");
            history.fail(Check::Holders, detail);
        }
        None => history.count(UNHEARD),
    }
}

fn leave_room(rivals: &[(&usize, &Open)], request: &Request, held: &Held) -> bool {
    let same_slot =
        |(_, other): &(_, &Open)| held.slot().is_some() && other.held.slot() == held.slot();
    // Two holders of one slot were judged when the second got it.
    let places = rivals
        .iter()
        .map(|(index, other)| other.held.slot().ok_or(index));
    BTreeSet::from_iter(places).len() < request.limit() && !rivals.iter().any(same_slot)
}

/// Each master of a quorum must keep the keys until the validity ends. One that has lost them still
/// counts for a validity that began before: no client can prevent that, and the quarantine or a
/// broken [assumption](may_overlap) answers for it. A group loses keys until its failover is over.
///
/// `index` is that of its hold, unless it has just been granted.
fn check_backing(
    world: &World<'_>,
    history: &mut History,
    request: &Request,
    held: &Held,
    index: Option<usize>,
) {
    let began = valid_until(held)
        .unwrap_or(0)
        .saturating_sub(world.plan.ttl);
    let has_lost = |server: usize| {
        let last = |outage: &Outage| {
            if outage.is_down {
                outage.from
            } else {
                outage.until
            }
        };
        let mut outages = history.outages.iter();
        world.faults.has_jumped(server, began)
            || outages.any(|outage| {
                outage.master == server
                    && outage.loses_keys
                    && outage.from <= now()
                    && last(outage) >= began
            })
    };
    // A master that has lost its ledger does not vote until its holders have had time to enter again.
    let is_listed = |server: usize| {
        let rate = 1_000_000 + world.faults.drift_of(server);
        let span = held.remaining() * u32::try_from(rate).unwrap() / 1_000_000;
        lists(
            world,
            server,
            held,
            span.saturating_sub(Duration::from_millis(1)),
        ) || has_lost_ledger(history, server, now().saturating_sub(ROLL_CALL))
            || awaits_ledger(world.plan, history, server)
            || has_lost_ledger(history, server, began)
                && index.is_some_and(|index| {
                    was_passed_over(world.plan, history, &history.holds[index])
                })
    };
    let backs = |server: &usize| {
        has_keys_on(world, *server, held, held.remaining())
            || has_lost(*server)
            || is_listed(*server)
    };
    // Until that procedure ends, only clients that use the primary as a plain server get locks.
    let is_plain =
        world.plan.procedure == Some(Procedure::StateReplicas) && !history.procedure_done;
    let backs = |master: &&usize| match world.plan.group.filter(|_| **master == 0) {
        Some(_) if is_plain => backs(&world.server_index(0)),
        Some(group) => {
            has_lost(0)
                || group
                    .shards()
                    .any(|shard| shard.filter(backs).count() >= group.majority())
        }
        None => backs(master),
    };
    let (backers, quorum) = (
        request.list.iter().filter(backs).count(),
        quorum_of(request.list.len()),
    );
    if backers < quorum && held.is_held() {
        history.fail(
            Check::Backing,
            format!("{request:?} has {held:?} on {backers} masters"),
        );
    } else if backers < request.list.len()
        && backers == quorum
        && request
            .list
            .iter()
            .any(|master| has_lost(*master) && !has_keys(world, *master, held, Duration::ZERO))
    {
        history.count("a bare quorum that lost a key");
    }
}

/// A master that no client has had trouble with gets a holder's missing keys back (rule R16).
///
/// The time does not count while a rival's attempt has the key there, which nobody may overwrite.
fn check_recreation(world: &World<'_>, history: &mut History, index: usize) {
    // That is the time of several extensions.
    let limit = 2 * world.plan.ttl;
    let request = history.holds[index].request.clone();
    for (place, master) in request.list.iter().enumerate() {
        let Open {
            held,
            seen,
            contested,
            ..
        } = history.open.get_mut(&index).unwrap();
        if has_keys(world, *master, held, Duration::ZERO) {
            seen[place] = now();
        } else if is_taken(world, *master, &request, held) {
            seen[place] += super::INSPECT_EVERY;
            *contested = Some(now());
        }
        if seen[place] + limit > now() {
            continue;
        }
        let health = Health::recently(world.plan, history, limit);
        if health.are_all_healthy(&request)
            && (0..world.plan.clients.len()).all(|client| health.is_link_healthy(client, *master))
        {
            history.fail(
                Check::Lease,
                format!("{request:?} still lacks its key on m{master}"),
            );
        }
    }
}

/// Whether `master` stores a conflicting token in one of the keys of `held`.
fn is_taken(world: &World<'_>, master: usize, request: &Request, held: &Held) -> bool {
    held.resources().any(|name| {
        let found = world
            .server_of(master)
            .string(&[world.tag().as_bytes(), name].concat());
        found.is_some_and(|(value, _)| match request.job {
            Job::Reader => Readers::parse(&value).is_none(),
            _ => value != held.token().as_bytes(),
        })
    })
}

/// Whether `master` has the keys of `held` for at least `span`. For a group, its primary counts.
pub(super) fn has_keys(world: &World<'_>, master: usize, held: &Held, span: Duration) -> bool {
    has_keys_on(world, world.server_index(master), held, span)
}

fn has_keys_on(world: &World<'_>, server: usize, held: &Held, span: Duration) -> bool {
    let rate = 1_000_000 + world.faults.drift_of(server);
    held.resources().all(|name| {
        let found = world.servers[server].string(&[world.tag().as_bytes(), name].concat());
        found.is_some_and(|(value, left)| {
            let left = u64::try_from(left * 1_000_000_000 / rate)
                .map_or(Duration::MAX, Duration::from_micros);
            left >= span && String::from_utf8_lossy(&value).contains(held.token())
        })
    })
}
