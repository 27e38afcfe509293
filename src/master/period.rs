//! The command that reads or raises the record of a periodic job.

use super::{Fault, FaultKind, Key, Script, parse};
use crate::quorum::{MAX_CLOCK_LEAD, PeriodStart};
use redis::{Cmd, Value};

/// The key that stores the start of the last recorded period of the job whose lock is `key`.
pub(crate) fn period_record_of(key: &[u8]) -> Key {
    [b"quorumlock:done:", key].concat().into()
}

/// Asks whether the job under `key` is done for the period at `start`, and records it if `writes`.
pub(crate) fn period_record(key: &[u8], start: PeriodStart, writes: bool) -> Cmd {
    let mut cmd = Script::Period.eval([period_record_of(key)].iter());
    cmd.arg(start.time.as_millis())
        .arg(MAX_CLOCK_LEAD.as_secs() * 1_000)
        .arg(start.lowest_record().as_millis());
    cmd.arg(writes.then_some("write"));
    cmd
}

/// Parses the reply: whether the period was recorded before this command.
pub(crate) fn was_recorded(reply: Result<Value, Fault>) -> Result<bool, Fault> {
    match reply {
        Ok(Value::Int(1)) => Ok(true),
        Ok(Value::Int(0)) => Ok(false),
        Ok(Value::Int(-1)) => Err(Fault::with_detail(
            FaultKind::ClockSkew,
            format!("by its clock, the period starts in more than {MAX_CLOCK_LEAD:?}"),
        )),
        Ok(other) => Err(parse::unexpected("a period check", &other)),
        Err(fault) => Err(fault),
    }
}
