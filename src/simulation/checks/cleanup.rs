//! Finds keys that nobody holds or waits for.

use super::super::health::Health;
use super::super::history::{Call, History};
use super::super::plan::{Job, Millis};
use super::super::time::now;
use super::super::world::World;
use super::Check;
use crate::engine::PendingCleanup;
use crate::quorum::Readers;
use std::collections::{BTreeMap, BTreeSet};

/// A key that nobody holds is deleted within this time.
const CLEANUP_LIMIT: Millis = 750;

/// A token in a key of a master, which no task holds.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stray {
    master: usize,
    key: String,
    token: String,
}

/// Each with the time at which it was first seen.
#[derive(Default)]
pub(super) struct Strays(BTreeMap<Stray, Millis>);

impl Strays {
    pub(super) fn inspect(&mut self, world: &World<'_>) {
        let history = &mut *world.history.borrow_mut();
        let since = |stray| {
            let since = self.0.get(&stray).copied().unwrap_or_else(now);
            (stray, since)
        };
        self.0 = strays(world, history).into_iter().map(since).collect();
        for (stray, since) in &self.0 {
            if now() - since >= CLEANUP_LIMIT
                && let Some(client) = world.network.sender_of(&stray.token)
                && Health::recently(world.plan, history, CLEANUP_LIMIT)
                    .can_delete(client, stray.master)
                && !is_in_use(history, client, stray)
                && !may_follow_its_release(history, stray)
            {
                history.fail(
                    Check::Cleanup,
                    format!("c{client} has left {stray:?} since {since}"),
                );
            }
        }
    }
}

/// After `close` on healthy masters nothing is pending or left, so that the process may exit.
pub(in crate::simulation) fn judge_close(
    world: &World<'_>,
    client: usize,
    list: &[usize],
    pending: PendingCleanup,
) {
    let history = &mut *world.history.borrow_mut();
    let health = Health::recently(world.plan, history, 2 * world.plan.ttl);
    let is_healthy = |master: &usize| health.is_link_healthy(client, *master);
    let left = strays(world, history).into_iter().find(|stray| {
        is_healthy(&stray.master) && world.network.sender_of(&stray.token) == Some(client)
    });
    if pending.is_empty() && left.is_some() || pending.deletes() > 0 && list.iter().all(is_healthy)
    {
        history.fail(
            Check::Cleanup,
            format!("c{client} closed with {pending:?}, and left {left:?}"),
        );
    }
}

/// A SET that was in flight at a hand-over can arrive after the adopter's delete, and its sender
/// cannot know that the lock has ended. `Guard::into_parts` says so.
fn may_follow_its_release(history: &History, stray: &Stray) -> bool {
    let late = history.unsettled.get(&stray.token);
    late.is_some_and(|masters| masters.contains(&stray.master))
}

/// Whether the key serves a call: as a waiting writer's mark, or while a job reads its record.
fn is_in_use(history: &History, client: usize, stray: &Stray) -> bool {
    let uses = |call: &Call| match call.request.job {
        Job::Periodic | Job::AtMostOnce => true,
        _ => stray.key.ends_with("#writers"),
    };
    let is_recent = |until: Millis| until >= now() - CLEANUP_LIMIT;
    let mut holds = history
        .holds
        .iter()
        .filter(|hold| hold.request.job.is_periodic());
    history
        .calls
        .iter()
        .any(|call| call.request.client == client && is_recent(call.until) && uses(call))
        || holds.any(|hold| hold.request.client == client && is_recent(hold.until))
}

fn strays(world: &World<'_>, history: &History) -> Vec<Stray> {
    let held = history.open.values().map(|open| open.held.token());
    let owned = BTreeSet::from_iter(held.chain(history.handed_over.keys().map(String::as_str)));
    let mut strays = Vec::new();
    for (master, server) in world.masters() {
        for (key, value) in server.locks() {
            let text = String::from_utf8_lossy(&value);
            let tokens = Readers::parse(&value).map_or(vec![&*text], |mut readers| {
                // An expired reader blocks nobody, but stays in the text until the next write.
                readers.expire(server.server_time());
                readers.tokens().copied().collect()
            });
            strays.extend(
                tokens
                    .into_iter()
                    .filter(|token| !owned.contains(token))
                    .map(|token| Stray {
                        master,
                        key: String::from_utf8_lossy(&key).into_owned(),
                        token: token.to_owned(),
                    }),
            );
        }
    }
    strays
}
