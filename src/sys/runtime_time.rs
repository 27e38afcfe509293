//! The test runtimes whose own clock, which may be paused, replaces the host's (feature `testing`).
//!
//! Invariant: within one runtime, time never goes back. Its clock starts at the host's present
//! moment, and stays in use until the runtime shuts down.

use crate::quorum::Moment;
use crate::sys::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::{Handle, Id};
use tokio::time::Instant;

/// Spares every other process the lookup.
static USED: AtomicBool = AtomicBool::new(false);
/// Each runtime, with one time on both clocks.
static ORIGINS: Mutex<Vec<(Id, Moment, Instant)>> = Mutex::new(Vec::new());

struct Registration(Id);

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&ORIGINS).retain(|(id, ..)| *id != self.0);
    }
}

/// Makes code on the current runtime follow that runtime's clock, from `now` on.
pub(crate) fn follow(now: Moment) {
    if !is_followed() {
        let registration = Registration(Handle::current().id());
        lock(&ORIGINS).push((registration.0, now, Instant::now()));
        USED.store(true, Ordering::Relaxed);
        tokio::spawn(async move {
            let _until_shutdown = registration;
            std::future::pending::<()>().await;
        });
    }
}

pub(crate) fn is_followed() -> bool {
    now().is_some()
}

pub(super) fn now() -> Option<Moment> {
    if !USED.load(Ordering::Relaxed) {
        return None;
    }
    let current = Handle::try_current().ok()?.id();
    let (_, moment, instant) = *lock(&ORIGINS).iter().find(|(id, ..)| *id == current)?;
    Some(moment.plus(instant.elapsed()))
}
