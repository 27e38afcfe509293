//! Transferring a lock as parts: adoption verifies ownership first.

use super::support::{is_extension, is_set, ms, release_with_retry};
use crate::fixture::{PROMPTLY, SOON, connect_relayed, default_timeouts};
use quorumlock::{ErrorKind, Parts, Redlock, Released};
use quorumlock_masters::{Network, Rule, Stopwatch, eventually, pause};
use std::time::Duration;

const TTL: Duration = ms(1_500);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_moves_to_another_handle_and_is_extended_there() {
    let network = Network::start(3);
    let (first, second) = (
        connect_relayed(&network).await,
        connect_relayed(&network).await,
    );
    let guard = first.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    let held = guard.held();
    let parts = guard.into_parts();
    assert_eq!(parts.resource(), b"a");
    assert_eq!(parts.token(), held.token());
    assert!(parts.validity() > TTL / 2 && parts.validity() < TTL);
    assert_eq!(parts.fence(), None);
    assert!(!held.is_held() && held.remaining().is_zero());
    assert_eq!(network.holders("a"), [0, 1, 2], "it was released");

    let adopted = second.adopt(parts).await.unwrap();
    assert!(adopted.is_held());
    assert_eq!(adopted.token(), held.token());
    assert!(adopted.grants() >= 2, "{}", adopted.grants());
    drop(first);
    network.clear_logs();
    let early = tokio::time::timeout(TTL * 2, adopted.lost()).await;
    assert!(early.is_err(), "lost: {early:?}");
    assert!(adopted.is_held());
    assert_eq!((network.holders("a"), adopted.grants()), (vec![0, 1, 2], 3));
    let rounds = network.relays[0].log().into_iter().filter(is_extension);
    assert!(
        rounds.count() >= 4,
        "it was not extended every third of the TTL"
    );
    assert_eq!(adopted.release().await.unwrap(), Released::WasOurs);
    network.assert_no_key("a", PROMPTLY);
}

/// `close` waits for a transferred lock's in-flight SETs, so that a release elsewhere finds them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_waits_for_in_flight_sets_of_a_transferred_lock() {
    let network = Network::start(3);
    let first = default_timeouts::connect_relayed(&network).await;
    let elsewhere = Redlock::connect(network.urls()).await.unwrap();
    network.relays[2].requests(Rule::Delay(ms(300)));
    let parts = first.lock("a").acquire().await.unwrap().into_parts();
    assert!(!network[2].exists("a"), "it was not delayed");
    assert!(first.close(PROMPTLY * 2).await.is_empty());
    let released = elsewhere.release("a", parts.token()).await.unwrap();
    assert_eq!(released, Released::WasOurs);
    pause(ms(400));
    network.assert_no_key("a", PROMPTLY);
}

/// A detached lock is not extended, and expires at its TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parts_that_nobody_adopts_expire() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let watch = Stopwatch::start();
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    let token = guard.token().to_owned();
    network.assert_key_on_all("a", PROMPTLY);
    drop(guard.into_parts());
    assert!(network[0].pttl("a") <= Some(TTL));
    network.clear_logs();
    assert!(redlock.close(SOON).await.is_empty());
    drop(redlock);
    network.assert_no_key("a", TTL + SOON);
    assert!(watch.elapsed() + ms(5) >= TTL, "deleted early");
    let sent = network.sent(|request| request.mentions(&token));
    assert!(sent.is_empty(), "{sent:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn somebody_elses_lock_is_not_adopted() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let watch = Stopwatch::start();
    for server in network.iter() {
        let set = server.command(&["SET", "a", "thief", "PX", "10000"]);
        set.unwrap();
    }
    let error = redlock.adopt(Parts::new("a", "mine")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    assert_eq!(error.masters().len(), 3, "{error}");
    assert!(error.denied() >= 2, "{error}");
    pause(ms(300));
    for server in network.iter() {
        assert_eq!(server.get("a").unwrap(), b"thief");
        // An adoption would set the default TTL of 30 s.
        let end = server.pttl("a").unwrap() + watch.elapsed();
        assert!(end <= ms(15_000), "extended by a stranger to {end:?}");
        assert!(end >= ms(9_995), "shortened by a stranger to {end:?}");
    }
    assert!(network.sent(is_set).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_lock_is_not_adopted_and_not_created() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let lock = redlock.lock("a").ttl(ms(150));
    let parts = lock.acquire().await.unwrap().into_parts();
    network.assert_no_key("a", SOON);
    network.clear_logs();
    let parts = parts.ttl(ms(5_000));
    let error = redlock.adopt(parts).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    pause(ms(400));
    assert_eq!(network.total_keys(), 0);
    assert!(network.sent(is_set).is_empty());
}

/// Adoption fails if only a minority has the token, and leaves that key to expire.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_minority_is_not_adopted() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let set = network[0].command(&["SET", "a", "mine", "PX", "20000"]);
    set.unwrap();
    let parts = Parts::new("a", "mine").ttl(ms(10_000));
    let error = redlock.adopt(parts).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    pause(ms(300));
    assert_eq!(network.holders("a"), [0], "created, or deleted");
    network[0].command(&["DEL", "a"]).unwrap();
    assert_eq!(network.total_keys(), 0);
}

/// If a quorum has the token, adoption applies the requested TTL and recreates the missing key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_is_adopted_and_healed() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    for server in &network[..2] {
        let set = server.command(&["SET", "a", "mine", "PX", "5000"]);
        set.unwrap();
    }
    let parts = Parts::new("a", "mine").ttl(ms(20_000));
    let guard = redlock.adopt(parts).await.unwrap();
    let left = guard.remaining();
    assert!(left > ms(15_000) && left < ms(20_000), "{left:?}");
    assert!(eventually(PROMPTLY, || network.holders("a") == [0, 1, 2]));
    assert_eq!(network[2].get("a").unwrap(), b"mine");
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

/// An unanswered adoption fails, deletes nothing and can be retried.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_adoption_that_nobody_answers_leaves_the_lock() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(ms(10_000)).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    let parts = guard.into_parts();
    network.answers(Rule::Hold);
    let error = redlock.adopt(parts.clone()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    let dropped = tokio::time::timeout(ms(20), redlock.adopt(parts.clone())).await;
    assert!(dropped.is_err());
    network.heal();
    pause(ms(200));
    assert_eq!(network.holders("a"), [0, 1, 2], "deleted");
    let guard = redlock.adopt(parts).await.unwrap();
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}
