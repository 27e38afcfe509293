//! A server's wall clock jumps while a lock is held (case 7), which violates assumption A3.

use super::support::{is_set, ms, release_with_retry};
use crate::fixture::{PROMPTLY, SOON, connect_relayed};
use quorumlock::{Guard, KeyState, Loss, Redlock, Verdict};
use quorumlock_masters::{Fleet, Network, Server, Shift, eventually, pause};
use std::assert_matches;
use std::time::Duration;

const TTL: Duration = ms(2_400);
const PERIOD: Duration = ms(800);
const HOUR: Duration = Duration::from_secs(3_600);

/// A holder of `a` on all three masters, and a contender.
async fn held_and_wanted() -> (Network, Redlock, Guard, Redlock) {
    let fleet = Fleet::with(3, |_| Server::builder().shifted_clock());
    let network = Network::around(fleet.unwrap());
    let (ours, others) = (
        connect_relayed(&network).await,
        connect_relayed(&network).await,
    );
    let guard = ours.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network.clear_logs();
    (network, ours, guard, others)
}

async fn assert_refused(others: &Redlock) {
    let refused = others.lock("a").ttl(TTL).try_acquire().await.unwrap_err();
    assert!(refused.is_held(), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_07_a_servers_clock_jumps() {
    let (network, ours, guard, others) = held_and_wanted().await;
    network[0].shift_clock(Shift::Ahead(HOUR));
    let status = ours.status("a").await.unwrap();
    let first = status.masters()[0].state();
    assert_matches!(first, KeyState::Free);
    let on_two = Verdict::Held {
        token: guard.token().into(),
        masters: 2,
    };
    assert_eq!(status.verdict(), on_two);
    assert_refused(&others).await;

    // The next extension finds the first master without the key, and gives it back there.
    let recreated = eventually(PERIOD * 3, || network.holders("a") == [0, 1, 2]);
    assert!(recreated, "only on {:?}", network.holders("a"));
    pause(TTL);
    for (index, relay) in network.relays.iter().enumerate() {
        let sets = relay.log_of("SET").into_iter();
        let ours = sets.filter(|request| request.mentions(guard.token()));
        assert_eq!(ours.count() > 0, index == 0, "master {index}");
    }
    assert!(guard.is_held(), "lost: {:?}", guard.loss());
    for server in network.iter() {
        assert_eq!(server.get("a").unwrap(), guard.token().as_bytes());
        assert!(server.pttl("a").unwrap() <= TTL);
    }
    assert_refused(&others).await;

    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
    let next = others.lock("a").ttl(TTL).try_acquire().await.unwrap();
    release_with_retry(&next).await;
    network.assert_no_key("a", PROMPTLY);
}

/// A key that would last for an hour by its server's clock is deleted like any other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_07_a_servers_clock_jumps_back() {
    let (network, _ours, guard, others) = held_and_wanted().await;
    network[0].shift_clock(Shift::Behind(HOUR));
    pause(TTL);
    assert!(guard.is_held(), "lost: {:?}", guard.loss());
    assert!(network[0].pttl("a").unwrap() + TTL >= HOUR);
    assert_refused(&others).await;
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

/// If no client remains to delete such a key, the other masters outvote it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_07_a_key_that_outlasts_its_lock_is_outvoted() {
    let (network, _ours, guard, others) = held_and_wanted().await;
    network[0].shift_clock(Shift::Behind(HOUR));
    let left = guard.into_parts();
    let gone = eventually(TTL + SOON, || network.holders("a") == [0]);
    assert!(gone, "still on {:?}", network.holders("a"));
    let next = others.lock("a").ttl(TTL).try_acquire().await.unwrap();
    assert_eq!(next.grants(), 2);
    release_with_retry(&next).await;
    assert!(eventually(PROMPTLY, || network.holders("a") == [0]));
    assert_eq!(network[0].get("a").unwrap(), left.token().as_bytes());
    network[0].shift_clock(Shift::None);
    network.assert_no_key("a", Duration::ZERO);
}

/// Clock jumps on a quorum expire the lock, and the next extension reports the loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_07_clock_jumps_on_two_servers_are_reported_as_loss() {
    let (network, _ours, guard, others) = held_and_wanted().await;
    for server in &network[..2] {
        server.shift_clock(Shift::Ahead(HOUR));
    }
    let loss = tokio::time::timeout(TTL, guard.lost()).await.unwrap();
    let proved = Loss::NotOurs {
        missing: 2,
        foreign: 0,
    };
    assert_eq!(loss, proved);
    let sets = network.sent(is_set);
    assert!(sets.is_empty(), "once lost, still sent: {sets:?}");
    drop(guard);
    network.assert_no_key("a", PROMPTLY);
    let next = others.lock("a").ttl(TTL).try_acquire().await.unwrap();
    release_with_retry(&next).await;
    network.assert_no_key("a", PROMPTLY);
}
