//! Recognizes a new deployment, which gets bounded storage for its fencing counters.
//!
//! Masters are new if none has a marker or a counter. Only the client that writes the first marker
//! can see that, so it leaves a [`StorageMark`], which an emptied master inherits.
//! `repair/storage.rs` continues at the first fenced lock.

use super::AdmissionDriver;
use super::max_ttl::unconfirmed;
use crate::engine::client::{Command, Link, Replay};
use crate::engine::tasks::inspect::gather;
use crate::master::commands::parse;
use crate::master::commands::scan::Page;
use crate::master::restart::repair::StorageMark;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{REPAIR_KEY, Script, ask, swap};
use crate::quorum::{MarkerState, Origin};
use redis::Value;

impl AdmissionDriver {
    /// Whether `master` gets the first marker of a deployment, when `new` replaces `old`.
    ///
    /// That leaves out the masters of `masters start`, and any marker with the time zero: clients
    /// would not read their records.
    pub(super) fn is_first_marker(&self, master: usize, old: &Snapshot, new: &Snapshot) -> bool {
        let state = self.state.borrow();

        // A minority may be down. If that has been in use, the counters of a quorum are lost anyway.
        let others = (0..state.masters.len()).filter(|other| *other != master);
        let known = Vec::from_iter(others.filter_map(|other| state.snapshot(other)));
        let is_unused = |other: &&Snapshot| {
            let marker = other.observation().marker;
            marker.is_none_or(|it| it.state != MarkerState::Member)
        };

        let written = new.observation().marker;
        let seen = old.observation();
        seen.marker.is_none()
            && !seen.is_declared_new
            && written.is_some_and(|marker| marker.origin() != Origin::New)
            && known.len() + 1 >= self.engine.core.quorum()
            && known.iter().all(is_unused)
    }

    /// Whether `master` had no marker, and another has a storage mark. Without this, a rolling restart
    /// that meets no fenced lock would lose every mark.
    pub(super) async fn inherits_mark(&self, master: usize, old: &Snapshot) -> bool {
        let engine = &self.engine;
        let seen = old.observation();
        let mut others = engine.links().matching(Link::is_up);
        others.remove(master);
        if seen.marker.is_some() || seen.is_declared_new || engine.floors(master).is_none() {
            return false;
        }

        let read = |other| Command::one(ask(&[b"GET", &engine.group(other).key(REPAIR_KEY)]));
        let records = gather(engine, others, Replay::Always, engine.core.timeout(), read).await;
        let mut records = records.iter().flatten().filter_map(parse::bytes);
        records.any(|record| StorageMark::split(record).1.is_some())
    }

    /// Marks `master` as new, unless it has counters, or a repair record other than the note that its
    /// `new` marker is unconfirmed. A failure only leaves its counters permanent.
    pub(super) async fn mark_as_new(&self, master: usize, old: &Snapshot, new: &Snapshot) {
        if !self.may_bound(master, old).await {
            return;
        }

        let key = [self.engine.group(master).key(REPAIR_KEY)];
        let note = new
            .observation()
            .marker
            .map(unconfirmed)
            .unwrap_or_default();
        let mark = |record: &[u8]| swap(&key, &[record, &StorageMark::New.after(record)]);
        let marks = vec![mark(b""), mark(note.as_bytes())];
        drop(self.engine.query_many(master, marks).await);
    }

    /// Whether this client can bound the storage of a `master` without a marker, and finds no counter
    /// there. Clients that detected no restarts may have left some.
    pub(in crate::engine::tasks) async fn may_bound(&self, master: usize, seen: &Snapshot) -> bool {
        let engine = &self.engine;
        if engine.floors(master).is_none() || engine.core.repairs_one_prefix() {
            return false;
        }

        if !seen.report.may_have_permanent_keys {
            return true;
        }

        // With `INFO`, clients have always written markers by default.
        let without_scan = seen.report.run_id.is_some();
        let may_scan = Script::MayScan.eval(std::iter::empty::<&[u8]>());
        if matches!(engine.query(master, may_scan).await, Ok(Value::Int(0))) {
            return without_scan;
        }

        let group = engine.group(master);
        let sample = engine.query(master, Page::sample()).await;
        match sample.and_then(|reply| Page::parse(&reply, &[])) {
            Ok(page) => !page.locks.iter().any(|lock| group.serves(lock)),
            Err(fault) => fault.is_unsupported() && without_scan,
        }
    }
}
