//! Locks in a cluster: every key is in the slot of the prefix's hash tag.

use super::replication::assert_locks;
use super::{KEY, PREFIX, SHORT_MAX_TTL, acquire, admit, admitted, builder, command};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::restarts::{is_quarantined, permanent, until};
use crate::support::{between_polls, block_on, completes, eventually, secs};
use crate::waiting::await_waiters_behind;
use quorumlock::{Fence, Period, Redlock, Released};
use quorumlock_masters::{Cluster, Flavour, Reply, Server, Wire};
use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;
use tokio::task::JoinSet;

const LONG: Duration = secs(60);

#[test]
fn a_prefix_without_a_hash_tag_is_refused_with_the_fix() {
    let node = Server::start();
    let url = format!("redis+cluster://{}?replicas=2", node.address());
    for prefix in ["", "locks:", "{}locks:", "{locks:", "}locks{"] {
        let error = builder(&url, SHORT_MAX_TTL)
            .prefix(prefix)
            .build()
            .unwrap_err();
        assert!(error.is_bad_configuration(), "{error}");
        let text = error.to_string();
        assert!(
            text.contains("hash tag") && text.contains("{locks}:"),
            "{text}"
        );
    }
}

async fn exclusive_set_and_fenced(one: &Redlock, other: &Redlock) {
    let set = one.lock_all(["x", "y"]).fenced().label("set");
    let guard = set.acquire().await.unwrap();
    assert!(other.lock("y").try_acquire().await.unwrap_err().is_held());
    guard.extend(LONG).await.unwrap();
    let status = other.status("x").await.unwrap();
    assert_eq!(status.fence(), guard.fence());
    assert!(status.holder().unwrap().to_string().contains("set"));
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);

    let seen = Fence::new(41).unwrap();
    one.raise_fence("x", seen).await.unwrap();
    let next = other.lock("x").fenced().acquire().await.unwrap();
    assert!(next.fence().unwrap() > seen && !next.fence_may_repeat());
    let adopted = one.adopt(next.into_parts()).await.unwrap();
    assert_eq!(adopted.release().await.unwrap(), Released::WasOurs);
}

async fn readers_and_permits(one: &Redlock, other: &Redlock) {
    let read = |redlock: &Redlock| redlock.lock("catalog").shared().try_acquire();
    let readers = (read(one).await.unwrap(), read(other).await.unwrap());
    readers.0.extend(LONG).await.unwrap();
    let writer = tokio::spawn(other.lock("catalog").acquire());
    while one
        .status("catalog")
        .await
        .unwrap()
        .waiting_writers()
        .unwrap()
        == 0
    {
        between_polls().await;
    }
    drop(readers);
    drop(writer.await.unwrap().unwrap());

    let permit = |redlock: &Redlock| redlock.lock("gpu").permits(2).try_acquire();
    let _permits = (permit(one).await.unwrap(), permit(other).await.unwrap());
    assert!(permit(one).await.unwrap_err().is_held());
    assert_eq!(one.status("gpu").await.unwrap().permits().unwrap().len(), 2);
}

async fn periods_and_elections(one: &Redlock, other: &Redlock) {
    let period = Period::current(secs(86_400), Duration::ZERO).unwrap();
    for (redlock, is_due) in [(one, true), (other, false)] {
        let job = async |_| Ok::<_, Box<dyn Error>>(());
        let run = redlock.lock("nightly").run_once(period, job).await;
        assert_eq!(run.unwrap().is_some(), is_due);
    }
    let leadership = one.election("leader").campaign("one").await.unwrap();
    let mut observer = other.election("leader").observe();
    let leader = loop {
        if let Some(leader) = observer.next().await.unwrap().unwrap() {
            break leader;
        }
    };
    assert_eq!(leader.term(), leadership.term());
    assert_eq!(leadership.resign().await.unwrap(), Released::WasOurs);
}

async fn fair_queue(one: &Redlock, cluster: &Cluster) {
    let guard = acquire(one, "queued").await;
    let mut waiters = JoinSet::new();
    for place in 1..=3 {
        let lock = connect_with(builder(&cluster.url(), LONG))
            .await
            .lock("queued")
            .fenced();
        waiters.spawn(async move { (lock.acquire().await.unwrap().fence(), place) });
        while one.status("queued").await.unwrap().waiters().unwrap() < place {
            between_polls().await;
        }
        await_waiters_behind(cluster, "queued", place - 1).await;
    }
    drop(guard);
    let mut served = waiters.join_all().await;
    served.sort();
    assert!(served.is_sorted_by_key(|(_, place)| *place), "{served:?}");
}

#[test]
fn one_off_names_leave_only_floors_with_the_hash_tag() {
    block_on(async {
        let cluster = Cluster::start(2);
        let redlock = admitted(&cluster.url(), LONG).await;
        for name in 0..20 {
            let guard = redlock.lock(format!("payment:{name}")).fenced().acquire();
            guard.await.unwrap().release().await.unwrap();
        }

        let primary = &cluster[cluster.primary(KEY)];
        assert_eq!(permanent(primary, "quorumlock:fence:*"), [""; 0]);
        let floors = permanent(primary, "quorumlock:floor:*");
        assert!(floors.len() > 1, "{floors:?}");
        assert!(
            floors.iter().all(|key| key.ends_with("{locks}")),
            "{floors:?}"
        );
    });
}

#[test]
fn every_kind_of_lock_works_within_the_slot_of_the_prefix() {
    block_on(async {
        let cluster = Cluster::start(2);
        let (url, feeds) = (
            cluster.url(),
            Vec::from_iter(cluster.iter().map(watch_keys)),
        );
        let one = admitted(&url, LONG).await;
        let other = connect_with(builder(&url, LONG)).await;
        completes(exclusive_set_and_fenced(&one, &other)).await;
        completes(readers_and_permits(&one, &other)).await;
        completes(periods_and_elections(&one, &other)).await;
        completes(fair_queue(&one, &cluster)).await;
        completes(one.repair_masters()).await.unwrap();
        assert_eq!(one.disabled_features(), []);

        let keys: BTreeSet<Vec<u8>> = feeds.into_iter().flat_map(written_keys).collect();
        assert!(keys.contains(b"{locks}:x".as_slice()), "{keys:?}");
        for key in keys {
            assert_eq!(
                cluster.slot(&key),
                cluster.slot(PREFIX),
                "{}",
                key.escape_ascii()
            );
        }
    });
}

/// Subscribes to the names of all keys that are written, including those that are soon deleted.
fn watch_keys(node: &Server) -> Wire {
    command(node, "CONFIG SET notify-keyspace-events EA");
    let mut feed = Wire::connect(node.address(), GROUP_LIMIT).unwrap();
    feed.call(&["PSUBSCRIBE", "__keyevent@*"]).unwrap();
    feed
}

fn written_keys(mut feed: Wire) -> Vec<Vec<u8>> {
    feed.send(b"PING\r\n").unwrap();
    // The reply to PING ends the events, and has two elements.
    let key = || match feed.receive().unwrap() {
        Reply::Array(event) => Some(event.get(3)?.as_bytes()?.to_vec()),
        other => panic!("{other:?}"),
    };
    std::iter::from_fn(key).collect()
}

#[test]
fn tokens_jump_after_a_failover() {
    block_on(async {
        let cluster = Cluster::start(2);
        let redlock = admitted(&cluster.url(), SHORT_MAX_TTL).await;
        let fenced = async || {
            redlock
                .lock("a")
                .fenced()
                .wait(GROUP_LIMIT)
                .acquire()
                .await
                .unwrap()
        };

        assert!(!fenced().await.fence_may_repeat());
        cluster.force_failover(KEY);
        cluster.await_replicas();
        let jumped = fenced().await;
        let fence = jumped.fence();
        assert!(!jumped.fence_may_repeat() && fence.unwrap().number() > u32::MAX.into());
        drop(jumped);
        redlock.repair_masters().await.unwrap();
        let repaired = fenced().await;
        assert!(repaired.fence() > fence && !repaired.fence_may_repeat());
    });
}

#[test]
fn prefixes_with_different_tags_do_not_disturb_each_other() {
    block_on(async {
        let cluster = Cluster::start(1);
        let ours = admitted(&cluster.url(), LONG).await;
        let guard = ours.lock("a").fenced().acquire().await.unwrap();
        // One tag on the same node, which then moves, and one on the other shard.
        for (prefix, same_node) in [("app:{b}:", true), ("{a}", false)] {
            assert_eq!(cluster.primary(prefix) == cluster.primary(KEY), same_node);
            let theirs = builder(&cluster.url(), secs(30)).prefix(prefix);
            admit(theirs.clone()).await;
            let theirs = theirs.connect().await.unwrap();
            let lock = theirs.lock("a").fenced().wait(GROUP_LIMIT);
            let held = lock.acquire().await.unwrap();
            assert_eq!(held.fence(), guard.fence());
            if same_node {
                cluster.migrate(prefix).finish();
                drop(theirs.status("a").await);
                until(&theirs, 0, is_quarantined).await;
            }
        }
        guard.extend(LONG).await.unwrap();
        for redlock in [ours, connect_with(builder(&cluster.url(), LONG)).await] {
            let next = redlock.lock("b").fenced().wait(secs(10)).acquire().await;
            assert!(!next.unwrap().fence_may_repeat());
        }
    });
}

async fn locks_while_another_slot_leaves(replicas: usize) {
    let cluster = Cluster::with(replicas, &Server::builder().flavour(Flavour::Redis8));
    let running = admitted(&cluster.url(), LONG).await;
    let holder = acquire(&running, "held").await;
    let [source, target] = [KEY, "{a}"].map(|key| &cluster[cluster.primary(key)]);
    // The slot's snapshot outlasts the test.
    command(source, "MSET {b}1 x {b}2 x");
    command(source, "CONFIG SET rdb-key-save-delay 300000000");
    let slot = cluster.slot("{b}");
    command(target, &format!("CLUSTER MIGRATION IMPORT {slot} {slot}"));
    let is_migrating = || {
        command(source, "CLIENT LIST TYPE replica")
            .matches(" flags=g")
            .count()
            == 2
    };
    assert!(eventually(GROUP_LIMIT, is_migrating).await);

    holder.extend(LONG).await.unwrap();
    assert_locks(&running).await;
    assert_locks(&connect_with(builder(&cluster.url(), LONG)).await).await;

    // Links that are replaced meanwhile are still noticed.
    let list = command(source, "CLIENT LIST TYPE replica");
    let links = list.lines().filter(|line| line.contains(" flags=S"));
    let kills =
        links.map(|line| format!("CLIENT KILL ID {}\r\n", &line[3..line.find(' ').unwrap()]));
    let mut wire = Wire::connect(source.address(), GROUP_LIMIT).unwrap();
    wire.send(String::from_iter(kills).as_bytes()).unwrap();
    until(&running, 0, is_quarantined).await;
    assert!(is_migrating());
}

#[test]
#[ignore = "needs redis-8"]
fn resharding_pauses_nothing_with_two_replicas() {
    block_on(locks_while_another_slot_leaves(2));
}

#[test]
#[ignore = "long; needs redis-8"]
fn resharding_pauses_nothing_with_three_replicas() {
    block_on(locks_while_another_slot_leaves(3));
}

/// The documented limit (A8): the marker stays, and nothing shows that a lock has left.
#[test]
fn an_abandoned_migration_gives_a_second_holder() {
    block_on(async {
        let cluster = Cluster::start(1);
        let holder = admitted(&cluster.url(), LONG).await;
        let other = connect_with(builder(&cluster.url(), LONG)).await;
        let first = acquire(&holder, "a").await;
        let migration = cluster.migrate(KEY);
        migration.move_key(KEY);
        other.lock("a").try_acquire().await.unwrap_err();
        migration.abandon();
        let second = acquire(&other, "a").await;
        assert!(first.is_held() && second.is_held());
    });
}
