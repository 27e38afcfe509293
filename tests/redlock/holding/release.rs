//! Releases that are cancelled, cut or unanswered can be repeated (case 14, R21, R22).

use super::support::{is_delete, ms, release_with_retry};
use crate::fixture::{PROMPTLY, SOON, connect_relayed_with, default_timeouts, within};
use crate::support::connect_all;
use quorumlock::{ErrorKind, Guard, Redlock, Released};
use quorumlock_masters::{Fleet, Network, Rule, Stopwatch};
use std::time::Duration;

/// Longer than any test: what is gone was deleted.
const TTL: Duration = ms(60_000);

/// A lock that all masters have; its handle lives on beside it.
async fn acquire(network: &Network) -> (Redlock, Guard) {
    let redlock = default_timeouts::connect_relayed(network).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network.clear_logs();
    (redlock, guard)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_14_a_cancelled_release_can_be_repeated() {
    let network = Network::start(3);
    let (_redlock, guard) = acquire(&network).await;
    network.answers(Rule::Hold);
    let cancelled = tokio::time::timeout(ms(20), guard.release()).await;
    assert!(cancelled.is_err(), "it was answered: {cancelled:?}");
    assert!(!guard.is_held(), "a cancelled release still ends the hold");
    network.assert_no_key("a", SOON);
    network.heal();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_eq!(
        guard.release().await.unwrap(),
        Released::WasOurs,
        "once more"
    );
    network.assert_no_key("a", Duration::ZERO);
}

/// The deletes were done, and the connections broke before they were answered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_14_a_release_whose_answers_are_cut_off_can_be_repeated() {
    let network = Network::start(3);
    let (_redlock, guard) = acquire(&network).await;
    network.answers(Rule::Hold);
    let cutting = async {
        network.all_were_sent(PROMPTLY, is_delete);
        network.assert_no_key("a", PROMPTLY);
        network.cut();
        network.heal();
    };
    let (released, ()) = tokio::join!(guard.release(), cutting);
    let error = released.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    let answer = release_with_retry(&guard).await;
    assert_eq!(guard.release().await.unwrap(), answer);
    network.assert_no_key("a", Duration::ZERO);
}

/// The deletes never arrived: the token is kept, and they are sent again on new connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_14_a_release_that_never_arrived_can_be_repeated() {
    let network = Network::start(3);
    let (_redlock, guard) = acquire(&network).await;
    network.requests(Rule::Hold);
    let cancelled = tokio::time::timeout(ms(20), guard.release()).await;
    assert!(cancelled.is_err());
    network.cut();
    network.heal();
    assert_eq!(network.holders("a"), [0, 1, 2], "nothing had arrived");
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

/// Pending deletes are resent after reconnecting, without a retry by the caller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_14_a_release_that_never_arrived_is_made_good() {
    let network = Network::start(3);
    let (_redlock, guard) = acquire(&network).await;
    network.requests(Rule::Hold);
    let cancelled = tokio::time::timeout(ms(20), guard.release()).await;
    assert!(cancelled.is_err());
    network.cut();
    assert_eq!(network.holders("a"), [0, 1, 2], "nothing had arrived");
    network.heal();
    network.assert_no_key("a", PROMPTLY);
    drop(guard);
}

/// One master's connection breaks: the others confirm, and the one gets its delete later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_14_a_release_confirms_by_the_others() {
    let network = Network::start(3);
    let (_redlock, guard) = acquire(&network).await;
    let third = &network.relays[2];
    third.refuse(true);
    third.cut(quorumlock_masters::Close::Reset);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    drop(guard);
    assert_eq!(network.holders("a"), [2]);
    third.refuse(false);
    network.assert_no_key("a", PROMPTLY);
}

/// All masters silent: an error at the per-master timeout. `deadlines::holding` times it exactly.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_nobody_answers_is_an_error_in_time() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(ms(2_000)).acquire().await.unwrap();
    network.answers(Rule::Hold);
    let watch = Stopwatch::start();
    let error = within(SOON, "the release", guard.release())
        .await
        .unwrap_err();
    let took = watch.elapsed();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert_eq!(error.failed(), 3, "{error}");
    assert!(took >= ms(195), "after {took:?}");
    network.heal();
    assert_eq!(release_with_retry(&guard).await, Released::WasOurs);
    network.assert_no_key("a", Duration::ZERO);
    assert!(
        quorumlock_masters::eventually(PROMPTLY, || network.sent(is_delete).len() >= 6),
        "it was not sent a second time"
    );
}

/// Any value but our own may be application data, so no master deletes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_release_deletes_no_data() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    fleet[0].command(&["HSET", "cart", "item", "1"]).unwrap();
    fleet[1].command(&["SET", "cart", "somebody"]).unwrap();
    let error = redlock.force_release("cart").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotALock, "{error}");
    assert!(fleet[0].exists("cart") && fleet[1].exists("cart"));
    fleet[0].command(&["DEL", "cart"]).unwrap();
    let error = redlock.force_release("cart").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotALock, "{error}");
    assert!(fleet[1].exists("cart"));
}

/// A quorum has just disconnected, and reconnecting hangs. The remaining master still gets its
/// delete.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_14_a_release_does_not_wait_for_connections() {
    let network = Network::start(3);
    let builder = Redlock::builder().connect_timeout(ms(20_000));
    let redlock = connect_relayed_with(&network, builder).await;
    let guard = redlock.lock("a").ttl(ms(5_000)).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    for relay in &network.relays[1..] {
        relay.answers(Rule::Hold);
        relay.cut(quorumlock_masters::Close::Reset);
    }
    tokio::time::sleep(ms(50)).await;
    // The release may wait half a second for connections, and as long for the replies, but not for
    // the connect timeout.
    let error = within(SOON, "the release", guard.release())
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert!(
        !network[0].exists("a"),
        "the reachable master got no delete"
    );
    let error = guard.extend(TTL).await.unwrap_err();
    assert!(error.to_string().contains("already released"), "{error}");
    network.heal();
    network.assert_no_key("a", PROMPTLY * 2);
}
