//! Waits meet their deadline, report the conflict and put little load on the masters (cases 25,
//! 27).

use crate::fixture::{PROMPTLY, ROUNDING, assert_emptied, within};
use crate::support::connect_all;
use crate::support::{block_on, calls, ms};
use quorumlock::{Builder, ErrorKind, InMemory, Redlock};
use quorumlock_masters::{Fleet, Server, Stopwatch, eventually, pause};
use std::time::Duration;
use tokio::time::Instant;

const WAIT_LIMIT: Duration = ms(300);

/// Masters in virtual time, whose clients pause between attempts for far longer than the wait limit.
async fn slow_retries(builder: Builder) -> InMemory {
    let day = Duration::from_secs(86_400);
    builder.retry(day, day).in_memory_paused(3).await.unwrap()
}

/// Checks that a wait ends between its last try, 10 ms before the limit, and the limit.
async fn gives_up_in_time(redlock: &Redlock) -> quorumlock::Error {
    let (began, wait) = (Instant::now(), redlock.lock("a").wait(WAIT_LIMIT).acquire());
    let error = within(WAIT_LIMIT + ROUNDING, "the wait", wait).await;
    let took = began.elapsed();
    assert!(took + ms(10) >= WAIT_LIMIT, "back too early: {took:?}");
    error.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn case_25_wait_ends_at_its_deadline_and_names_the_conflict() {
    let masters = slow_retries(Redlock::builder()).await;
    let guard = masters.lock("a").acquire().await.unwrap();
    let redlock = masters.another().await.unwrap();
    let error = gives_up_in_time(&redlock).await;
    assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
    assert!(error.is_wait_timeout() && error.is_held() && !error.is_unreachable());
    assert!(error.denied() >= 2, "{error}");
    assert!(error.to_string().contains("timed out waiting"), "{error}");
    guard.release().await.unwrap();
    assert_emptied(&masters).await;
}

/// Silent and dead masters are reported differently from a held lock.
#[tokio::test(start_paused = true)]
async fn case_25_a_wait_for_masters_that_are_away() {
    let masters = slow_retries(Redlock::builder()).await;
    (1..3).for_each(|master| masters.fail(master));
    let error = gives_up_in_time(&masters).await;
    assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
    assert!(error.is_unreachable() && !error.is_held(), "{error}");
    assert_eq!(error.failed(), 2, "{error}");
    for master in 1..3 {
        masters.recover(master);
        masters.hang(master);
    }
    let error = gives_up_in_time(&masters).await;
    assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
    assert!(error.is_unreachable() && !error.is_held(), "{error}");
    (1..3).for_each(|master| masters.recover(master));
    assert_emptied(&masters).await;
}

/// The last try is made shortly before the deadline, and wins what became free meanwhile.
#[tokio::test(start_paused = true)]
async fn case_25_the_last_try_wins_what_became_free() {
    let masters = slow_retries(Redlock::builder().without_wake_ups()).await;
    let redlock = masters.another().await.unwrap();
    let guard = masters.lock("a").acquire().await.unwrap();
    let waiter = tokio::spawn(redlock.lock("a").wait(WAIT_LIMIT).acquire());
    tokio::time::sleep(WAIT_LIMIT.saturating_sub(ms(20))).await;
    drop(guard);
    drop(
        within(ms(20), "the last try", waiter)
            .await
            .unwrap()
            .unwrap(),
    );
    assert_emptied(&masters).await;
}

/// A cancelled wait leaves nothing running that could acquire the lock later.
#[test]
fn case_25_a_cancelled_wait_wins_nothing_later() {
    block_on(async {
        let fleet = Fleet::start(3);
        let holder = connect_all(fleet.urls()).await;
        let guard = holder.lock("a").acquire().await.unwrap();
        fleet.assert_key_on_all("a", PROMPTLY);
        let waiter = connect_all(fleet.urls()).await;
        let cancelled = tokio::time::timeout(ms(100), waiter.lock("a").acquire()).await;
        assert!(cancelled.is_err());
        guard.release().await.unwrap();
        fleet.assert_no_key("a", PROMPTLY);
        let watch = Stopwatch::start();
        while watch.elapsed() < ms(700) {
            assert!(fleet.holders("a").is_empty(), "the cancelled wait went on");
            pause(ms(5));
        }
    });
}

/// Only the head of the local queue makes attempts, and once it is subscribed on a quorum its
/// pauses grow to five seconds. Apart from its SETs, it only reads the holder's TTL.
#[test]
fn case_27_fifty_waiters_of_one_process_try_as_often_as_one() {
    block_on(async {
        const WAITERS: u64 = 50;
        const SECONDS: u64 = 5;
        let fleet = Fleet::start(3);
        let holder = connect_all(fleet.urls()).await;
        let guard = holder.lock("a").acquire().await.unwrap();
        fleet.assert_key_on_all("a", PROMPTLY);
        let redlock = connect_all(fleet.urls()).await;
        let setup_scripts = Vec::from_iter(fleet.iter().map(|server| calls(server, "eval")));
        let began = Instant::now();
        let waiters: Vec<_> = (0..WAITERS)
            .map(|_| tokio::spawn(redlock.lock("a").acquire()))
            .collect();
        tokio::time::sleep(Duration::from_secs(SECONDS)).await;
        for (server, setup_scripts) in fleet.iter().zip(setup_scripts) {
            let sets = calls(server, "set");
            assert!(sets < 40, "{sets} tries");
            assert!(sets > 2, "nobody waits: {sets} tries");
            // At most one rollback per attempt, plus a renewal of the place in the queue each second.
            let scripts = calls(server, "eval") - setup_scripts;
            assert!(
                scripts <= sets + began.elapsed().as_secs(),
                "{scripts} scripts for {sets} tries"
            );
            let ttl_reads = calls(server, "pttl");
            assert!(ttl_reads <= 4, "{ttl_reads} reads of the holder's TTL");
        }
        guard.release().await.unwrap();
        // Only a quorum is certain: a master whose delete is late denies the next holder.
        let next = || fleet.holders("a").len() >= 2;
        assert!(eventually(PROMPTLY, next), "nobody took what became free");
        for waiter in &waiters {
            waiter.abort();
        }
        for waiter in waiters {
            drop(waiter.await);
        }
        fleet.assert_no_key("a", PROMPTLY);
    });
}

/// Each of fifty handles tries once in a few seconds. A try is five commands: `SUBSCRIBE`, `SET`, the
/// readings of the marker and the policy, and `UNSUBSCRIBE`.
#[test]
#[ignore = "slow"]
fn case_27_fifty_waiting_clients_have_a_bounded_command_rate() {
    block_on(async {
        const SECONDS: u64 = 8;
        let fleet = Fleet::start(3);
        // A late master is also sent a rollback for every attempt, which is not the cost of waiting.
        let prompt = &fleet[..2];
        let holder = connect_all(fleet.urls()).await;
        let guard = holder.lock("a").acquire().await.unwrap();
        fleet.assert_key_on_all("a", PROMPTLY);
        let mut clients = Vec::new();
        for _ in 0..50 {
            clients.push(connect_all(fleet.urls()).await);
        }
        let waiters: Vec<_> = clients
            .iter()
            .map(|client| tokio::spawn(client.lock("a").acquire()))
            .collect();
        tokio::time::sleep(Duration::from_secs(6)).await;
        // A renewal is an EVAL that runs TIME, GET, SETRANGE and PEXPIRE.
        let renewals = |server| calls(server, "time");
        let watch = Stopwatch::start();
        let before: Vec<_> = prompt
            .iter()
            .map(|server| (renewals(server), all_calls(server), calls(server, "set")))
            .collect();
        tokio::time::sleep(Duration::from_secs(SECONDS)).await;
        for (server, before) in prompt.iter().zip(before) {
            let (commands, renewed) = (all_calls(server) - before.1, renewals(server) - before.0);
            assert!(
                u128::from(renewed) <= 50 * (watch.elapsed().as_millis() / 900 + 2),
                "{renewed} renewals"
            );
            let tries = calls(server, "set") - before.2;
            let elapsed = watch.elapsed().as_secs();
            assert!(tries < 25 * elapsed, "{tries} tries in {elapsed} s");

            // The rest are the holder's checks, and each handle's polls and reads of the holder's TTL.
            assert!(
                commands < 5 * (tries + renewed) + 25 * elapsed,
                "{commands} with {tries} tries and {renewed} renewals in {elapsed} s"
            );
            assert!(commands > 2 * SECONDS, "nobody waits: {commands}");
        }
        let watch = Stopwatch::start();
        guard.release().await.unwrap();
        // Only a quorum is certain: a master whose delete is late denies the next holder.
        let next = || fleet.holders("a").len() >= 2;
        assert!(eventually(PROMPTLY, next), "{:?}", watch.elapsed());
        for waiter in &waiters {
            waiter.abort();
        }
        for waiter in waiters {
            drop(waiter.await);
        }
        fleet.assert_no_key("a", PROMPTLY);
    });
}

/// How many commands a server has carried out, those of scripts included.
fn all_calls(server: &Server) -> u64 {
    let info = server.command(&["INFO", "commandstats"]).unwrap().text();
    let calls = info.lines().filter_map(|line| {
        let (_, rest) = line.split_once(":calls=")?;
        rest.split(',').next()?.parse::<u64>().ok()
    });
    calls.sum()
}
