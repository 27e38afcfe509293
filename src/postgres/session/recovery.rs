//! Asks a server what it has replayed, which reveals that it is a promoted standby.
//!
//! Aurora and hardened servers refuse these functions, and log each call. So a handle asks no more
//! after a refusal. Until it has had a first reply, simultaneous logins to one server share that query.
//! Later ones do not, since one slow connection would then delay the others.

use super::Session;
use super::quarantine::{Date, Recovery};
use crate::master::Fault;
use crate::postgres::fault::from_postgres;
use crate::sys::lock;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::OnceCell;

const QUERY: &str = "SELECT pg_last_wal_receive_lsn() IS NOT NULL, \
    (1000 * extract(epoch FROM pg_last_xact_replay_timestamp()))::int8";

/// The classes of errors that may pass: lack of resources, and a cancellation or shutdown.
const PASSING: [&str; 2] = ["53", "57"];

#[derive(Default)]
pub(crate) struct RecoveryQuery {
    /// Whether the first reply was a refusal.
    is_refused: OnceLock<bool>,
    /// The query in progress, with the start time of the server that it was sent to.
    pending: Mutex<(Date, Weak<OnceCell<Recovery>>)>,
}

impl RecoveryQuery {
    /// Reads the recovery of the primary that started at `started`.
    pub(super) async fn read(&self, session: &Session, started: Date) -> Result<Recovery, Fault> {
        if self.is_refused.get().is_some() {
            return self.ask(session).await;
        }

        let answer = self.shared_answer(started);
        answer.get_or_try_init(|| self.ask(session)).await.copied()
    }

    fn shared_answer(&self, started: Date) -> Arc<OnceCell<Recovery>> {
        let mut pending = lock(&self.pending);
        let answer = pending.1.upgrade().filter(|_| pending.0 == started);
        let answer = answer.unwrap_or_default();
        *pending = (started, Arc::downgrade(&answer));
        answer
    }

    async fn ask(&self, session: &Session) -> Result<Recovery, Fault> {
        if self.is_refused.get() == Some(&true) {
            return Ok(Recovery::default());
        }

        let reply = match session.client.query_typed_one(QUERY, &[]).await {
            Ok(row) => Some(Recovery {
                has_streamed: row.try_get(0).map_err(from_postgres)?,
                last_commit: row.try_get(1).map_err(from_postgres)?,
            }),
            Err(error) if is_refusal(&error) => None,
            // Going on without the answer would skip a quarantine.
            Err(error) => return Err(from_postgres(error)),
        };
        self.is_refused.get_or_init(|| reply.is_none());
        Ok(reply.unwrap_or_default())
    }
}

fn is_refusal(error: &tokio_postgres::Error) -> bool {
    let may_pass = |code: &str| PASSING.iter().any(|class| code.starts_with(class));
    error.code().is_some_and(|code| !may_pass(code.code()))
}
