//! Shutdown: `close` drains and reports pending cleanup, and the last drop waits briefly (R22).

use super::support::{ms, release_with_retry};
use crate::fixture::{
    GENEROUS, PROMPTLY, SHORTLY, SOON, assert_emptied, connect_relayed, default_timeouts,
    drop_after, paused, stored, takes,
};
use crate::support::completes;
use quorumlock::ErrorKind;
use quorumlock_masters::{Network, Rule, Stopwatch, pause};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_drains_what_is_under_way() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    for number in 0..20 {
        let guard = redlock.lock(format!("a{number}")).acquire().await.unwrap();
        if number == 0 {
            network.requests(Rule::Delay(ms(5)));
            network.answers(Rule::Delay(ms(30)));
        }
        drop(guard);
    }
    let watch = Stopwatch::start();
    let cancelled = drop_after(1, redlock.lock("b").acquire()).await;
    assert!(cancelled.is_none(), "it was answered at once");
    let left = completes(redlock.close(GENEROUS * 2)).await;
    let took = watch.elapsed();
    assert!(left.is_empty() && left.deletes() == 0, "{left:?}");
    assert!(took >= ms(15), "answers take 30 ms; closed after {took:?}");
    assert_eq!(network.total_keys(), 0, "closed with keys left");

    for error in [
        redlock.lock("a").acquire().await.unwrap_err(),
        redlock.clone().lock("a").try_acquire().await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
        assert!(error.is_closed());
    }
    drop(redlock);
    network.heal();
    pause(ms(200));
    assert_eq!(network.total_keys(), 0);
}

/// A guard that is held when the handle is closed stays held, extended, and can be released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guard_outlives_the_closing() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(ms(1_500)).acquire().await.unwrap();
    assert!(redlock.close(SOON).await.is_empty());
    drop(redlock);
    tokio::time::sleep(ms(2_500)).await;
    assert!(guard.is_held());
    assert_eq!(network.holders("a"), [0, 1, 2]);
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

/// Closing the handle fails a waiter as closed, not as timed out.
#[tokio::test(start_paused = true)]
async fn closing_ends_a_wait() {
    let redlock = paused().await;
    let other = redlock.another().await.unwrap();
    let holder = other.lock("a").acquire().await.unwrap();
    let waiter = tokio::spawn(redlock.lock("a").acquire());
    tokio::time::sleep(ms(100)).await;
    assert!(redlock.close(ms(500)).await.is_empty());
    let reported = takes(Duration::ZERO, waiter).await;
    let error = reported.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    holder.release().await.unwrap();
    assert_emptied(&redlock).await;
}

#[tokio::test(start_paused = true)]
async fn close_returns_pending_work_at_its_deadline() {
    let masters = paused().await;
    let guard = masters.lock("a").acquire().await.unwrap();
    tokio::time::sleep(ms(10)).await;
    masters.hang(2);
    drop(guard);
    let left = takes(ms(150), masters.close(ms(150))).await;
    assert!(!left.is_empty(), "a stopped master confirmed its delete");
    assert!((1..=2).contains(&left.deletes()), "{left:?}");
    let has_key = [0, 1, 2].map(|master| stored(&masters, master, "a").is_some());
    assert_eq!(has_key, [false, false, true]);
    masters.recover(2);
    assert_emptied(&masters).await;
    assert!(masters.close(PROMPTLY).await.is_empty());
}

/// A cancelled release's deletes count as pending, even while its guard is alive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_counts_the_deletes_of_a_cancelled_release() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let guard = redlock.lock("a").acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network.requests(Rule::Hold);
    let cancelled = tokio::time::timeout(ms(20), guard.release()).await;
    assert!(cancelled.is_err(), "it was answered: {cancelled:?}");
    let left = redlock.close(ms(100)).await;
    assert_eq!(network.holders("a"), [0, 1, 2], "nothing had arrived");
    assert!(left.deletes() >= 3, "closed with nothing left: {left:?}");
    network.heal();
    assert!(redlock.close(PROMPTLY).await.is_empty());
    network.assert_no_key("a", Duration::ZERO);
    drop(guard);
}

/// How long the last drop waits for unacknowledged deletes.
const DROP_TIMEOUT: Duration = ms(50);

/// The last drop waits for its deletes, but gives up on a master that hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_drop_waits_a_little() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock("a").acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network[2].pause();
    drop(redlock);
    let watch = Stopwatch::start();
    tokio::task::block_in_place(|| drop(guard));
    let took = watch.elapsed();
    // The engine goes on trying for three seconds.
    assert!(
        (DROP_TIMEOUT..SHORTLY).contains(&took),
        "the last drop took {took:?}"
    );
    let deleted = || network[..2].iter().all(|server| !server.exists("a"));
    assert!(quorumlock_masters::eventually(SOON, deleted));
    network[2].resume();
    // When the master resumes, it reads the delete that was written before the handle closed.
    network.assert_no_key("a", PROMPTLY);
}

/// Nothing is under way: the last drop does not wait at all, and leaves no connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_drop_is_quick_when_there_is_nothing_to_wait_for() {
    let network = Network::start(3);
    // A drop that waits for its timeout is never quicker than that, so one quick drop is proof.
    let (began, mut took) = (Stopwatch::start(), DROP_TIMEOUT);
    while took >= DROP_TIMEOUT {
        assert!(began.elapsed() < GENEROUS, "every drop waits: {took:?}");
        let redlock = connect_relayed(&network).await;
        let guard = redlock.lock("a").acquire().await.unwrap();
        release_with_retry(&guard).await;
        drop(guard);
        network.assert_no_key("a", PROMPTLY);
        let watch = Stopwatch::start();
        tokio::task::block_in_place(|| drop(redlock));
        took = watch.elapsed();
    }
    let closed = || {
        let open = network.relays.iter().map(|relay| relay.connections().open);
        open.sum::<usize>() == 0
    };
    assert!(
        quorumlock_masters::eventually(PROMPTLY, closed),
        "left open"
    );
    assert_eq!(network.total_keys(), 0);
}
