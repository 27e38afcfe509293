//! Opens sessions, and refuses servers on which a session lock would be unsafe.

use super::checks::{Check, Checks, is_refusal};
use super::quarantine::{History, Quarantine, WalWriter};
use super::recovery::{self, RecoveryQuery};
use super::{Path, RESPONSE_TIMEOUT, Session};
use crate::config::Credentials;
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{bad_setting, describe, from_io, from_postgres, pooled, with_timeout};
use crate::postgres::libpq::config::password_from_file;
use crate::postgres::libpq::credentials::Rotation;
use crate::postgres::libpq::login::Login;
use crate::postgres::libpq::tls::optional::OptionalTls;
use crate::postgres::libpq::transport::{Handshake, Target, first_success};
use crate::postgres::libpq::worker::Worker;
use crate::quorum::Moment;
use crate::sys::{blocking, clock};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{FromSql, FromSqlOwned};
use tokio_postgres::{Config, NoTls, Row};

const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The first version with `pg_current_xact_id()`.
const MIN_VERSION: i32 = 130_000;

/// Defaults meant for ordinary sessions must not interrupt a wait or lose a fencing token.
const STARTUP_OPTIONS: &str = "-c statement_timeout=0 -c lock_timeout=0 -c synchronous_commit=on -c client_min_messages=warning";

/// Restores [`STARTUP_OPTIONS`], which a login trigger can override: a null value resets a setting.
///
/// It also disables two timeouts. Not every supported version has them, so they cannot be startup options.
const APPLY_SETTINGS: &str = "SELECT set_config(name, CASE WHEN name LIKE '%timeout' THEN '0' END, false) \
    FROM pg_catalog.pg_settings WHERE name IN ('statement_timeout', 'lock_timeout', \
    'synchronous_commit', 'client_min_messages', 'idle_session_timeout', 'transaction_timeout')";

/// Makes the server notice a waiter that has disconnected.
const CHECK_CLIENT: &str = "SELECT set_config(name, '1s', false) \
    FROM pg_catalog.pg_settings WHERE name = 'client_connection_check_interval'";

/// A superuser is exempt from the limits of its role and database.
const ROLE_LIMIT: &str =
    "SELECT rolconnlimit FROM pg_catalog.pg_roles WHERE rolname = session_user AND NOT rolsuper";
const DATABASE_LIMIT: &str = "SELECT datconnlimit FROM pg_catalog.pg_database \
    WHERE datname = current_database() AND current_setting('is_superuser') = 'off'";

const HAS_PLPGSQL: &str = "SELECT has_language_privilege('plpgsql', 'USAGE')";

/// Opens sessions on the primary among the configured hosts. Runs on the background thread.
pub(crate) struct Connector {
    pub(crate) config: Config,
    pub(crate) passfile: Option<PathBuf>,
    pub(crate) credentials: Option<Rotation>,
    pub(crate) tls: Arc<dyn Handshake>,
    /// With `sslmode=prefer` or `allow`, this takes the place of `tls`.
    pub(crate) optional_tls: Option<OptionalTls>,
    pub(crate) worker: Worker,
    pub(crate) quarantine: Quarantine,
    pub(crate) recovery: RecoveryQuery,
    pub(crate) checks: Checks,
}

impl Connector {
    /// The host list, without credentials.
    pub(crate) fn address(&self) -> String {
        let show = |target: &Target| format!("{}:{}", target.name, target.port);
        Vec::from_iter(Target::all(&self.config).iter().map(show)).join(",")
    }

    pub(crate) async fn connect(&self) -> Result<Session, Fault> {
        let connect_as = |credentials| self.connect_as(credentials);
        match &self.credentials {
            Some(rotation) => rotation.connect(self.timeout(), connect_as).await,
            None => connect_as(Credentials::default()).await,
        }
    }

    async fn connect_as(&self, credentials: Credentials) -> Result<Session, Fault> {
        let targets = Target::all(&self.config).into_iter();
        let attempts = targets.map(|target| self.connect_to(target, &credentials));
        first_success(attempts.collect()).await
    }

    fn timeout(&self) -> Duration {
        *self
            .config
            .get_connect_timeout()
            .unwrap_or(&DEFAULT_CONNECT_TIMEOUT)
    }

    /// Asks the server to cancel the session's running statement.
    pub(crate) async fn cancel(&self, session: &Session) -> Result<(), Fault> {
        let (target, token) = (&session.target, session.client.cancel_token());
        let socket = target.open(&self.config).await?;
        match &self.optional_tls {
            Some(tls) if session.close_notify.is_some() => {
                tls.cancel(token, socket, &target.name).await
            }
            _ => {
                self.handshake(target)
                    .cancel(token, socket, &target.name)
                    .await
            }
        }
    }

    fn handshake(&self, target: &Target) -> Arc<dyn Handshake> {
        match target.is_tcp() {
            true => Arc::clone(&self.tls),
            false => Arc::new(NoTls),
        }
    }

    async fn connect_to(
        &self,
        target: Target,
        credentials: &Credentials,
    ) -> Result<Session, Fault> {
        // The nonce is a startup option. A backend that was started without it is a pooler's.
        let nonce = uuid::Uuid::new_v4().simple().to_string();
        let mut session = self.log_in(target, credentials, &nonce).await?;
        with_timeout(RESPONSE_TIMEOUT, self.prepare(&mut session, &nonce)).await?;
        Ok(session)
    }

    async fn log_in(
        &self,
        target: Target,
        credentials: &Credentials,
        nonce: &str,
    ) -> Result<Session, Fault> {
        let began = clock::now();
        let config =
            with_timeout(self.timeout(), self.config_for(&target, credentials, nonce)).await?;
        let login = Login {
            target,
            config,
            worker: &self.worker,
            timeout: self.timeout().saturating_sub(clock::now().since(began)),
        };

        let logged_in = match &self.optional_tls {
            Some(tls) if login.target.is_tcp() => tls.log_in(&login).await,
            _ => {
                login
                    .start(login.open().await?, self.handshake(&login.target))
                    .await
            }
        };
        logged_in.map(Session::new)
    }

    async fn config_for(
        &self,
        target: &Target,
        credentials: &Credentials,
        nonce: &str,
    ) -> Result<Config, Fault> {
        let mut config = self.config.clone();
        let options = self.config.get_options().unwrap_or_default();
        config.options(format!("{options} -c quorumlock.session={nonce} {STARTUP_OPTIONS}").trim());
        if !target.is_tcp() {
            config.ssl_mode(SslMode::Disable);
        }

        if let Some(user) = credentials
            .username
            .as_ref()
            .filter(|user| !user.is_empty())
        {
            config.user(user);
        }
        if let Some(password) = &credentials.password {
            config.password(password);
        } else if config.get_password().is_none()
            && let Some(password) = self.stored_password(&config, target).await?
        {
            config.password(password);
        }
        Ok(config)
    }

    /// Reads the password file anew for each connection, so that passwords can rotate.
    async fn stored_password(
        &self,
        config: &Config,
        target: &Target,
    ) -> Result<Option<String>, Fault> {
        let Some(path) = self.passfile.clone() else {
            return Ok(None);
        };

        let (config, target) = (config.clone(), target.clone());
        let is_tcp = target.is_tcp();
        let find = move || {
            let user = config.get_user().map(str::to_owned);
            let user = user.or_else(|| whoami::username().ok())?;
            let database = config.get_dbname().unwrap_or(&user).to_owned();
            let mut entry = [target.name, target.port.to_string(), database, user];
            let found = password_from_file(&path, &entry);
            // An entry for localhost also matches a Unix socket.
            entry[0] = "localhost".to_owned();
            found.or_else(|| (!is_tcp).then(|| password_from_file(&path, &entry))?)
        };
        blocking::run("password file", find).await.map_err(from_io)
    }

    async fn prepare(&self, session: &mut Session, nonce: &str) -> Result<(), Fault> {
        let row = session
            .client
            .query_typed_one(include_str!("identify.sql"), &[])
            .await;
        let row = row.map_err(identify_failed)?;
        let is_direct = column::<&str>(&row, "nonce")? == nonce;
        check_server(
            column(&row, "version")?,
            column(&row, "standby")?,
            is_direct,
        )?;

        let max_ttl = u64::try_from(column::<i64>(&row, "max_ttl")?);
        let max_ttl = max_ttl.map_err(|_| bad_max_ttl("it is negative"))?;
        session.max_ttl = Duration::from_millis(max_ttl);
        session.pid = column(&row, "pid")?;
        let local = session.socket.local_addr().map_err(from_io)?.as_socket();
        let seen = column::<Option<_>>(&row, "client_ip")?.zip(column(&row, "client_port")?);
        session.path = path(local, seen);
        session.needs_stamps = column(&row, "allows_standbys")? && !session.max_ttl.is_zero();

        // These share one round trip.
        let (applied, quarantined_until, role, database, has_plpgsql, prepared, watched) = tokio::join!(
            biased;
            session.client.batch_execute(APPLY_SETTINGS),
            self.end_of_quarantine(session, &row),
            self.optional(session, Check::RoleLimit, ROLE_LIMIT, column(&row, "shows_roles")?),
            self.optional(session, Check::DatabaseLimit, DATABASE_LIMIT, column(&row, "shows_databases")?),
            self.optional(session, Check::Plpgsql, HAS_PLPGSQL, column(&row, "knows_plpgsql")?),
            session.prepare(),
            watch_client(session),
        );

        applied.map_err(from_postgres)?;
        session.quarantined_until = quarantined_until?;

        let server: i32 = column(&row, "max_connections")?;
        // No limit is stored as -1.
        let limits = [Some(server), role?, database?].into_iter().flatten();
        session.max_connections = limits.flat_map(usize::try_from).min().unwrap_or(0);
        let unreserved: i32 = column(&row, "unreserved_connections")?;
        session.unreserved_connections = usize::try_from(unreserved).unwrap_or(0);
        session.has_plpgsql = has_plpgsql? == Some(true);
        session.prepared = prepared?;
        watched
    }

    /// Completes the history in `identity`, the row of `identify.sql`, and judges it.
    async fn end_of_quarantine(&self, session: &Session, identity: &Row) -> Result<Moment, Fault> {
        // The server's time is from before the next round trip, so that must not count twice.
        let identified = clock::now();

        let started = column(identity, "started")?;
        let shows_processes: bool = column(identity, "shows_processes")?;
        let wal_writer = match column(identity, "wal_writer")? {
            Some(date) => WalWriter::Started(date),
            None if shows_processes => WalWriter::NotStarted,
            None => WalWriter::Hidden,
        };

        // With the processes in view, `started` includes a crash recovery.
        let needs_statistics = !shows_processes && !session.max_ttl.is_zero();
        let statistics = recovery::statistics_reset(column(identity, "version")?);
        let (recovery, statistics_reset) = tokio::try_join!(
            biased;
            self.recovery.read(session, &self.checks, started),
            self.optional(session, Check::Crash, &statistics, needs_statistics),
        )?;

        let history = History {
            now: column(identity, "now")?,
            created: column::<i64>(identity, "created_secs")? * 1_000,
            started,
            statistics_reset,
            wal_writer,
            recovery,
        };
        Ok(self.quarantine.end(&history, session.max_ttl, identified))
    }

    /// Reads a value that a hardened server may deny, in a statement of its own.
    async fn optional<T: FromSqlOwned>(
        &self,
        session: &Session,
        check: Check,
        sql: &str,
        is_wanted: bool,
    ) -> Result<Option<T>, Fault> {
        if !is_wanted {
            return Ok(None);
        }

        let query = async {
            let rows = session.client.query_typed(sql, &[]).await?;
            rows.first().map_or(Ok(None), |row| row.try_get(0))
        };
        Ok(self.checks.run(check, query).await?.flatten())
    }
}

/// Sends [`CHECK_CLIENT`]. A platform that does not support it calls the value invalid.
async fn watch_client(session: &Session) -> Result<(), Fault> {
    match session.client.batch_execute(CHECK_CLIENT).await {
        Err(error) if error.code() == Some(&SqlState::INVALID_PARAMETER_VALUE) => Ok(()),
        Err(error) if is_refusal(&error) => Ok(()),
        result => result.map_err(from_postgres),
    }
}

fn column<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> Result<T, Fault> {
    row.try_get(name).map_err(from_postgres)
}

/// Compares our local address with the client address that the server sees.
fn path(local: Option<SocketAddr>, seen: Option<(IpAddr, i32)>) -> Path {
    match local.map(|local| (local.ip(), i32::from(local.port()))) {
        local if local != seen => Path::Proxied,
        Some(_) => Path::Direct,
        None => Path::UnixSocket,
    }
}

fn check_server(version: i32, standby: bool, is_direct: bool) -> Result<(), Fault> {
    if version < MIN_VERSION {
        Err(too_old(&format!("this is {}", version / 10_000)))
    } else if standby {
        let detail = "a standby does not share its primary's locks: connect to the primary";
        Err(Fault::with_detail(FaultKind::Replica, detail))
    } else if is_direct {
        Ok(())
    } else {
        Err(pooled("the session was started without them"))
    }
}

fn identify_failed(error: tokio_postgres::Error) -> Fault {
    match error.code() {
        Some(&SqlState::UNDEFINED_COLUMN | &SqlState::UNDEFINED_FUNCTION) => {
            too_old(&describe(&error))
        }
        // The query parses only one interval.
        Some(&SqlState::INVALID_DATETIME_FORMAT | &SqlState::INTERVAL_FIELD_OVERFLOW) => {
            bad_max_ttl(&describe(&error))
        }
        _ => from_postgres(error),
    }
}

fn bad_max_ttl(cause: &str) -> Fault {
    bad_setting(format!(
        "quorumlock.longest_ttl is not a valid duration: {cause}"
    ))
}

fn too_old(evidence: &str) -> Fault {
    Fault::with_detail(
        FaultKind::TooOld,
        format!("PostgreSQL 13 or newer is needed: {evidence}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_that_give_no_locks_are_refused_by_name() {
        let check = |version, standby, ours, expected: Option<FaultKind>| {
            let refused = check_server(version, standby, ours).err();
            assert_eq!(refused.map(|fault| fault.kind()), expected);
        };
        check(150_002, false, true, None);
        check(130_000, false, true, None);
        check(120_021, false, true, Some(FaultKind::TooOld));
        check(90_624, false, true, Some(FaultKind::TooOld));
        check(150_002, true, true, Some(FaultKind::Replica));
        check(150_002, false, false, Some(FaultKind::Pooled));
    }

    #[test]
    fn a_different_client_address_reveals_a_proxy() {
        let check = |ours: Option<&str>, seen: Option<&str>, expected| {
            let [ours, seen] = [ours, seen].map(|of| of.map(|of| of.parse().unwrap()));
            let seen = seen.map(|seen: SocketAddr| (seen.ip(), seen.port().into()));
            assert_eq!(path(ours, seen), expected);
        };
        check(None, None, Path::UnixSocket);
        check(Some("10.0.0.1:7"), Some("10.0.0.1:7"), Path::Direct);
        check(Some("[::1]:7"), Some("[::1]:7"), Path::Direct);
        check(Some("10.0.0.1:7"), Some("10.0.0.1:8"), Path::Proxied);
        check(Some("10.0.0.1:7"), Some("10.0.0.2:7"), Path::Proxied);
        check(Some("10.0.0.1:7"), None, Path::Proxied);
        check(None, Some("127.0.0.1:7"), Path::Proxied);
    }
}
