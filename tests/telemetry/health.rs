//! What a subscriber at INFO learns of failing masters, long waits and unconfirmed releases.

use crate::support::{PATIENCE, connect_all, connect_all_with, eventually};
use crate::{SOON, Watch, connect, flush_events, ms, secs, watch};
use quorumlock::Redlock;
use quorumlock_masters::{Fleet, Relay, Rule, Server};
use tokio::task::JoinSet;
use tracing::Level;

/// The lines at INFO and above whose `field` has this value, each with its reason or answers.
fn lines(watch: &Watch, field: &str, value: &str) -> Vec<String> {
    let mut events = watch.captured.events();
    events.retain(|event| {
        event.level <= Level::INFO && event.fields.get(field).is_some_and(|it| it == value)
    });
    let lines = events.into_iter().map(|event| {
        let detail = event.fields.get("reason").or(event.fields.get("answers"));
        format!(
            "{} {}: {}",
            event.level,
            event.message,
            detail.map_or("", |text| text)
        )
    });
    lines.collect()
}

#[track_caller]
fn assert_lines(lines: &[String], starts: &[&str]) {
    let matches = lines
        .iter()
        .zip(starts)
        .all(|(line, start)| line.starts_with(start));
    assert!(matches && lines.len() == starts.len(), "{lines:#?}");
}

/// Makes attempts, whatever their outcome, until `count` lines concern `server`.
async fn attempt_until(
    watch: &Watch,
    redlock: &Redlock,
    server: &Server,
    count: usize,
) -> Vec<String> {
    let logged = || lines(watch, "master", &server.address().to_string());
    for attempt in 0..1_000 {
        drop(redlock.lock("a").try_acquire().await);
        if attempt >= 20 && logged().len() >= count {
            break;
        }
        tokio::time::sleep(ms(10)).await;
    }
    logged()
}

#[tokio::test]
async fn a_master_is_logged_once_when_it_fails_and_once_when_it_recovers() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let redlock = connect_all_with(Redlock::builder().masters(fleet.urls())).await;
    let recovered = "INFO master has recovered";
    let answers = "INFO master answers again";
    let limit_memory = |bytes| {
        fleet[0]
            .command(&["CONFIG", "SET", "maxmemory", bytes])
            .unwrap()
    };
    limit_memory("1");
    attempt_until(&watch, &redlock, &fleet[0], 1).await;
    limit_memory("0");
    let logged = attempt_until(&watch, &redlock, &fleet[0], 2).await;
    assert_lines(
        &logged,
        &["WARN master is failing: out of memory", recovered],
    );

    fleet[1].pause();
    attempt_until(&watch, &redlock, &fleet[1], 1).await;
    fleet[1].resume();
    let logged = attempt_until(&watch, &redlock, &fleet[1], 2).await;
    assert_lines(&logged, &["WARN master is failing: timed out", answers]);

    fleet[2].kill();
    attempt_until(&watch, &redlock, &fleet[2], 1).await;
    fleet[2].restart();
    let logged = attempt_until(&watch, &redlock, &fleet[2], 3).await;
    let quarantined = "WARN master is failing: quarantined";
    assert_lines(
        &logged,
        &["WARN master is failing: connection", answers, quarantined],
    );
}

#[tokio::test]
async fn each_rejection_of_a_full_master_is_counted_however_late_it_comes() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let (mut urls, relay) = (fleet.urls(), Relay::to(fleet[0].address()));
    urls[0] = relay.url();
    let redlock = connect_all(urls).await;

    // Only one key is at fault here.
    fleet[1].command(&["HSET", "hash", "a", "b"]).unwrap();
    drop(redlock.lock("hash").shared().try_acquire().await);

    let fill = ["CONFIG", "SET", "maxmemory", "1"];
    fleet[0].command(&fill).unwrap();
    relay.answers(Rule::Delay(ms(50)));
    for name in 0..20 {
        let guard = redlock.lock(name.to_string()).acquire().await.unwrap();
        guard.release().await.unwrap();
    }

    let rejections = || {
        let mut series = watch.metrics.series();
        series.retain(|series| series.contains("rejected"));
        Vec::from_iter(series.iter().map(|series| watch.metrics.sum(series)))
    };
    let is_complete = eventually(PATIENCE, || rejections() == [20.0]).await;
    assert!(is_complete, "{:?}", rejections());
}

#[tokio::test]
async fn a_wrong_password_is_logged_without_any_attempt() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let (mut urls, address) = (fleet.urls(), fleet[0].address().to_string());
    urls[0] = format!("redis://nobody:s3cret@{address}");
    let _redlock = Redlock::connect(urls).await.unwrap();
    let logged = || lines(&watch, "master", &address);
    eventually(SOON, || !logged().is_empty()).await;
    assert_lines(
        &logged(),
        &["WARN master is failing: authentication failed"],
    );
    assert!(!watch.captured.text().contains("s3cret"));
}

#[tokio::test]
async fn a_long_wait_is_one_warning_for_the_whole_queue() {
    let watch = watch().await;
    let fleet = Fleet::start(1);
    let (redlock, other) = (connect(&fleet).await, connect(&fleet).await);
    let _guard = other.lock("long").acquire().await.unwrap();
    let wait = |_| redlock.lock("long").ttl(ms(500)).wait(secs(1)).acquire();
    (0..20).map(wait).collect::<JoinSet<_>>().join_all().await;
    flush_events(&redlock).await;
    assert_lines(
        &lines(&watch, "resource", "\"long\""),
        &["WARN still waiting: "],
    );
}

#[tokio::test]
async fn an_unconfirmed_release_is_a_warning_even_if_nobody_awaits_it() {
    let watch = watch().await;
    let fleet = Fleet::start(1);
    let redlock = connect(&fleet).await;
    let awaited = redlock.lock("released").acquire().await.unwrap();
    let dropped = redlock.lock("abandoned").acquire().await.unwrap();
    fleet[0].kill();
    awaited.release().await.unwrap_err();
    drop(dropped);
    for resource in ["\"released\"", "\"abandoned\""] {
        let logged = || lines(&watch, "resource", resource);
        eventually(SOON, || !logged().is_empty()).await;
        assert_lines(&logged(), &["WARN release not confirmed"]);
        assert!(logged()[0].contains("failed: connection"), "{:?}", logged());
    }
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_logs_long_waits_unconfirmed_releases_and_outages() {
    use quorumlock::postgres::Locks;
    let watch = watch().await;
    let server = quorumlock_masters::Postgres::start();
    let locks = Locks::connect(server.url()).await.unwrap();
    let other = Locks::connect(server.url()).await.unwrap();
    let guard = other.lock("row").acquire().await.unwrap();
    let waiting = locks.lock("row").ttl(ms(300)).wait(ms(1_800));
    waiting.acquire().await.unwrap_err();
    server.pause();
    let (released, tried) = tokio::join!(guard.release(), locks.lock("b").wait(ms(500)).acquire());
    assert!(released.is_err() && tried.is_err());
    locks.lock("b").wait(ms(300)).acquire().await.unwrap_err();
    server.resume();
    drop(locks.lock("b").acquire().await.unwrap());
    tokio::join!(locks.close(SOON), other.close(SOON));
    let logged = lines(&watch, "resource", "\"row\"");
    assert_lines(
        &logged,
        &[
            "WARN still waiting: \"row\" is held",
            "WARN release not confirmed",
        ],
    );
    let logged = lines(&watch, "master", &server.address().to_string());
    assert_lines(
        &logged,
        &[
            "WARN master is failing: timed out",
            "INFO master answers again",
        ],
    );
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_counts_a_refused_first_login() {
    let watch = watch().await;
    let server = quorumlock_masters::Postgres::start();
    let url = server.url().replace("postgres@", "nobody@");
    quorumlock::postgres::Locks::connect(url).await.unwrap_err();

    let address = server.address();
    let series = format!("quorumlock_master_faults_total{{master={address},kind=connect}}");
    let counted = || watch.metrics.sum(&series) == 1.0;
    assert!(
        eventually(SOON, counted).await,
        "{:?}",
        watch.metrics.series()
    );
}
