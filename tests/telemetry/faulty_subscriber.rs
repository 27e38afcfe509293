//! A subscriber that blocks for ever or panics harms no lock (R17).

use crate::subscriber::Misbehaviour;
use crate::{SOON, Watch, connect, ms, secs, watch};
use futures_util::{StreamExt, stream};
use quorumlock::{Loss, Released};
use quorumlock_masters::{Fleet, Stopwatch, eventually};
use std::time::Duration;

const TTL: Duration = secs(2);
/// The capacity of the library's event queue.
const QUEUE_CAPACITY: usize = 4_096;
/// Enough refusals, at two events each, to overflow the queue.
const MANY: usize = 3_000;
/// Fewer refusals for a subscriber that panics, because each panic is printed.
const SOME: usize = 20;

/// Acquires, extends and releases locks while the subscriber blocks or panics on every event.
async fn use_locks(watch: Watch, misbehaviour: Misbehaviour) {
    let fleet = Fleet::start(1);
    let redlock = connect(&fleet).await;
    watch.captured.set_misbehaviour(Some(misbehaviour));
    let kept = redlock.lock("kept").ttl(TTL).acquire().await.unwrap();
    let held_for = Stopwatch::start();
    assert!(eventually(SOON, || watch.captured.times_misbehaved() > 0));

    // Acquire, lose and release locks, then overflow the queue with refusals.
    let brief = redlock.lock("brief").ttl(ms(300)).without_watchdog();
    let brief = brief.acquire().await.unwrap();
    let stopwatch = Stopwatch::start();
    assert_eq!(brief.lost().await, Loss::Expired);
    let took = stopwatch.elapsed();
    assert!(took <= SOON, "reported after {took:?}");
    let other = redlock.lock("other").acquire().await.unwrap();
    assert_eq!(other.release().await.unwrap(), Released::WasOurs);
    let refusals = match misbehaviour {
        Misbehaviour::Block => MANY,
        Misbehaviour::Panic => SOME,
    };
    let attempts = stream::iter(0..refusals).map(|_| redlock.lock("kept").try_acquire());
    assert!(
        attempts
            .buffer_unordered(32)
            .all(async |result| result.unwrap_err().is_held())
            .await
    );
    while held_for.elapsed() < TTL * 3 / 2 {
        tokio::time::sleep(ms(50)).await;
    }
    assert!(kept.is_held(), "{:?}", kept.loss());
    drop((kept, brief));
    fleet.assert_no_key("kept", SOON);
    fleet.assert_no_key("brief", SOON);

    let stats = redlock.stats();
    assert_eq!((stats.acquired, stats.lost), (3, 1));
    if misbehaviour == Misbehaviour::Panic {
        // A subscriber that panicked is called again.
        watch.captured.set_misbehaviour(None);
        let after = redlock.lock("after").acquire().await.unwrap();
        assert_eq!(after.release().await.unwrap(), Released::WasOurs);
    }
    let closing = Stopwatch::start();
    assert!(redlock.close(secs(1)).await.is_empty());
    let took = closing.elapsed();
    assert!(took < secs(1) + SOON, "closed after {took:?}");
    match misbehaviour {
        Misbehaviour::Block => {
            let times_misbehaved = watch.captured.times_misbehaved();
            assert_eq!(times_misbehaved, 1, "one thread is blocked, and no other");
            let least = u64::try_from(2 * MANY - QUEUE_CAPACITY).unwrap();
            assert!(stats.events_dropped >= least, "{stats:?}");
        }
        Misbehaviour::Panic => {
            let after = watch.captured.on("after");
            let held = after.iter().any(|event| event.message == "held");
            assert!(held, "no event is delivered after a panic: {after:?}");
        }
    }
}

/// Runs the scenario in its own task, so that the timeout still fires if the subscriber blocks it.
async fn survive(misbehaviour: Misbehaviour) {
    let watch = watch().await;
    let captured = watch.captured;
    let living = tokio::spawn(use_locks(watch, misbehaviour));
    let lived = tokio::time::timeout(secs(60), living).await;
    captured.set_misbehaviour(None);
    let Ok(lived) = lived else {
        panic!("something waits for the subscriber");
    };
    lived.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_subscriber_that_blocks_for_ever_harms_no_lock() {
    survive(Misbehaviour::Block).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_subscriber_that_panics_harms_no_lock() {
    survive(Misbehaviour::Panic).await;
}
