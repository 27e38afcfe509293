//! Settings at their limits are legal, or an error when building; never a panic.

use super::{ms, secs};
use crate::fixture::SHORTLY;
use crate::support::patient;
use quorumlock::{Builder, ErrorKind, Parts, Redlock, Released};
use quorumlock_masters::{Fleet, Stopwatch};
use std::time::Duration;

/// Checks that, with the given settings, a wait wins a lock that expires and gives up on one that
/// stays held.
async fn check_works(fleet: &Fleet, configure: impl Fn(Builder) -> Builder) {
    let builder = Redlock::builder().masters(fleet.urls());
    let redlock = configure(builder).connect().await.unwrap();
    for server in fleet.iter() {
        server
            .command(&["SET", "taken", "another", "PX", "60000"])
            .unwrap();
        server
            .command(&["SET", "soon", "another", "PX", "150"])
            .unwrap();
    }
    let guard = redlock.lock("soon").wait(secs(10)).acquire().await.unwrap();
    let watch = Stopwatch::start();
    let lock = redlock.lock("taken").wait(ms(200));
    let error = lock.acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
    // The last try begins early enough for its answer, but never in the first half.
    assert!(watch.elapsed() >= ms(100), "{:?}", watch.elapsed());
    assert!(watch.elapsed() < secs(2), "{:?}", watch.elapsed());
    assert!(guard.is_held());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    fleet.assert_no_key("soon", SHORTLY);
    for server in fleet.iter() {
        assert_eq!(server.get("taken").unwrap(), b"another");
    }
}

/// The default TTL is capped at the maximum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_usual_ttl_is_no_longer_than_the_longest() {
    let fleet = Fleet::start(1);
    let builder = patient().masters(fleet.urls());
    let redlock = builder.max_ttl(secs(10)).connect().await.unwrap();
    let guard = redlock.lock("a").acquire().await.unwrap();
    assert!(guard.remaining() > secs(5) && guard.remaining() < secs(10));
    let parts = Parts::new("a", guard.into_parts().token());
    let adopted = redlock.adopt(parts).await.unwrap();
    assert!(adopted.remaining() > secs(5) && adopted.remaining() < secs(10));
    assert_eq!(adopted.release().await.unwrap(), Released::WasOurs);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_30_zero_and_inverted_backoff_bounds_work() {
    let fleet = Fleet::start(3);
    let none = Duration::ZERO;
    for (first, cap) in [(none, none), (none, ms(1)), (ms(50), none)] {
        check_works(&fleet, |builder| builder.retry(first, cap)).await;
    }
}

/// Even if the backoff is longer than the wait, the waiter retries when the holder's keys expire.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_30_pauses_longer_than_the_wait() {
    let fleet = Fleet::start(3);
    for (first, cap) in [(Duration::MAX, Duration::MAX), (secs(60), Duration::ZERO)] {
        let builder = patient().masters(fleet.urls());
        let redlock = builder.retry(first, cap).connect().await.unwrap();
        for server in fleet.iter() {
            server
                .command(&["SET", "a", "another", "PX", "200"])
                .unwrap();
        }
        let watch = Stopwatch::start();
        let guard = redlock.lock("a").wait(secs(6)).acquire().await.unwrap();
        assert!(watch.elapsed() < secs(4), "it retried only at its deadline");
        guard.release().await.unwrap();
        fleet.assert_no_key("a", SHORTLY);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_30_timeouts_without_an_end() {
    let fleet = Fleet::start(3);
    check_works(&fleet, |builder| {
        builder
            .attempt_timeout(Duration::MAX)
            .connect_timeout(Duration::MAX)
            .max_ttl(Duration::MAX)
    })
    .await;
    // All clients of a deployment must use the same maximum TTL (R25).
    let fleet = Fleet::start(3);
    check_works(&fleet, |builder| builder.drift_ppm(0)).await;
    check_works(&fleet, |builder| builder.drift_ppm(500_000)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_30_waits_and_holds_at_their_limits() {
    let fleet = Fleet::start(3);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let lock = redlock.lock("a");
    for wait in [Duration::ZERO, Duration::from_nanos(1), Duration::MAX] {
        let guard = lock.clone().wait(wait).acquire().await;
        // A nanosecond may be over before the first answer.
        match guard {
            Ok(guard) => assert!(guard.release().await.is_ok()),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
                assert_eq!(wait, Duration::from_nanos(1));
            }
        }
        fleet.assert_no_key("a", SHORTLY);
    }
    for longest in [Duration::MAX, Duration::ZERO] {
        let lock = lock.clone().ttl(ms(400)).max_hold(longest);
        let guard = lock.acquire().await.unwrap();
        if longest.is_zero() {
            guard.lost().await;
            assert!(!guard.is_held());
        } else {
            tokio::time::sleep(ms(600)).await;
            assert!(guard.is_held());
        }
        guard.release().await.unwrap();
        fleet.assert_no_key("a", SHORTLY);
    }
    assert!(redlock.close(Duration::MAX).await.is_empty());
}

#[tokio::test]
async fn case_30_the_configured_drift_shortens_the_validity() {
    let fleet = Fleet::start(3);
    let builder = patient().masters(fleet.urls()).drift_ppm(200_000);
    let redlock = builder.connect().await.unwrap();

    let guard = redlock.lock("a").ttl(secs(30)).acquire().await.unwrap();
    assert!(guard.remaining() <= secs(24), "{:?}", guard.remaining());

    guard.release().await.unwrap();
    fleet.assert_no_key("a", SHORTLY);
}

/// An extension adds the drift allowance to the requested validity, including the drift of what it
/// adds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_30_an_extension_leaves_what_was_asked_for_under_the_greatest_drift() {
    let fleet = Fleet::start(3);
    let builder = patient().masters(fleet.urls());
    let redlock = builder.drift_ppm(500_000).connect().await.unwrap();
    let guard = redlock.lock("a").acquire().await.unwrap();
    let left = guard.extend(secs(20)).await.unwrap();
    assert!(left >= secs(20), "{left:?}");
    guard.release().await.unwrap();
    fleet.assert_no_key("a", SHORTLY);
}

#[tokio::test]
async fn case_30_builder_rejects_impossible_settings() {
    let check = |configure: &dyn Fn(Builder) -> Builder| {
        let builder = Redlock::builder().master("redis://127.0.0.1:1");
        let error = configure(builder).build().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
    };
    check(&|builder| builder.attempt_timeout(Duration::ZERO));
    check(&|builder| builder.connect_timeout(Duration::ZERO));
    check(&|builder| builder.max_ttl(Duration::ZERO));
    check(&|builder| builder.max_ttl(Duration::from_nanos(1)));
    check(&|builder| builder.drift_ppm(u32::MAX));
    check(&|builder| builder.drift_ppm(500_001));
    check(&|builder| builder.prefix("quorumlock:"));
    check(&|builder| builder.master("not a url"));
    check(&|builder| builder.masters((2..66).map(|port| format!("redis://127.0.0.1:{port}"))));
    let error = Redlock::builder().build().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
    let nobody: [&str; 0] = [];
    let error = Redlock::connect(nobody).await.unwrap_err();
    assert!(error.is_bad_configuration(), "{error}");
}
