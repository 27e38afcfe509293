//! Ties and silent majorities are settled, at once or at the per-master timeout (case 22).

use crate::fixture::{PROMPTLY, ROUNDING, SOON, connect_all_with, steal_in_memory, stored};
use crate::support::{await_admission, block_on, ms, patient};
use quorumlock::{Builder, ErrorKind, Redlock};
use quorumlock_masters::{Fleet, Stopwatch};
use std::time::Duration;
use tokio::time::Instant;

const TTL: Duration = ms(20_000);
/// The per-master timeout that follows from the TTL.
const TIMEOUT: Duration = ms(1_000);

/// A single try in virtual time, with `taken` masters held by another client and `silent` ones hung.
async fn one_try(
    builder: Builder,
    count: usize,
    taken: usize,
    silent: usize,
) -> (ErrorKind, Duration) {
    let masters = builder.in_memory_paused(count).await.unwrap();
    steal_in_memory(&masters, taken, "a");
    (taken..taken + silent).for_each(|master| masters.hang(master));
    let began = Instant::now();
    let error = masters.lock("a").ttl(TTL).try_acquire().await.unwrap_err();
    let took = began.elapsed();
    assert_eq!(error.denied(), taken, "{error}");
    (taken..taken + silent).for_each(|master| masters.recover(master));
    tokio::time::sleep(PROMPTLY).await;
    for master in 0..count {
        let expected = (master < taken).then_some("thief");
        assert_eq!(stored(&masters, master, "a").as_deref(), expected);
    }
    (error.kind(), took)
}

/// A single try on real servers, of which `taken` are held by another client.
async fn try_with(builder: Builder, masters: usize, taken: usize) -> (ErrorKind, Duration) {
    let fleet = Fleet::start(masters);
    let redlock = builder.masters(fleet.urls()).connect().await.unwrap();
    await_admission(&redlock).await;
    for server in &fleet[..taken] {
        let set = server.command(&["SET", "a", "other", "PX", "30000"]);
        set.unwrap();
    }
    let watch = Stopwatch::start();
    let error = redlock.lock("a").ttl(TTL).try_acquire().await.unwrap_err();
    let took = watch.elapsed();
    assert_eq!(error.denied(), taken, "{error}");
    let others: Vec<_> = (0..taken).collect();
    let rolled_back = quorumlock_masters::eventually(PROMPTLY, || fleet.holders("a") == others);
    assert!(rolled_back, "on {:?}", fleet.holders("a"));
    for server in &fleet[..taken] {
        assert_eq!(server.get("a").unwrap(), b"other");
    }
    (error.kind(), took)
}

#[test]
fn case_22_a_tie_is_refused_at_once() {
    block_on(async {
        for (masters, taken) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
            // The pauses between retries grow with the round trip, so the timeout must dwarf it.
            let timeout = TTL / 2;
            let builder = Redlock::builder().attempt_timeout(timeout);
            let (kind, took) = try_with(builder, masters, taken).await;
            assert_eq!(kind, ErrorKind::Held, "{taken} of {masters}");
            assert!(took < timeout, "{taken} of {masters} taken: {took:?}");
        }
    });
}

#[tokio::test(start_paused = true)]
async fn case_22_a_silent_majority_is_an_answer_at_the_timeout() {
    let stated = Redlock::builder().attempt_timeout(ms(60));
    for (builder, timeout) in [(Redlock::builder(), TIMEOUT), (stated, ms(60))] {
        for (masters, silent) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
            let (kind, took) = one_try(builder.clone(), masters, 0, silent).await;
            assert_eq!(kind, ErrorKind::Unreachable, "{silent} of {masters}");
            assert!(
                took.abs_diff(timeout) <= ROUNDING,
                "{silent} of {masters} silent: {took:?}"
            );
        }
    }
}

/// Neither the held nor the silent masters alone rule out a quorum, so the attempt ends at its
/// timeout at the latest. Two reads of the keys then tell a holder from a split vote.
#[tokio::test(start_paused = true)]
async fn case_22_taken_and_silent_masters_together() {
    for (masters, taken) in [(3, 1), (4, 1), (5, 2)] {
        let (_, took) = one_try(Redlock::builder(), masters, taken, 1).await;
        assert!(took <= TIMEOUT + ROUNDING, "{took:?}");
    }
}

/// With half of the keys stolen no quorum is possible, so the extension and the release both end
/// before the timeout.
#[test]
fn case_22_a_tie_while_holding() {
    block_on(async {
        for masters in [2, 4] {
            let fleet = Fleet::start(masters);
            let redlock = connect_all_with(patient().masters(fleet.urls())).await;
            let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
            let everywhere = || fleet.holders("a").len() == masters;
            assert!(quorumlock_masters::eventually(PROMPTLY, everywhere));
            for server in &fleet[..masters / 2] {
                let set = server.command(&["SET", "a", "other", "PX", "30000"]);
                set.unwrap();
            }
            let watch = Stopwatch::start();
            let error = guard.extend(TTL).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
            guard.release().await.unwrap();
            assert!(watch.elapsed() < SOON, "{:?}", watch.elapsed());
            let ours_is_gone = || fleet.holders("a").len() == masters / 2;
            assert!(quorumlock_masters::eventually(PROMPTLY, ours_is_gone));
            assert_eq!(fleet[0].get("a").unwrap(), b"other");
        }
    });
}
