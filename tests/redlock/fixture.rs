//! The time limits, handles and server checks that the modules share.
//!
//! The handles are [`patient`]. A test that needs a master to time out takes one from [`default_timeouts`].

pub(crate) use crate::support::connect_all_with;
use crate::support::{eventually, ms, patient, secs};
use quorumlock::{Builder, Guard, InMemory, MasterAddress, Redlock, Released};
use quorumlock_masters::{Fleet, Network, Server, Stopwatch};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

// Upper bounds that hold on a busy host. To show that a key was deleted and did not merely expire,
// a test needs one that is well below its TTL.

/// For a request on an open connection.
pub(crate) const PROMPTLY: Duration = ms(1_500);
/// For a request that may need a new connection.
pub(crate) const SHORTLY: Duration = secs(2);
/// For unobstructed work of several rounds.
pub(crate) const SOON: Duration = secs(3);
/// For a step whose duration is not under test, such as a short quarantine.
pub(crate) const GENEROUS: Duration = secs(10);
/// For a step on a replicated group, which may have to elect a primary first.
pub(crate) const GROUP_LIMIT: Duration = secs(30);

/// [`patient`] settings for these masters.
pub(crate) fn builder_for(urls: impl IntoIterator<Item: Into<MasterAddress>>) -> Builder {
    patient().masters(urls)
}

/// Connects as an application does, so a minority of the masters may not vote yet.
pub(crate) async fn connect(urls: impl IntoIterator<Item: Into<MasterAddress>>) -> Redlock {
    connect_with(builder_for(urls)).await
}

/// As [`connect`], with other settings.
pub(crate) async fn connect_with(builder: Builder) -> Redlock {
    builder.connect().await.unwrap()
}

/// Connects to every master through its relay, and clears the handshakes from the relays' logs.
pub(crate) async fn connect_relayed(network: &Network) -> Redlock {
    connect_relayed_with(network, patient()).await
}

/// As [`connect_relayed`], with a builder that has no masters yet.
pub(crate) async fn connect_relayed_with(network: &Network, builder: Builder) -> Redlock {
    let redlock = connect_all_with(builder.masters(network.relay_urls())).await;
    // Each reply shows that the earlier requests to that master are in the log.
    let status = redlock.status("warm").await.unwrap();
    assert_eq!(status.answered(), network.relays.len());
    network.clear_logs();
    redlock
}

/// Connects a blocking handle, and waits for each master.
pub(crate) fn connect_blocking(fleet: &Fleet) -> quorumlock::blocking::Redlock {
    connect_blocking_with(fleet, patient())
}

fn connect_blocking_with(fleet: &Fleet, builder: Builder) -> quorumlock::blocking::Redlock {
    let builder = builder.masters(fleet.urls());
    let redlock = quorumlock::blocking::Redlock::connect_with(builder).unwrap();
    let status = redlock.status("warm").unwrap();
    assert_eq!(status.answered(), fleet.iter().count());
    redlock
}

/// The same handles with the library's own timeouts, for tests in which a master hangs or is late.
pub(crate) mod default_timeouts {
    use super::{connect_all_with, connect_blocking_with, connect_relayed_with, connect_with};
    use quorumlock::{Builder, MasterAddress, Redlock};
    use quorumlock_masters::{Fleet, Network};

    pub(crate) fn builder_for(urls: impl IntoIterator<Item: Into<MasterAddress>>) -> Builder {
        Redlock::builder().masters(urls)
    }

    pub(crate) async fn connect(urls: impl IntoIterator<Item: Into<MasterAddress>>) -> Redlock {
        connect_with(builder_for(urls)).await
    }

    pub(crate) async fn connect_all(urls: impl IntoIterator<Item = String>) -> Redlock {
        connect_all_with(builder_for(urls)).await
    }

    pub(crate) async fn connect_relayed(network: &Network) -> Redlock {
        connect_relayed_with(network, Redlock::builder()).await
    }

    pub(crate) fn connect_blocking(fleet: &Fleet) -> quorumlock::blocking::Redlock {
        connect_blocking_with(fleet, Redlock::builder())
    }
}

/// Whether the condition comes to hold within [`SOON`]. Does not block the runtime.
pub(crate) async fn soon(condition: impl FnMut() -> bool) -> bool {
    eventually(SOON, condition).await
}

/// Awaits the future, and panics with `what` after `limit`.
pub(crate) async fn within<F: Future>(limit: Duration, what: &str, future: F) -> F::Output {
    let Ok(value) = tokio::time::timeout(limit, future).await else {
        panic!("{what} took longer than {limit:?}");
    };
    value
}

/// Releases, and retries after a timeout, which a busy host can cause.
pub(crate) async fn release_with_retry(guard: &Guard) -> Released {
    let watch = Stopwatch::start();
    loop {
        match guard.release().await {
            Ok(released) => return released,
            Err(error) => {
                assert!(error.is_unreachable(), "{error}");
                assert!(watch.elapsed() < SOON, "never answered: {error}");
            }
        }
        tokio::time::sleep(ms(10)).await;
    }
}

/// Drops a future after so many polls; `None` if it was not complete by then.
pub(crate) async fn drop_after<F: Future>(polls: u64, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut left = polls;
    poll_fn(|cx| {
        left = left.saturating_sub(1);
        match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if left == 0 => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

/// Waits until no master has any key.
#[track_caller]
pub(crate) fn assert_no_keys(fleet: &Fleet) {
    let gone = quorumlock_masters::eventually(SOON, || fleet.total_keys() == 0);
    assert!(gone, "keys are left");
}

/// Waits until no keys but fencing counters remain.
#[track_caller]
pub(crate) fn assert_no_locks(fleet: &Fleet, limit: Duration) {
    let is_counter = |key: &Vec<u8>| key.starts_with(b"quorumlock:fence:");
    let has_none = |server: &Server| server.keys().iter().all(is_counter);
    let gone = quorumlock_masters::eventually(limit, || fleet.iter().all(has_none));
    assert!(gone, "keys are left");
}

/// Overwrites the key with the token `thief` for a minute.
pub(crate) fn steal(servers: &[Server], key: &str) {
    for server in servers {
        let stolen = server.command(&["SET", key, "thief", "PX", "60000"]);
        stolen.unwrap();
    }
}

/// Gives the key a minute to live on every master, so that only a delete removes it during a test.
pub(crate) fn prolong(fleet: &Fleet, key: &str) {
    for server in fleet.iter() {
        server.command(&["PEXPIRE", key, "60000"]).unwrap();
    }
}

pub(crate) fn names(guard: &Guard) -> Vec<&[u8]> {
    guard.resources().collect()
}

// Exact deadlines are tested in virtual time, with `#[tokio::test(start_paused = true)]`.

/// Tokio rounds each timer up to a millisecond, and the client batches requests for another.
pub(crate) const ROUNDING: Duration = ms(3);

/// Three in-memory masters in virtual time, and a handle with the default settings.
pub(crate) async fn paused() -> InMemory {
    Redlock::builder().in_memory_paused(3).await.unwrap()
}

/// Awaits the future, and asserts that it takes this much virtual time.
pub(crate) async fn takes<F: Future>(expected: Duration, future: F) -> F::Output {
    let began = Instant::now();
    let output = within(expected + ROUNDING, "the call", future).await;
    let took = began.elapsed();
    assert!(
        took + ROUNDING >= expected,
        "took {took:?}, not {expected:?}"
    );
    output
}

/// As [`steal`], on the first `count` masters. Unlike [`InMemory::steal`], it tells no guard.
pub(crate) fn steal_in_memory(masters: &InMemory, count: usize, key: &str) {
    for master in 0..count {
        let stolen = masters.command(master, &["SET", key, "thief", "PX", "60000"]);
        stolen.unwrap();
    }
}

/// The value of the key on an in-memory master.
pub(crate) fn stored(masters: &InMemory, master: usize, key: &str) -> Option<String> {
    redis::from_redis_value(masters.command(master, &["GET", key]).unwrap()).unwrap()
}

/// Asserts that the masters are empty as soon as the requests in flight have run.
pub(crate) async fn assert_emptied(masters: &InMemory) {
    tokio::time::sleep(ROUNDING).await;
    assert!(masters.keys().is_empty(), "{:?}", masters.keys());
}
