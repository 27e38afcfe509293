//! A fair mutex per lock, so that a handle's waiters occupy only one connection between them.
//!
//! The head of a queue can leave a value for those behind it. It is dropped with the queue.

use super::locked;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{Mutex as FairMutex, OwnedMutexGuard};

pub(super) struct WaitQueues<K, V = ()>(Mutex<BTreeMap<K, Arc<FairMutex<Option<V>>>>>);

/// A position in a queue. Dropping the last one removes the queue.
pub(super) struct QueueEntry<'a, K: Ord, V> {
    queues: &'a WaitQueues<K, V>,
    id: K,
    head: Option<OwnedMutexGuard<Option<V>>>,
}

impl<K, V> Default for WaitQueues<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord + Copy, V> WaitQueues<K, V> {
    /// Waits to become the head of the queue. Dropping the future leaves the queue.
    pub(super) async fn enter(&self, id: K) -> QueueEntry<'_, K, V> {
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

impl<K: Ord, V> QueueEntry<'_, K, V> {
    /// What an earlier head has left.
    pub(super) fn inherited(&self) -> Option<&V> {
        self.head.as_deref()?.as_ref()
    }

    pub(super) fn leave_with(mut self, value: V) {
        if let Some(head) = &mut self.head {
            **head = Some(value);
        }
    }
}

impl<K: Ord, V> Drop for QueueEntry<'_, K, V> {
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
    use super::super::key::LockId;
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn waiters_advance_and_empty_queues_are_removed() {
        let (queues, id) = (WaitQueues::<_>::default(), LockId::One(1));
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
