//! What periodic jobs do alike on Redis and on PostgreSQL. Each case gets two clients.

use super::{DAY, bad_input, day, runs};
use crate::support::{ms, secs};
use quorumlock::any::Locks;
use quorumlock::{BadInput, Job, Period, PeriodState};
use std::assert_matches;
use std::error::Error;
use std::io;

macro_rules! on_both_backends {
    ($($(#[$attribute:meta])* $case:ident),* $(,)?) => {
        mod redis {
            $($(#[$attribute])*
            #[tokio::test]
            async fn $case() {
                let (_fleet, one, other) = crate::kinds::two_clients().await;
                super::$case(one.into(), other.into()).await;
            })*
        }

        #[cfg(feature = "postgres")]
        mod postgres {
            $($(#[$attribute])*
            #[tokio::test]
            #[ignore = "needs postgres"]
            async fn $case() {
                let database = quorumlock_masters::Postgres::shared().database();
                let connect = async || super::Locks::connect([database.url()]).await.unwrap();
                super::$case(connect().await, connect().await).await;
            })*
        }
    };
}

on_both_backends![
    a_failed_job_runs_again_unless_it_is_at_most_once,
    work_with_its_own_error_type_is_recorded_only_if_it_succeeds,
    hosts_on_both_sides_of_a_boundary_run_once,
    a_record_only_grows,
    a_host_with_a_wrong_date_records_nothing,
    a_recorded_period_is_done_even_if_the_lock_is_held,
    a_record_is_forgotten_only_under_the_lock,
    a_guard_begins_and_completes_its_period,
    a_read_lock_has_no_period,
    #[cfg(feature = "calendar")]
    hosts_whose_zone_rules_differ_run_a_job_once_per_day,
];

async fn a_failed_job_runs_again_unless_it_is_at_most_once(one: Locks, other: Locks) {
    for (period, again) in [(day(1), true), (day(2).at_most_once(), false)] {
        let failed = one.lock("job").run_once(period, async |_| {
            Err::<(), Box<dyn Error>>("disk full".into())
        });
        assert_eq!(failed.await.unwrap_err().to_string(), "disk full");
        assert_eq!(runs(other.lock("job"), period).await.unwrap(), again);
        assert!(!runs(one.lock("job"), period).await.unwrap());
    }
}

async fn work_with_its_own_error_type_is_recorded_only_if_it_succeeds(one: Locks, other: Locks) {
    let fail = async |_| Err::<u8, _>(io::Error::other("disk full"));
    let failed = one.lock("job").while_held_once(day(1), fail).await;
    assert_eq!(failed.unwrap().unwrap_err().to_string(), "disk full");

    let mut outputs = Vec::new();
    for _ in 0..2 {
        let lock = other.lock("job");
        let run = lock.while_held_once(day(1), async |_| io::Result::Ok(7));
        outputs.push(run.await.unwrap().unwrap().map(|run| run.output));
    }
    assert_eq!(outputs, [Some(7), None]);
}

async fn hosts_on_both_sides_of_a_boundary_run_once(one: Locks, _other: Locks) {
    let boundary = day(9).start();
    for (clock, expected) in [
        (boundary - secs(5), true),
        (boundary, false),
        (boundary + secs(600), false),
    ] {
        let period = Period::at(clock, DAY, secs(0)).unwrap();
        assert_eq!(runs(one.lock("job"), period).await.unwrap(), expected);
    }
}

async fn a_record_only_grows(one: Locks, other: Locks) {
    let millisecond = |number| Period::at(day(20_000).start() + ms(number), ms(1), ms(0)).unwrap();
    for (number, expected) in [(998, true), (997, false), (998, false), (999, true)] {
        let ran = runs(one.lock("job"), millisecond(number)).await;
        assert_eq!(ran.unwrap(), expected, "{number}");
    }

    let late = other.lock("job").acquire().await.unwrap();
    late.complete_period(day(1)).await.unwrap();
    drop(late);
    let recorded = one.lock("job").forget_period().await.unwrap();
    assert_eq!(recorded, Some(millisecond(999).start()));
}

async fn a_host_with_a_wrong_date_records_nothing(one: Locks, other: Locks) {
    let guard = one.lock("job").acquire().await.unwrap();
    for refused in [
        guard.begin_period(day(99_000)).await.map(drop),
        guard
            .begin_period(day(99_000).at_most_once())
            .await
            .map(drop),
        guard.complete_period(day(99_000)).await,
    ] {
        let error = refused.unwrap_err();
        assert!(error.is_bad_configuration(), "{error}");
        assert!(error.to_string().contains("clock is ahead"), "{error}");
    }
    drop(guard);
    assert_eq!(other.lock("job").forget_period().await.unwrap(), None);

    // A minute of skew is harmless.
    let soon = Period::at(
        Period::current(ms(1), ms(0)).unwrap().start() + secs(60),
        ms(1),
        ms(0),
    );
    assert!(runs(other.lock("job"), soon.unwrap()).await.unwrap());
}

async fn a_recorded_period_is_done_even_if_the_lock_is_held(one: Locks, other: Locks) {
    let running = one.lock("job").acquire().await.unwrap();
    let first = other.lock("job").wait(ms(0)).acquire_if_due(day(1)).await;
    assert!(first.unwrap_err().is_held());
    running.complete_period(day(1)).await.unwrap();

    for wait in [ms(0), ms(300)] {
        let check = |period| other.lock("job").wait(wait).acquire_if_due(period);
        let done = check(day(1)).await.unwrap();
        assert_matches!(done, Job::Done { released: None, .. });
        assert!(check(day(2)).await.unwrap_err().is_held());
    }
}

async fn a_record_is_forgotten_only_under_the_lock(one: Locks, other: Locks) {
    for name in ["job", "neighbour"] {
        assert!(runs(one.lock(name), day(1)).await.unwrap());
    }

    let running = one.lock("job").acquire().await.unwrap();
    let refused = other.lock("job").wait(ms(0)).forget_period().await;
    assert!(refused.unwrap_err().is_held());
    drop(running);

    let forget = || other.lock("job").forget_period();
    assert_eq!(forget().await.unwrap(), Some(day(1).start()));
    assert_eq!(forget().await.unwrap(), None);
    assert!(runs(one.lock("job"), day(1)).await.unwrap());
    assert!(!runs(one.lock("neighbour"), day(1)).await.unwrap());
}

async fn a_guard_begins_and_completes_its_period(one: Locks, _other: Locks) {
    use PeriodState::{Done, Due};
    let guard = one.lock("job").fenced().acquire().await.unwrap();
    let begin = async |period| guard.begin_period(period).await.unwrap();

    assert_eq!([begin(day(1)).await, begin(day(1)).await], [Due, Due]);
    guard.complete_period(day(1)).await.unwrap();
    assert_eq!(begin(day(1)).await, Done);

    let once = day(2).at_most_once();
    assert_eq!([begin(once).await, begin(once).await], [Due, Done]);

    guard.release().await.unwrap();
    assert!(guard.begin_period(day(3)).await.unwrap_err().is_lost());
    guard.complete_period(once).await.unwrap();
}

async fn a_read_lock_has_no_period(one: Locks, _other: Locks) {
    let read = || one.lock("job").shared();
    let guard = read().acquire().await.unwrap();
    for input in [
        bad_input(read().acquire_if_due(day(1)).await),
        bad_input(read().forget_period().await),
        bad_input(guard.begin_period(day(1)).await),
        bad_input(guard.complete_period(day(1)).await),
    ] {
        assert_matches!(input, BadInput::Incompatible { .. }, "{input}");
    }
}

#[cfg(feature = "calendar")]
async fn hosts_whose_zone_rules_differ_run_a_job_once_per_day(one: Locks, other: Locks) {
    for at_most_once in [false, true] {
        for (number, zones) in [
            (19_732, ["Denver", "Vancouver"]),
            (19_733, ["Vancouver", "Denver"]),
            (19_734, ["Denver", "Vancouver"]),
        ] {
            let noon = day(number).start() + DAY / 2;
            for (host, zone, expected) in [(&one, zones[0], true), (&other, zones[1], false)] {
                let schedule = quorumlock::Schedule::daily().time_zone(format!("America/{zone}"));
                let period = schedule.at(noon).unwrap();
                let period = [period, period.at_most_once()][usize::from(at_most_once)];
                let ran = runs(host.lock(at_most_once.to_string()), period).await;
                assert_eq!(ran.unwrap(), expected, "{zone}, day {number}");
            }
        }
    }
}
