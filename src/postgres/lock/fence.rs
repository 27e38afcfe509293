//! Issues fencing tokens: the ids of committed transactions.

use super::commit::{RESULT, commit};
use crate::master::{Fault, FaultKind};
use crate::postgres::session::Session;
use crate::quorum::Fence;
use std::time::Duration;

/// Commits a transaction in one round trip. The server gives up after `limit`.
pub(super) async fn next(session: &Session, limit: Duration) -> Result<Fence, Fault> {
    // The id of a transaction that wrote no WAL could be reused after a crash.
    let draw = format!(
        "SELECT set_config('{RESULT}', pg_current_xact_id()::text, false), \
         pg_logical_emit_message(true, 'quorumlock', '')"
    );

    let id = commit(session, &draw, "the fencing token", limit).await?;
    let fence = id.parse().ok().and_then(Fence::new);
    fence.ok_or_else(|| Fault::with_detail(FaultKind::Protocol, "invalid transaction id"))
}
