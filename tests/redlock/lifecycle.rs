//! The whole life of one lock on real masters: acquire, hold, extend, release.

use crate::fixture::{SHORTLY, connect_with, prolong};
use crate::support::patient;
use quorumlock::{ErrorKind, Redlock, Released};
use quorumlock_masters::Fleet;
use std::time::Duration;

#[tokio::test]
async fn acquires_excludes_and_releases() {
    let fleet = Fleet::start(5);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let guard = redlock.lock("a").acquire().await.unwrap();
    assert!(guard.is_held());
    assert!(guard.grants() >= 3);
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Held, "{error}");
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    fleet.assert_no_key("a", SHORTLY);
    let guard = redlock.lock("a").acquire().await.unwrap();
    drop(guard);
    fleet.assert_no_key("a", SHORTLY);
}

#[tokio::test]
async fn the_watchdog_extends_and_run_releases() {
    let fleet = &Fleet::start(3);
    let redlock = connect_with(patient().masters(fleet.urls())).await;
    let out = redlock
        .lock("a")
        .ttl(Duration::from_millis(1400))
        .run(|held| async move {
            tokio::time::sleep(Duration::from_millis(1500)).await;
            // From here on, only a delete removes the key in time.
            prolong(fleet, "a");
            held.is_held()
        })
        .await
        .unwrap();
    assert!(out);
    fleet.assert_no_key("a", SHORTLY);
}
