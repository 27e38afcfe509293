//! Counts the holders in a roll call. `quorum/admission/attendance.rs` judges the result.
//!
//! A client that cannot count, or whose count is refused, ends a roll call after its fixed time.

use super::AdmissionDriver;
use crate::master::Fault;
use crate::master::commands::parse::into_result;
use crate::master::restart::roll;
use crate::master::restart::snapshot::Snapshot;
use crate::quorum::{Attendance, Channel, ServerTime, Trace};
use crate::sys::clock;
use redis::{Cmd, Value};

impl AdmissionDriver {
    /// Adds what the server shows of its holders to a reading whose judgement depends on that.
    pub(super) async fn with_attendance(
        &self,
        master: usize,
        mut snapshot: Snapshot,
    ) -> Result<Snapshot, Fault> {
        let seen = snapshot.observation();

        // Only a loss beside a replica is waived here, and only if this client has no lock to object for.
        let remembered = self.state.borrow().remembered[master];
        let is_lost = remembered
            .membership
            .is_some_and(|known| Some(known) != seen.marker);
        if is_lost
            && seen.replicated
            && !remembered.has_lost_lock(clock::now())
            && let Some(roll) = self.engine.roll(master)
        {
            let config = self.engine.core.settings.markers.config();
            let find = roll.find_trace(Trace::Unsubscribed, seen.server.time, &config);
            let replies = self.ask_roll(master, vec![find]).await?;
            snapshot.are_holders_subscribed =
                replies.first().and_then(roll::has_trace) == Some(false);
        }

        if let Some(marker) = seen.roll_call() {
            let counted = self.count(master, Channel::Marker(marker.since), marker.since);
            snapshot.attendance = counted.await?.unwrap_or_default();
        }
        Ok(snapshot)
    }

    /// Counts those who have answered in `channel`, for a roll call that began at `since`.
    pub(super) async fn count(
        &self,
        master: usize,
        channel: Channel,
        since: ServerTime,
    ) -> Result<Option<Attendance>, Fault> {
        let Some(roll) = self.engine.countable_roll(master) else {
            return Ok(None);
        };
        let config = self.engine.core.settings.markers.config();
        let replies = self.ask_roll(master, roll.count(channel, since, &config));
        Ok(roll::attendance(&replies.await?))
    }

    /// An error that will pass fails the reading, since it must not end a roll call.
    async fn ask_roll(&self, master: usize, commands: Vec<Cmd>) -> Result<Vec<Value>, Fault> {
        let replies = self.engine.query_many(master, commands).await?;
        let mut faults = replies
            .iter()
            .filter_map(|it| into_result(Some(it.clone())).err());
        faults
            .find(|fault| !fault.is_unsupported())
            .map_or(Ok(replies), Err)
    }
}
