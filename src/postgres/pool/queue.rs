//! A fair mutex per lock, so that a handle's waiters occupy only one connection between them.
//!
//! The head of a queue can leave a value for those behind it. It is dropped with the queue.

use crate::sys::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{Mutex as FairMutex, OwnedMutexGuard};

pub(in crate::postgres) struct WaitQueues<K, V = ()>(Mutex<BTreeMap<K, Queue<V>>>);

struct Queue<V> {
    turn: Arc<FairMutex<()>>,
    entries: usize,
    value: Option<V>,
}

/// A position in a queue. Dropping the last one removes the queue.
pub(in crate::postgres) struct QueueEntry<'a, K: Ord, V> {
    queues: &'a WaitQueues<K, V>,
    id: K,
    turn: Arc<FairMutex<()>>,
    head: Option<OwnedMutexGuard<()>>,
}

impl<K, V> Default for WaitQueues<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord + Copy, V: Clone> WaitQueues<K, V> {
    /// Returns an entry that takes its position when it [advances](QueueEntry::advance).
    pub(in crate::postgres) fn join(&self, id: K) -> QueueEntry<'_, K, V> {
        let mut queues = lock(&self.0);
        let queue = queues.entry(id).or_insert_with(|| Queue {
            turn: Arc::default(),
            entries: 0,
            value: None,
        });
        queue.entries += 1;
        QueueEntry {
            queues: self,
            id,
            turn: Arc::clone(&queue.turn),
            head: None,
        }
    }

    /// Waits to become the head of the queue. Dropping the future leaves the queue.
    pub(in crate::postgres) async fn enter(&self, id: K) -> QueueEntry<'_, K, V> {
        let mut entry = self.join(id);
        entry.advance().await;
        entry
    }
}

impl<K: Ord, V: Clone> QueueEntry<'_, K, V> {
    /// Waits to become the head.
    pub(in crate::postgres) async fn advance(&mut self) {
        self.head = Some(Arc::clone(&self.turn).lock_owned().await);
    }

    /// What a head has last published.
    pub(in crate::postgres) fn inherited(&self) -> Option<V> {
        lock(&self.queues.0).get(&self.id)?.value.clone()
    }

    pub(in crate::postgres) fn publish(&self, value: V) {
        if let Some(queue) = lock(&self.queues.0).get_mut(&self.id) {
            queue.value = Some(value);
        }
    }
}

impl<K: Ord, V> Drop for QueueEntry<'_, K, V> {
    fn drop(&mut self) {
        let mut queues = lock(&self.queues.0);
        match queues.get_mut(&self.id) {
            Some(queue) if queue.entries > 1 => queue.entries -= 1,
            _ => drop(queues.remove(&self.id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::key::LockId;
    use futures_util::FutureExt;

    #[test]
    fn waiters_advance_and_empty_queues_are_removed() {
        let (queues, id) = (WaitQueues::<_>::default(), LockId::One(1));
        let first = queues.enter(id).now_or_never().unwrap();
        let mut second = Box::pin(queues.enter(id));
        assert!((&mut second).now_or_never().is_none());
        assert!(queues.enter(id).now_or_never().is_none());
        assert!(queues.enter(LockId::Pair(0, 1)).now_or_never().is_some());
        assert_eq!(lock(&queues.0).len(), 1);
        drop(first);
        assert!(second.now_or_never().is_some());
        assert!(lock(&queues.0).is_empty());
    }
}
