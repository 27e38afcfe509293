//! Periodic jobs on Redis masters that fail, or lose the record.

use super::{DAY, day, runs, two_clients};
use crate::fixture::{GENEROUS, default_timeouts, paused};
use crate::support::{await_admission, completes, ms, secs};
use quorumlock::{ErrorKind, Period, PeriodState, Redlock, RunError, blocking};
use quorumlock_masters::{Fault, FaultRule, Fleet, ScriptedMaster};
use std::io;
use std::pin::pin;
use std::time::{Duration, SystemTime};

/// The key that records the last period in which `job` ran.
const RECORD: &str = "quorumlock:done:job";

#[tokio::test]
async fn the_last_copy_of_a_record_is_honoured_and_spread() {
    let (fleet, one, _) = two_clients().await;
    assert!(runs(one.lock("job"), day(1)).await.unwrap());
    fleet.assert_key_on_all(RECORD, GENEROUS);
    for master in 0..2 {
        fleet[master].command(&["FLUSHALL"]).unwrap();
    }
    assert!(!runs(one.lock("job"), day(1)).await.unwrap());
    fleet.assert_key_on_all(RECORD, GENEROUS);
}

#[tokio::test]
async fn a_master_that_lost_data_is_a_witness_only_for_later_periods() {
    let (fleet, one, _) = two_clients().await;
    let guard = one.lock("job").acquire().await.unwrap();
    // One master was flushed on a live connection, and another restarted on day 5.
    fleet[0].command(&["FLUSHALL"]).unwrap();
    let marker = String::from_utf8(fleet[1].get("quorumlock:member").unwrap()).unwrap();
    let marker = marker.replace(" 0 ", &format!(" {} ", (DAY * 5).as_millis()));
    fleet[1]
        .command(&["SET", "quorumlock:member", &marker])
        .unwrap();
    assert_eq!(
        guard.begin_period(day(5)).await.unwrap(),
        PeriodState::Unknown
    );
    assert!(
        guard
            .begin_period(day(5).at_most_once())
            .await
            .unwrap_err()
            .is_unreachable()
    );
    assert!(fleet.holders(RECORD).is_empty());
    assert_eq!(guard.begin_period(day(6)).await.unwrap(), PeriodState::Due);
}

#[tokio::test]
async fn a_job_may_have_run_only_if_no_retry_can_find_enough_witnesses() {
    let fleet = Fleet::start(3);
    let redlock = crate::support::connect_all(fleet.urls()).await;
    let guard = redlock.lock("job").acquire().await.unwrap();
    let may_have_run = async || {
        let error = guard.begin_period(day(5).at_most_once()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
        error.may_have_run()
    };
    let lose_data_on_day_5 = |master: usize| {
        let marker = String::from_utf8(fleet[master].get("quorumlock:member").unwrap()).unwrap();
        let marker = marker.replace(" 0 ", &format!(" {} ", (DAY * 5).as_millis()));
        let set = ["SET", "quorumlock:member", &marker];
        fleet[master].command(&set).unwrap();
    };

    fleet[0].kill();
    lose_data_on_day_5(1);
    assert!(!may_have_run().await, "the first master may come back");

    lose_data_on_day_5(2);
    assert!(may_have_run().await);
}

#[tokio::test]
async fn an_unconfirmed_record_is_reported_with_the_output() {
    let (fleet, one, _) = two_clients().await;
    let work = async |_| {
        fleet[0].kill();
        fleet[1].kill();
        Ok::<_, RunError<u8>>(7)
    };
    let run = one
        .lock("job")
        .run_once(day(1), work)
        .await
        .unwrap()
        .unwrap();
    assert!(run.output == 7 && !run.may_repeat);
    assert!(
        run.record_error
            .unwrap()
            .to_string()
            .contains("may run again")
    );
}

#[tokio::test]
async fn a_client_that_pauses_during_the_check_does_not_start_the_job() {
    let fleet = Fleet::start(1);
    let (one, other) = (
        default_timeouts::connect_all(fleet.urls()).await,
        default_timeouts::connect_all(fleet.urls()).await,
    );
    let lock = one.lock("job").ttl(secs(1)).without_watchdog();
    let guard = lock.acquire().await.unwrap();
    // The check is sent, and its reply is taken only after another host has run the job.
    let mut check = pin!(guard.begin_period(day(1)));
    fleet[0].pause();
    assert!(tokio::time::timeout(ms(1), &mut check).await.is_err());
    fleet[0].resume();
    assert!(completes(runs(other.lock("job"), day(1))).await.unwrap());
    assert!(check.await.unwrap_err().is_lost());
}

#[tokio::test]
async fn a_hung_master_is_not_awaited_when_the_others_decide() {
    let fleet = Fleet::start(3);
    let patient = || {
        Redlock::builder()
            .masters(fleet.urls())
            .attempt_timeout(secs(20))
    };
    let connected = patient().connect().await.unwrap();
    await_admission(&connected).await;
    fleet[0].pause();
    let connecting = patient().connect().await.unwrap();
    for (name, redlock) in [("a", connected), ("b", connecting)] {
        for (period, expected) in [
            (day(1), true),
            (day(1), false),
            (day(2).at_most_once(), true),
        ] {
            let lock = redlock.lock(name).ttl(secs(60));
            assert_eq!(completes(runs(lock, period)).await.unwrap(), expected);
        }
    }
}

#[tokio::test]
async fn a_record_is_forgotten_on_every_master() {
    let (fleet, one, other) = two_clients().await;
    assert!(runs(one.lock("job"), day(1)).await.unwrap());
    fleet.assert_key_on_all(RECORD, GENEROUS);
    let forget = || other.lock("job").forget_period();
    assert_eq!(forget().await.unwrap(), Some(day(1).start()));
    assert!(fleet.holders(RECORD).is_empty());
    assert_eq!(forget().await.unwrap(), None);
}

#[tokio::test]
async fn a_record_is_forgotten_on_a_quorum_with_a_warning() {
    let (fleet, one, other) = two_clients().await;
    assert!(runs(one.lock("job"), day(1)).await.unwrap());
    fleet.assert_key_on_all(RECORD, GENEROUS);
    fleet[2].kill();

    let forgotten = other.lock("job").forget_period().await.unwrap();
    assert_eq!(forgotten, Some(day(1).start()));
    let notices = other.take_notices().join("\n");
    assert!(notices.contains("may keep its record"), "{notices}");

    assert!(runs(one.lock("job"), day(1)).await.unwrap());
    assert!(!runs(one.lock("job"), day(1)).await.unwrap());
}

/// Two masters grant the lock, but refuse first the read of the record, and then only its delete.
#[tokio::test]
async fn a_forget_that_fails_leaves_the_record() {
    for command in ["GET", "EVAL"] {
        let (server, refusing) = (Fleet::start(1), [(); 2].map(|()| ScriptedMaster::start()));
        let urls = [server[0].url(), refusing[0].url(), refusing[1].url()];
        let redlock = crate::support::connect_all(urls).await;

        server[0].command(&["SET", RECORD, "86400000"]).unwrap();
        for master in &refusing {
            let record = ["SET", RECORD, "86400000"];
            master.server().command(&record).unwrap();
            master.rule(FaultRule::on(command, Fault::error("ERR no")).containing(RECORD));
        }

        let error = redlock.lock("job").forget_period().await.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
        assert_eq!(
            error.to_string().contains("nothing was changed"),
            command == "GET"
        );
        assert!(!error.to_string().contains("repeat"), "{error}");
        assert_eq!(server[0].get(RECORD).unwrap(), b"86400000");
        assert!(refusing.iter().all(|master| master.exists(RECORD)));
    }
}

#[test]
fn blocking_work_with_its_own_error_type_is_recorded_only_if_it_succeeds() {
    let fleet = Fleet::start(1);
    let redlock = blocking::Redlock::connect(fleet.urls()).unwrap();
    let run = |result: Result<u8, &'static str>| {
        let run = redlock.lock("job").while_held_once(day(1), |_| result);
        Ok(run.unwrap()?.map(|run| run.output))
    };

    let results = [run(Err("disk full")), run(Ok(7)), run(Ok(8))];
    assert_eq!(results, [Err("disk full"), Ok(Some(7)), Ok(None)]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_job_that_loses_its_lock_names_it_and_stays_due() {
    let masters = paused().await;
    let work = async |_| {
        masters.steal("job").unwrap();
        std::future::pending::<io::Result<()>>().await
    };

    let lost = masters.lock("job").while_held_once(day(1), work).await;
    let error = lost.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost);
    assert!(error.to_string().contains("job"), "{error}");
    assert!(runs(masters.lock("job"), day(1)).await.unwrap());
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_thousand_tasks_run_a_job_once_and_none_runs_it_in_an_outage() {
    let masters = paused().await;
    let crowd = async |period| {
        let lock = masters.lock("job").wait(secs(20));
        let work = async |_| io::Result::Ok(());
        let tasks = (0..1_000).map(|_| lock.clone().while_held_once(period, work));
        tokio::task::JoinSet::from_iter(tasks).join_all().await
    };

    let results = crowd(day(1)).await.into_iter();
    let ran = results.filter_map(|result| result.unwrap().unwrap());
    assert_eq!(ran.count(), 1);

    (0..3).for_each(|master| masters.fail(master));
    for result in crowd(day(2)).await {
        let error = result.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
    }
}

#[test]
fn the_next_period_of_a_fixed_length_starts_at_its_next_multiple() {
    let at = |seconds| SystemTime::UNIX_EPOCH + secs(seconds);
    let hour = |seconds| Period::at(at(seconds), secs(3_600), secs(600)).unwrap();
    assert_eq!(hour(5_000).next_start(), at(7_800));
    assert_eq!(hour(7_790).next_start(), at(11_400), "an early start");
    assert_eq!(hour(0).next_start(), at(600), "the first period is cut off");

    let endless = Period::at(at(5_000), Duration::MAX, Duration::ZERO).unwrap();
    assert!(endless.next_start() > at(250_000_000_000));
    assert_eq!(endless, day(0), "only the start is recorded");
}
