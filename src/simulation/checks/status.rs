//! Checks `status` and `leader` against the holds that really exist.
//!
//! Reads reveal broken sockets early, which hides other bugs, so only every third history has them.

use super::super::health::Health;
use super::super::history::{History, Request};
use super::super::plan::{FOREVER, INSPECTOR, Job, Millis, TIMEOUT, Usage};
use super::super::time::{now, sleep, span, unless};
use super::super::world::World;
use super::presence::was_passed_over;
use super::{Check, may_overlap};
use crate::engine::Lookup;
use crate::lock::{Held, Redlock, Status, Verdict};
use crate::master::{KeyState, server_time};
use crate::quorum::{Marker, stable_hash};
use futures_util::future::join;

const NAME: &str = "r0";
pub(super) const HIDDEN: &str = "a status while a quorum lacked a holder's key";
pub(super) const OLD_HOLD: &str = "a status of an unlabelled lock that has outlasted its TTL";

/// Runs `status --watch` with a new read-only handle every few seconds. Never returns.
pub(in crate::simulation) async fn run_status_commands(world: &World<'_>) {
    wait_unless_selected(world).await;
    loop {
        sleep(700).await;
        let settings = world.current_settings();
        let redlock = world.inspector(&settings);
        unless(
            sleep(2_500),
            watch_status(world, &redlock, INSPECTOR, &settings.list),
        )
        .await;
    }
}

/// Asks through the handle of `client`, whose masters are `list`. Never returns.
pub(in crate::simulation) async fn watch_status(
    world: &World<'_>,
    redlock: &Redlock,
    client: usize,
    list: &[usize],
) {
    wait_unless_selected(world).await;
    let request = Request {
        client,
        job: Job::Exclusive,
        names: vec![NAME.to_owned()],
        list: list.to_vec(),
        built: now(),
    };
    loop {
        Box::pin(inspect(world, redlock, &request)).await;
        sleep(900).await;
    }
}

async fn wait_unless_selected(world: &World<'_>) {
    if world.plan.seed % 3 != 2 {
        sleep(FOREVER).await;
    }
}

async fn inspect(world: &World<'_>, redlock: &Redlock, request: &Request) {
    let (began, holders, core) = (now(), holders(world, request), redlock.core());
    // `leader` shows nobody for a holder without a record, which its lookup tells from a vacancy.
    let lookup = async {
        core.reachable().await?;
        core.find_leader(core.key_of(&NAME.as_bytes().into())?)
            .await
    };
    let (Ok(status), Ok(lookup)) = join(redlock.status_all([NAME]), lookup).await else {
        return;
    };
    let (verdict, history) = (status[0].verdict(), &mut *world.history.borrow_mut());
    // A master without a marker is undecided until it is older than the maximum TTL.
    let health = Health::during(
        world.plan,
        history,
        began.saturating_sub(world.plan.quarantine()),
        now(),
    );
    let is_settled = |master: &usize| {
        is_past_quarantine(world, *master, began) && !health.met_silence(request.client, *master)
    };
    if (verdict == Verdict::Unknown || matches!(lookup, Lookup::Unknown(_)))
        && began > 2 * world.plan.quarantine()
        && health.are_all_healthy(request)
        && request.list.iter().all(is_settled)
    {
        let detail = format!("{request:?} learns nothing from healthy masters: {status:?}");
        history.fail(Check::Report, detail);
    }
    judge_record(world, history, &status[0], began);
    for (index, held) in holders {
        let hold = &history.holds[index];
        let job = hold.request.job;
        if !held.is_held()
            || may_overlap(history, began)
            || was_passed_over(world.plan, history, hold)
        {
            continue;
        }
        let own = held.token().as_bytes();
        let is_status_true = match &verdict {
            Verdict::Held { token, .. } => token == own,
            Verdict::Shared { .. } => job == Job::Reader,
            other => *other == Verdict::Unknown,
        };
        let is_lookup_true = match lookup {
            Lookup::Held(token, _) => token == stable_hash(own),
            Lookup::Vacant => false,
            Lookup::Unknown(_) => true,
        };
        if !is_status_true || !is_lookup_true && job != Job::Reader {
            let call = if is_status_true { "leader" } else { "status" };
            let detail = format!("{call} of {request:?} denies {held:?}: {verdict:?}, {status:?}");
            history.fail(Check::Report, detail);
        }
        let masters = status[0].masters().iter();
        if masters
            .filter(|it| matches!(it.state(), KeyState::Free))
            .count()
            >= status[0].quorum()
        {
            history.count(HIDDEN);
        }
    }
}

/// An unlabelled holder never passes for a leader, and is named once it has outlasted its TTL.
fn judge_record(world: &World<'_>, history: &mut History, status: &Status, began: Millis) {
    let Verdict::Held { token, .. } = status.verdict() else {
        return;
    };
    let mut holds = history.open.iter();
    let Some((index, open)) = holds.find(|(_, open)| open.held.token().as_bytes() == token) else {
        return;
    };
    let hold = &history.holds[*index];
    if hold.request.job == Job::Leader || !open.held.is_held() {
        return;
    }

    // Only an extension writes the record, and an adopted lock with a fencing token gets none.
    let usage = world.plan.clients[hold.request.client].usage;
    let is_due = !matches!(usage, Usage::Manual | Usage::Bounded | Usage::Adopt)
        && began > hold.from + 3 * world.plan.ttl / 2
        && status.answered() == status.masters().len()
        && Health::during(world.plan, history, began - world.plan.ttl, now())
            .are_all_healthy(&hold.request);
    if status
        .holder()
        .map_or(is_due, |holder| holder.fence().is_some())
    {
        let detail = format!("wrong holder record of {:?}: {status:?}", hold.request);
        history.fail(Check::Report, detail);
    }
    if is_due {
        history.count(OLD_HOLD);
    }
}

/// Whether `master` could vote at `moment`. One that joins the list is quarantined without a fault.
fn is_past_quarantine(world: &World<'_>, master: usize, moment: Millis) -> bool {
    // Its quarantine has not begun, just as if the marker were that of another process.
    if master == 0 && world.plan.group.is_some() && world.group().has_unrecorded_promotion(world) {
        return false;
    }
    let reply = world.server_of(master).call(&[b"TIME".into()]).unwrap();
    let then = server_time(&reply).unwrap().minus(span(now() - moment));
    // The timeout covers the drift allowance and the round trip in which a client read the marker.
    let quarantine = |marker: &Marker| marker.max_ttl + span(TIMEOUT);
    world
        .marker(master)
        .is_some_and(|it| it.since.plus(quarantine(&it)) <= then)
}

/// The present holds of the resource, by index. A quorum of another list need not be one of this list.
fn holders(world: &World<'_>, request: &Request) -> Vec<(usize, Held)> {
    let history = world.history.borrow();
    let open = history
        .open
        .iter()
        .map(|(index, open)| (*index, &history.holds[*index].request, open));
    open.filter(|(_, other, _)| other.competes_with(request) && other.list == request.list)
        .map(|(index, _, open)| (index, open.held.clone()))
        .collect()
}
