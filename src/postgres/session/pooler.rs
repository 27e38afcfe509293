//! Probes a pooler that passes the check of the nonce, because it repeats startup options with `SET`.
//!
//! Such a pooler is safe in session mode. In transaction mode, two clients can hold one lock. The
//! probe can prove that mode but never rule it out, since a pooler may pick the right backends by chance.

use super::{RESPONSE_TIMEOUT, Session};
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{POOLER_REMEDY, from_postgres, with_timeout};
use crate::postgres::key::LockId;
use crate::sys::random;
use tokio_postgres::SimpleQueryMessage;

pub(crate) enum Verdict {
    NoEvidence,
    TransactionMode(Fault),
}

/// Takes a random lock in `first`, tries it in a second session, and releases it in the first.
///
/// It sends no `pg_advisory_unlock_all()`, which could free the lock of another client of the pooler.
pub(super) async fn probe(
    first: &Session,
    second: impl Future<Output = Result<Session, Fault>>,
) -> Result<Verdict, Fault> {
    let id = LockId::One(random::draw().cast_signed());
    let try_lock = id.call("pg_try_advisory_lock", false);
    let unlock = id.call("pg_advisory_unlock", false);

    // A pooler in session mode may have no backend to spare, so the second session may fail.
    let second = second.await.ok();
    if !call(first, &try_lock).await? {
        return Ok(Verdict::NoEvidence);
    }

    if let Some(second) = &second
        && matches!(call(second, &try_lock).await, Ok(true))
    {
        // The backend outlives both sessions, and would keep the key.
        call(second, &unlock).await.unwrap_or_default();

        // If the first session has ended, as in a restart, its lock was free and proves nothing.
        call(first, &unlock).await?;
        return Ok(transaction_mode("two connections got the same lock"));
    }
    drop(second);

    Ok(match call(first, &unlock).await? {
        true => Verdict::NoEvidence,
        false => transaction_mode("a connection could not release its own lock"),
    })
}

/// Calls a function that returns a boolean. Any pooler can relay a simple query.
async fn call(session: &Session, function: &str) -> Result<bool, Fault> {
    let sql = format!("SELECT {function}");
    let query = async {
        session
            .client
            .simple_query(&sql)
            .await
            .map_err(from_postgres)
    };
    let messages = with_timeout(RESPONSE_TIMEOUT, query).await?;

    let answer = messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.try_get(0).ok()?,
        _ => None,
    });
    match answer {
        Some("t") => Ok(true),
        Some("f") => Ok(false),
        _ => Err(Fault::new(FaultKind::Protocol)),
    }
}

fn transaction_mode(evidence: &str) -> Verdict {
    let detail = format!(
        "{POOLER_REMEDY}. It shares server sessions among clients, and two of them could hold one \
         lock: {evidence}"
    );
    Verdict::TransactionMode(Fault::with_detail(FaultKind::Pooled, detail))
}
