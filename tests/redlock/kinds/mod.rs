//! Shared locks, semaphores and periodic jobs. The command's tests run them across processes.

#[cfg(feature = "calendar")]
mod boundary;
#[cfg(all(feature = "calendar", feature = "testing"))]
mod calendar;
mod hot;
mod period;
mod period_backends;
mod permits;
mod shared;
mod stampede;
mod status;

use crate::fixture::default_timeouts;
use crate::support::{calls, completes, connect_all, secs};
use quorumlock::{BadInput, Error, Guard, Job, Lock, Period, Redlock, RunError, any, blocking};
use quorumlock_masters::Fleet;
use std::assert_matches;
use std::error::Error as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

const DAY: Duration = secs(86_400);

async fn two_clients() -> (Fleet, Redlock, Redlock) {
    let fleet = Fleet::start(3);
    let (one, other) = (
        default_timeouts::connect_all(fleet.urls()).await,
        default_timeouts::connect_all(fleet.urls()).await,
    );
    (fleet, one, other)
}

/// Starts to wait for a lock, and returns once the request has been refused.
async fn waiting(lock: Lock) -> JoinHandle<Guard> {
    let refused = Arc::new(Notify::new());
    let signal = Arc::clone(&refused);
    let lock = lock.on_refusal(move |_| signal.notify_one());
    let task = tokio::spawn(async { lock.acquire().await.unwrap() });
    completes(refused.notified()).await;
    task
}

/// The day with this number since 1970. `day(99_000)` is centuries ahead.
fn day(number: u32) -> Period {
    Period::at(SystemTime::UNIX_EPOCH + DAY * number, DAY, Duration::ZERO).unwrap()
}

/// Returns whether the job ran.
async fn runs(lock: impl Into<any::Lock>, period: Period) -> Result<bool, Error> {
    let run = lock
        .into()
        .run_once(period, async |_| Ok::<_, RunError<()>>(()))
        .await;
    run.map(|run| run.is_some())
        .map_err(|error| error.not_acquired().unwrap().clone())
}

fn bad_input<T: std::fmt::Debug>(result: Result<T, Error>) -> BadInput {
    result
        .unwrap_err()
        .source()
        .unwrap()
        .downcast_ref::<BadInput>()
        .unwrap()
        .clone()
}

async fn readers_exclude_a_writer(locks: &any::Locks) {
    let read = || locks.lock("doc").shared().try_acquire();
    let readers = tokio::try_join!(read(), read()).unwrap();
    assert!(locks.lock("doc").try_acquire().await.unwrap_err().is_held());
    drop(readers);
    let _writer = completes(locks.lock("doc").acquire()).await.unwrap();
    assert!(read().await.unwrap_err().is_held());
}

async fn every_kind_works(locks: any::Locks) {
    readers_exclude_a_writer(&locks).await;
    let permit = || locks.lock("gpu").permits(2).try_acquire();
    let (one, two) = tokio::try_join!(permit(), permit()).unwrap();
    assert_eq!(one.slot().unwrap() + two.slot().unwrap(), 1);
    assert!(permit().await.unwrap_err().is_held());
    for (number, expected) in [(5, true), (5, false), (4, false), (6, true)] {
        assert_eq!(
            runs(locks.lock("job"), day(number)).await.unwrap(),
            expected
        );
    }
    let forgotten = locks.lock("job").forget_period().await.unwrap();
    assert_eq!(forgotten, Some(day(6).start()));
    assert!(runs(locks.lock("job"), day(6)).await.unwrap());
}

#[tokio::test]
async fn every_kind_works_on_every_server() {
    for flavour in crate::support::flavours() {
        let fleet = Fleet::with(1, |_| {
            quorumlock_masters::Server::builder().flavour(flavour.clone())
        })
        .unwrap();
        every_kind_works(connect_all(fleet.urls()).await.into()).await;
    }
}

#[tokio::test]
async fn every_kind_works_in_memory() {
    let masters = Redlock::in_memory(3).await.unwrap();
    every_kind_works(masters.handle().into()).await;
    assert!(runs(masters.lock("job"), day(99_000)).await.unwrap());
    for lock in [masters.lock("a").shared(), masters.lock("b").permits(9)] {
        let guard = lock.acquire().await.unwrap();
        masters.lose(&guard).await.unwrap();
        assert!(!guard.is_held());
    }
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_shares_locks_and_refuses_the_other_kinds_by_name() {
    let database = quorumlock_masters::Postgres::shared().database();
    let locks = any::Locks::connect([database.url().to_owned()])
        .await
        .unwrap();
    readers_exclude_a_writer(&locks).await;
    let refused = |one| BadInput::Incompatible {
        one,
        other: "PostgreSQL",
    };
    assert_eq!(
        bad_input(locks.lock("a").permits(2).acquire().await),
        refused("a semaphore")
    );
}

#[test]
fn every_kind_works_without_a_runtime() {
    let fleet = Fleet::start(1);
    let redlock = blocking::Redlock::connect(fleet.urls()).unwrap();
    let _readers = [(); 2].map(|()| redlock.lock("doc").shared().acquire().unwrap());
    assert!(redlock.lock("doc").try_acquire().unwrap_err().is_held());
    let permits = [(); 2].map(|()| redlock.lock("gpu").permits(2).acquire().unwrap());
    assert_ne!(permits[0].slot(), permits[1].slot());
    let run = || {
        redlock
            .lock("job")
            .run_once(day(1), |_| Ok::<_, RunError<u8>>(7))
            .unwrap()
    };
    assert_eq!([run(), run()].map(|run| Some(run?.output)), [Some(7), None]);
    assert_eq!(
        redlock.lock("job").forget_period().unwrap(),
        Some(day(1).start())
    );
    assert_matches!(
        redlock.lock("job").acquire_if_due(day(1)).unwrap(),
        Job::Due { .. }
    );
}

#[tokio::test]
async fn bad_input_is_refused_before_anything_is_sent() {
    let fleet = Fleet::start(1);
    let redlock = connect_all(fleet.urls()).await;
    let sent = || calls(&fleet[0], "set") + calls(&fleet[0], "eval");
    let before = sent();
    let (one, set, nested) = (
        || redlock.lock("a"),
        || redlock.lock_all(["a", "b"]),
        || redlock.owner().lock("a"),
    );
    for permits in [0, 257, usize::MAX] {
        assert_eq!(
            bad_input(one().permits(permits).acquire().await),
            BadInput::PermitsOutOfRange { permits }
        );
    }
    assert_eq!(
        bad_input(one().shared().fenced().acquire().await),
        BadInput::SharedFence
    );
    for lock in [
        one().shared().permits(2),
        one().shared().label("x"),
        set().shared(),
        set().permits(2),
        nested().permits(2),
    ] {
        assert_matches!(
            bad_input(lock.acquire().await),
            BadInput::Incompatible { .. }
        );
    }
    for lock in [one().shared(), one().permits(2), set(), nested()] {
        assert_matches!(
            bad_input(runs(lock, day(1)).await),
            BadInput::Incompatible { .. }
        );
    }
    assert_eq!(
        bad_input(Period::current(secs(0), secs(0))),
        BadInput::PeriodTooShort
    );
    assert_matches!(
        bad_input(Period::current(DAY, DAY)),
        BadInput::OffsetBeyondPeriod { .. }
    );
    assert_eq!(sent(), before);
}

#[tokio::test]
async fn an_uncontended_permit_or_read_lock_is_one_command_beside_the_check() {
    let fleet = Fleet::start(1);
    let redlock = connect_all(fleet.urls()).await;
    let mut guards = Vec::new();
    for lock in [redlock.lock("gpu").permits(2), redlock.lock("doc").shared()] {
        for _ in 0..2 {
            let monitor = fleet[0].monitor().unwrap();
            guards.push(lock.clone().acquire().await.unwrap());
            let mut lines = monitor.stop();
            lines.retain(|line| !line.contains(" lua] "));
            lines.retain(|line| !line.ends_with(r#""GET" "quorumlock:member""#));
            lines.retain(|line| !line.ends_with(r#""INFO" "memory""#));
            let is_first = guards.len() == 1;
            lines
                .retain(|line| !(is_first && line.ends_with(r#""SUBSCRIBE" "quorumlock:roll:0""#)));
            assert_eq!(lines.len(), 1, "{lines:?}");
        }
    }
}

/// Keeps three tasks taking `busy` without a pause, while `other` must get five turns.
async fn gets_turns(busy: Lock, other: Lock) {
    let (grants, mut granted) = tokio::sync::watch::channel(());
    let mut tasks = tokio::task::JoinSet::new();
    for hold in [11, 17, 23] {
        let (busy, grants) = (busy.clone(), grants.clone());
        tasks.spawn(async move {
            loop {
                let _guard = busy.clone().acquire().await.unwrap();
                grants.send_replace(());
                tokio::time::sleep(Duration::from_millis(hold)).await;
            }
        });
    }
    for _ in 0..5 {
        for _ in 0..4 {
            completes(granted.changed()).await.unwrap();
        }
        drop(completes(other.clone().acquire()).await.unwrap());
    }
}

#[tokio::test]
async fn no_kind_starves_behind_a_busy_process() {
    let (_fleet, one, other) = two_clients().await;
    gets_turns(one.lock("a").shared(), other.lock("a")).await;
    gets_turns(one.lock("b").shared(), one.lock("b")).await;
    gets_turns(one.lock("c"), other.lock("c").shared()).await;
    gets_turns(one.lock("d").permits(2), other.lock("d").permits(2)).await;
}
