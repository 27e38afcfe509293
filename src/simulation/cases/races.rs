//! Races that the search has found, and whose events a test now puts in order itself.
//!
//! Each step either waits for the one before it, or leaves it many round trips. So no seed matters.

use super::failovers::{PROMOTED, contended};
use super::regressions::{client, cut, plan};
use crate::config::Topology;
use crate::lock::{Redlock, Released, Restarts};
use crate::master::Front;
use crate::simulation::checks;
use crate::simulation::group::NODES;
use crate::simulation::history::{Call, Request};
use crate::simulation::plan::{
    Client, Data, Direction::Both, FOREVER, Fault, Job::*, Kind::*, Link, Plan, TIMEOUT, TTL,
};
use crate::simulation::time::{now, sleep, sleep_until, span, unless};
use crate::simulation::world::{self, Report, World};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A client that starts no task, so that a test can act in its name.
pub(super) fn idle() -> Client {
    Client {
        tasks: 0,
        ..client(Exclusive, 20, 200)
    }
}

/// Runs the plan until `events` have ended, and requires that they do.
#[expect(clippy::print_stdout, reason = "the trace is for the developer")]
pub(super) fn run_with(plan: &Plan, events: impl AsyncFnOnce(&World<'_>)) -> Report {
    let mut has_ended = false;
    let is_traced = std::env::var_os("QUORUMLOCK_TRACE").is_some();
    let report = world::run_beside(plan, is_traced, async |world| {
        events(world).await;
        has_ended = true;
    });
    if is_traced {
        println!("{}", crate::simulation::search::describe(plan, &report));
    }

    assert!(has_ended, "the test still waits for an event");
    report
}

pub(super) fn passes_with(plan: &Plan, events: impl AsyncFnOnce(&World<'_>)) {
    let violations = run_with(plan, events).violations;
    assert!(violations.is_empty(), "{violations:?}");
}

/// Its marker could undo a change of the maximum TTL, which the operator makes once it is gone.
#[test]
fn a_dropped_handle_deletes_its_keys_but_writes_no_marker() {
    // The delete for master 1 stays pending, and keeps the engine running.
    let faults = vec![
        Fault(Restart(0, Data::Kept), 1_000, 1_200),
        cut(Some(0), 1, 1_000, FOREVER),
    ];

    passes_with(&plan(vec![idle()], faults), async |world| {
        let redlock = world.connect(0, &world.current_settings()).await;
        sleep_until(900).await;
        let guard = redlock.lock("a").ttl(span(TTL)).acquire().await.unwrap();

        sleep_until(1_100).await;
        assert!(world.server_of(0).snapshot().has(b"a"));
        drop((guard, redlock));

        // The key has not expired yet, so the engine has reconnected.
        sleep_until(2_500).await;
        assert_eq!(world.server_of(0).string(b"a"), None);
        assert_eq!(world.marker(0), None);
    });
}

#[test]
fn a_release_by_token_deletes_a_set_that_arrives_later_on_a_replaced_socket() {
    let delay = Fault(Delay(Link(Some(0), Some(1)), 1_000), 1_000, 1_050);

    passes_with(&plan(vec![idle()], vec![delay]), async |world| {
        let redlock = world.connect(0, &world.current_settings()).await;
        sleep_until(1_000).await;
        let guard = redlock.lock("a").ttl(span(TTL)).acquire().await.unwrap();

        // By now a new socket has replaced the one on which the SET is delayed.
        sleep_until(1_600).await;
        let parts = guard.into_parts();
        let released = redlock.release("a", parts.token()).await;
        assert_eq!(released.unwrap(), Released::WasOurs);

        let has_key = || world.server_of(1).string(b"a").is_some();
        sleep(TIMEOUT).await;
        assert!(!has_key());

        while !has_key() {
            sleep(1).await;
        }
        sleep(TIMEOUT).await;
        assert!(!has_key(), "the delete was not repeated");
    });
}

/// A master that is loading at the first SET, runs the second, and answers no later one.
#[derive(Default)]
struct BrieflyUp {
    sets: AtomicUsize,
}

impl Front for BrieflyUp {
    fn answer(&self, _: u64, words: &[Vec<u8>], run: &dyn Fn() -> Vec<u8>) -> Option<Vec<u8>> {
        if words[0] != b"SET" {
            return Some(run());
        }
        match self.sets.fetch_add(1, Ordering::Relaxed) {
            0 => Some(b"-LOADING try again later\r\n".to_vec()),
            1 => Some(run()),
            _ => None,
        }
    }
}

/// The second attempt is a probe, and the deadline cuts the third short.
#[test]
fn a_wait_reports_the_holder_that_a_probe_has_found_after_an_outage() {
    let plan = Plan {
        masters: 1,
        ..plan(vec![idle()], vec![])
    };

    passes_with(&plan, async |world| {
        // The first in a shared queue would not probe.
        let builder = world.builder(0, &world.current_settings());
        let builder = builder.without_fair_waiting().without_wake_ups();
        let redlock = builder.retry(span(10), span(10)).connect().await.unwrap();

        sleep_until(1_000).await;
        let (server, front) = (world.server_of(0), Arc::new(BrieflyUp::default()));
        let set = ["SET", "a", "rival", "PX", "2000"].map(Vec::from);
        server.call(&set).unwrap();
        server.put_behind(front.clone());

        let lock = redlock.lock("a").ttl(span(TTL)).wait(span(TIMEOUT / 2));
        let error = lock.acquire().await.unwrap_err();
        assert!(front.sets.load(Ordering::Relaxed) > 2, "{error:#}");
        assert!(error.is_held() && error.failed() == 0, "{error:#}");
    });
}

/// The replicas lag for longer than the caller waits, but not for a request's timeout.
#[test]
fn a_wait_that_ends_while_a_counter_is_restored_blames_no_replica() {
    let mut faults = vec![Fault(Failover(PROMOTED, 0), 500, 800)];
    faults.extend(NODES.map(|node| Fault(Lag(node), 5_000, 5_000 + TIMEOUT / 2)));
    let plan = Plan {
        clients: vec![idle()],
        ..contended(Topology::Sentinel, true, faults)
    };

    passes_with(&plan, async |world| {
        let settings = world.current_settings();
        let _writes_markers = world.connect(0, &settings).await;

        // This handle starts no repair, whose requests would lend their timeout to a shared batch.
        sleep_until(4_500).await;
        let builder = world.builder(0, &settings).restarts(Restarts::ReadOnly);
        let redlock = builder.connect().await.unwrap();

        sleep_until(5_000).await;
        let lock = redlock.lock("a").ttl(span(TTL)).fenced();
        let error = lock.wait(span(TIMEOUT / 3)).acquire().await.unwrap_err();
        assert!(error.is_wait_timeout() && error.failed() == 0, "{error:#}");
    });
}

/// What a test's own task asks for in the name of `client`.
fn request_of(client: usize) -> Request {
    Request {
        client,
        job: Exclusive,
        names: vec!["a".to_owned()],
        list: vec![0, 1, 2],
        built: 0,
    }
}

/// The check of a grant runs before the world has learned of a jump in the same millisecond.
#[test]
fn a_clock_jumps_at_the_moment_of_a_grant() {
    let violations_after = |shorten_keys: fn(&World<'_>, usize)| {
        let events = async |world: &World<'_>| {
            let redlock = world.connect(0, &world.current_settings()).await;
            sleep_until(1_000).await;
            let guard = redlock.lock("a").ttl(span(TTL)).acquire().await.unwrap();

            shorten_keys(world, 0);
            shorten_keys(world, 1);
            let request = request_of(0);
            let hold = checks::begin_hold(world, &request, &guard.held(), Some(1_000));
            checks::end_hold(world, hold);
            guard.release().await.unwrap();
        };
        run_with(&plan(vec![idle()], vec![]), events).violations
    };

    let after_jump = violations_after(|world, master| {
        let jump = Fault(Jump(master, 500), now(), now());
        world.faults.add(jump, None);
    });
    assert!(after_jump.is_empty(), "{after_jump:?}");

    // Without a jump to explain them, such keys fail the check.
    let unexplained = violations_after(|world, master| {
        let shorten = ["PEXPIRE", "a", "1500"].map(Vec::from);
        world.server_of(master).call(&shorten).unwrap();
    });
    assert!(!unexplained.is_empty());
}

/// A handle that knows of rivals joins the queue without an attempt. So no master has denied it when
/// the wait of its second task ends.
#[test]
fn a_wait_behind_a_dead_client_names_the_queue() {
    let death = Fault(Cut(Link(Some(1), None), Both), 1_600, FOREVER);

    passes_with(&plan(vec![idle(); 3], vec![death]), async |world| {
        let settings = world.current_settings();
        let holder = world.connect(0, &settings).await;
        let dying = world.connect(1, &settings).await;
        let last = world.connect(2, &settings).await;
        let lock_of = |redlock: &Redlock| redlock.lock("a").ttl(span(TTL));

        sleep_until(1_000).await;
        let _guard = lock_of(&holder).acquire().await.unwrap();

        let behind_both = async {
            sleep_until(1_300).await;
            let earlier = lock_of(&last).wait(span(400)).acquire().await;
            assert!(earlier.unwrap_err().denied() > 0);

            let from = now();
            let second_task = async {
                sleep(20).await;
                lock_of(&last).wait(span(50)).acquire().await
            };
            let result = unless(lock_of(&last).acquire(), second_task).await;
            let error = result.unwrap().unwrap_err();
            assert!(error.is_held() && error.denied() == 0, "{error:#}");
            assert!(error.to_string().contains("other clients are queued"));

            // The checks must accept this report.
            world.history.borrow_mut().calls.push(Call {
                request: request_of(2),
                from,
                until: now(),
                error: Some(error),
            });
        };
        unless(lock_of(&dying).acquire(), behind_both)
            .await
            .unwrap();
    });
}
