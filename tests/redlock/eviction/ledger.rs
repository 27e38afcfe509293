//! The ledger itself: its size, and what its absence costs.

use super::{LEDGER, command, evicting, listed};
use crate::fixture::{GENEROUS, builder_for, connect_with, soon};
use crate::restarts::marker;
use crate::support::{connect_all, eventually, ms, secs};
use futures_util::future::join_all;
use quorumlock::{Restarts, Verdict};
use quorumlock_masters::Stopwatch;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_entries_of_crashed_holders_go_by_themselves() {
    let fleet = evicting(1, "volatile-lru");
    let redlock = connect_all(fleet.urls()).await;
    let _living = redlock.lock("living").acquire().await.unwrap();

    // More than fit into one page of the ledger.
    let crash = async |number: usize| {
        let lock = redlock.lock(format!("crashed:{number}")).ttl(secs(3));
        drop(
            lock.without_watchdog()
                .acquire()
                .await
                .unwrap()
                .into_parts(),
        );
    };
    join_all((0..1_000).map(crash)).await;
    assert!(listed(&fleet[0]).len() > 1);

    assert!(eventually(4 * GENEROUS, || listed(&fleet[0]) == ["living"]).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_lived_clients_remove_such_entries_too() {
    let fleet = evicting(1, "volatile-lru");
    let stale = "for i=1,1000 do redis.call('HSET',KEYS[1],'crashed:'..i,' token:1') end";
    fleet[0].command(&["EVAL", stale, "1", LEDGER]).unwrap();

    for _ in 0..10 {
        connect_all(fleet.urls()).await.close(GENEROUS).await;
    }
    assert_eq!(listed(&fleet[0]), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_ledger_costs_a_roll_call_only_under_allkeys_and_changes_nothing_else() {
    for (policy, has_roll_call) in [("volatile-lru", false), ("allkeys-lru", true)] {
        let fleet = evicting(1, policy);
        let redlock = connect_all(fleet.urls()).await;
        let next_token = async || {
            let guard = redlock.lock("a").fenced().try_acquire().await.unwrap();
            guard.release().await.unwrap();
            (guard.fence().unwrap().number(), guard.fence_may_repeat())
        };
        let (first, _) = next_token().await;
        let admission = marker(&fleet[0]);

        command(&fleet[0], &format!("DEL {LEDGER}"));
        let watch = Stopwatch::start();
        let (second, may_repeat) = next_token().await;

        // The attempt that reveals the loss uses up a token.
        assert_eq!(watch.elapsed() > ms(1_900), has_roll_call, "{policy}");
        assert_eq!(second, first + 1 + u64::from(has_roll_call), "{policy}");
        assert!(!may_repeat);
        assert_eq!(marker(&fleet[0]), admission);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_status_waits_for_the_holder_of_a_missing_ledger() {
    let fleet = evicting(1, "allkeys-lru");
    let holder = connect_all(fleet.urls()).await;
    let guard = holder.lock("a").acquire().await.unwrap();
    let inspector = connect_with(builder_for(fleet.urls()).restarts(Restarts::ReadOnly)).await;
    let verdict = async || inspector.status("a").await.unwrap().verdict();

    // The server has evicted something, and now lacks the lock and the ledger.
    command(&fleet[0], "CONFIG SET maxmemory-policy volatile-lru");
    super::overflow(&fleet);
    command(&fleet[0], "CONFIG SET maxmemory-policy allkeys-lru");
    command(&fleet[0], &format!("DEL {LEDGER}"));
    assert_ne!(verdict().await, Verdict::Free);

    // Without a holder, nobody creates another.
    guard.release().await.unwrap();
    holder.close(GENEROUS).await;
    assert!(soon(|| listed(&fleet[0]).is_empty()).await);
    command(&fleet[0], &format!("DEL {LEDGER}"));
    assert_eq!(verdict().await, Verdict::Free);
    assert!(!fleet[0].exists(LEDGER));
}
