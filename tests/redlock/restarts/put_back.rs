//! After a flush of a sole server, a holder keeps its lock and its token.

use super::failover::{follow, pair};
use super::{
    assert_only_a_is_taken, command, flush, hold_a, marker, next_token, ordinary, quarantine_of,
    secs,
};
use crate::fixture::{GENEROUS, builder_for, connect_with};
use crate::support::{calls, eventually};
use futures_util::future::join_all;
use quorumlock::{Lock, Loss, Released, Restarts};
use quorumlock_masters::{Close, Fleet, Network, Server};
use std::assert_matches;

const KINDS: [fn(Lock) -> Lock; 5] = [
    |lock| lock,
    Lock::without_watchdog,
    |lock| lock.fenced(),
    Lock::shared,
    |lock| lock.label("job"),
];

fn server_with(policy: &str) -> Fleet {
    let args = ["--maxmemory", "100mb", "--maxmemory-policy", policy];
    Fleet::with(1, |_| Server::builder().args(args)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_lock_survives_two_flushes() {
    let check = async |policy, kind| {
        let fleet = server_with(policy);
        let holder = ordinary(fleet.urls()).await;
        let rival = ordinary(fleet.urls()).await;
        let guard = hold_a(&holder, kind).await;

        for _ in 0..2 {
            flush(&fleet);
            assert_only_a_is_taken(&rival).await;
            assert!(guard.is_held());
        }
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        drop(rival.lock("a").try_acquire().await.unwrap());

        let notices = holder.take_notices();
        let reports = notices
            .iter()
            .filter(|it| it.contains("put 1 held lock back"));
        assert_eq!(reports.count(), 2, "{notices:?}");
    };

    let plain = KINDS.map(|kind| check("noeviction", kind));
    let evicting = ["volatile-lru", "allkeys-lru"].map(|policy| check(policy, KINDS[0]));
    join_all(plain.into_iter().chain(evicting)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_fencing_token_exceeds_that_of_a_lock_that_was_put_back() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let guard = holder.lock("a").fenced().acquire().await.unwrap();

    flush(&fleet);
    assert_only_a_is_taken(&ordinary(fleet.urls()).await).await;
    guard.release().await.unwrap();
    assert!(next_token(&holder, "a").await > guard.fence().unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_keeps_its_term() {
    let fleet = Fleet::start(1);
    let candidate = ordinary(fleet.urls()).await;
    let term = candidate.election("a").campaign("first").await.unwrap();
    let observer = ordinary(fleet.urls()).await;
    let before = observer.election("a").leader().await.unwrap().unwrap();

    flush(&fleet);
    assert_only_a_is_taken(&observer).await;
    assert!(term.is_held());
    let after = observer.election("a").leader().await.unwrap().unwrap();
    assert_eq!([before.term(), after.term()], [term.term(); 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_does_not_prolong_a_flush() {
    let check = async |is_held: bool| {
        let servers = pair();
        follow(&servers[1], &servers[0]);
        let redlock = ordinary([servers[0].url()]).await;
        let guard = hold_a(&redlock, |lock| lock).await;
        if !is_held {
            guard.release().await.unwrap();
        }

        flush(&servers[..1]);
        drop(redlock.lock("b").wait(GENEROUS).acquire().await.unwrap());
        assert_eq!(
            (guard.is_held(), servers[0].exists("a")),
            (is_held, is_held)
        );
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extensions_right_after_a_flush_succeed_for_a_thousand_locks_a_set_and_a_permit() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let singles = (0..1_000).map(|number| holder.lock(format!("a{number}")));
    let others = [holder.lock_all(["a", "z"]), holder.lock("p").permits(2)];
    let guards = join_all(singles.chain(others).map(Lock::acquire)).await;
    let guards = Vec::from_iter(guards.into_iter().map(Result::unwrap));

    flush(&fleet);
    for result in join_all(guards.iter().map(|guard| guard.extend(secs(30)))).await {
        result.unwrap();
    }
    assert_only_a_is_taken(&ordinary(fleet.urls()).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_right_after_a_flush_succeeds() {
    let check = async |kind: fn(Lock) -> Lock| {
        let fleet = Fleet::start(1);
        let holder = ordinary(fleet.urls()).await;
        let take = |number| kind(holder.lock(format!("a{number}"))).acquire();
        let guards = join_all((0..200).map(take)).await;

        flush(&fleet);
        let releases = guards.iter().map(|it| it.as_ref().unwrap().release());
        for released in join_all(releases).await {
            assert_eq!(released.unwrap(), Released::WasOurs);
        }
        drop(holder.lock("a").try_acquire().await.unwrap());
    };
    join_all(KINDS.map(check)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_fails_where_the_key_would_not_have_been_put_back() {
    let check = async |masters, restarts, loss: &str| {
        let fleet = Fleet::start(masters);
        let holder = connect_with(builder_for(fleet.urls()).restarts(restarts)).await;
        let guard = hold_a(&holder, |lock| lock).await;

        for server in fleet.iter() {
            server.command(&["EVAL", loss, "0"]).unwrap();
        }
        let released = guard.release().await.unwrap();
        assert_eq!(
            released,
            Released::NoLongerOurs,
            "{masters} {restarts:?} {loss}"
        );
    };

    let flush = "redis.call('FLUSHDB')";
    tokio::join!(
        check(1, Restarts::Guarded, "redis.call('DEL','a')"),
        check(
            1,
            Restarts::Guarded,
            "redis.call('FLUSHDB') redis.call('SET','a','rival')"
        ),
        check(3, Restarts::Guarded, flush),
        check(1, Restarts::Watchful, flush),
        check(1, Restarts::Off, flush),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_is_deleted_after_it_was_put_back_stays_deleted() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let guard = hold_a(&holder, |lock| lock).await;

    flush(&fleet);
    guard.extend(secs(30)).await.unwrap();
    command(&fleet[0], "DEL a");
    assert!(guard.extend(secs(30)).await.unwrap_err().is_lost());
    assert!(!fleet[0].exists("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_was_released_by_its_token_is_neither_put_back_nor_objected_for() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let other = ordinary(fleet.urls()).await;
    let guard = hold_a(&holder, Lock::without_watchdog).await;
    other.release("a", guard.token()).await.unwrap();

    // A check reads the marker and the key, and then the marker once more. The next one follows.
    let reads = calls(&fleet[0], "get");
    assert!(eventually(GENEROUS, || calls(&fleet[0], "get") > reads + 5).await);
    flush(&fleet);
    drop(other.lock("a").try_acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rival_that_ignores_roll_calls_ends_the_hold() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let guard = hold_a(&holder, Lock::without_watchdog).await;

    let take_over = "redis.call('FLUSHDB') redis.call('SET','a','rival')";
    fleet[0].command(&["EVAL", take_over, "0"]).unwrap();
    assert!(eventually(GENEROUS, || !guard.is_held()).await);
    assert_eq!(fleet[0].get("a").unwrap(), b"rival");
    quarantine_of(&ordinary(fleet.urls()).await).await;
}

/// No extension is due, so only the check can tell it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_holder_that_reads_a_rivals_token_has_lost_its_lock() {
    let check = async |masters| {
        let network = Network::start(masters);
        let holder = ordinary(network.relay_urls()).await;
        let guard = hold_a(&holder, Lock::without_watchdog).await;

        for relay in &network.relays {
            relay.refuse(true);
            relay.cut(Close::Reset);
        }
        flush(&network);
        let rival = ordinary(network.urls()).await;
        let _second = hold_a(&rival, |lock| lock).await;

        network.relays.iter().for_each(|it| it.refuse(false));
        assert!(eventually(GENEROUS, || !guard.is_held()).await);
        assert_matches!(guard.lost().await, Loss::NotOurs { foreign: 1.., .. });
    };
    tokio::join!(check(1), check(3));
}

/// A rival may have come and gone in a roll call that it has missed. Its key returns only in the quarantine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_whose_socket_was_replaced_objects_instead() {
    let network = Network::start(1);
    let holder = ordinary(network.relay_urls()).await;
    let _guard = hold_a(&holder, Lock::without_watchdog).await;

    network.relays[0].refuse(true);
    network.relays[0].cut(Close::Reset);
    flush(&network);
    network.relays[0].refuse(false);

    assert!(eventually(GENEROUS, || marker(&network[0])[0] == "member").await);
    quarantine_of(&ordinary(network.urls()).await).await;
    assert!(eventually(GENEROUS, || network[0].exists("a")).await);
}
