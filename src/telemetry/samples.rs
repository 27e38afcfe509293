//! Keeps the metrics of several handles until their owner takes them. It serves the Python package,
//! whose exporters no Rust thread may call.
//!
//! Invariants:
//! 1. It needs no thread, and until it is started an event costs one more atomic read.
//! 2. A forked child never locks its parent's buffer, whose mutex may have been held at the fork.

use super::activity::Registry;
use super::batch::Batch;
use super::event::Event;
use crate::sys::{lock, process};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

pub use super::batch::Series;
pub use super::metric::{METRICS, Metric};

/// A bounded buffer for the handles of one process.
pub struct Buffer {
    is_started: AtomicBool,
    process: u32,
    batch: Mutex<Batch>,
    pub(super) registry: Arc<Registry>,
}

impl Default for Buffer {
    fn default() -> Self {
        Self {
            is_started: AtomicBool::new(false),
            process: process::id(),
            batch: Mutex::default(),
            registry: Registry::new(),
        }
    }
}

impl Buffer {
    /// Keeps samples from now on.
    pub fn start(&self) {
        self.is_started.store(true, Ordering::Relaxed);
    }

    /// Returns the samples since the previous call.
    pub fn take(&self) -> Vec<Series> {
        if !self.is_recording() {
            return Vec::new();
        }
        let mut batch = std::mem::take(&mut *lock(&self.batch));
        self.registry.report(&mut batch);
        batch.into_series().collect()
    }

    pub(super) fn is_recording(&self) -> bool {
        self.is_started.load(Ordering::Relaxed) && process::id() == self.process
    }

    pub(super) fn add(&self, event: &Event, addresses: &[Arc<str>]) {
        lock(&self.batch).add(event, addresses);
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Buffer").finish_non_exhaustive()
    }
}
