//! Lists the advisory locks of a database, for the command's `status`.
//!
//! The server knows a lock only by its numbers. Its name comes from the label of a session that holds
//! or awaits it.
//!
//! Invariant: a listed name, under the handle's prefix, maps to the listed key.

use super::Locks;
use super::fault::from_postgres;
use super::key::{Key, LockId, name_in_label};
use super::session::{ADVISORY_LOCKS, Holder, Session};
use crate::answer::{Answer, MasterAnswer};
use crate::error::Error;
use crate::master::Fault;
use crate::sys::clock;
use crate::sys::fork::leak_on_fork;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::Row;

/// The advisory locks of a database, whichever program took them.
#[derive(Debug)]
pub struct Listing {
    /// Those with the most waiters come first, and then those with a name.
    pub locks: Vec<ListedLock>,
    /// The rest of the quarantine, in which the holder of a forgotten lock may still be working.
    pub quarantine: Duration,
}

/// A lock that is held.
#[derive(Debug)]
pub struct ListedLock {
    /// Its number, or its pair of numbers.
    pub key: Key,
    /// The name by which this handle would take it, if a label reveals that.
    pub name: Option<Vec<u8>>,
    /// Ordered by pid. A prepared transaction has no process, and so the pid 0.
    pub holders: Vec<Holder>,
    /// The number of sessions in the server's queue.
    pub waiters: usize,
}

/// The sessions of one lock.
#[derive(Default)]
struct Sessions {
    holders: Vec<Holder>,
    waiters: Vec<Holder>,
}

/// Lists the advisory locks of the handle's database.
///
/// # Errors
/// As [`Locks::holders`], except that a quarantine is no error.
///
/// # Cancel safety
/// Cancel safe.
pub async fn list_locks(locks: &Locks) -> Result<Listing, Error> {
    let pool = &locks.pool;
    pool.check_open()?;

    let read = |session: Arc<Session>| async move {
        let quarantine = clock::now().until(session.quarantined_until);
        Ok((read_sessions(&session).await?, quarantine))
    };
    let (sessions, quarantine) = leak_on_fork(pool.inspect(read)).await.map_err(|fault| {
        let kind = pool.judge(&fault).kind;
        Error::of_server(
            kind,
            MasterAnswer::lone(&pool.address, Answer::Failed(fault)),
        )
    })?;

    let held = (sessions.into_iter()).filter(|(_, sessions)| !sessions.holders.is_empty());
    let mut locks = Vec::from_iter(held.map(|(id, sessions)| listed(id, sessions, &pool.prefix)));
    locks.sort_by(|one, other| {
        (other.waiters.cmp(&one.waiters))
            .then(other.name.is_some().cmp(&one.name.is_some()))
            .then(one.name.cmp(&other.name))
    });
    Ok(Listing { locks, quarantine })
}

async fn read_sessions(session: &Session) -> Result<BTreeMap<LockId, Sessions>, Fault> {
    let sql = format!(
        "SELECT coalesce(l.pid, 0), coalesce(a.application_name, ''), l.mode = 'ShareLock', \
         a.client_addr, a.client_port, l.classid, l.objid, l.objsubid, l.granted \
         FROM ({ADVISORY_LOCKS}) l LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid ORDER BY 1"
    );
    let rows = session.client.query_typed(&sql, &[]).await;
    rows.and_then(|rows| group_by_lock(&rows))
        .map_err(from_postgres)
}

fn group_by_lock(rows: &[Row]) -> Result<BTreeMap<LockId, Sessions>, tokio_postgres::Error> {
    let mut locks = BTreeMap::<_, Sessions>::new();
    for row in rows {
        let id = LockId::from_pg_locks(row.try_get(5)?, row.try_get(6)?, row.try_get(7)?);
        let sessions = locks.entry(id).or_default();
        let is_granted: bool = row.try_get(8)?;
        match is_granted {
            true => sessions.holders.push(Holder::from_row(row)?),
            false => sessions.waiters.push(Holder::from_row(row)?),
        }
    }
    Ok(locks)
}

fn listed(id: LockId, sessions: Sessions, prefix: &[u8]) -> ListedLock {
    let Sessions {
        mut holders,
        waiters,
    } = sessions;

    // A session that holds a lock in both modes has two rows.
    holders.dedup_by_key(|holder| holder.pid());

    // A waiter can name a lock that another program or a transaction holds.
    let mut labels = holders.iter().chain(&waiters).map(Holder::application_name);
    let name = labels
        .find_map(|label| name_in_label(label, id))
        .and_then(|name| name.strip_prefix(prefix).map(<[u8]>::to_vec))
        .filter(|name| Key::from(name.as_slice()).check(prefix).is_ok());

    ListedLock {
        key: id.key(),
        name,
        holders,
        waiters: waiters.len(),
    }
}
