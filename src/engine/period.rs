//! Reads and writes the record of a periodic job on every master.
//!
//! A round waits for all masters, not only a quorum: any one may have the last copy of a record.

use super::batch::{Replay, into_result};
use super::{Engine, Membership};
use crate::master::{Fault, look_at_marker, period_record, was_recorded};
use crate::quorum::{Marker, PeriodReply, ServerTime};
use redis::Value;
use std::time::Duration;

impl Engine {
    /// Returns what each master knew about the period at `start`, and records it if `writes`.
    pub(crate) async fn period_round(
        &self,
        key: &[u8],
        start: ServerTime,
        writes: bool,
        timeout: Duration,
    ) -> Vec<Result<PeriodReply, Fault>> {
        self.settled(timeout).await;
        // These describe the present sockets, so the requests are never replayed on others.
        let memberships = self.core.memberships();
        // The marker is read second, so that it reveals a flush before the record was read.
        let commands = |_| vec![period_record(key, start, writes), look_at_marker()];
        let results = self
            .gather_many(self.core.all_masters(), commands, Replay::Never, timeout)
            .await;
        let quarantine = self.core.settings.markers.config().quarantine();
        let replies = results
            .into_iter()
            .zip(memberships)
            .map(|(values, membership)| {
                let mut values = values?;
                if was_recorded(into_result(values.next()))? {
                    return Ok(PeriodReply::Recorded);
                }
                Ok(match (membership, values.next()) {
                    (Membership::Unwatched, _) => PeriodReply::Unrecorded,
                    (Membership::Member, Some(Value::BulkString(marker))) => {
                        PeriodReply::without_record(Marker::parse(&marker).ok(), start, quarantine)
                    }
                    _ => PeriodReply::Unsure,
                })
            });
        replies.collect()
    }
}
