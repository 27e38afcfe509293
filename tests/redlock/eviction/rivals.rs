//! An evicted lock gets no second holder, and is free as soon as its holder has released it.

use super::{
    ALLKEYS, LEDGER, VOLATILE, assert_held, command, evicting, evicting_server, fill_with_backlog,
    holder_and_rival, listed, overflow,
};
use crate::fixture::{GENEROUS, GROUP_LIMIT, connect_with, soon, within};
use crate::support::{block_on, connect_all, eventually, flavours, ms, patient, secs};
use futures_util::future::join_all;
use quorumlock::{Answer, Guard, Lock, Redlock, Released, Restarts, Verdict};
use quorumlock_masters::{Cluster, Fleet, Group, Server};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

type Request = fn(&Redlock) -> Lock;

/// A holder's request, and one that it must exclude.
const CONFLICTS: [(&str, Request, Request); 7] = [
    ("exclusive", |it| it.lock("a"), |it| it.lock("a")),
    (
        "fenced",
        |it| it.lock("b").fenced(),
        |it| it.lock("b").fenced(),
    ),
    (
        "set",
        |it| it.lock_all(["c", "d"]),
        |it| it.lock_all(["0", "d"]),
    ),
    (
        "fenced set",
        |it| it.lock_all(["e", "f"]).fenced(),
        |it| it.lock("e"),
    ),
    ("reader", |it| it.lock("g").shared(), |it| it.lock("g")),
    ("writer", |it| it.lock("h"), |it| it.lock("h").shared()),
    (
        "permit",
        |it| it.lock("i").permits(1),
        |it| it.lock("i").permits(1),
    ),
];

/// Takes each kind of lock, runs `evict`, and tries the conflicting request before and after the release.
async fn assert_excludes(holder: &Redlock, rival: &Redlock, evict: impl FnOnce(), case: &str) {
    let mut guards = Vec::new();
    for (_, request, _) in CONFLICTS {
        guards.push(request(holder).ttl(secs(60)).acquire().await.unwrap());
    }
    evict();

    for ((kind, _, request), guard) in CONFLICTS.iter().zip(guards) {
        assert_held(request(rival), &format!("{case}, {kind}")).await;
        guard.release().await.unwrap();

        let next = request(rival).wait(GENEROUS).acquire().await;
        next.unwrap().release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_gives_no_kind_of_lock_a_second_holder() {
    for policy in VOLATILE {
        let fleet = evicting(1, policy);
        let (holder, rival) = holder_and_rival(&fleet).await;
        let evict = || {
            fill_with_backlog(&fleet[0]);
            command(&fleet[0], "DEL {locks}:backlog");
            assert!(!fleet[0].exists("a"), "{policy}");
        };
        assert_excludes(&holder, &rival, evict, policy).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_masters_of_each_flavour_exclude_rivals_after_an_eviction() {
    for flavour in flavours() {
        let settings = || evicting_server("volatile-lru").flavour(flavour.clone());
        let fleet = Fleet::with(3, |_| settings()).unwrap();
        let (holder, rival) = holder_and_rival(&fleet).await;
        let evict = || overflow(&fleet);
        assert_excludes(&holder, &rival, evict, &format!("{flavour:?}")).await;
    }
}

async fn assert_group_excludes(url: &str, primary: &Server) {
    let builder = || patient().master(url).prefix("{locks}:");
    let operator = connect_with(builder().restarts(Restarts::Off)).await;
    operator.admit_masters(&[0]).await.unwrap();
    let (holder, rival) = (connect_with(builder()).await, connect_with(builder()).await);

    let evict = || overflow(std::slice::from_ref(primary));
    within(
        GROUP_LIMIT,
        url,
        assert_excludes(&holder, &rival, evict, url),
    )
    .await;
}

#[test]
#[ignore = "slow"]
fn a_replicated_group_and_a_cluster_exclude_rivals_after_an_eviction() {
    let settings = evicting_server("volatile-lru");
    let group = Group::with(2, &settings);
    block_on(assert_group_excludes(&group.url(0), &group[0]));

    let cluster = Cluster::with(2, &settings);
    let primary = &cluster[cluster.primary("{locks}:a")];
    block_on(assert_group_excludes(&cluster.url(), primary));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cache_that_evicts_the_ledger_and_the_locks_gives_no_second_holder() {
    let run = async |policy| {
        let fleet = evicting(1, policy);
        let (holder, rival) = holder_and_rival(&fleet).await;

        // The marker stays, as a key in constant use does. Its loss would start a quarantine.
        let evict = || {
            drop(command(
                &fleet[0],
                &format!("DEL {LEDGER} a b c d e f g h i"),
            ))
        };
        assert_excludes(&holder, &rival, evict, policy).await;
    };
    join_all(ALLKEYS.map(run)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cache_that_evicts_every_key_gives_no_second_holder() {
    let run = async |policy| {
        let fleet = evicting(1, policy);
        let (holder, rival) = holder_and_rival(&fleet).await;
        let _guard = holder.lock("a").acquire().await.unwrap();

        overflow(&fleet);
        let second = rival.lock("a").wait(secs(4)).acquire().await;
        assert!(second.is_err(), "{policy}");
    };
    join_all(ALLKEYS.map(run)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_still_share_an_evicted_lock_and_each_excludes_a_writer() {
    let fleet = evicting(1, "volatile-lru");
    let (holder, rival) = holder_and_rival(&fleet).await;
    let first = holder.lock("a").shared().acquire().await.unwrap();
    overflow(&fleet);

    let second = rival.lock("a").shared().try_acquire().await.unwrap();
    second.release().await.unwrap();
    assert_held(rival.lock("a"), "the first reader is left").await;

    first.release().await.unwrap();
    drop(rival.lock("a").try_acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_semaphore_keeps_its_limit_and_grants_the_permits_that_are_left() {
    let fleet = evicting(1, "volatile-lru");
    let (holder, rival) = holder_and_rival(&fleet).await;
    let permit = |redlock: &Redlock| redlock.lock("a").permits(8);
    let held = join_all((0..7).map(|_| permit(&holder).acquire())).await;
    assert!(held.iter().all(Result::is_ok));
    overflow(&fleet);

    let _last = permit(&rival).try_acquire().await.unwrap();
    assert_held(permit(&rival), "a ninth permit").await;
    assert_eq!(rival.status("a").await.unwrap().permits().unwrap().len(), 8);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_holder_loses_an_evicted_lock_and_only_its_release_lets_a_waiter_in() {
    let fleet = evicting(1, "volatile-lru");
    let (holder, rival) = holder_and_rival(&fleet).await;
    let guard = holder.lock("a").ttl(secs(60)).acquire().await.unwrap();
    overflow(&fleet);

    assert!(guard.extend(secs(60)).await.is_err() && !guard.is_held());
    assert_held(rival.lock("a"), "the work may not have stopped").await;

    let waiter = tokio::spawn(rival.lock("a").acquire());
    let is_subscribed = || !command(&fleet[0], "PUBSUB CHANNELS").text().is_empty();
    eventually(secs(1), is_subscribed).await;
    guard.release().await.unwrap();
    drop(
        within(GENEROUS, "the hand-over", waiter)
            .await
            .unwrap()
            .unwrap(),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_moves_the_entry_and_a_dead_holder_s_entry_ends() {
    let fleet = evicting(1, "volatile-lru");
    let (holder, rival) = holder_and_rival(&fleet).await;
    let brief = |name| holder.lock(name).ttl(secs(2)).without_watchdog().acquire();
    let extended = brief("extended").await.unwrap();
    extended.extend(secs(60)).await.unwrap();
    drop(brief("abandoned").await.unwrap().into_parts());
    overflow(&fleet);

    drop(
        rival
            .lock("abandoned")
            .wait(GENEROUS)
            .acquire()
            .await
            .unwrap(),
    );
    assert_held(rival.lock("extended"), "after its first TTL").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_shows_an_evicted_lock_and_both_other_releases_free_it() {
    let fleet = evicting(3, "volatile-lru");
    let (holder, rival) = holder_and_rival(&fleet).await;
    let guards = [
        holder.lock("by-token").acquire().await.unwrap(),
        holder.lock("by-force").acquire().await.unwrap(),
        holder.lock("readers").shared().acquire().await.unwrap(),
    ];
    assert!(soon(|| guards.iter().all(|guard| guard.grants() == 3)).await);
    overflow(&fleet);

    let verdict = async |name| rival.status(name).await.unwrap().verdict();
    let token = guards[0].token();
    assert_matches!(verdict("by-token").await, Verdict::Held { token: it, .. } if it == token.as_bytes());
    assert_matches!(verdict("readers").await, Verdict::Shared { .. });

    rival.release("by-token", "another token").await.unwrap();
    assert_held(rival.lock("by-token"), "a wrong token").await;
    rival.release("by-token", token).await.unwrap();
    for name in ["by-force", "readers"] {
        let answers = rival.force_release(name).await.unwrap();
        assert!(
            answers
                .iter()
                .all(|master| matches!(master.answer(), Answer::Granted))
        );
    }

    for name in ["by-token", "by-force", "readers"] {
        assert_eq!(verdict(name).await, Verdict::Free, "{name}");
        drop(rival.lock(name).try_acquire().await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_server_still_extends_and_releases() {
    let fleet = evicting(1, "volatile-lru");
    let holder = connect_all(fleet.urls()).await;
    let mut guards: Vec<Guard> = Vec::new();
    for (_, request, _) in CONFLICTS {
        guards.push(request(&holder).acquire().await.unwrap());
    }
    guards.push(holder.lock("g").shared().acquire().await.unwrap());

    // The client still keeps the ledger, but the keys stay.
    command(&fleet[0], "CONFIG SET maxmemory-policy noeviction");
    command(&fleet[0], "CONFIG SET maxmemory 1");

    for guard in &guards {
        // The shorter span leaves the key alone, so that the entry is the script's first write.
        guard.extend(secs(50)).await.unwrap();
        guard.extend(secs(20)).await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
    assert_eq!(listed(&fleet[0]), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_thousand_tasks_on_many_handles_take_turns_while_the_master_evicts() {
    let fleet = evicting(1, "volatile-lru");
    let handles = join_all((0..10).map(|_| connect_all(fleet.urls()))).await;
    let inside = Arc::new([const { AtomicUsize::new(0) }; 25]);

    let tasks = Vec::from_iter((0..1_000).map(|task| {
        let name = task / 10 % inside.len();
        let (lock, inside) = (
            handles[task % 10].lock(name.to_string()),
            Arc::clone(&inside),
        );
        tokio::spawn(async move {
            let guard = lock.acquire().await.unwrap();
            assert_eq!(inside[name].fetch_add(1, SeqCst), 0);
            tokio::time::sleep(ms(20)).await;
            inside[name].fetch_sub(1, SeqCst);
            guard.release().await.unwrap()
        })
    }));
    while !tasks.iter().all(tokio::task::JoinHandle::is_finished) {
        overflow(&fleet);
        tokio::time::sleep(ms(100)).await;
    }

    let outcomes = Vec::from_iter(join_all(tasks).await.into_iter().map(Result::unwrap));
    assert!(outcomes.iter().any(|outcome| *outcome != Released::WasOurs));
    assert!(soon(|| listed(&fleet[0]).is_empty()).await);
}
