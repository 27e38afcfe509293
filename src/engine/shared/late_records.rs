//! Limits the *late* holder records: those of unlabelled locks that have outlasted their TTL. Only
//! extensions keep such a lock, so an operator may have to find its process.
//!
//! Invariants:
//! 1. Nobody asked for these records, so a master's refusal is not reported, and is final.
//! 2. A handle keeps at most [`MAX_RECORDS`] of them.

use crate::master::Fault;
use crate::quorum::Members;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each adds a command to every extension, which a handle with thousands of locks cannot afford.
const MAX_RECORDS: usize = 256;

pub(crate) struct LateRecords {
    room: Arc<Semaphore>,
    /// A bit for each master.
    forbidden: AtomicU64,
}

impl LateRecords {
    pub(super) fn new() -> Self {
        Self {
            room: Arc::new(Semaphore::new(MAX_RECORDS)),
            forbidden: AtomicU64::new(0),
        }
    }

    /// Takes room for the records of a lock on this many keys, if there is enough.
    pub(super) fn reserve(&self, keys: usize) -> Option<OwnedSemaphorePermit> {
        let keys = u32::try_from(keys).ok()?;
        Arc::clone(&self.room).try_acquire_many_owned(keys).ok()
    }

    /// The masters on which a record is written or read only if the caller has asked for that.
    pub(crate) fn forbidden(&self) -> Members {
        Members::from_bits(self.forbidden.load(Ordering::Relaxed))
    }

    pub(crate) fn handle_fault(&self, master: usize, fault: &Fault) {
        if fault.is_unsupported() {
            let bit = Members::from_iter([master]).to_bits();
            self.forbidden.fetch_or(bit, Ordering::Relaxed);
        }
    }
}
