//! The record in which a master that lost its fencing counters keeps the progress of its repair.
//!
//! It is `ADMISSION;complete`, or the admission followed by `;SOURCE=STAGE` for each source.
//! `ADMISSION;floor F` is complete too, and says that each counter, even a missing one, counts as at
//! least the *clock floor* F. Any of these, or an empty record, can end with a [`StorageMark`].
//!
//! An *admission* is the `run_id` and timestamp of a master's restart marker. It changes whenever
//! the master may have lost data. A source is another master whose counters are copied.

use crate::master::commands::parse;
use crate::quorum::{CopyStage, Fence, Marker};
use redis::Value;
use std::sync::Arc;

pub(crate) fn admission_of(marker: Marker) -> Arc<str> {
    format!("{} {}", marker.run_id, marker.since.as_millis()).into()
}

/// Ends the records and notes of a deployment that has had bounded storage from its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StorageMark {
    /// It gets that storage at its first fenced lock.
    New,
    Bounded,
}

impl StorageMark {
    fn suffix(self) -> &'static [u8] {
        match self {
            Self::New => b";new",
            Self::Bounded => b";bounded",
        }
    }

    pub(crate) fn after(self, text: &[u8]) -> Vec<u8> {
        [text, self.suffix()].concat()
    }

    /// The text before any mark, and the mark.
    pub(crate) fn split(text: &[u8]) -> (&[u8], Option<Self>) {
        let strip = |mark: Self| Some((text.strip_suffix(mark.suffix())?, Some(mark)));
        let marked = [Self::New, Self::Bounded].into_iter().find_map(strip);
        marked.unwrap_or((text, None))
    }
}

/// A finished repair. Of two, the greater one holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Repaired {
    pub(crate) floor: Option<Fence>,
}

impl Repaired {
    pub(crate) fn record(self, admission: &str) -> String {
        match self.floor {
            Some(floor) => format!("{admission};floor {}", floor.number()),
            None => format!("{admission};complete"),
        }
    }

    pub(crate) fn parse(record: &[u8], admission: &str) -> Option<Self> {
        let repaired = Self {
            floor: recorded_floor(record),
        };
        let (record, _) = StorageMark::split(record);
        (repaired.record(admission).as_bytes() == record).then_some(repaired)
    }
}

/// Whether `record` is about another admission than this one.
pub(crate) fn is_of_another(record: &[u8], admission: &str) -> bool {
    let named = record.split(|byte| *byte == b';').next();
    named.is_some_and(|named| !named.is_empty() && named != admission.as_bytes())
}

/// The clock floor in a record, also in that of an earlier admission.
pub(crate) fn recorded_floor(record: &[u8]) -> Option<Fence> {
    let (record, _) = StorageMark::split(record);
    let (_, floor) = str::from_utf8(record).ok()?.split_once(";floor ")?;
    Fence::new(floor.parse().ok()?)
}

/// The highest clock floor in those `records` that are left from before `admission`.
pub(crate) fn earlier_floor(records: &[Value], admission: &str) -> Option<Fence> {
    let records = records.iter().filter_map(parse::bytes);
    let earlier = records.filter(|record| Repaired::parse(record, admission).is_none());
    earlier.filter_map(recorded_floor).max()
}

/// The record of a repair in progress. `sources` has the ID of each master that may be copied from.
pub(crate) fn encode(
    admission: &str,
    sources: &[Option<Arc<str>>],
    stages: &[Option<CopyStage>],
) -> String {
    let entry = |(id, stage): (&Option<Arc<str>>, &Option<CopyStage>)| {
        let stage = match (*stage)? {
            CopyStage::Counters(cursor) => cursor.to_string(),
            CopyStage::Floors => "floors".to_owned(),
            CopyStage::Done => "done".to_owned(),
        };
        Some(format!(";{}={stage}", id.as_ref()?))
    };
    let entries: String = sources.iter().zip(stages).filter_map(entry).collect();
    format!("{admission}{entries}")
}

/// The stage of each of `sources`. A record for another admission counts for nothing.
pub(crate) fn decode(
    record: &[u8],
    admission: &str,
    sources: &[Option<Arc<str>>],
) -> Vec<Option<CopyStage>> {
    let record = String::from_utf8_lossy(record);
    let entries = record.strip_prefix(&format!("{admission};"));
    let stage = |id: &str| {
        let mut entries = entries.unwrap_or_default().split(';');
        match entries.find_map(|entry| entry.strip_prefix(id)?.strip_prefix('=')) {
            Some("done") => CopyStage::Done,
            Some("floors") => CopyStage::Floors,
            Some(cursor) => CopyStage::Counters(cursor.parse().unwrap_or(0)),
            None => CopyStage::START,
        }
    };
    sources.iter().map(|id| id.as_deref().map(stage)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clock may lag a little behind a current floor, but not behind one from before a loss.
    #[test]
    fn a_floor_of_the_current_admission_is_not_an_earlier_one() {
        let records = ["a 2;floor 9", "a 1;floor 5"].map(|text| Value::BulkString(text.into()));
        assert_eq!(earlier_floor(&records, "a 2"), Fence::new(5));
    }
}
