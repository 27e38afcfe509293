//! The watchdog keeps a lock alive despite errors and blocked workers, and stops at `max_hold`.

use super::support::{DropFlag, is_extension, is_set, ms, release_with_retry};
use crate::fixture::{PROMPTLY, assert_emptied, connect_relayed, paused, takes, within};
use crate::support::{connect_all, patient};
use quorumlock::{Builder, ErrorKind, Loss, Redlock};
use quorumlock_masters::{Fleet, Network, Server, Stopwatch, eventually, pause};
use std::sync::{Arc, Barrier};
use std::time::Duration;
use tokio::time::Instant;

/// Real servers, two of them busy with somebody's script while an extension falls due.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_10_servers_that_are_busy_do_not_end_the_watchdog() {
    const TTL: Duration = ms(3_600);
    let busy_threshold = ["--busy-reply-threshold", "20"];
    let fleet = Fleet::with(3, |_| Server::builder().args(busy_threshold)).unwrap();
    let redlock = connect_all(fleet.urls()).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    tokio::time::sleep(ms(1_000)).await;
    let busy = || {
        std::thread::scope(|scope| {
            for server in &fleet[..2] {
                scope.spawn(|| {
                    let endless = ["EVAL", "while true do end", "0"];
                    server.command(&endless).unwrap_err()
                });
            }
            for server in &fleet[..2] {
                let is_busy = || matches!(server.command(&["PING"]), Err(error) if error.to_string().contains("BUSY"));
                assert!(eventually(PROMPTLY, is_busy), "it is not busy");
            }
            pause(ms(500));
            for server in &fleet[..2] {
                server.command(&["SCRIPT", "KILL"]).unwrap();
            }
        });
    };
    tokio::task::block_in_place(busy);
    let early = tokio::time::timeout(TTL * 2, guard.lost()).await;
    assert!(early.is_err(), "lost: {early:?}");
    assert!(guard.is_held());
    assert_eq!(fleet.holders("a"), [0, 1, 2]);
    release_with_retry(&guard).await;
    fleet.assert_no_key("a", PROMPTLY);
}

/// Every worker, and the thread that drives the runtime, is stuck for several TTLs (R17).
#[test]
fn the_watchdog_goes_on_while_all_workers_are_blocked() {
    const TTL: Duration = ms(1_500);
    let network = Network::start(3);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    let guard = runtime.block_on(async {
        let redlock = connect_relayed(&network).await;
        redlock.lock("a").ttl(TTL).acquire().await.unwrap()
    });
    network.assert_key_on_all("a", PROMPTLY);
    let reported = DropFlag::default();
    let (held, on_loss) = (guard.held(), reported.on_drop());
    runtime.spawn(async move {
        held.lost().await;
        drop(on_loss);
    });
    let both = Arc::new(Barrier::new(3));
    let stuck: Vec<_> = (0..2)
        .map(|_| {
            let both = Arc::clone(&both);
            runtime.spawn(async move {
                both.wait();
                pause(TTL * 3);
            })
        })
        .collect();
    both.wait();
    let watch = Stopwatch::start();
    network.clear_logs();
    while watch.elapsed() < TTL * 2 {
        for server in network.iter() {
            assert_eq!(server.get("a").unwrap(), guard.token().as_bytes());
        }
        assert!(guard.is_held());
        pause(ms(20));
    }
    let rounds = network.relays[0].log().into_iter().filter(is_extension);
    assert!(
        rounds.count() >= 4,
        "it did not extend every third of the TTL"
    );
    runtime.block_on(async {
        for task in stuck {
            task.await.unwrap();
        }
        assert!(guard.is_held() && !reported.is_set());
        release_with_retry(&guard).await;
    });
    network.assert_no_key("a", PROMPTLY);
}

/// The same where the only thread is the one that blocks.
#[tokio::test]
async fn the_watchdog_goes_on_while_a_current_thread_runtime_is_blocked() {
    const TTL: Duration = ms(1_500);
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    let watch = Stopwatch::start();
    while watch.elapsed() < TTL * 2 {
        assert_eq!(network.holders("a"), [0, 1, 2], "at {:?}", watch.elapsed());
        assert!(guard.is_held());
        pause(ms(20));
    }
    assert!(guard.loss().is_none());
    drop(guard);
    network.assert_no_key("a", PROMPTLY);
}

/// The existing connections keep the lock alive while the masters refuse new ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watchdog_extends_through_the_only_connection_there_is() {
    const TTL: Duration = ms(1_200);
    let network = Network::start(3);
    let redlock = connected_once(&network, patient()).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    let extended = || network.relays[0].log().into_iter().filter(is_extension);
    // The fourth is due when a lock that was not extended has run out.
    let settled = || guard.loss().is_some() || extended().count() >= 4;
    assert!(eventually(TTL * 4, settled), "it was not extended");
    assert!(guard.is_held(), "{:?}", guard.loss());
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

#[tokio::test]
async fn the_watchdog_extends_while_the_callers_runtime_is_blocked() {
    const TTL: Duration = ms(2_000);
    let network = Network::start(3);
    let patient = Redlock::builder().attempt_timeout(TTL);
    let redlock = connected_once(&network, patient).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    // The first extension falls due during this pause.
    pause(TTL / 2);
    network.relays.iter().for_each(|relay| relay.refuse(false));
    network.all_were_sent(TTL, is_extension);
    pause(TTL / 2);
    assert!(guard.is_held(), "{:?}", guard.loss());
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

/// A handle that has one connection to each master, and gets no other.
async fn connected_once(network: &Network, builder: Builder) -> Redlock {
    let builder = builder.masters(network.relay_urls());
    let redlock = builder.connect().await.unwrap();
    // Waits for every master, where an acquisition waits for a quorum.
    assert_eq!(redlock.status("a").await.unwrap().answered(), 3);
    network.relays.iter().for_each(|relay| relay.refuse(true));
    redlock
}

/// After `max_hold` nothing is extended, and the guard is lost in time, with that reason.
#[tokio::test(start_paused = true)]
async fn a_longest_hold_ends_the_extensions_and_then_the_lock() {
    const TTL: Duration = ms(3_000);
    const MAX_HOLD: Duration = ms(2_500);
    let masters = paused().await;
    let lock = masters.lock("a").ttl(TTL).max_hold(MAX_HOLD);
    let guard = lock.acquire().await.unwrap();
    for _extension in 0..2 {
        takes(TTL / 3, guard.held().changed()).await;
    }
    let (extended, left) = (Instant::now(), guard.remaining());
    let loss = within(left, "the loss", guard.lost()).await;
    assert_eq!(loss, Loss::HeldTooLong);
    assert!(extended.elapsed() + ms(5) >= left, "lost early");
    assert!(!guard.is_held());
    assert_eq!(guard.extend(TTL).await.unwrap_err().kind(), ErrorKind::Lost);
    drop(guard);
    assert_emptied(&masters).await;
}

/// Without a watchdog nothing is sent between the acquisition and the expiry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_watchdog_nothing_is_sent() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let lock = redlock.lock("a").ttl(ms(300)).without_watchdog();
    let guard = lock.acquire().await.unwrap();
    network.all_were_sent(PROMPTLY, is_set);
    // Its replies come after the readings that follow the SET have reached every master.
    redlock.status("a").await.unwrap();
    network.clear_logs();
    guard.lost().await;

    // Once its only lock has expired, the handle leaves the roll.
    let sent = network.sent(|request| request.name() != "UNSUBSCRIBE");
    assert!(sent.is_empty(), "{sent:?}");
    drop(guard);
    network.assert_no_key("a", PROMPTLY);
}
