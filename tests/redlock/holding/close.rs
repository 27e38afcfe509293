//! Shutdown: `close` drains and reports pending cleanup, and the last drop waits briefly (R22).

use super::support::{ms, release_with_retry};
use crate::fixture::{
    GENEROUS, PROMPTLY, SHORTLY, SOON, assert_emptied, connect_relayed, default_timeouts,
    drop_after, paused, stored, takes,
};
use crate::support::completes;
use quorumlock::{ErrorKind, Redlock};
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

/// How long the drops after `close` wait in all, and again the one that ends the last hold.
const DROP_BUDGET: Duration = ms(250);

/// Drops `holder` after `close` while the masters are slow, and checks them as an exit would leave them.
async fn assert_drop_waits(network: &Network, redlock: &Redlock, holder: impl Sized, what: &str) {
    let _pending = redlock.close(GENEROUS).await;
    network.requests(Rule::Delay(ms(50)));

    let watch = Stopwatch::start();
    drop(holder);
    let took = watch.elapsed();

    // On a busy host, the time can run out first.
    let is_released = network.holders("a").len() < 2;
    assert!(is_released || took >= DROP_BUDGET, "{what}: {took:?}");
    network.heal();
    network.assert_no_key("a", GENEROUS);
}

#[tokio::test]
async fn after_close_every_kind_of_guard_waits_for_its_release() {
    let network = Network::start(3);
    for kind in ["exclusive", "shared", "permit", "set", "owner", "leader"] {
        let redlock = connect_relayed(&network).await;
        let guard: Box<dyn Send> = match kind {
            "exclusive" => Box::new(redlock.lock("a").acquire().await.unwrap()),
            "shared" => Box::new(redlock.lock("a").shared().acquire().await.unwrap()),
            "permit" => Box::new(redlock.lock("a").permits(1).acquire().await.unwrap()),
            "set" => Box::new(redlock.lock_all(["a", "b"]).acquire().await.unwrap()),
            "owner" => Box::new(redlock.owner().lock("a").acquire().await.unwrap()),
            _ => Box::new(redlock.election("a").campaign("me").await.unwrap()),
        };
        network.assert_key_on_all("a", GENEROUS);
        assert_drop_waits(&network, &redlock, guard, kind).await;
    }
}

/// The masters have granted the lock, but its task is dropped before it learns that.
#[tokio::test]
async fn after_close_a_dropped_attempt_waits_for_its_rollback() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    network.answers(Rule::Hold);
    let mut attempt = Box::pin(redlock.lock("a").try_acquire());
    assert!(drop_after(1, &mut attempt).await.is_none());
    network.assert_key_on_all("a", GENEROUS);
    network.heal();

    assert_drop_waits(&network, &redlock, attempt, "an attempt").await;
}

#[tokio::test]
async fn after_close_a_thousand_drops_share_their_wait_for_hung_masters() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let requests = (0..1_000).map(|number| redlock.lock(number.to_string()).acquire());
    let guards = tokio::task::JoinSet::from_iter(requests).join_all().await;
    let mut guards = Vec::from_iter(guards.into_iter().map(Result::unwrap));
    let last = guards.pop();
    let _pending = redlock.close(GENEROUS).await;
    network.requests(Rule::Hold);

    // A wait of only 10 ms for each would exceed the upper limit.
    for guards in [guards, Vec::from_iter(last)] {
        let watch = Stopwatch::start();
        drop(guards);
        let took = watch.elapsed();
        assert!((DROP_BUDGET..GENEROUS).contains(&took), "{took:?}");
    }

    network.heal();
    assert!(redlock.close(GENEROUS).await.is_empty());
    assert_eq!(network.total_keys(), 0);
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
