//! At-most-once jobs on masters that evict keys.

use super::evicted::{ALLKEYS, VOLATILE, turn_over, with_policy};
use super::{SHORT_MAX_TTL, client, command, settings};
use crate::fixture::GENEROUS;
use quorumlock::{Error, Job, Period, Redlock, Restarts};
use std::assert_matches;
use std::time::{Duration, SystemTime};

const RECORD: &str = "quorumlock:done:job";
const DAY: Duration = Duration::from_secs(86_400);

fn day(number: u32) -> Period {
    Period::at(SystemTime::UNIX_EPOCH + DAY * number, DAY, Duration::ZERO).unwrap()
}

/// Whether the job is due, and so is recorded now.
async fn runs(redlock: &Redlock, name: &str, period: Period) -> Result<bool, Error> {
    let lock = redlock.lock(name).wait(GENEROUS);
    let Job::Due { guard, .. } = lock.acquire_if_due(period.at_most_once()).await? else {
        return Ok(false);
    };
    guard.release().await.unwrap();
    Ok(true)
}

async fn assert_refused(redlock: &Redlock, period: Period) {
    let error = runs(redlock, "job", period).await.unwrap_err().to_string();
    for words in ["evicted keys under an allkeys policy", "quorumlock forget"] {
        assert!(error.contains(words), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_whose_record_was_evicted_runs_again_only_once_it_is_forgotten() {
    for (policy, count) in [(ALLKEYS[0], 1), (ALLKEYS[1], 3), (ALLKEYS[2], 1)] {
        let fleet = with_policy(count, policy);
        let running = client(&fleet).await;
        assert!(runs(&running, "job", day(5)).await.unwrap(), "{policy}");
        fleet.assert_key_on_all(RECORD, GENEROUS);

        for _ in 0..2 {
            fleet.iter().for_each(turn_over);
            assert_refused(&client(&fleet).await, day(5)).await;
            assert_refused(&running, day(5)).await;

            // A placeholder is no period, and a new client's `forget` replaces it.
            let status = running.status("job").await.unwrap();
            assert_eq!(status.last_period().unwrap(), None);
            let lock = client(&fleet).await.lock("job").wait(GENEROUS);
            assert_eq!(lock.forget_period().await.unwrap(), None);

            assert!(runs(&running, "job", day(5)).await.unwrap(), "{policy}");
            assert!(!runs(&running, "job", day(5)).await.unwrap(), "{policy}");
            fleet.assert_key_on_all(RECORD, GENEROUS);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_runs_in_the_periods_after_its_refusal() {
    let fleet = with_policy(1, ALLKEYS[0]);
    let redlock = client(&fleet).await;
    turn_over(&fleet[0]);

    let server_time = || {
        let script = "local t = redis.call('TIME') return t[1]*1000+math.floor(t[2]/1000)";
        let time = fleet[0].command(&["EVAL", script, "0"]).unwrap();
        time.as_int().unwrap()
    };
    let before = server_time();
    assert_refused(&redlock, day(5)).await;
    let placeholder = command(&fleet[0], &format!("GET {RECORD}")).text();
    assert!((before..=server_time()).contains(&-placeholder.parse::<i64>().unwrap()));

    // As if that had been on day 5.
    command(
        &fleet[0],
        &format!("SET {RECORD} -{}", (DAY * 5).as_millis()),
    );
    assert_refused(&redlock, day(5)).await;
    for later in [6, 7] {
        assert!(runs(&redlock, "job", day(later)).await.unwrap());
        assert!(!runs(&redlock, "job", day(later)).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_eviction_counts_without_restart_detection_and_only_warns_other_jobs() {
    let fleet = with_policy(1, ALLKEYS[0]);
    drop(client(&fleet).await);
    turn_over(&fleet[0]);

    let builder = settings(fleet.urls(), SHORT_MAX_TTL).restarts(Restarts::Off);
    let redlock = builder.connect().await.unwrap();
    assert_refused(&redlock, day(5)).await;

    let job = redlock.lock("job").wait(GENEROUS).acquire_if_due(day(5));
    assert_matches!(
        job.await.unwrap(),
        Job::Due {
            may_repeat: true,
            ..
        }
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_run_as_usual_where_no_record_can_have_been_evicted() {
    for policy in VOLATILE.into_iter().chain(ALLKEYS) {
        let fleet = with_policy(1, policy);
        assert!(runs(&client(&fleet).await, "job", day(5)).await.unwrap());
        if VOLATILE.contains(&policy) {
            turn_over(&fleet[0]);
        }

        let redlock = client(&fleet).await;
        assert!(!runs(&redlock, "job", day(5)).await.unwrap(), "{policy}");
        assert!(runs(&redlock, "new", day(5)).await.unwrap(), "{policy}");
    }
}

/// The record was on masters 0 and 1. One evicts it and the other restarts, so no copy has it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_makes_no_witness_from_a_master_that_has_evicted() {
    let fleet = with_policy(3, ALLKEYS[0]);
    assert!(runs(&client(&fleet).await, "job", day(5)).await.unwrap());
    fleet.assert_key_on_all(RECORD, GENEROUS);
    command(&fleet[2], &format!("DEL {RECORD}"));
    turn_over(&fleet[0]);
    fleet[1].restart();

    let redlock = client(&fleet).await;
    redlock.repair_masters().await.unwrap();
    assert_refused(&redlock, day(5)).await;
}

/// Upstash answers `INFO` like this.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evictions_count_on_a_service_without_a_run_id() {
    let master = quorumlock_masters::ScriptedMaster::start();
    master.remove_info("run_id");
    master.set_info("redis_mode", "standalone\r\nupstash_version:1.15.0");
    master.set_info("maxmemory", "268435456");
    master.set_info("maxmemory_policy", "optimistic-volatile");
    let redlock = settings([master.url()], SHORT_MAX_TTL)
        .connect()
        .await
        .unwrap();
    assert!(runs(&redlock, "job", day(5)).await.unwrap());
    let first = super::next_token(&redlock, "a").await;

    command(master.server(), &format!("DEL {RECORD} quorumlock:fence:a"));
    master.set_info("evicted_keys", "2");
    assert!(super::next_token(&redlock, "a").await > first);
    assert_refused(&redlock, day(5)).await;
}
