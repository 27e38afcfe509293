//! Acquisitions dropped at any poll: no key, no task, no mixed-up answer (cases 9, 23).

use super::support::{SeededRng, ms, release_with_retry};
use crate::fixture::{
    PROMPTLY, SOON, assert_no_locks, builder_for, connect_relayed_with, connect_with, drop_after,
    soon,
};
use quorumlock::{Builder, ErrorKind, Redlock, Released};
use quorumlock_masters::{Fleet, Network, Rule, eventually};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

fn fast_retries(fleet: &Fleet) -> Builder {
    builder_for(fleet.urls()).retry(ms(1), ms(1))
}

/// Acquires and releases in a loop, so that contenders meet every state.
async fn rival(redlock: Redlock, stop: Arc<AtomicBool>, seed: u64) {
    let mut rng = SeededRng(seed);
    while !stop.load(Ordering::SeqCst) {
        let guard = redlock.lock("a").acquire().await.unwrap();
        let hold = [0, 0, 1, 5, 40, 90][usize::try_from(rng.below(6)).unwrap()];
        tokio::time::sleep(ms(hold)).await;
        drop(guard);
        tokio::time::sleep(ms(rng.below(3))).await;
    }
}

/// What became of acquisitions that were dropped after some polls.
#[derive(Clone, Copy, Default)]
struct Outcomes {
    dropped: u32,
    /// Dropped after more polls than a winner needs.
    late: u32,
    won: u32,
}

impl Outcomes {
    /// The counts depend on the scheduler. Below these minimums, the test has covered too little.
    fn are_enough(self) -> bool {
        self.dropped >= 8 && self.late >= 2 && self.won >= 10
    }
}

/// One of four concurrent tasks. It drops acquisitions after every fourth number of polls up to
/// 200, starting at `first + 1`.
async fn lane(redlock: Redlock, first: usize) -> Outcomes {
    let mut outcomes = Outcomes::default();
    for polls in (1..=200).skip(first).step_by(4) {
        match drop_after(polls, redlock.lock("a").acquire()).await {
            None => {
                outcomes.dropped += 1;
                outcomes.late += u32::from(polls > 8);
            }
            Some(guard) => {
                outcomes.won += 1;
                let released = guard.unwrap().release().await.unwrap();
                assert_eq!(released, Released::WasOurs);
            }
        }
    }
    outcomes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn case_09_dropped_after_any_number_of_polls_under_contention() {
    let fleet = Fleet::start(3);
    let (redlock, other) = (
        connect_with(fast_retries(&fleet)).await,
        connect_with(fast_retries(&fleet)).await,
    );
    for handle in [&redlock, &other] {
        let warm = handle.lock("warm").acquire().await.unwrap();
        warm.release().await.unwrap();
    }
    let alive = || Handle::current().metrics().num_alive_tasks();
    let before = alive();
    let stop = Arc::new(AtomicBool::new(false));
    let rivals: Vec<_> = (0..3)
        .map(|seed| tokio::spawn(rival(other.clone(), Arc::clone(&stop), seed)))
        .collect();
    let mut outcomes = Outcomes::default();
    let all = async {
        while !outcomes.are_enough() {
            let lanes: Vec<_> = (0..4)
                .map(|first| tokio::spawn(lane(redlock.clone(), first)))
                .collect();
            for lane in lanes {
                let more = lane.await.unwrap();
                outcomes.dropped += more.dropped;
                outcomes.late += more.late;
                outcomes.won += more.won;
            }
        }
    };
    let all = tokio::time::timeout(ms(120_000), all);
    all.await.expect("blocked by a key that was left");
    stop.store(true, Ordering::SeqCst);
    for rival in rivals {
        rival.await.unwrap();
    }
    fleet.assert_no_key("a", SOON);
    assert!(
        eventually(PROMPTLY, || alive() <= before),
        "{} tasks became {}",
        before,
        alive()
    );
}

/// A future is not polled while its requests are in flight, so counting polls misses these states.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_09_dropped_after_its_keys_were_set() {
    let network = Network::start(3);
    let redlock = connect_relayed_with(&network, Redlock::builder().attempt_timeout(SOON)).await;
    for is_granted in [false, true] {
        for lock in [
            redlock.lock("a"),
            redlock.lock("a").fenced(),
            redlock.lock_all(["a", "b"]),
        ] {
            network.answers(Rule::Hold);
            let mut acquiring = Box::pin(lock.try_acquire());
            tokio::select! {
                result = &mut acquiring => panic!("ended without a reply: {result:?}"),
                is_set = soon(|| network.holders("a").len() == 3) => assert!(is_set),
            }
            if is_granted {
                network.heal();
                // Its replies follow the grants.
                redlock.status("a").await.unwrap();
            }
            drop(acquiring);
            network.heal();
            assert_no_locks(&network, PROMPTLY);
        }
    }
}

/// Cancels attempts on a free and on a held resource, and checks that the next attempts get their
/// own replies. Returns how many acquisitions were cancelled.
async fn drops(redlock: Redlock, fleet: Arc<Fleet>, lane: u64) -> u32 {
    let mut rng = SeededRng(23 + lane);
    let own = format!("own{lane}");
    let mut dropped = 0;
    for round in 0..250 {
        let acquiring = redlock.lock(&own).acquire();
        let outcome = if rng.below(2) == 0 {
            drop_after(1 + rng.below(6), acquiring).await
        } else {
            let cancel_after = Duration::from_micros(rng.below(2_500));
            tokio::time::timeout(cancel_after, acquiring).await.ok()
        };
        dropped += u32::from(outcome.is_none());
        drop(outcome);
        let taken = drop_after(1 + rng.below(4), redlock.lock("taken").try_acquire()).await;
        if let Some(taken) = taken {
            assert_eq!(taken.unwrap_err().kind(), ErrorKind::Held, "round {round}");
        }
        let guard = redlock.lock(&own).try_acquire().await;
        assert!(
            guard.is_ok(),
            "round {round}: denied by its own earlier key: {guard:?}"
        );
        let guard = guard.unwrap();
        if round % 25 == 0 {
            let (fleet, key, token) = (Arc::clone(&fleet), own.clone(), guard.token().to_owned());
            let look = move || {
                let ours = |server: &quorumlock_masters::Server| {
                    server.get(&key).as_deref() == Some(token.as_bytes())
                };
                eventually(PROMPTLY, || {
                    fleet.iter().filter(|server| ours(server)).count() == 3
                })
            };
            let ours = tokio::task::spawn_blocking(look).await.unwrap();
            assert!(ours, "round {round}: granted by somebody else's answer");
        }
        let error = redlock.lock("taken").try_acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Held, "round {round}: {error}");
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
    dropped
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn case_23_a_thousand_drops_mix_up_no_answers() {
    let fleet = Arc::new(Fleet::start(3));
    let (redlock, holder) = (
        connect_with(fast_retries(&fleet)).await,
        connect_with(fast_retries(&fleet)).await,
    );
    let taken = holder.lock("taken").acquire().await.unwrap();
    let everywhere = || fleet.holders("taken").len() == 3;
    assert!(eventually(PROMPTLY, everywhere));
    let lanes: Vec<_> = (0..4)
        .map(|lane| tokio::spawn(drops(redlock.clone(), Arc::clone(&fleet), lane)))
        .collect();
    let mut dropped = 0;
    for lane in lanes {
        dropped += lane.await.unwrap();
    }
    assert!(dropped > 100, "only {dropped} were dropped on their way");
    assert!(taken.is_held());
    for server in fleet.iter() {
        assert_eq!(server.get("taken").unwrap(), taken.token().as_bytes());
    }
    release_with_retry(&taken).await;
    let gone = eventually(PROMPTLY, || fleet.total_keys() == 0);
    assert!(gone, "left: {:?}", fleet[0].keys());
}
