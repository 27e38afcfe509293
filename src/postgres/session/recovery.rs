//! Asks a server what it has replayed, which reveals a promotion or a crash recovery.
//!
//! Aurora and hardened servers refuse these functions, and log each call. So until a handle has had a
//! first reply, its simultaneous logins to one server share the query about a promotion.
//! Later ones do not, since one slow connection would then delay the others.

use super::Session;
use super::checks::{Check, Checks};
use super::quarantine::{Date, Recovery};
use crate::master::Fault;
use crate::sys::lock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::OnceCell;

const QUERY: &str = "SELECT pg_last_wal_receive_lsn() IS NOT NULL, \
    (1000 * extract(epoch FROM pg_last_xact_replay_timestamp()))::int8";

/// The query for the time at which a recovery discarded the statistics, on a server of this `version`.
///
/// An administrator can reset them too, so they count only if two kinds are new, and the server has been
/// in recovery. Before version 15, that also saves most logins a wait for the statistics collector.
pub(super) fn statistics_reset(version: i32) -> String {
    // The prefetcher's statistics begin with a recovery, so that its duration counts towards the quarantine.
    let other_kind = match version >= 150_000 {
        true => "(SELECT stats_reset FROM pg_stat_get_recovery_prefetch())",
        false => "pg_stat_get_bgwriter_stat_reset_time()",
    };

    // A `WHERE` would filter only after the statistics were read.
    format!(
        "SELECT CASE WHEN pg_last_wal_replay_lsn() IS NOT NULL THEN \
         (SELECT (1000 * extract(epoch FROM least(stats_reset, {other_kind})))::int8 \
         FROM pg_stat_get_archiver()) END"
    )
}

#[derive(Default)]
pub(crate) struct RecoveryQuery {
    has_reply: AtomicBool,
    /// The query in progress, with the start time of the server that it was sent to.
    pending: Mutex<(Date, Weak<OnceCell<Recovery>>)>,
}

impl RecoveryQuery {
    /// Reads the recovery of the primary that started at `started`.
    pub(super) async fn read(
        &self,
        session: &Session,
        checks: &Checks,
        started: Date,
    ) -> Result<Recovery, Fault> {
        let ask = || self.ask(session, checks);
        if self.has_reply.load(Ordering::Relaxed) {
            return ask().await;
        }

        let answer = self.shared_answer(started);
        answer.get_or_try_init(ask).await.copied()
    }

    fn shared_answer(&self, started: Date) -> Arc<OnceCell<Recovery>> {
        let mut pending = lock(&self.pending);
        let answer = pending.1.upgrade().filter(|_| pending.0 == started);
        let answer = answer.unwrap_or_default();
        *pending = (started, Arc::downgrade(&answer));
        answer
    }

    async fn ask(&self, session: &Session, checks: &Checks) -> Result<Recovery, Fault> {
        let query = async {
            let row = session.client.query_typed_one(QUERY, &[]).await?;
            Ok(Recovery {
                has_streamed: row.try_get(0)?,
                last_commit: row.try_get(1)?,
            })
        };
        let reply = checks.run(Check::Promotion, query).await?;
        self.has_reply.store(true, Ordering::Relaxed);
        Ok(reply.unwrap_or_default())
    }
}
