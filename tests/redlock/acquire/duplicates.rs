//! Two entries of the master list lead to one server, and the handle finds out only after
//! connecting.

use super::{fault, faults, ms, secs, without_quarantine};
use crate::fixture::{SHORTLY, connect_with};
use crate::support::{between_polls, patient};
use quorumlock::{ErrorKind, FaultKind, Released, Restarts};
use quorumlock_masters::{Close, Fleet, Relay, Stopwatch};

/// The second address becomes reachable only after the handle is in use. From then on, neither
/// entry votes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_34_a_duplicate_found_later_loses_both_votes() {
    let fleet = Fleet::start(2);
    let relay = Relay::to(fleet[0].address());
    relay.refuse(true);
    let urls = [fleet[0].url(), relay.url(), fleet[1].url()];
    let redlock = connect_with(without_quarantine(&urls)).await;
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    relay.heal();
    let watch = Stopwatch::start();
    let duplicates = [Some(FaultKind::Duplicate), Some(FaultKind::Duplicate), None];
    let error = loop {
        match redlock.lock("a").try_acquire().await {
            Ok(guard) => drop(guard.release().await),
            Err(error) if faults(&error) == duplicates => break error,
            Err(error) => assert!(error.is_unreachable(), "{error}"),
        }
        assert!(watch.elapsed() < secs(10), "the duplicate is not noticed");
        between_polls().await;
    };
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    for (index, twin) in [(0, 1), (1, 0)] {
        let fault = fault(&error, index).unwrap_or_else(|| panic!("{error}"));
        assert_eq!(fault.kind(), FaultKind::Duplicate, "{error}");
        let address = urls[twin].trim_start_matches("redis://");
        assert!(fault.to_string().contains(address), "{fault}");
    }
    fleet.assert_no_key("a", SHORTLY);
    // The client rechecks both entries with a backoff, not in a tight loop.
    let before = relay.connections().total;
    tokio::time::sleep(ms(2_000)).await;
    let reconnects = relay.connections().total - before;
    assert!(reconnects <= 40, "{reconnects} connections in two seconds");
}

/// The key is deleted even from a master that later turns out to be a duplicate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_34_what_a_duplicate_was_sent_is_undone() {
    let fleet = Fleet::start(2);
    let relay = Relay::to(fleet[0].address());
    relay.refuse(true);
    let urls = [fleet[0].url(), relay.url(), fleet[1].url()];
    let redlock = connect_with(without_quarantine(&urls)).await;
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    assert_eq!(fleet.holders("a"), [0, 1]);
    relay.heal();
    let watch = Stopwatch::start();
    loop {
        let status = redlock.status("b").await.unwrap();
        if status.answered() == 1 {
            break;
        }
        assert!(watch.elapsed() < secs(10), "the duplicate is not noticed");
        between_polls().await;
    }
    drop(guard);
    fleet.assert_no_key("a", SHORTLY);
}

/// If the duplicate entry becomes unreachable, the other entry for that server votes again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_34_removed_duplicate_blocks_no_master() {
    let fleet = Fleet::start(2);
    let relay = Relay::to(fleet[0].address());
    let urls = [fleet[0].url(), relay.url(), fleet[1].url()];
    let builder = patient().masters(urls).restarts(Restarts::Off);
    let redlock = builder.build().unwrap();
    let both_excluded = async || {
        let status = redlock.status("a").await.unwrap();
        status.answered() == 1
    };
    let watch = Stopwatch::start();
    while !both_excluded().await {
        assert!(watch.elapsed() < secs(10), "the duplicate is not noticed");
        between_polls().await;
    }
    relay.refuse(true);
    relay.cut(Close::Reset);
    // The entry notices at its next check, within five seconds.
    let watch = Stopwatch::start();
    let guard = loop {
        match redlock.lock("a").try_acquire().await {
            Ok(guard) => break guard,
            Err(error) => assert!(watch.elapsed() < secs(10), "{error}"),
        }
        tokio::time::sleep(ms(10)).await;
    };
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    fleet.assert_no_key("a", SHORTLY);
}
