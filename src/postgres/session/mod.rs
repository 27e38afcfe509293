//! One server session and the statements that run in it.
//!
//! A task on the background thread performs the I/O; the methods here only queue a request and
//! await its response. A session holds at most one lock, and closing it releases that lock.

pub(super) mod checks;
pub(super) mod connect;
pub(super) mod primary;
pub(super) mod quarantine;
pub(super) mod recovery;
pub(super) mod stamp;

use super::fault::from_postgres;
use super::key::{LABEL_PREFIX, LockId, ServerKey};
use super::libpq::login::LoggedIn;
use super::libpq::tls::close_notify::CloseNotify;
use super::libpq::transport::Target;
use super::limit::Slot;
use crate::master::{Fault, FaultKind};
use crate::quorum::Moment;
use crate::sys::lock;
use futures_util::future::try_join_all;
use futures_util::{FutureExt, StreamExt};
use primary::PrimaryClient;
use redis::io::tcp::socket2::Socket;
use std::net::Shutdown;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{AsyncMessage, Row, Statement};

/// The timeout for statements that do not wait for a lock.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The query for the holders and waiters of all advisory locks in the session's database.
pub(super) const ADVISORY_LOCKS: &str = "SELECT * FROM pg_catalog.pg_locks WHERE locktype = 'advisory' \
    AND database = (SELECT datid FROM pg_stat_get_activity(pg_backend_pid()))";

/// The suffix and arguments of the advisory lock functions, and the parameter that follows them.
const VARIANTS: [(&str, u8); 4] = [
    ("($1)", 2),
    ("_shared($1)", 2),
    ("($1, $2)", 3),
    ("_shared($1, $2)", 3),
];

pub(super) struct Session {
    pub(super) client: PrimaryClient,
    /// A duplicate of the connection's socket.
    pub(super) socket: Socket,
    pub(super) target: Target,
    pub(super) pid: i32,
    pub(super) path: Path,
    /// The server's `quorumlock.longest_ttl`; zero means no limit.
    pub(super) max_ttl: Duration,
    pub(super) quarantined_until: Moment,
    /// The server can have a standby, and the quarantine is on.
    pub(super) needs_stamps: bool,
    /// The lowest of the connection limits of the server, the database and the role.
    pub(super) max_connections: usize,
    /// The server's limit without the connections that it reserves for administrators.
    pub(super) unreserved_connections: usize,
    pub(super) has_plpgsql: bool,
    /// Present if a built-in connector has encrypted it.
    pub(super) close_notify: Option<CloseNotify>,
    /// The server has warned that it stopped waiting for a standby to confirm a commit.
    pub(super) unreplicated: Arc<AtomicBool>,
    /// Its share of the handle's limit, unless it is idle or closed.
    pub(super) slot: Mutex<Option<Slot>>,
    /// Try and unlock for each of [`VARIANTS`].
    pub(super) prepared: Vec<(Statement, Statement)>,
    /// The server has denied `pg_locks`. It would log each further try.
    hides_locks: AtomicBool,
    /// The TTL that the server's TCP timeouts were set for, and whether it accepted them.
    tcp_timeouts: Mutex<(Duration, bool)>,
    /// Why the connection ended, once it has.
    ended: watch::Sender<Option<Fault>>,
    task: JoinHandle<()>,
}

/// How the server is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    UnixSocket,
    Direct,
    /// Through a proxy or NAT, so the server's TCP timeouts may not apply to our connection.
    Proxied,
}

/// A session that holds a lock, as the server reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pid: i32,
    application_name: String,
    client_address: Option<SocketAddr>,
    pub(super) is_reader: bool,
}

impl Holder {
    /// Reads the first five columns: pid, label, whether the mode is shared, address and port.
    pub(super) fn from_row(row: &Row) -> Result<Self, tokio_postgres::Error> {
        let host: Option<IpAddr> = row.try_get(3)?;
        let port: Option<i32> = row.try_get(4)?;
        let port = port.and_then(|port| u16::try_from(port).ok());
        Ok(Self {
            pid: row.try_get(0)?,
            application_name: row.try_get(1)?,
            client_address: host.zip(port).map(SocketAddr::from),
            is_reader: row.try_get(2)?,
        })
    }

    /// The backend's process id, as in `pg_stat_activity`. A prepared transaction has no process, and
    /// so the id 0.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// The session's `application_name`. This library puts the lock's name there.
    pub fn application_name(&self) -> &str {
        &self.application_name
    }

    /// The address from which the session connected. Behind a proxy, that is the proxy's.
    ///
    /// It is `None` for a Unix socket, and unless the asking role has the privileges of the session's
    /// role or of `pg_read_all_stats`.
    pub fn client_address(&self) -> Option<SocketAddr> {
        self.client_address
    }
}

impl Session {
    /// Spawns the connection on the current runtime. It can take no lock until the connector has
    /// filled in the server's details.
    pub(super) fn new(logged_in: LoggedIn) -> Self {
        let LoggedIn {
            client,
            mut connection,
            socket,
            target,
        } = logged_in;
        let ended = watch::Sender::new(None);
        let unreplicated = Arc::new(AtomicBool::new(false));
        Self {
            client: PrimaryClient::new(client),
            socket,
            target,
            pid: 0,
            path: Path::Proxied,
            max_ttl: Duration::ZERO,
            quarantined_until: Moment::MAX,
            needs_stamps: true,
            max_connections: 0,
            unreserved_connections: 0,
            has_plpgsql: false,
            close_notify: connection.close_notify,
            unreplicated: Arc::clone(&unreplicated),
            slot: Mutex::default(),
            prepared: Vec::new(),
            hides_locks: AtomicBool::new(false),
            tcp_timeouts: Mutex::default(),
            ended: ended.clone(),
            task: tokio::spawn(async move {
                let cause = loop {
                    match connection.messages.next().await {
                        // This warning has no SQLSTATE of its own, and its text is translated.
                        Some(Ok(AsyncMessage::Notice(notice)))
                            if notice.routine() == Some("SyncRepWaitForLSN") =>
                        {
                            unreplicated.store(true, Ordering::Release)
                        }
                        Some(Ok(_)) => {}
                        Some(Err(error)) => break from_postgres(error),
                        None => break Fault::new(FaultKind::ConnectionLost),
                    }
                };
                // Dropping the connection fails pending requests, so publish the cause first.
                ended.send_replace(Some(cause));
            }),
        }
    }

    /// Asks the server to keep this connection for at least `ttl` after it goes silent.
    pub(super) async fn set_ttl(&self, ttl: Duration) -> Result<(), Fault> {
        if self.path == Path::UnixSocket || lock(&self.tcp_timeouts).0 == ttl {
            return Ok(());
        }
        // If this call is cancelled, the settings are unknown.
        *lock(&self.tcp_timeouts) = (Duration::ZERO, false);
        // Each column reads back one mechanism; either is sufficient.
        let sql = "SELECT (set_config('tcp_keepalives_idle', $1, false), \
                   set_config('tcp_keepalives_interval', $2, false), \
                   set_config('tcp_keepalives_count', $3, false)) = ($1, $2, $3), \
                   set_config('tcp_user_timeout', $4, false) = $4";
        let values = tcp_timeouts(ttl).map(|value| value.to_string());
        let row = self.row(sql, &values.each_ref().map(String::as_str)).await;
        let accepted = row.and_then(|row| Ok(row.try_get(0)? || row.try_get(1)?));
        *lock(&self.tcp_timeouts) = (ttl, accepted.map_err(from_postgres)?);
        Ok(())
    }

    /// Whether the server is known to keep a silent holder's lock for the whole TTL.
    pub(super) fn outlasts_ttl(&self) -> bool {
        match self.path {
            Path::UnixSocket => true,
            Path::Direct => lock(&self.tcp_timeouts).1,
            Path::Proxied => false,
        }
    }

    pub(super) async fn prepare(&self) -> Result<Vec<(Statement, Statement)>, Fault> {
        let statements = VARIANTS.map(|(variant, label)| async move {
            let lock = format!(
                "SELECT CASE WHEN pg_try_advisory_lock{variant} \
                 THEN set_config('application_name', ${label}, false) END IS NOT NULL"
            );
            let unlock = format!("SELECT pg_advisory_unlock{variant}");
            tokio::try_join!(self.client.prepare(&lock), self.client.prepare(&unlock))
        });
        try_join_all(statements).await.map_err(from_postgres)
    }

    fn statements(&self, id: LockId, shared: bool) -> &(Statement, Statement) {
        let is_pair = matches!(id, LockId::Pair(..));
        &self.prepared[2 * usize::from(is_pair) + usize::from(shared)]
    }

    pub(super) async fn try_lock(&self, key: &ServerKey, shared: bool) -> Result<bool, Fault> {
        let (statement, _) = self.statements(key.id, shared);
        let params: &[&(dyn ToSql + Sync)] = match &key.id {
            LockId::One(number) => &[number, &key.label],
            LockId::Pair(first, second) => &[first, second, &key.label],
        };
        first_column(self.client.query_one(statement, params).await)
    }

    /// Waits in the server's queue. Returns `false` after `limit`, or after `behind_readers` if
    /// `pg_locks` is readable and shows that readers hold or await the lock.
    pub(super) async fn lock(
        &self,
        key: &ServerKey,
        shared: bool,
        limit: Duration,
        behind_readers: Option<Duration>,
    ) -> Result<bool, Fault> {
        if behind_readers.is_some() && !self.hides_locks.load(Ordering::Relaxed) {
            match self.wait(key, shared, limit, behind_readers).await {
                Err(fault) if fault.kind() == FaultKind::NoPermission => {
                    self.hides_locks.store(true, Ordering::Relaxed);
                }
                result => return result,
            }
        }
        self.wait(key, shared, limit, None).await
    }

    async fn wait(
        &self,
        key: &ServerKey,
        shared: bool,
        limit: Duration,
        behind_readers: Option<Duration>,
    ) -> Result<bool, Fault> {
        // Zero would disable the timeout.
        let mut limit = format!("'{}'", limit.as_millis().max(1));
        if let Some(longer) = behind_readers {
            let (locks, longer) = (locks_on(key.id), longer.as_millis());
            limit = format!(
                "CASE WHEN EXISTS ({locks} AND mode = 'ShareLock') THEN '{longer}' ELSE {limit} END"
            );
        }
        let lock = key.id.call("pg_advisory_lock", shared);
        let sql = format!(
            "SELECT set_config('application_name', $1, false), \
             set_config('lock_timeout', {limit}, true), {lock}"
        );
        match self.row(&sql, &[&key.label]).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => Ok(false),
            Err(error) => Err(from_postgres(error)),
        }
    }

    /// Returns whether the session held the lock.
    pub(super) async fn unlock(&self, id: LockId, shared: bool) -> Result<bool, Fault> {
        let (_, statement) = self.statements(id, shared);
        let params: &[&(dyn ToSql + Sync)] = match &id {
            LockId::One(number) => &[number],
            LockId::Pair(first, second) => &[first, second],
        };
        first_column(self.client.query_one(statement, params).await)
    }

    pub(super) async fn unlock_all(&self) -> Result<(), Fault> {
        let sql = "SELECT pg_advisory_unlock_all()";
        self.client.batch_execute(sql).await.map_err(from_postgres)
    }

    /// Removes the last lock's name. The statement is queued by this call, so it precedes any later one.
    pub(super) fn clear_label(&self) {
        let sql = format!(
            "SELECT set_config('application_name', 'quorumlock', false) \
             WHERE starts_with(current_setting('application_name'), '{LABEL_PREFIX}')"
        );
        drop(self.client.batch_execute(&sql).now_or_never());
    }

    /// Proves that the session is alive, and therefore still holds its lock.
    pub(super) async fn ping(&self) -> Result<(), Fault> {
        self.client.check_connection().await.map_err(from_postgres)
    }

    /// Whether the backend `pid` waits for `id` behind readers or has just got it, and nobody waits
    /// for its transaction to end, as `CREATE INDEX CONCURRENTLY` does.
    pub(super) async fn may_stay(&self, id: LockId, pid: i32) -> Result<bool, Fault> {
        let sql = format!(
            "SELECT EXISTS (WITH l AS ({}) SELECT FROM l waiter, l holder \
             WHERE waiter.pid = {pid} AND holder.granted AND (holder.mode = 'ShareLock' OR holder.pid = {pid}) \
             AND NOT EXISTS (SELECT FROM pg_catalog.pg_locks \
             WHERE NOT granted AND virtualxid = waiter.virtualtransaction))",
            locks_on(id)
        );
        first_column(self.row(&sql, &[]).await)
    }

    pub(super) async fn holders(&self, id: LockId) -> Result<Vec<Holder>, Fault> {
        let sql = format!(
            "SELECT coalesce(l.pid, 0), coalesce(a.application_name, ''), l.mode = 'ShareLock', \
             a.client_addr, a.client_port FROM ({}) l \
             LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid WHERE l.granted ORDER BY l.pid",
            locks_on(id)
        );
        let rows = self.client.query_typed(&sql, &[]).await;
        rows.and_then(|rows| rows.iter().map(Holder::from_row).collect())
            .map_err(from_postgres)
    }

    /// The sorted process IDs of a lock's holders, unless the server denies `pg_locks`.
    pub(super) async fn holder_pids(&self, id: LockId) -> Result<Option<Vec<i32>>, Fault> {
        if self.hides_locks.load(Ordering::Relaxed) {
            return Ok(None);
        }

        // A prepared transaction holds its locks without a process.
        let sql = format!(
            "SELECT ARRAY(SELECT coalesce(pid, 0) FROM ({}) l WHERE granted ORDER BY 1)",
            locks_on(id)
        );
        let pids = self.row(&sql, &[]).await.and_then(|row| row.try_get(0));
        match pids.map_err(from_postgres) {
            Err(fault) if fault.kind() == FaultKind::NoPermission => {
                self.hides_locks.store(true, Ordering::Relaxed);
                Ok(None)
            }
            pids => pids.map(Some),
        }
    }

    /// Why the connection ended, if it has.
    pub(super) fn end_cause(&self) -> Option<Fault> {
        self.ended.borrow().clone()
    }

    /// Completes when the connection ends or the session is dropped.
    pub(super) fn ended(&self) -> impl Future<Output = ()> + use<> {
        let mut ended = self.ended.subscribe();
        async move { drop(ended.wait_for(Option::is_some).await) }
    }

    /// Closes the connection now, even if other processes have duplicates of its socket.
    pub(super) fn close(&self) {
        if let Some(close_notify) = &self.close_notify {
            close_notify.send();
        }
        self.socket.shutdown(Shutdown::Both).unwrap_or(());
        *lock(&self.slot) = None;
    }

    async fn row(&self, sql: &str, texts: &[&str]) -> Result<Row, tokio_postgres::Error> {
        let params = Vec::from_iter(
            texts
                .iter()
                .map(|text| (text as &(dyn ToSql + Sync), Type::TEXT)),
        );
        // Boxed to keep the futures of an uncontended lock small.
        Box::pin(self.client.query_typed_one(sql, &params)).await
    }
}

fn first_column(row: Result<Row, tokio_postgres::Error>) -> Result<bool, Fault> {
    row.and_then(|row| row.try_get(0)).map_err(from_postgres)
}

/// The query for a lock's holders and waiters.
fn locks_on(id: LockId) -> String {
    let (classid, objid, objsubid) = id.in_pg_locks();
    format!(
        "{ADVISORY_LOCKS} AND classid = '{classid}' AND objid = '{objid}' AND objsubid = {objsubid}"
    )
}

impl Drop for Session {
    fn drop(&mut self) {
        // Not `close`: in a forked child that would end the parent's session.
        self.task.abort();
    }
}

/// Keepalive idle time and interval in seconds, probe count, and user timeout in milliseconds.
fn tcp_timeouts(ttl: Duration) -> [u128; 4] {
    let seconds = ttl.as_millis().div_ceil(1_000).max(1);
    let (idle, interval) = ((seconds / 3).max(1), (seconds / 10).max(1));
    let probes = seconds.saturating_sub(idle).div_ceil(interval) + 1;
    [idle, interval, probes, ttl.as_millis()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_keeps_a_silent_connection_for_the_ttl_at_least() {
        for millis in [3, 100, 999, 1_000, 1_001, 7_500, 30_000, 60_000, 3_600_000] {
            let ttl = Duration::from_millis(millis);
            let [idle, interval, probes, user_timeout] = tcp_timeouts(ttl);
            assert!(
                (idle + interval * probes) * 1_000 >= ttl.as_millis(),
                "{ttl:?}"
            );
            assert!(probes <= 127, "{probes} exceeds the limit on Linux");
            assert_eq!(user_timeout, ttl.as_millis());
        }
    }
}
