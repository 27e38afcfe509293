//! Refusals beside a master that denies at once, and answers the read of its key late.
//!
//! That is what a lost packet looks like. The third master is a little farther away, so that the
//! lossy one is among the first to deny.

use super::failovers::contended;
use super::races::{idle, passes_with};
use super::regressions::plan;
use crate::config::Topology;
use crate::error::ErrorKind;
use crate::lock::{Lock, Redlock};
use crate::master::Front;
use crate::simulation::plan::{FOREVER, Fault, Kind::Delay, Link, Millis, Plan, TIMEOUT, TTL};
use crate::simulation::time::{now, sleep, sleep_until, span};
use crate::simulation::world::World;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const PROMPT: usize = 0;
const LOSSY: usize = 1;
const FARTHER: usize = 2;

/// When the clients have connected, and the masters are admitted.
const START: Millis = 3_000;
/// How late the read is answered. That is within the timeout, so a client could wait for it.
const RETRANSMISSION: Millis = TIMEOUT * 3 / 4;
/// Several round trips, and the grace for a read.
const SOON: Millis = 50;

/// A master that holds back reads until a moment.
struct LateReads {
    until: Millis,
    has_struck: AtomicBool,
}

impl Front for LateReads {
    fn answer(&self, _: u64, words: &[Vec<u8>], run: &dyn Fn() -> Vec<u8>) -> Option<Vec<u8>> {
        let is_lost = words[0] == b"PTTL" && now() < self.until;
        self.has_struck.fetch_or(is_lost, Ordering::Relaxed);
        (!is_lost).then(run)
    }
}

/// Runs `call` while the lossy master answers reads late. Returns its result and its duration.
async fn beside_a_lost_read<T>(world: &World<'_>, call: impl Future<Output = T>) -> (T, Millis) {
    let (server, began) = (world.server_of(LOSSY), now());
    let front = Arc::new(LateReads {
        until: began + RETRANSMISSION,
        has_struck: AtomicBool::new(false),
    });
    server.put_behind(front.clone());

    let retransmit = async {
        sleep(RETRANSMISSION).await;
        server.retry_blocked();
    };
    let (outcome, ()) = tokio::join!(biased; async { (call.await, now() - began) }, retransmit);
    assert!(front.has_struck.load(Ordering::Relaxed), "nothing was read");
    outcome
}

fn distance_to(master: usize) -> Fault {
    Fault(Delay(Link(None, Some(master)), 3), 0, FOREVER)
}

/// Three plain masters, and the same with a replicated group as the first.
fn plans() -> [Plan; 2] {
    let farther = vec![distance_to(FARTHER)];
    let with_group = Plan {
        masters: 3,
        clients: vec![idle(); 2],
        duration: 14_000,
        ..contended(Topology::Sentinel, true, farther.clone())
    };
    [plan(vec![idle(); 2], farther), with_group]
}

async fn connect(world: &World<'_>) -> [Redlock; 2] {
    let settings = world.current_settings();
    let ours = world.connect(0, &settings).await;
    let rival = world.connect(1, &settings).await;
    sleep_until(START).await;
    [ours, rival]
}

/// Stores a key that no client of the simulation owns.
fn store(world: &World<'_>, master: usize, command: &str) {
    let words = Vec::from_iter(command.split(' ').map(Vec::from));
    world.server_of(master).call(&words).unwrap();
}

type Ask = fn(&Redlock) -> Lock;

const WRITER: Ask = |redlock| redlock.lock("a").ttl(span(TTL));
const READER: Ask = |redlock| WRITER(redlock).shared();
const PERMIT: Ask = |redlock| WRITER(redlock).permits(1);
const SET: Ask = |redlock| redlock.lock_all(["a", "b"]).ttl(span(TTL));

/// Each request, with a holder that keeps it out and the error's words for that holder.
const CONFLICTS: [(Ask, Ask, &str); 5] = [
    (WRITER, WRITER, "held by another client"),
    (READER, WRITER, "held by another client"),
    (WRITER, READER, "held by 1 reader"),
    (PERMIT, PERMIT, "held by another client"),
    (SET, WRITER, "held by another client"),
];

#[test]
fn a_single_try_reports_the_holder_without_a_lost_read() {
    for plan in plans() {
        passes_with(&plan, async |world| {
            let [ours, rival] = connect(world).await;
            for (request, holder, cause) in CONFLICTS {
                let guard = holder(&rival).acquire().await.unwrap();
                sleep(SOON).await;

                let (result, took) = beside_a_lost_read(world, request(&ours).try_acquire()).await;
                let error = result.unwrap_err();
                assert!(error.to_string().contains(cause), "{error:#}");
                assert!(took < SOON, "{took} ms for {error:#}");

                guard.release().await.unwrap();
                sleep(TIMEOUT).await;
            }
        });
    }
}

#[test]
fn a_waiter_takes_a_released_lock_without_a_lost_read() {
    for plan in plans() {
        passes_with(&plan, async |world| {
            let [ours, rival] = connect(world).await;
            for (request, holder, cause) in CONFLICTS {
                let guard = holder(&rival).acquire().await.unwrap();
                sleep(SOON).await;

                let release = async {
                    sleep(SOON / 2).await;
                    guard.release().await.unwrap();
                };
                let wait = async { tokio::join!(biased; request(&ours).acquire(), release).0 };
                let (result, took) = beside_a_lost_read(world, wait).await;
                assert!(took < 2 * SOON, "{took} ms behind a lock {cause}");

                result.unwrap().release().await.unwrap();
                sleep(2 * TIMEOUT).await;
            }
        });
    }
}

/// The key on the prompt master outlasts the wait, so its TTL alone would be a misleading hint.
#[test]
fn a_waiter_learns_of_an_expiry_that_its_first_read_missed() {
    // By then the backoff has grown to seconds.
    const EXPIRY: Millis = 8_000;

    // Here the lossy master is the last to vote, so the waiter knows that one expiry is enough.
    let plan = plan(vec![idle(); 2], vec![distance_to(LOSSY)]);

    for (request, key) in [(WRITER, "a"), (READER, "a"), (SET, "b")] {
        passes_with(&plan, async |world| {
            let [ours, _] = connect(world).await;
            store(world, PROMPT, &format!("SET {key} abandoned PX 60000"));
            store(world, LOSSY, &format!("SET {key} expiring PX {EXPIRY}"));
            let (result, took) = beside_a_lost_read(world, request(&ours).acquire()).await;

            // The attempt at the expiry may be a probe of the other key, and a short backoff follows.
            assert!((EXPIRY..EXPIRY + 250).contains(&took), "{took} ms");

            result.unwrap().release().await.unwrap();
            store(world, PROMPT, &format!("DEL {key}"));
        });
    }
}

/// The late master has the deciding key. It is not taken for a holder's, nor for a lock at all.
#[test]
fn a_late_read_that_decides_the_error_is_awaited() {
    let abandoned = ["SET a one PX 60000", "SET a other PX 60000"];
    let everlasting = ["SET a data", "SET a data"];

    for request in [WRITER, READER, SET] {
        for (values, wait) in [(abandoned, 0), (everlasting, 0), (everlasting, TTL)] {
            passes_with(&plans()[0], async |world| {
                let [ours, _] = connect(world).await;
                store(world, PROMPT, values[0]);
                store(world, LOSSY, values[1]);

                let call = request(&ours).wait(span(wait)).acquire();
                let error = beside_a_lost_read(world, call).await.0.unwrap_err();
                match values == abandoned {
                    true => assert!(error.is_split(), "{error:#}"),
                    false => assert_eq!(error.kind(), ErrorKind::NotALock, "{error:#}"),
                }

                store(world, PROMPT, "DEL a");
                store(world, LOSSY, "DEL a");
            });
        }
    }
}

/// A contender's keys deny the attempt, and are gone by the time of the late read.
#[test]
fn a_single_try_gets_a_free_lock_beside_a_lost_read() {
    for request in [WRITER, READER, SET] {
        passes_with(&plans()[0], async |world| {
            let [ours, _] = connect(world).await;
            store(world, PROMPT, "SET a one PX 100");
            store(world, LOSSY, "SET a other PX 100");

            let (result, _) = beside_a_lost_read(world, request(&ours).try_acquire()).await;
            result.unwrap().release().await.unwrap();
        });
    }
}
