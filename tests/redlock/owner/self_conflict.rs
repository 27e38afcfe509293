//! Without an owner, a second acquisition waits normally and reports that its own handle holds the
//! lock.

use super::ms;
use crate::fixture::{SOON, assert_emptied, assert_no_keys, default_timeouts, paused};
use crate::support::connect_all;
use quorumlock::{ErrorKind, Redlock};
use quorumlock_masters::Fleet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const TTL: Duration = ms(300);

/// The error of a wait with this limit.
async fn wait(redlock: &Redlock, at_most: Duration) -> quorumlock::Error {
    let request = redlock.lock("a").ttl(TTL).wait(at_most);
    request.acquire().await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_says_that_the_holder_is_this_handle() {
    let fleet = Fleet::start(3);
    let (redlock, other_client) = (
        connect_all(fleet.urls()).await,
        connect_all(fleet.urls()).await,
    );
    let guard = redlock.lock("a").acquire().await.unwrap();

    let tried = wait(&redlock, Duration::ZERO).await;
    assert_eq!(tried.kind(), ErrorKind::Held);
    assert!(tried.held_by_this_handle());
    assert!(tried.to_string().contains("by this handle"), "{tried}");
    let waited = wait(&redlock, ms(100)).await;
    assert_eq!(waited.kind(), ErrorKind::GaveUp);
    assert!(waited.held_by_this_handle() && waited.is_held());
    assert!(waited.to_string().contains("by this handle"), "{waited}");

    // Other handles see an ordinary conflict.
    for at_most in [Duration::ZERO, ms(100)] {
        let error = wait(&other_client, at_most).await;
        assert!(error.is_held() && !error.held_by_this_handle(), "{error}");
        assert!(!error.to_string().contains("by this handle"), "{error}");
    }
    // No self-conflict is reported for other resources, or after the release.
    guard.release().await.unwrap();
    let rival = other_client.lock("a").acquire().await.unwrap();
    let error = wait(&redlock, Duration::ZERO).await;
    assert!(error.is_held() && !error.held_by_this_handle(), "{error}");
    drop(rival);
    assert_no_keys(&fleet);
}

/// `behind_own` counts a wait once, after it has been behind its own handle for a TTL.
#[tokio::test(start_paused = true)]
async fn a_wait_behind_its_own_handle_is_noticed_after_a_ttl() {
    let redlock = paused().await;
    let other_client = redlock.another().await.unwrap();
    let guard = redlock.lock("a").acquire().await.unwrap();
    drop(wait(&redlock, TTL / 3).await);
    assert_eq!(redlock.attempts().behind_own, 0, "not before a TTL");
    drop(wait(&redlock, TTL * 4).await);
    assert_eq!(redlock.attempts().behind_own, 1);
    // Every waiter detects it, not only the head of the queue.
    let (one, two) = tokio::join!(wait(&redlock, TTL * 2), wait(&redlock, TTL * 2));
    assert!(one.held_by_this_handle() && two.held_by_this_handle());
    assert_eq!(redlock.attempts().behind_own, 3);
    drop(wait(&other_client, TTL * 2).await);
    assert_eq!(other_client.attempts().behind_own, 0);
    guard.release().await.unwrap();
    assert_emptied(&redlock).await;
}

/// A nested acquisition does not wait, so no self-conflict is reported.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_never_waits_for_itself() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let outer = owner.lock("a").ttl(TTL).acquire().await.unwrap();
    let nested = tokio::time::timeout(SOON, owner.lock("a").acquire());
    drop(nested.await.unwrap().unwrap());
    let attempts = redlock.attempts();
    assert_eq!((attempts.made, attempts.behind_own), (1, 0));
    drop(outer);
    assert_no_keys(&fleet);
}

/// The handle holds one resource of the set, but the conflict is on another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_conflict_names_the_resource_held_by_another_client() {
    let fleet = Fleet::start(3);
    let (redlock, other_client) = (
        connect_all(fleet.urls()).await,
        connect_all(fleet.urls()).await,
    );
    let ours = redlock.lock("b").acquire().await.unwrap();
    let theirs = other_client.lock("a").acquire().await.unwrap();
    fleet.assert_key_on_all("a", SOON);
    fleet.assert_key_on_all("b", SOON);
    let both = redlock.lock_all(["a", "b"]);
    let error = both.clone().try_acquire().await.unwrap_err();
    assert_eq!(error.conflicting_resource(), Some(&b"a"[..]));
    assert!(error.is_held() && !error.held_by_this_handle(), "{error}");
    theirs.release().await.unwrap();
    fleet.assert_no_key("a", SOON);
    // The callback gets the same information as the caller.
    let reported = Arc::new(AtomicBool::new(false));
    let heard = Arc::clone(&reported);
    let both = both.on_refusal(move |error| {
        heard.store(error.held_by_this_handle(), Ordering::Relaxed);
    });
    let error = both.try_acquire().await.unwrap_err();
    assert!(error.held_by_this_handle(), "{error}");
    assert!(
        reported.load(Ordering::Relaxed),
        "the callback blamed another client"
    );
    ours.release().await.unwrap();
    assert_no_keys(&fleet);
}

/// Another client holds one key on a bare quorum, so the third master reports the key that we hold.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_matches_the_reported_key_when_masters_name_different_keys() {
    let network = quorumlock_masters::Network::start(3);
    let redlock = default_timeouts::connect_all(network.relay_urls()).await;
    let _ours = redlock.lock("b").acquire().await.unwrap();
    assert!(quorumlock_masters::eventually(SOON, || network
        .holders("b")
        .len()
        == 3));
    for server in &network[..2] {
        server
            .command(&["SET", "a", "other", "PX", "60000"])
            .unwrap();
    }
    network.relays[0].answers(quorumlock_masters::Rule::Hold);
    let error = redlock
        .lock_all(["a", "b"])
        .try_acquire()
        .await
        .unwrap_err();
    assert_eq!(error.masters()[2].conflicting_resource(), Some(&b"b"[..]));
    assert_eq!(error.conflicting_resource(), Some(&b"a"[..]));
    assert!(!error.held_by_this_handle(), "{error}");
}
