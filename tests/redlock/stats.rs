//! Per-handle statistics, which need no Cargo feature.

use crate::support::connect_all;
use quorumlock::Stats;
use quorumlock_masters::Fleet;
use std::time::Duration;

#[tokio::test]
async fn a_handle_counts_what_became_of_its_locks() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    assert_eq!(redlock.stats(), Stats::default());

    let lock = redlock.lock("a").ttl(Duration::from_secs(10));
    let guard = lock.clone().acquire().await.unwrap();
    lock.clone().try_acquire().await.unwrap_err();
    redlock.lock("").acquire().await.unwrap_err();
    assert_eq!(redlock.stats().held_percent_p99, None, "still held");
    guard.release().await.unwrap();
    let share = redlock.stats().held_percent_p99;
    assert!(share.is_some_and(|percent| percent <= 100), "{share:?}");

    let brief = redlock.lock("b").ttl(Duration::from_millis(100));
    let brief = brief.without_watchdog().acquire().await.unwrap();
    brief.lost().await;
    drop(brief);
    // Handed over and taken up again: two acquisitions, and no loss.
    let parts = lock.acquire().await.unwrap().into_parts();
    let adopted = redlock.adopt(parts).await.unwrap();
    adopted.release().await.unwrap();

    let stats = redlock.stats();
    assert_eq!((stats.acquired, stats.not_acquired, stats.lost), (4, 2, 1));
    let share = stats.held_percent_p99;
    assert!(
        share.is_some_and(|percent| percent < 90),
        "a lost lock has no share: {share:?}"
    );
    assert_eq!(stats.events_dropped, 0);
    fleet.assert_no_key("a", Duration::from_secs(2));
}
