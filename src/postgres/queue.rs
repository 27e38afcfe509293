//! A fair mutex per lock, so that a handle's waiters occupy only one connection between them.

use super::key::LockId;
use super::locked;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{Mutex as FairMutex, OwnedMutexGuard};

#[derive(Default)]
pub(super) struct WaitQueues(Mutex<BTreeMap<LockId, Arc<FairMutex<()>>>>);

/// A position in a queue. Dropping the last one removes the queue.
pub(super) struct QueueEntry<'a> {
    queues: &'a WaitQueues,
    id: LockId,
    head: Option<OwnedMutexGuard<()>>,
}

impl WaitQueues {
    /// Waits to become the head of the queue. Dropping the future leaves the queue.
    pub(super) async fn enter(&self, id: LockId) -> QueueEntry<'_> {
        let queue = Arc::clone(locked(&self.0).entry(id).or_default());
        let mut entry = QueueEntry {
            queues: self,
            id,
            head: None,
        };
        entry.head = Some(queue.lock_owned().await);
        entry
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        self.head = None;
        let mut queues = locked(&self.queues.0);
        if queues.get(&self.id).map(Arc::strong_count) == Some(1) {
            queues.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn waiters_advance_and_empty_queues_are_removed() {
        let (queues, id) = (WaitQueues::default(), LockId::One(1));
        let first = queues.enter(id).now_or_never().unwrap();
        let mut second = Box::pin(queues.enter(id));
        assert!((&mut second).now_or_never().is_none());
        assert!(queues.enter(id).now_or_never().is_none());
        assert!(queues.enter(LockId::Pair(0, 1)).now_or_never().is_some());
        assert_eq!(locked(&queues.0).len(), 1);
        drop(first);
        assert!(second.now_or_never().is_some());
        assert!(locked(&queues.0).is_empty());
    }
}
