//! The warning that locks are held for too great a share of their TTL.

use crate::support::patient;
use crate::{flush_events, ms, watch};
use quorumlock_masters::Fleet;
use tracing::Level;

const TTL: std::time::Duration = ms(2_000);

/// The warnings from a hundred holds, three of which last a quarter of the TTL.
async fn warnings(percent: Option<u32>) -> (Vec<u32>, Option<u32>) {
    let watch = watch().await;
    let fleet = Fleet::start(1);
    let builder = patient().masters(fleet.urls());
    let builder = match percent {
        Some(percent) => builder.warn_held(percent),
        None => builder,
    };
    let redlock = builder.connect().await.unwrap();
    assert_eq!(redlock.stats().held_percent_p99, None);
    for hold in 0..101 {
        let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
        if hold >= 98 {
            tokio::time::sleep(TTL / 4).await;
        }
        guard.release().await.unwrap();
    }
    flush_events(&redlock).await;
    let events = watch.captured.events();
    let warned = events
        .iter()
        .filter(|event| event.fields.contains_key("p99_percent"));
    let warned = warned.map(|event| {
        assert_eq!(event.level, Level::WARN, "{event:?}");
        event.fields["p99_percent"].parse().unwrap()
    });
    (warned.collect(), redlock.stats().held_percent_p99)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_great_share_of_the_ttl_is_warned_of_once() {
    let (warned, p99) = warnings(Some(20)).await;
    let [percent] = warned.as_slice() else {
        panic!("{warned:?}");
    };
    // A busy machine may hold longer, never shorter.
    assert!(*percent >= 25, "{percent}");
    assert!(p99.unwrap() >= 25, "{p99:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_is_warned_below_the_share_or_if_it_is_zero() {
    let (warned, p99) = warnings(Some(0)).await;
    assert!(warned.is_empty(), "{warned:?}");
    assert!(p99.unwrap() >= 25, "{p99:?}");
    let (warned, p99) = warnings(None).await;
    // Half of the TTL, unless the machine was that busy.
    assert!(warned.is_empty() || p99 > Some(50), "{warned:?} {p99:?}");
}
