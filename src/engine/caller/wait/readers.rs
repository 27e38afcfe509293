//! Keeps readers from starving writers. A waiting writer puts a *mark* on each key on which it
//! finds readers. New readers are then refused, and wait for the mark to go as they would for a
//! holder.

use super::Obstacles;
use super::writer_mark::WriterMark;
use crate::engine::shared::Core;
use crate::error::Blocker;
use crate::master::{Key, KeyState};
use crate::quorum::Moment;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The keys on which a waiting writer has found readers, each with its mark while that is written.
#[derive(Default)]
pub(super) struct WriterMarks<'a>(BTreeMap<Key, Option<WriterMark<'a>>>);

impl<'a> WriterMarks<'a> {
    /// Takes in the `conflicts` of a refusal, and their values if they were read.
    pub(super) fn handle_conflicts(&mut self, conflicts: &[(usize, Key)], found: &Obstacles) {
        // A writer of several keys keeps no mark beyond the key that it waits for, in sorted order.
        // So it cannot deadlock with readers that lock in that order.
        if let Some(last) = conflicts.iter().map(|(_, key)| key).max() {
            self.0.retain(|key, _| key <= last);
        }
        for (master, key) in conflicts {
            if found.get(master).and_then(KeyState::readers).is_some() {
                self.0.entry(Arc::clone(key)).or_default();
            }
        }
    }

    /// Renews the marks if they are `wanted`, or withdraws them. Returns when a renewal is due.
    pub(super) fn poll(&mut self, core: &'a Core, wanted: bool, now: Moment) -> Moment {
        let mut due = Moment::MAX;
        for (key, mark) in &mut self.0 {
            if wanted {
                let mark = mark.get_or_insert_with(|| WriterMark::new(core, Arc::clone(key)));
                due = due.min(mark.renew(now));
            } else {
                *mark = None;
            }
        }
        due
    }
}

/// Names the cause of a refusal, if most of the locks `found` in its way are lists of readers or of
/// waiting writers, which have the same format.
pub(super) fn blocker(found: &Obstacles, is_reader: bool) -> Option<Blocker> {
    let is_lock = |state: &&KeyState| matches!(state, KeyState::Held { .. });
    let lists = || found.values().filter_map(KeyState::live_readers);
    if 2 * lists().count() <= found.values().filter(is_lock).count() {
        return None;
    }
    // Only a full list of readers is an obstacle to another reader.
    if is_reader && !lists().any(|list| list.is_full()) {
        return Some(Blocker::WaitingWriter);
    }
    let readers = lists().map(|list| list.tokens().len()).max();
    readers.map(Blocker::Readers)
}

/// What keeps a reader out of one master, given the lock's key and that of its waiting writers.
pub(super) fn obstacle([lock, writers]: &[KeyState; 2]) -> KeyState {
    let has_room =
        matches!(lock, KeyState::Free) || lock.readers().is_some_and(|readers| !readers.is_full());
    match writers.readers() {
        _ if !has_room => lock.clone(),
        Some(_) => writers.clone(),
        None => KeyState::Free,
    }
}
