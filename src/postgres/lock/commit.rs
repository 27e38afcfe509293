//! Commits one transaction on a lock's session, within a time limit that the server enforces.
//!
//! Invariants:
//! 1. A commit counts only if every synchronous standby that the server requires has it.
//! 2. All statements are queued at the first poll, and none leaves a transaction open.

use crate::master::{Fault, FaultKind};
use crate::postgres::fault::from_limited_statement;
use crate::postgres::session::Session;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The setting in which a transaction leaves its result, since a `DO` block returns no rows.
pub(in crate::postgres) const RESULT: &str = "quorumlock.result";

/// Runs `sql` and commits, in one round trip, and returns the [`RESULT`]. The last statement of
/// `sql` must be a query. `subject` names the change in the error about a standby.
///
/// The server gives up after `limit`. Without PL/pgSQL, that does not cover its wait for a standby.
pub(in crate::postgres) async fn commit(
    session: &Session,
    sql: &str,
    subject: &str,
    limit: Duration,
) -> Result<String, Fault> {
    // A backend that waits for a standby keeps its lock even if the client has died. Only a commit
    // inside a statement is subject to `statement_timeout`.
    let transaction = match session.has_plpgsql {
        true => format!("DO $$DECLARE unused record; BEGIN {sql} INTO unused; COMMIT; END$$"),
        false => sql.to_owned(),
    };
    let set_limit = format!("SET statement_timeout = {}", limit.as_millis().max(1));
    let read = format!(
        "SELECT coalesce(current_setting('{RESULT}', true), ''), \
         current_setting('synchronous_standby_names'), set_config('statement_timeout', '0', false)"
    );

    let (limited, committed, row) = tokio::join!(
        biased;
        session.client.batch_execute(&set_limit),
        session.client.batch_execute(&transaction),
        session.client.query_typed_one(&read, &[]),
    );

    // Taken before any error is returned, so that the warning cannot count against a later commit.
    let is_unreplicated = session.unreplicated.swap(false, Ordering::AcqRel);
    let row = limited.and(committed).and(row);
    let row = row.map_err(from_limited_statement)?;
    let text = |column| row.try_get::<usize, String>(column);
    if is_unreplicated {
        let detail = format!(
            "{subject} needs the synchronous standby '{}'; hint: start it; \
             if you remove it from synchronous_standby_names instead, a failover can lose such commits",
            text(1).map_err(from_limited_statement)?
        );
        return Err(Fault::with_detail(FaultKind::Unconfirmed, detail));
    }
    text(0).map_err(from_limited_statement)
}
