//! Helpers: masters behind relays, seeded randomness and inspection of sent commands.

pub(crate) use crate::support::{ms, timer_slack};
use quorumlock::{Guard, Redlock, Released};
use quorumlock_masters::{Fleet, Request, Server, Stopwatch, eventually};
use std::future::{Future, poll_fn};
use std::ops::Deref;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// An upper bound for an unobstructed delete, even on a busy host.
pub(crate) const SOON: Duration = ms(1_500);
/// Real masters behind relays, and handles on them.
pub(crate) struct Network(quorumlock_masters::Network);

impl Network {
    pub(crate) fn start(count: usize) -> Self {
        Self(quorumlock_masters::Network::start(count))
    }

    /// Masters whose wall clocks can be set.
    pub(crate) fn with_clocks(count: usize) -> Self {
        let fleet = Fleet::with(count, |_| Server::builder().shifted_clock());
        Self(quorumlock_masters::Network::around(fleet.unwrap()))
    }

    /// A handle that is connected to every master through its relay.
    pub(crate) async fn connect(&self) -> Redlock {
        let redlock = Redlock::connect(self.relay_urls()).await;
        let redlock = redlock.unwrap();
        self.settle(&redlock).await;
        redlock
    }

    /// Locks repeatedly until every master votes, and then clears the relays' logs.
    pub(crate) async fn settle(&self, redlock: &Redlock) {
        let all = self.relays.len();
        let watch = Stopwatch::start();
        loop {
            let guard = redlock.lock("warm").acquire().await.unwrap();
            let late = Stopwatch::start();
            while guard.grants() < all && late.elapsed() < ms(50) {
                tokio::time::sleep(ms(1)).await;
            }
            let grants = guard.grants();
            release_with_retry(&guard).await;
            if grants == all {
                break;
            }
            assert!(watch.elapsed() < SOON * 2, "only {grants} masters vote");
        }
        self.assert_no_key("warm", SOON);

        self.clear_logs();
    }

    /// Waits until every master has the key. An acquisition returns at the quorum.
    #[track_caller]
    pub(crate) fn await_everywhere(&self, key: &str) {
        let everywhere = || self.holders(key).len() == self.relays.len();
        assert!(eventually(SOON, everywhere), "only on some masters");
    }
}

impl Deref for Network {
    type Target = quorumlock_masters::Network;

    fn deref(&self) -> &quorumlock_masters::Network {
        &self.0
    }
}

/// Releases, and retries after a timeout, which a busy host can cause.
pub(crate) async fn release_with_retry(guard: &Guard) -> Released {
    let watch = Stopwatch::start();
    loop {
        match guard.release().await {
            Ok(released) => return released,
            Err(error) => {
                assert!(error.is_unreachable(), "{error}");
                assert!(watch.elapsed() < SOON * 2, "never answered: {error}");
            }
        }
        tokio::time::sleep(ms(10)).await;
    }
}

/// Whether a request is an extension script.
pub(crate) fn is_extension(request: &Request) -> bool {
    request.mentions("PEXPIRE")
}

/// Whether a request compares and deletes.
pub(crate) fn is_delete(request: &Request) -> bool {
    match request.name().as_str() {
        "EVAL" | "EVALSHA" => request.mentions("'DEL'"),
        name => name.starts_with("DEL"),
    }
}

/// Whether a request can create a key.
pub(crate) fn is_set(request: &Request) -> bool {
    request.name() == "SET" && !request.mentions("quorumlock:cause")
}

/// Random numbers that are the same in every run (splitmix64).
pub(crate) struct SeededRng(pub(crate) u64);

impl SeededRng {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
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

/// A flag that is set on drop, to detect cancelled work.
#[derive(Clone, Default)]
pub(crate) struct DropFlag(std::sync::Arc<std::sync::atomic::AtomicBool>);

impl DropFlag {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(std::sync::atomic::Ordering::SeqCst)
    }

    /// Returns a guard that sets the flag when dropped.
    pub(crate) fn on_drop(&self) -> impl Drop + Send + use<> {
        struct Sets(DropFlag);
        impl Drop for Sets {
            fn drop(&mut self) {
                self.0.0.store(true, std::sync::atomic::Ordering::SeqCst);
            }
        }
        Sets(self.clone())
    }
}
