//! Many tasks of one handle want one lock. Each error tells a conflict from an outage, although only
//! the first in the queue asks the masters (R12, R14).

use super::queue::queued;
use super::{block_on, eventually, ms, without_polling};
use crate::fixture::{SOON, connect_with, default_timeouts};
use crate::support::connect_all;
use quorumlock::{Error, ErrorKind, Lock, Redlock, any, blocking};
use quorumlock_masters::{Fleet, Network, Rule, Server};
use tokio::task::JoinSet;

async fn refusals(lock: Lock, tasks: usize) -> Vec<Error> {
    let waits: JoinSet<_> = (0..tasks).map(|_| lock.clone().acquire()).collect();
    let results = waits.join_all().await.into_iter();
    results.map(Result::unwrap_err).collect()
}

/// A request of each kind that conflicts with a lock on `a` and its second slot.
fn each_kind(redlock: &Redlock) -> [Lock; 4] {
    let lock = || redlock.lock("a");
    let set = redlock.lock_all(["a", "b"]);
    [lock(), lock().shared(), lock().permits(2), set].map(|lock| lock.wait(ms(500)))
}

fn assert_unreachable(error: &Error) {
    assert!(error.is_unreachable() && !error.is_held(), "{error}");
    assert!(error.failed() >= 2, "{error}");
}

fn assert_denied(error: &Error) {
    assert!(error.is_held() && !error.is_unreachable(), "{error}");
    assert!(error.denied() > 0, "{error}");
}

#[test]
fn all_waiters_report_masters_that_are_down_or_hung() {
    block_on(async {
        for fail in [Server::kill, Server::pause] {
            let fleet = Fleet::start(3);
            let redlock = default_timeouts::connect_all(fleet.urls()).await;
            fleet.iter().for_each(fail);
            // Silence counts as an outage only after the attempt timeout.
            assert_unreachable(&redlock.lock("c").try_acquire().await.unwrap_err());
            for lock in each_kind(&redlock) {
                refusals(lock.wait(ms(200)), 100)
                    .await
                    .iter()
                    .for_each(assert_unreachable);
            }
        }
    });
}

#[test]
fn all_waiters_report_another_holder_with_the_masters_answers() {
    block_on(async {
        let fleet = Fleet::start(3);
        let holder = connect_all(fleet.urls()).await;
        let _guard = holder.lock_all(["a", "a#slot:1"]).acquire().await.unwrap();
        let redlock = connect_all(fleet.urls()).await;
        for (lock, tasks) in each_kind(&redlock).into_iter().zip([1_000, 50, 50, 50]) {
            // A busy machine can delay the first answer beyond the crowd's wait.
            let earlier = redlock.attempts().made;
            let head = tokio::spawn(lock.clone().wait(ms(600_000)).acquire());
            assert!(eventually(SOON, || redlock.attempts().made > earlier).await);

            refusals(lock, tasks).await.iter().for_each(assert_denied);
            head.abort();
            assert!(head.await.unwrap_err().is_cancelled());
        }
    });
}

#[test]
fn waiters_report_a_lock_that_their_handle_passes_around_as_held() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_all(fleet.urls()).await;
        let run = |_| {
            let lock = redlock.lock("a").wait(ms(500));
            lock.run(|_| tokio::time::sleep(ms(5)))
        };
        let results = (0..300).map(run).collect::<JoinSet<_>>().join_all().await;
        let errors = Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()));
        assert!(errors.len() >= 100);
        for error in errors {
            assert!(error.not_acquired().unwrap().is_held(), "{error}");
        }
    });
}

/// The head sleeps on an old denial, or has never asked because its own handle is the holder.
#[test]
fn requests_behind_a_sleeping_head_report_a_later_outage() {
    block_on(async {
        for holds_itself in [false, true] {
            let fleet = Fleet::start(3);
            let redlock = connect_with(without_polling(fleet.urls())).await;
            let other = connect_all(fleet.urls()).await;
            let holder = if holds_itself { &redlock } else { &other };
            let _guard = holder.lock("a").acquire().await.unwrap();
            let head = tokio::spawn(redlock.lock("a").acquire());
            queued(&redlock, 1).await;
            fleet.iter().for_each(Server::kill);
            assert!(redlock.lock("b").try_acquire().await.is_err());
            let error = redlock.lock("a").try_acquire().await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
            let errors = refusals(redlock.lock("a").wait(ms(50)), 10).await;
            errors.iter().for_each(assert_unreachable);
            head.abort();
        }
    });
}

#[test]
fn a_single_try_behind_waiters_reports_their_outage() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_all(fleet.urls()).await;
        for server in fleet.iter() {
            server
                .command(&["CONFIG", "SET", "maxmemory", "1"])
                .unwrap();
        }
        let head = tokio::spawn(redlock.lock("a").acquire());
        assert!(eventually(SOON, || redlock.attempts().made > 0).await);
        assert_unreachable(&redlock.lock("a").try_acquire().await.unwrap_err());
        head.abort();
    });
}

/// Requests arrive faster than a round trip, so each reaches the head with almost no time left.
#[test]
fn a_stream_of_equal_waits_gets_a_lock_that_becomes_free() {
    block_on(async {
        let fleet = Fleet::start(3);
        let holder = default_timeouts::connect_all(fleet.urls()).await;
        let guard = holder.lock("a").acquire().await.unwrap();
        let network = Network::around(fleet);
        let redlock = default_timeouts::connect_all(network.relay_urls()).await;
        network.answers(Rule::Delay(ms(30)));
        let (mut waits, mut guard, mut refused) = (JoinSet::new(), Some(guard), 0);
        while refused < 600 {
            waits.spawn(redlock.lock("a").wait(ms(500)).acquire());
            tokio::time::sleep(ms(4)).await;
            while let Some(result) = waits.try_join_next() {
                let Err(error) = result.unwrap() else { return };
                assert_denied(&error);
                refused += 1;
            }
            guard.take_if(|_| refused > 250);
        }
        panic!("nobody got the free lock");
    });
}

#[test]
fn blocking_and_any_waiters_report_an_outage() {
    let fleet = Fleet::start(3);
    let redlock = block_on(connect_all(fleet.urls()));
    fleet.iter().for_each(Server::kill);
    let (locks, threads) = (
        any::Locks::from(redlock.clone()),
        blocking::Redlock::from(redlock),
    );
    std::thread::scope(|scope| {
        for _ in 0..20 {
            let lock = threads.lock("a").wait(ms(300));
            scope.spawn(|| assert_unreachable(&lock.acquire().unwrap_err()));
        }
        block_on(async {
            let wait = |_| locks.lock("a").wait(ms(300)).acquire();
            for result in (0..20).map(wait).collect::<JoinSet<_>>().join_all().await {
                assert_unreachable(&result.unwrap_err());
            }
        });
    });
}

#[tokio::test]
async fn waits_shorter_than_a_round_trip_report_neither_a_holder_nor_an_outage() {
    let network = Network::start(3);
    let builder = Redlock::builder()
        .masters(network.relay_urls())
        .attempt_timeout(10 * SOON);
    let connected = builder.clone().connect().await.unwrap();
    crate::support::await_admission(&connected).await;
    network.answers(Rule::Delay(SOON));
    for redlock in [
        builder.connect_timeout(10 * SOON).build().unwrap(),
        connected,
    ] {
        for lock in each_kind(&redlock) {
            for error in refusals(lock.wait(ms(60)), 10).await {
                assert!(!error.is_held() && !error.is_unreachable(), "{error}");
            }
        }
    }
}
