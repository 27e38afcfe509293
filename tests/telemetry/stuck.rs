//! What an operator sees while a holder's work hangs, and of elections and periodic jobs.

use crate::subscriber::LoggedEvent;
use crate::support::{PATIENCE, completes, connect_all, eventually, passed_in_subprocess_with};
use crate::{Watch, connect, flush_events, ms, secs, watch};
use quorumlock::Period;
use quorumlock::any::Locks;
use quorumlock_masters::Fleet;
use std::assert_matches;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::Level;

/// Tells a copy of the test binary on which masters to play the holder.
const HOLDER: &str = "QUORUMLOCK_TEST_HUNG_HOLDER";

fn seconds(watch: &Watch, kind: &str, state: &str) -> f64 {
    let labels = format!("category=other,kind={kind},state={state}");
    let series = format!("quorumlock_active_seconds_total{{{labels}}}");
    watch.metrics.sum(&series)
}

fn logged(watch: &Watch, resource: &str, text: &str) -> Vec<LoggedEvent> {
    let mut events = watch.captured.on(resource);
    events.retain(|event| event.message.contains(text));
    events
}

#[expect(clippy::disallowed_methods, reason = "a record has a date")]
fn date() -> SystemTime {
    SystemTime::now()
}

/// Its work ends only if the test has died without killing it.
async fn hang(urls: &str) {
    let redlock = connect_all(urls.split(',').map(str::to_owned)).await;
    let lock = redlock.lock("report").ttl(secs(4));
    let _guard = lock.acquire().await.unwrap();
    std::io::read_to_string(std::io::stdin()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_holder_is_seen_and_named_and_its_death_frees_the_waiters() {
    if let Ok(urls) = std::env::var(HOLDER) {
        return hang(&urls).await;
    }
    let watch = watch().await;
    let fleet = Fleet::start(5);
    let redlock = connect(&fleet).await;

    let spawned = date();
    let mut hung = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env(HOLDER, fleet.urls().join(","))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    fleet.assert_key_on_all("report", PATIENCE);
    let granted = date();

    let began = Instant::now();
    // As with the default TTL, the first warning comes before the record.
    let work = |_| redlock.lock("report").ttl(secs(3)).while_held(async |_| ());
    let tasks = JoinSet::from_iter((0..60).map(work));

    // The record is written a TTL after the time that it states.
    fleet.assert_key_on_all("quorumlock:holder:report", PATIENCE);
    let status = redlock.status("report").await.unwrap();
    let holder = status.holder().unwrap();
    assert_eq!(holder.pid(), hung.id());
    assert!((spawned..granted + secs(2)).contains(&holder.since()));

    let waited = || seconds(&watch, "lock", "waiting");
    assert!(eventually(PATIENCE, || waited() >= 60.0 * 3.0).await);
    assert!(waited() <= 60.0 * began.elapsed().as_secs_f64());

    let names_holder =
        |event: &LoggedEvent| event.fields.get("holder") == Some(&holder.to_string());
    let is_named = || {
        logged(&watch, "report", "still waiting")
            .iter()
            .any(names_holder)
    };
    assert!(eventually(PATIENCE, is_named).await);

    hung.kill().unwrap();
    hung.wait().unwrap();
    assert!(completes(tasks.join_all()).await.iter().all(Result::is_ok));
    flush_events(&redlock).await;
    let granted = "quorumlock_requests_total{category=other,kind=lock,outcome=acquired}";
    assert_eq!(watch.metrics.sum(granted), 60.0);
}

async fn long_holds_are_logged_once_and_counted(watch: &Watch, locks: Locks) {
    let lock = |name| locks.lock(name).ttl(secs(3));
    let guard = lock("own").acquire().await.unwrap();
    let reader = lock("read").shared().acquire().await.unwrap();
    let give_up = async || {
        // On PostgreSQL only the head of the queue warns, so these take turns as the head.
        let wait = |number: u64| {
            lock("own")
                .ttl(ms(300))
                .wait(ms(2_000 + 100 * number))
                .acquire()
        };
        let results = JoinSet::from_iter((0..20).map(wait)).join_all().await;
        assert!(results.iter().all(Result::is_err));
    };
    give_up().await;
    assert!(eventually(PATIENCE, || seconds(watch, "lock", "held") >= 2.0 * 6.0).await);
    assert_eq!(logged(watch, "own", "self-deadlock").len(), 1);
    guard.release().await.unwrap();
    reader.release().await.unwrap();

    let next = locks.lock("own").acquire().await.unwrap();
    give_up().await;
    next.release().await.unwrap();
    assert!(eventually(PATIENCE, || logged(watch, "own", "released").len() == 2).await);
    assert_eq!(logged(watch, "own", "hangs").len(), 2);
    for name in ["own", "read"] {
        let events = logged(watch, name, "longer than its TTL");
        assert_matches!(&*events, [event] if event.level == Level::INFO, "{events:?}");
    }

    // The guards still exist, but nothing is counted for them. The last batch may be under way.
    let total = || seconds(watch, "lock", "held") + seconds(watch, "lock", "waiting");
    sleep(secs(1)).await;
    let before = total();
    sleep(secs(2)).await;
    assert!(total() <= before + 2.0);
    assert!(seconds(watch, "lock", "waiting") >= 40.0);
    assert!(locks.close(PATIENCE).await.is_empty());
}

async fn jobs_are_counted_by_category(watch: &Watch, locks: Locks) {
    let period = Period::at(UNIX_EPOCH + secs(1 << 30), secs(3_600), secs(0)).unwrap();
    let run = async |name: &str, result: Result<(), ()>| {
        let lock = locks.lock(name).wait(secs(0));
        lock.while_held_once(period, async |_| result)
            .await
            .unwrap()
            .is_ok()
    };
    assert!(!run("cron:report:eu", Err(())).await);
    assert!(run("cron:report:eu", Ok(())).await);
    assert!(run("cron:report:eu", Err(())).await);
    let guard = locks.lock("cron:report:eu").acquire().await.unwrap();
    assert!(run("cron:report:eu", Err(())).await);
    guard.release().await.unwrap();

    drop(
        locks
            .lock("cron:backup")
            .acquire_if_due(period)
            .await
            .unwrap(),
    );
    assert!(run("cleanup", Ok(())).await);
    assert!(locks.close(PATIENCE).await.is_empty());

    let jobs = || {
        let count = |series: String| {
            let labels = series.strip_prefix("quorumlock_jobs_total")?;
            Some(format!("{labels} {}", watch.metrics.sum(&series)))
        };
        Vec::from_iter(watch.metrics.series().into_iter().filter_map(count))
    };
    let expected = [
        "{category=cron:,outcome=failed} 1",
        "{category=cron:report,outcome=failed} 1",
        "{category=cron:report,outcome=skipped} 2",
        "{category=cron:report,outcome=succeeded} 1",
        "{category=other,outcome=succeeded} 1",
    ];
    assert!(
        eventually(PATIENCE, || jobs() == expected).await,
        "{:?}",
        jobs()
    );
    let busy = "quorumlock_requests_total{category=cron:report,kind=lock,outcome=busy}";
    assert_eq!(watch.metrics.sum(busy), 1.0);
}

fn passed_with_categories() -> bool {
    passed_in_subprocess_with(&[("QUORUMLOCK_CATEGORIES", "cron:,cron:report".as_ref())])
}

#[tokio::test]
#[ignore = "slow"]
async fn long_holds_on_redis() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    long_holds_are_logged_once_and_counted(&watch, connect(&fleet).await.into()).await;
}

#[tokio::test]
async fn jobs_on_redis() {
    if !passed_with_categories() {
        let fleet = Fleet::start(3);
        jobs_are_counted_by_category(&watch().await, connect(&fleet).await.into()).await;
    }
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn long_holds_on_postgres() {
    let watch = watch().await;
    let database = quorumlock_masters::Postgres::shared().database();
    let locks = Locks::connect([database.url()]).await.unwrap();
    long_holds_are_logged_once_and_counted(&watch, locks).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn jobs_on_postgres() {
    if !passed_with_categories() {
        let database = quorumlock_masters::Postgres::shared().database();
        let locks = Locks::connect([database.url()]).await.unwrap();
        jobs_are_counted_by_category(&watch().await, locks).await;
    }
}

#[tokio::test]
async fn an_election_and_uncontended_locks_show_no_waiter_for_a_lock() {
    let watch = watch().await;
    let fleet = Fleet::start(1);
    let redlock = connect(&fleet).await;
    let election = redlock.election("mailer");
    let leader = election.campaign("one").await.unwrap();
    let standby = tokio::spawn(async move { election.campaign("two").await });

    let work = |number: u32| redlock.lock(number.to_string()).while_held(async |_| ());
    JoinSet::from_iter((0..500).map(work)).join_all().await;
    for state in ["held", "waiting"] {
        assert!(eventually(PATIENCE, || seconds(&watch, "election", state) > 0.0).await);
    }
    assert_eq!(seconds(&watch, "lock", "waiting"), 0.0);

    leader.resign().await.unwrap();
    standby.await.unwrap().unwrap().resign().await.unwrap();
    flush_events(&redlock).await;
}

#[tokio::test]
async fn a_wait_that_ends_in_an_outage_is_not_busy() {
    let watch = watch().await;
    let fleet = Fleet::start(1);
    fleet[0].kill();
    let redlock = quorumlock::Redlock::connect(fleet.urls()).await.unwrap();
    redlock.lock("a").wait(ms(300)).acquire().await.unwrap_err();
    flush_events(&redlock).await;

    let failed = "quorumlock_requests_total{category=other,kind=lock,outcome=failed}";
    assert_eq!(watch.metrics.sum(failed), 1.0);
}
