//! Gives the masters of a new deployment bounded storage, at its first fenced lock.
//!
//! `admission/first_use.rs`, or a manual admission, has left a [`StorageMark`] in their repair records. A fenced client then
//! creates the *flag*, a key among the floors. Where that exists, grants create the floors that they lack.
//!
//! Some clients cannot read the floors: those with a narrow ACL, and 0.1 in a Cluster. They would
//! take an expired counter for a new name.
//!
//! Invariants:
//! 1. The records and notes of a master with the flag have the mark, so such a client does not accept
//!    them. It restores each name at the clock instead, in a permanent counter, which all clients keep.
//! 2. Such a client cannot finish a repair, since its scan finds the flag. A scan that came earlier
//!    is not recorded, because the record changes together with the flag.
//! 3. A master that is recorded as repaired without the mark never gets the flag.

use super::Repairs;
use crate::master::commands::parse;
use crate::master::restart::repair::{Repaired, StorageMark, admission_of};
use crate::master::{Fault, REPAIR_KEY, ask, swap, swapped};
use crate::quorum::Marker;
use redis::{Cmd, Value};
use std::sync::Arc;

impl Repairs {
    /// Reads the flag, if this user may.
    pub(in super::super) fn flag_read(&self, master: usize) -> Option<Cmd> {
        Some(ask(&[b"GET", &self.engine.floors(master)?.flag()]))
    }

    /// Whether the storage of `master` is bounded; `None` if that was not read for its admission.
    pub(in super::super) fn storage(&self, master: usize) -> Option<bool> {
        let Some(admission) = self.admission.readmission(master) else {
            return Some(false);
        };
        let storage = self.storage.borrow();
        let (read_for, is_bounded) = storage.get(&master)?;
        (*read_for == admission).then_some(*is_bounded)
    }

    /// Takes a master's shared repair `record`, and its reply to [`flag_read`](Self::flag_read).
    /// Afterwards its [`storage`](Self::storage) is known, unless it is to be [bounded](Self::bound_new) first.
    pub(in super::super) fn handle_storage(
        &self,
        master: usize,
        admission: &Arc<str>,
        record: Option<&Value>,
        flag: Option<&Value>,
    ) {
        let record = record.and_then(parse::bytes).unwrap_or_default();
        let has_flag = flag.and_then(parse::bytes).is_some();

        // An emptied master may have answered before any other had shown the mark.
        let shows_mark = has_flag || StorageMark::split(record).1.is_some();
        if shows_mark && !self.is_marked.replace(true) {
            self.storage.borrow_mut().clear();
        }

        let lacks_flag = flag == Some(&Value::Nil) && self.needs_mark(record, admission);
        if !lacks_flag {
            self.set_storage(master, admission, has_flag);
        }
    }

    /// Whether grants on `master` create floors. One that has not answered yet is taken to be like
    /// the others, since short-lived clients would otherwise fill a distant master with counters.
    pub(in super::super) fn creates_floors(&self, master: usize) -> bool {
        let presumed = || self.is_marked.get() && self.engine.floors(master).is_some();
        self.storage(master).unwrap_or_else(presumed)
    }

    fn set_storage(&self, master: usize, admission: &Arc<str>, is_bounded: bool) {
        let mut storage = self.storage.borrow_mut();
        storage.insert(master, (Arc::clone(admission), is_bounded));
    }

    /// Whether the next version of this `record` must have a mark. An emptied master gets it from the others.
    pub(in super::super) fn needs_mark(&self, record: &[u8], admission: &str) -> bool {
        StorageMark::split(record).1.is_some()
            || self.is_marked.get() && Repaired::parse(record, admission).is_none()
    }

    /// Prepares the manual admission of a master that is new, and returns its marker.
    ///
    /// Its tokens start at 1. The marker's time makes clients read the record, and so find the mark.
    pub(in super::super) async fn vouch_for_new(
        &self,
        master: usize,
        mut marker: Marker,
    ) -> Result<Option<Marker>, Fault> {
        // `masters start` has said that clients may use it without any record.
        let seen = self.admission.read_marker(master, true).await?;
        if seen.observation().is_declared_new || !self.admission.may_bound(master, &seen).await {
            return Ok(None);
        }

        marker.since = seen.report.facts.time.long_before();
        let complete = Repaired::default().record(&admission_of(marker));
        let record = StorageMark::New.after(complete.as_bytes());
        let write = swap(
            &[self.engine.group(master).key(REPAIR_KEY)],
            &[b"", &record],
        );
        match self.engine.query(master, write).await {
            Err(fault) if fault.is_unsupported() => Ok(None),
            reply => Ok(swapped(&reply?)?.0.then_some(marker)),
        }
    }

    /// Creates the flag of `master`, unless its storage is known by now.
    ///
    /// # Cancel safety
    /// The flag and the record are written together.
    pub(in super::super) async fn bound_new(&self, master: usize) -> Result<(), Fault> {
        let _turn = self.bounding[master].lock().await;
        if self.storage(master).is_some() {
            return Ok(());
        }

        let engine = &self.engine;
        let (Some(admission), Some(floors)) =
            (self.admission.readmission(master), engine.floors(master))
        else {
            return Ok(());
        };
        let keys = [engine.group(master).key(REPAIR_KEY), floors.flag()];

        let mut arguments = Vec::new();
        let is_bounded = loop {
            let write = swap(&keys, &Vec::from_iter(arguments.iter().map(Vec::as_slice)));
            let (_, [record, flag, ..]) = swapped(&engine.query(master, write).await?)?;
            if !flag.is_empty() || !self.needs_mark(&record, &admission) {
                break !flag.is_empty();
            }

            let marked = StorageMark::Bounded.after(StorageMark::split(&record).0);
            arguments = vec![record, marked, b"1".into()];
        };
        self.set_storage(master, &admission, is_bounded);
        Ok(())
    }
}
