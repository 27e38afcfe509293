//! The releases and rollbacks in flight, for which closing and new requests for their locks wait.

use crate::postgres::key::LockId;
use crate::sys::lock;
use std::sync::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(super) struct Cleanups {
    ids: Mutex<Vec<LockId>>,
    finished: Notify,
}

impl Cleanups {
    pub(super) fn begin(&self, id: LockId) {
        lock(&self.ids).push(id);
    }

    pub(super) fn finish(&self, id: LockId) {
        let mut ids = lock(&self.ids);
        if let Some(index) = ids.iter().position(|other| *other == id) {
            ids.swap_remove(index);
        }
        drop(ids);
        self.finished.notify_waiters();
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.ids).len()
    }

    pub(super) async fn wait_until(&self, condition: impl Fn(&[LockId]) -> bool) {
        loop {
            let finished = self.finished.notified();
            if condition(&lock(&self.ids)) {
                return;
            }
            finished.await;
        }
    }
}
