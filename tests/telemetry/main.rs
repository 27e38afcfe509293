//! `tracing` and `metrics` output, on real servers.
//!
//! The subscriber and recorder are global, so tests run serially. Each ends with `close`, which
//! flushes telemetry.

mod categories;
mod counts;
mod events;
mod faulty_subscriber;
mod health;
mod hidden_faults;
mod page;
mod recorder;
mod secrets;
mod stuck;
mod subscriber;
#[path = "../support/mod.rs"]
mod support;
mod ttl_usage;
mod versions;

use crate::support::connect_all;
use crate::support::{ms, secs};
use quorumlock::Redlock;
use quorumlock_masters::Fleet;
use recorder::RecordedMetrics;
use std::sync::OnceLock;
use std::time::Duration;
use subscriber::Captured;
use tokio::sync::{Mutex, MutexGuard};

/// An upper bound for unobstructed work, even on a busy host.
pub(crate) const SOON: Duration = secs(5);

/// The telemetry captured during one test.
pub(crate) struct Watch {
    pub(crate) captured: &'static Captured,
    pub(crate) metrics: &'static RecordedMetrics,
    _turn: MutexGuard<'static, ()>,
}

/// Waits for this test's turn and clears the captured telemetry.
pub(crate) async fn watch() -> Watch {
    static TURN: Mutex<()> = Mutex::const_new(());
    static WATCHERS: OnceLock<(&'static Captured, &'static RecordedMetrics)> = OnceLock::new();
    let turn = TURN.lock().await;
    let (captured, metrics) =
        *WATCHERS.get_or_init(|| (subscriber::install(), recorder::install()));
    captured.clear();
    metrics.clear();
    Watch {
        captured,
        metrics,
        _turn: turn,
    }
}

/// A handle that is connected to every master.
pub(crate) async fn connect(fleet: &Fleet) -> Redlock {
    connect_all(fleet.urls()).await
}

/// Closes the handle, which flushes pending telemetry.
pub(crate) async fn flush_events(redlock: &Redlock) {
    let left = redlock.close(SOON).await;
    assert!(left.is_empty(), "{left:?}");
}
