//! Losses of data at chosen steps of a restoration, a repair or a periodic job.
//!
//! No client of the plan runs. Each test acts through its own handle, and has the masters refuse or
//! hold back particular requests. So no seed matters.

mod admissions;
mod background;
mod intercept;
mod ledgers;
mod logins;
mod periods;
mod presence;
mod put_back;
mod quarantines;
mod readings;
mod reclaim;
mod repairs;
mod restorations;
mod roll_calls;
mod successors;
mod waits;

use super::races::idle;
use super::regressions::plan;
use crate::Membership;
use crate::lock::{Builder, Redlock};
use crate::master::restart::repair::{Repaired, admission_of};
use crate::master::{Memory, REPAIR_KEY};
use crate::quorum::{MARKER_KEY, Marker, MarkerState, ServerTime};
use crate::simulation::plan::{Data, Millis, Plan, TTL};
use crate::simulation::time::{sleep, span};
use crate::simulation::world::World;

/// The counter of the lock `a`.
const COUNTER: &str = "quorumlock:fence:a";
/// A token that the clocks will not reach for two centuries.
const AHEAD_OF_CLOCK: u64 = 9_000_000_000_000_000;
/// Many round trips, but far less than a request's timeout.
const MOMENT: Millis = 50;

fn masters(masters: usize) -> Plan {
    Plan {
        masters,
        duration: 30_000,
        ..plan(vec![idle()], vec![])
    }
}

/// Settings under which a test can hold a request back for a few [`MOMENT`]s.
fn builder(world: &World<'_>) -> Builder {
    let builder = world.builder(0, &world.current_settings());
    builder.attempt_timeout(span(10 * MOMENT))
}

/// Connects, and waits until every master votes.
async fn connect(world: &World<'_>, builder: Builder) -> Redlock {
    let redlock = builder.connect().await.unwrap();
    until_all_vote(world, &redlock).await;
    redlock
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(5).await;
    }
}

async fn until_all_vote(world: &World<'_>, redlock: &Redlock) {
    for master in 0..world.plan.masters {
        let votes = || redlock.memberships()[master] == Membership::Member;
        until(|| world.marker(master).is_some() && votes()).await;
    }
}

fn restart(server: &Memory, data: Data) {
    server.crash((data == Data::Kept).then(|| server.snapshot()));
    server.start();
}

/// Restarts these masters without their data, and waits until their quarantines are over.
async fn lose_data(world: &World<'_>, redlock: &Redlock, masters: &[usize]) {
    for master in masters {
        restart(world.server_of(*master), Data::Empty);
    }
    until_all_vote(world, redlock).await;
}

fn set(server: &Memory, key: &str, value: impl ToString) {
    let words = ["SET", key, &value.to_string()].map(Vec::from);
    server.call(&words).unwrap();
}

fn get(server: &Memory, key: &str) -> Option<String> {
    let (value, _) = server.string(key.as_bytes())?;
    Some(String::from_utf8(value).unwrap())
}

fn flush(server: &Memory) {
    server.call(&[b"FLUSHALL".into()]).unwrap();
}

/// Writes the marker by which another client would admit the running process.
fn mark(server: &Memory, since: ServerTime) {
    let marker = Marker {
        state: MarkerState::Member,
        run_id: server.run_id(),
        since,
        max_ttl: span(TTL),
        by_roll_call: false,
    };
    set(server, MARKER_KEY, marker);
}

/// The repair of all prefixes, if the master records one for its current admission.
fn recorded_repair(world: &World<'_>, master: usize) -> Option<Repaired> {
    let record = get(world.server_of(master), REPAIR_KEY)?;
    Repaired::parse(record.as_bytes(), &admission_of(world.marker(master)?))
}

/// Takes and releases a fenced lock. Returns its token, and whether that may repeat.
async fn next_token(redlock: &Redlock, name: &str) -> (u64, bool) {
    let lock = redlock.lock(name).ttl(span(TTL)).fenced();
    let guard = lock.acquire().await.unwrap();
    let token = (guard.fence().unwrap().number(), guard.fence_may_repeat());
    guard.release().await.unwrap();
    token
}

fn has_warned(redlock: &Redlock, text: &str) -> bool {
    let notices = redlock.take_notices();
    notices.iter().any(|notice| notice.contains(text))
}
