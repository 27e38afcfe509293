//! Reads, writes and deletes the record of a periodic job on every master.
//!
//! A round ends when its replies decide. A read then waits a little for the other masters that are
//! responsive, because any one may have the last copy of a record.

use super::inspect::Inspector;
use crate::engine::client::{Command, Replay};
use crate::engine::replies::Replies;
use crate::engine::{Connection, Membership};
use crate::master::parse::into_result;
use crate::master::{Fault, FaultKind, ask, period_record, period_record_of, was_recorded};
use crate::quorum::{MAX_TIMEOUT, Marker, PeriodCheck, PeriodReply, PeriodStep, ServerTime};
use crate::sys::clock;
use redis::Value;
use std::time::Duration;

type Results = Vec<Result<PeriodReply, Fault>>;

impl Inspector {
    /// Performs the next step of `check`, and returns what each master knew about the period.
    pub(crate) async fn period_round(
        &self,
        key: &[u8],
        start: ServerTime,
        check: PeriodCheck,
        timeout: Duration,
    ) -> Results {
        let was_settled = self.engine.is_settled();
        let results = self.ask_period(key, start, check, timeout).await;
        // A second claim would find the first one's record.
        if was_settled || check.step() == PeriodStep::Claim || is_decided(check, &results) {
            return results;
        }
        self.engine.settled(timeout).await;
        self.ask_period(key, start, check, timeout).await
    }

    async fn ask_period(
        &self,
        key: &[u8],
        start: ServerTime,
        check: PeriodCheck,
        timeout: Duration,
    ) -> Results {
        let (reads, memberships) = (
            check.step() == PeriodStep::Read,
            self.engine.core.memberships(),
        );
        // The memberships describe the present sockets, and only a plain write does without them.
        let replay = match check.step() {
            PeriodStep::Write => Replay::Always,
            PeriodStep::Read | PeriodStep::Claim => Replay::Never,
        };
        let mut replies = Replies::new(timeout.max(MAX_TIMEOUT));
        for connection in &self.engine.connections {
            // The marker is read second, so that it reveals a flush before the record was read.
            let marker = self.engine.core.settings.groups[connection.index].marker_key();
            let commands = vec![period_record(key, start, !reads), ask(&[b"GET", &marker])];
            connection.send(Command::Many(commands), replay, replies.responder());
        }
        let end = clock::now().plus(timeout);
        let (mut deadline, mut pending) = (end, self.engine.core.all_masters());
        let mut results = vec![Err(Fault::new(FaultKind::Timeout)); self.engine.terms.masters];
        while let Some(reply) = replies.next(deadline).await {
            pending.remove(reply.master);
            let membership = memberships[reply.master];
            results[reply.master] =
                (reply.result).and_then(|value| self.period_reply(value, membership, start));
            if is_decided(check, &results) {
                let responsive = self.engine.masters_where(Connection::is_responsive);
                if !reads || !pending.iter().any(|master| responsive.contains(master)) {
                    break;
                }
                deadline = deadline.min(self.engine.advisory_deadline());
            }
        }
        // Dropping the replies would withdraw the writes to masters that are still connecting.
        self.engine
            .spawn(async move |_| while replies.next(end).await.is_some() {});
        results
    }

    fn period_reply(
        &self,
        values: Value,
        membership: Membership,
        start: ServerTime,
    ) -> Result<PeriodReply, Fault> {
        let mut values = values.into_sequence().unwrap_or_default().into_iter();
        if was_recorded(into_result(values.next()))? {
            return Ok(PeriodReply::Recorded);
        }
        let quarantine = self.engine.core.settings.markers.config().quarantine();
        Ok(match (membership, values.next()) {
            (Membership::Unwatched, _) => PeriodReply::Unrecorded,
            (Membership::Member, Some(Value::BulkString(marker))) => {
                PeriodReply::without_record(Marker::parse(&marker).ok(), start, quarantine)
            }
            _ => PeriodReply::Unsure,
        })
    }

    /// Deletes the record on every master, and returns what each had stored.
    pub(crate) async fn delete_period(
        &self,
        key: &[u8],
        timeout: Duration,
    ) -> Vec<Result<Option<Vec<u8>>, Fault>> {
        let record = period_record_of(key);
        let commands = |_| vec![ask(&[b"GET", &record]), ask(&[b"DEL", &record])];
        let results = self
            .gather_many(
                self.engine.core.all_masters(),
                commands,
                Replay::Always,
                timeout,
            )
            .await;
        let deleted = results.into_iter().map(|values| {
            let mut values = values?;
            let stored = match values.next() {
                Some(Value::BulkString(text)) => Some(text),
                _ => None,
            };
            into_result(values.next()).map(|_| stored)
        });
        deleted.collect()
    }
}

/// The replies as a [`PeriodCheck`] takes them.
pub(crate) fn period_replies(results: &[Result<PeriodReply, Fault>]) -> Vec<PeriodReply> {
    let reply = |result: &Result<_, _>| *result.as_ref().unwrap_or(&PeriodReply::Failed);
    results.iter().map(reply).collect()
}

fn is_decided(check: PeriodCheck, results: &Results) -> bool {
    check.is_decided(&period_replies(results))
}
