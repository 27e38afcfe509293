//! Metrics count exactly the events that occurred.

use crate::subscriber::LoggedEvent;
use crate::support::patient;
use crate::{connect, flush_events, ms, secs, watch};
use quorumlock::Redlock;
use quorumlock_masters::{Fleet, MARKER, Relay, Rule};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn figures_count_what_happened() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let redlock = connect(&fleet).await;
    let lock = redlock.lock("a").ttl(secs(10));
    let guard = lock.clone().acquire().await.unwrap();
    lock.clone().try_acquire().await.unwrap_err();
    guard.extend(secs(10)).await.unwrap();
    guard.release().await.unwrap();
    drop(lock.clone().acquire().await.unwrap());
    redlock.lock("").acquire().await.unwrap_err();
    let brief = redlock.lock("b").ttl(ms(200)).without_watchdog();
    let lost = brief.acquire().await.unwrap();
    lost.lost().await;
    drop(lost);
    flush_events(&redlock).await;

    let sum = |series: &str| watch.metrics.sum(series);
    let check = |series: &str, expected: u32| {
        let (sum, all) = (sum(series), watch.metrics.series());
        assert!(sum == f64::from(expected), "{series}: {sum}; {all:#?}");
    };
    check("quorumlock_acquisitions_total{outcome=acquired}", 3);
    check("quorumlock_acquisitions_total{outcome=held}", 1);
    check("quorumlock_acquisitions_total{outcome=bad_input}", 1);
    check("quorumlock_attempts_total{outcome=granted}", 3);
    check("quorumlock_attempts_total{outcome=refused}", 1);
    check("quorumlock_split_votes_total", 0);
    check("quorumlock_extensions_total{outcome=extended,by=hand}", 1);
    check("quorumlock_releases_total{answer=was_ours}", 1);
    check("quorumlock_releases_total{answer=background}", 2);
    check("quorumlock_losses_total{reason=expired}", 1);
    let count = |series: &str| watch.metrics.values(series).len();
    assert_eq!(count("quorumlock_held_seconds"), 3);
    assert_eq!(count("quorumlock_held_ttl_ratio"), 2);
    assert_eq!(count("quorumlock_lost_late_seconds"), 1);
    assert_eq!(count("quorumlock_acquire_seconds{outcome=acquired}"), 3);
    // The units are seconds, and fractions of the TTL.
    let held = watch.metrics.values("quorumlock_held_seconds");
    assert!((0.1..2.0).contains(&held[2]), "{held:?}");
    let shares = watch.metrics.values("quorumlock_held_ttl_ratio");
    assert!(shares.iter().all(|share| *share < 0.5), "{shares:?}");
    // Every master voted, and each vote is attributed to one.
    let votes = |vote: &str| -> f64 {
        let of = |server: &quorumlock_masters::Server| {
            let master = server.address();
            sum(&format!(
                "quorumlock_votes_total{{master={master},vote={vote}}}"
            ))
        };
        fleet.iter().map(of).sum()
    };
    assert!((6.0..=9.0).contains(&votes("granted")), "two or three each");
    assert!((2.0..=3.0).contains(&votes("denied")));
    assert!(votes("failed") == 0.0);
    let stats = redlock.stats();
    assert_eq!((stats.acquired, stats.not_acquired, stats.lost), (3, 2, 1));
    assert_eq!(stats.events_dropped, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn split_votes_and_faults_are_counted_by_master() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    // One master grants, one is down, and the last to answer denies: no quorum for anybody.
    let denies = Relay::to(fleet[0].address());
    fleet[0]
        .command(&["SET", "a", "another", "PX", "60000"])
        .unwrap();
    let urls = [denies.url(), fleet[1].url(), fleet[2].url()];
    let redlock = Redlock::connect(urls).await.unwrap();
    // All three are members by now; a new deployment would wait for the one that is down.
    redlock
        .lock("b")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    watch.metrics.clear();
    fleet[1].kill();
    denies.answers(Rule::Delay(ms(40)));
    let lock = redlock.lock("a").ttl(secs(10));
    assert!(lock.try_acquire().await.unwrap_err().is_held());
    // Deletes for the dead master stay pending, but telemetry is still flushed.
    let left = redlock.close(secs(1)).await;
    assert!(left.deletes() <= 2, "{left:?}");

    let metrics = watch.metrics;
    let check = |series: &str| {
        let (sum, all) = (metrics.sum(series), metrics.series());
        assert!(sum == 1.0, "{series}: {sum}; {all:#?}");
    };
    check("quorumlock_split_votes_total");
    check(&format!(
        "quorumlock_votes_total{{master={},vote=failed}}",
        fleet[1].address()
    ));
    // The fault's label depends on timing: a broken connection, a refused one, or none yet.
    let faults = format!("quorumlock_faults_total{{master={}", fleet[1].address());
    let series = metrics.series();
    let fault = series.iter().find(|series| series.starts_with(&faults));
    check(fault.unwrap_or_else(|| panic!("no fault of {faults} in {series:#?}")));
    // A late vote for the earlier lock `b` may have been counted after the values were cleared.
    for (address, vote) in [
        (denies.address(), "denied"),
        (fleet[2].address(), "granted"),
    ] {
        let series = format!("quorumlock_votes_total{{master={address},vote={vote}}}");
        let sum = metrics.sum(&series);
        assert!((1.0..=2.0).contains(&sum), "{series}: {sum}");
    }
}

/// The markers say that two of three masters were admitted manually, and their counters were never
/// restored (R25).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fences_that_may_repeat_are_counted_and_warned_of() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    for (server, since) in fleet.iter().zip([0, 1, 1]) {
        let info = server.command(&["INFO", "server"]).unwrap().text();
        let run_id = info.lines().find_map(|line| line.strip_prefix("run_id:"));
        let marker = format!("member {} {since} 60000", run_id.unwrap());
        server
            .command(&[b"SET", MARKER, marker.as_bytes()])
            .unwrap();
    }
    let builder = patient().masters(fleet.urls());
    let redlock = builder.fence_jump(false).connect().await.unwrap();
    let guard = redlock.lock("a").fenced().acquire().await.unwrap();
    assert!(guard.fence_may_repeat());
    guard.release().await.unwrap();
    let plain = redlock.lock("a").acquire().await.unwrap();
    plain.release().await.unwrap();
    flush_events(&redlock).await;
    assert!(watch.metrics.sum("quorumlock_fences_may_repeat_total") == 1.0);
    let warned = |event: &LoggedEvent| event.message.contains("may repeat");
    assert!(watch.captured.on("a").iter().any(warned));
}

/// The release withdraws the extension's requests, which says nothing about the masters.
#[cfg(feature = "testing")]
#[tokio::test(start_paused = true)]
async fn an_extension_that_a_release_overtakes_reports_nothing() {
    let watch = watch().await;
    let masters = Redlock::builder().in_memory_paused(3).await.unwrap();
    let guard = masters.lock("brief").ttl(secs(3)).acquire().await.unwrap();

    // The extension is due after a second, and times out 300 ms later.
    (0..3).for_each(|master| masters.hang(master));
    tokio::time::sleep(ms(1_100)).await;
    drop(guard);
    tokio::time::sleep(ms(300)).await;
    (0..3).for_each(|master| masters.recover(master));

    // Another thread emits the events. A paused clock would skip the wait for it.
    tokio::time::resume();
    flush_events(&masters).await;

    let events = watch.captured.on("brief");
    assert!(events.iter().any(|event| event.message == "hold ended"));
    let is_extension = |event: &LoggedEvent| event.message.contains("extended");
    assert!(!events.iter().any(is_extension), "{events:#?}");
    let series = watch.metrics.series();
    let is_counted = |name: &String| name.starts_with("quorumlock_extensions_total");
    assert!(!series.iter().any(is_counted), "{series:#?}");
}
