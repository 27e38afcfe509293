//! Durability of fencing tokens, and background updates of lagging counters.

use super::{acquire_fenced, counter, counters, ms, number, set_counter};
use crate::fixture::{SOON, assert_no_locks, default_timeouts, soon};
use crate::support::connect_all;
use quorumlock::Released;
use quorumlock_masters::{Fleet, Network, Rule, Stopwatch};

/// The durability is the number of masters that may lose their data without a token repeating: H +
/// quorum − N − 1, where H of the N masters have the token.
#[tokio::test]
async fn durability_counts_the_masters_that_hold_the_number() {
    for (masters, down, expected) in [
        (1, 0, 0),
        (3, 0, 1),
        (3, 1, 0),
        (5, 0, 2),
        (5, 1, 1),
        (5, 2, 0),
    ] {
        let fleet = Fleet::start(masters);
        let redlock = connect_all(fleet.urls()).await;
        redlock.status("warm").await.unwrap();
        fleet
            .iter()
            .take(down)
            .for_each(quorumlock_masters::Server::kill);
        let guard = acquire_fenced(redlock.lock("a")).await;
        let at = || guard.fence_durability();
        assert!(
            soon(|| at() == Some(expected)).await,
            "{masters} {down}: {:?}",
            at()
        );
        tokio::time::sleep(ms(60)).await;
        assert_eq!(guard.held().fence_durability(), Some(expected));
        guard.release().await.unwrap();
    }
}

/// A master that denied still has its counter raised, which adds to the durability.
#[tokio::test]
async fn a_master_that_denied_is_raised_in_the_background() {
    let network = Network::start(3);
    // M2 is slow, so that the denial comes before the quorum.
    network.relays[1].answers(Rule::Delay(ms(20)));
    let redlock = default_timeouts::connect_relayed(&network).await;
    let theirs = ["SET", "a", "theirs", "PX", "60000"];
    drop(network[2].command(&theirs).unwrap());
    for server in network.iter().take(2) {
        set_counter(server, "a", 6);
    }
    // A single try waits for M2. A waiting call would start over, and so use up a token.
    let guard = redlock.lock("a").fenced().try_acquire().await.unwrap();
    assert_eq!(number(&guard), 7);
    assert!(
        soon(|| counter(&network[2], "a") == 7).await,
        "never raised"
    );
    assert!(soon(|| guard.fence_durability() == Some(1)).await);
    assert_eq!(network[2].get("a").unwrap(), b"theirs");
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    drop(network[2].command(&["DEL", "a"]).unwrap());
    assert_no_locks(&network, SOON);
}

/// A late grant carries its counter, which is raised only if it lags.
#[tokio::test]
async fn a_late_grant_that_is_behind_is_raised() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    for (server, number) in network.iter().zip([6, 6, 2]) {
        set_counter(server, "a", number);
    }
    network.relays[2].answers(Rule::Hold);
    let guard = acquire_fenced(redlock.lock("a")).await;
    assert_eq!((number(&guard), guard.fence_durability()), (7, Some(0)));
    assert!(soon(|| counter(&network[2], "a") == 3).await);
    network.relays[2].heal();
    assert!(
        soon(|| counter(&network[2], "a") == 7).await,
        "never raised"
    );
    assert!(soon(|| guard.fence_durability() == Some(1)).await);
    assert_eq!(guard.grants(), 3);
    drop(guard);
    assert_no_locks(&network, SOON);
}

/// A late fenced SET is followed by its delete, even if the guard is dropped on a thread without a
/// runtime.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_16_a_late_fenced_set_does_not_survive_the_guard() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    for turn in 1..=3 {
        network.relays[2].requests(Rule::Hold);
        let guard = acquire_fenced(redlock.lock("a")).await;
        std::thread::spawn(move || drop(guard)).join().unwrap();
        network.relays[2].heal();
        assert!(soon(|| counter(&network[2], "a") >= turn).await);
        assert_no_locks(&network, ms(1_500));
    }
}

/// A silent master's counter is raised even after the release. `close` waits for that and reports
/// what remains.
#[tokio::test]
async fn close_drains_raises_and_says_what_is_left() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let theirs = ["SET", "a", "theirs", "PX", "60000"];
    drop(network[2].command(&theirs).unwrap());
    set_counter(&network[0], "a", 8);
    let relay = &network.relays[2];
    let guard = acquire_fenced(redlock.lock("a")).await;
    relay.requests(Rule::Hold);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    let watch = Stopwatch::start();
    let left = redlock.close(ms(150)).await;
    assert!(watch.elapsed() >= ms(150));
    assert!(!left.is_empty() && left.deletes() == 1, "{left:?}");
    let raised = counter(&network[2], "a") > 0;
    assert_eq!(left.raises(), usize::from(!raised), "{left:?}");
    relay.heal();
    let left = redlock.close(SOON).await;
    assert!(left.is_empty() && left.raises() == 0, "{left:?}");
    assert!(counter(&network[2], "a") >= 1);
    drop(network[2].command(&["DEL", "a"]).unwrap());
    assert_no_locks(&network, SOON);
}

/// Pending counter updates for one resource are coalesced into the latest.
#[tokio::test]
async fn pending_counter_updates_are_coalesced() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    network.relays[2].answers(Rule::Delay(ms(8)));
    for _ in 0..60 {
        drop(acquire_fenced(redlock.lock("a")).await);
    }
    network.relays[2].heal();
    let left = redlock.close(SOON).await;
    assert!(left.is_empty(), "{left:?}");
    let all = counters(&network, "a");
    assert!(all[2] >= all[0].min(all[1]), "{all:?}");
    assert_no_locks(&network, SOON);
}
