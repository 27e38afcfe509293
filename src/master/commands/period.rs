//! The record of a periodic job, and the records that make a restarted master a witness again.
//!
//! A *witness record* is `ADMISSION;since TIME`: under that admission (see `repair.rs`), the master
//! lacks no more records than one whose marker has that time.
//!
//! A job's key can also hold a [placeholder](PeriodRecord::Placeholder), as the negative of its time.
//! Every release takes that for no record.

use super::parse;
use crate::master::restart::repair::admission_of;
use crate::master::{Fault, FaultKind, Script, period_record_of};
use crate::quorum::{MAX_CLOCK_LEAD, Marker, PeriodRecord, PeriodStart, ServerTime};
use redis::{Cmd, Value};

/// A job's record on one master, or `None` if it has none.
pub(crate) type StoredPeriod = Result<Option<Vec<u8>>, Fault>;

/// Deletes the record of the job under `key`, unless it has changed from `record`.
pub(crate) fn delete_record(key: &[u8], record: &[u8]) -> Cmd {
    let mut cmd = Script::Delete.eval([period_record_of(key)].iter());
    cmd.arg(record);
    cmd
}

/// The placeholder that `forget` leaves. It stands for the time zero, which has no negative.
pub(crate) const FORGOTTEN: &[u8] = b"-1";

/// What [`period_record`] does if the period is not recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfUnrecorded {
    Leave,
    Record,
    /// Leaves a placeholder if the key is missing.
    Watch,
}

/// The witness record that `forget` writes, for the job under `key`. Whatever ACL allows the job's
/// record allows this key.
pub(crate) fn forgotten_of(key: &[u8]) -> Vec<u8> {
    [&period_record_of(key), &b"#forgotten"[..]].concat()
}

pub(crate) fn witness_record(marker: Marker, since: ServerTime) -> Vec<u8> {
    format!("{};since {}", admission_of(marker), since.as_millis()).into()
}

/// The time in a witness record, if that was written under the admission of `marker`.
pub(crate) fn recorded_since(marker: Marker, record: &Value) -> Option<ServerTime> {
    let (admission, since) = parse::text(record)?.split_once(";since ")?;
    let since = ServerTime::from_millis(since.parse().ok()?);
    (*admission == *admission_of(marker)).then_some(since)
}

/// `marker` with the earliest time that it or one of these witness `records` proves.
pub(crate) fn as_witness(marker: Marker, records: &[Value]) -> Marker {
    let since = records
        .iter()
        .filter_map(|record| recorded_since(marker, record))
        .fold(marker.since, Ord::min);
    Marker { since, ..marker }
}

/// Asks whether the job under `key` is done for the period at `start`.
pub(crate) fn period_record(key: &[u8], start: PeriodStart, action: IfUnrecorded) -> Cmd {
    let mut cmd = Script::Period.eval([period_record_of(key)].iter());
    cmd.arg(start.time.as_millis())
        .arg(MAX_CLOCK_LEAD.as_secs() * 1_000)
        .arg(start.lowest_record().as_millis());
    cmd.arg(match action {
        IfUnrecorded::Leave => None,
        IfUnrecorded::Record => Some("write"),
        IfUnrecorded::Watch => Some("watch"),
    });
    cmd
}

/// Parses the reply: what the key held before this command.
pub(crate) fn stored_record(reply: Result<Value, Fault>) -> Result<PeriodRecord, Fault> {
    match reply {
        Ok(Value::Int(1)) => Ok(PeriodRecord::Done),
        Ok(Value::BulkString(stored)) => Ok(unrecorded(&stored)),
        Ok(Value::Int(-1)) => Err(Fault::with_detail(
            FaultKind::ClockSkew,
            format!("by its clock, the period starts in more than {MAX_CLOCK_LEAD:?}"),
        )),
        Ok(other) => Err(parse::unexpected("a period check", &other)),
        Err(fault) => Err(fault),
    }
}

fn unrecorded(stored: &[u8]) -> PeriodRecord {
    if stored == FORGOTTEN {
        return PeriodRecord::Placeholder(ServerTime::ZERO);
    }

    let number = str::from_utf8(stored).ok().and_then(|it| it.parse().ok());
    match number {
        Some(0_i64..) => PeriodRecord::Earlier,
        Some(negative) => {
            PeriodRecord::Placeholder(ServerTime::from_millis(negative.unsigned_abs()))
        }
        None => PeriodRecord::Missing,
    }
}
