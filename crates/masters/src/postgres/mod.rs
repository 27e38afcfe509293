//! Throwaway PostgreSQL servers with fault injection.
//!
//! Each server has its own directory and loopback port, and is removed on drop. Most tests only
//! need isolated data: [`Postgres::shared`] is one server per test process, and
//! [`Postgres::database`] creates an empty database on it. Advisory locks in different databases
//! never conflict.
//!
//! Although `fsync` is off, commits survive [`Postgres::kill`] in the page cache.

mod cluster;
mod pgpool;
mod pooler;
mod process_tree;
mod start;

pub use pgpool::Pgpool;
pub use pooler::PgBouncer;
pub use start::PostgresBuilder;

use std::fmt;
use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::clock::{eventually, poll};
use crate::process::Process;
use crate::start::{StartError, tail};
use crate::{fail, lock};
use cluster::Programs;
use start::LaunchConfig;

/// The timeout for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A PostgreSQL server on loopback, killed and removed on drop.
#[derive(Debug)]
pub struct Postgres {
    config: LaunchConfig,
    process: Mutex<Process>,
    databases: AtomicU32,
    folder: TempDir,
}

impl Postgres {
    /// Starts a dedicated server.
    ///
    /// # Panics
    /// Start-up fails; [`PostgresBuilder::start`] returns the error instead.
    #[must_use]
    #[track_caller]
    pub fn start() -> Self {
        Self::builder()
            .start()
            .unwrap_or_else(|error| fail(&error.to_string()))
    }

    /// Returns a builder for a server with custom settings.
    #[must_use]
    pub fn builder() -> PostgresBuilder {
        PostgresBuilder::default()
    }

    /// The lazily started server that this process shares. Do not stop it or inject faults.
    ///
    /// # Panics
    /// Start-up fails.
    #[track_caller]
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<Postgres> = OnceLock::new();
        SHARED.get_or_init(Self::start)
    }

    fn new(config: LaunchConfig, process: Process, folder: TempDir) -> Self {
        Self {
            config,
            process: Mutex::new(process),
            databases: AtomicU32::new(0),
            folder,
        }
    }

    /// Creates an empty database on it.
    ///
    /// # Panics
    /// The server refuses, or does not answer.
    #[must_use]
    #[track_caller]
    pub fn database(&self) -> Database {
        let number = self.databases.fetch_add(1, Ordering::Relaxed);
        let name = format!("test_{number}");
        if let Err(error) = self.sql(&format!("CREATE DATABASE {name}")) {
            fail(&format!("{name} at {}: {error}", self.address()));
        }
        Database {
            url: self.url_of(&name),
            programs: self.config.programs.clone(),
            log: self.config.log.clone(),
        }
    }

    /// Starts a hot standby that streams from this server, and has its settings.
    ///
    /// # Errors
    /// As [`PostgresBuilder::start`]. This server needs `wal_level=replica` and `max_wal_senders`.
    pub fn start_standby(&self) -> Result<Self, StartError> {
        self.config.start_standby()
    }

    /// The port, the same after a restart.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.config.port
    }

    /// The address on loopback.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port()))
    }

    /// `postgres://postgres@127.0.0.1:PORT/postgres`: a superuser without a password.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_of("postgres")
    }

    fn url_of(&self, database: &str) -> String {
        format!("postgres://postgres@{}/{database}", self.address())
    }

    /// The directory with its log and data; it belongs to the user that the server runs as.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The directory with `psql`, `pg_dump` and the like.
    #[must_use]
    pub fn programs(&self) -> &Path {
        self.config.programs.folder()
    }

    /// The postmaster's process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        lock(&self.process).id()
    }

    /// Whether the process is alive. A paused process counts as alive.
    #[must_use]
    pub fn is_running(&self) -> bool {
        lock(&self.process).is_running()
    }

    /// The server's log, across restarts.
    #[must_use]
    pub fn log(&self) -> String {
        read(&self.config.log)
    }

    /// Runs SQL with `psql` in the database `postgres`. Returns one `|`-separated line per row.
    ///
    /// # Errors
    /// The output of `psql`, if a statement failed or the server cannot be reached.
    pub fn sql(&self, text: &str) -> Result<String, SqlError> {
        self.config.programs.sql(&self.url(), text)
    }

    /// Enables TLS with a PEM certificate and key. Plain connections remain allowed.
    ///
    /// # Panics
    /// The files cannot be written, or the server refuses them.
    #[track_caller]
    pub fn offer_tls(&self, certificate: &str, key: &str) {
        if let Err(error) = self
            .config
            .write_private_files(&[("server.crt", certificate), ("server.key", key)])
        {
            fail(&format!(
                "writing the certificate for {}: {error}",
                self.address()
            ));
        }
        let offered = self.sql("ALTER SYSTEM SET ssl = on; SELECT pg_reload_conf()");
        let offers = || self.sql("SHOW ssl").is_ok_and(|shown| shown == "on");
        if offered.is_err() || !eventually(STOP_TIMEOUT, offers) {
            fail(&format!(
                "cannot enable TLS on {}: {}",
                self.address(),
                tail(&self.log())
            ));
        }
    }

    /// Pauses all server processes (SIGSTOP). Connections stay open but get no replies.
    ///
    /// # Panics
    /// The process is not running.
    #[track_caller]
    pub fn pause(&self) {
        let mut process = lock(&self.process);
        // Stop the postmaster first, so that no new backend can appear.
        if let Err(error) = process.pause() {
            fail(&format!("pausing {}: {error}", self.address()));
        }
        process_tree::stop_children(process.id());
    }

    /// Resumes a paused server (SIGCONT).
    ///
    /// # Panics
    /// The process is not running.
    #[track_caller]
    pub fn resume(&self) {
        let mut process = lock(&self.process);
        process_tree::signal_children(process.id(), Signal::CONT);
        if let Err(error) = process.signal(Signal::CONT) {
            fail(&format!("resuming {}: {error}", self.address()));
        }
    }

    /// Kills all server processes (SIGKILL) and waits for them. Does nothing if they have exited.
    pub fn kill(&self) {
        process_tree::kill(&mut lock(&self.process));
    }

    /// Performs a fast shutdown (SIGINT), and kills the server if that takes more than 10 s.
    pub fn stop(&self) {
        let mut process = lock(&self.process);
        process_tree::signal_children(process.id(), Signal::CONT);
        drop(process.signal(Signal::CONT));
        drop(process.signal(Signal::INT));
        if !eventually(STOP_TIMEOUT, || !process.is_running()) {
            process_tree::kill(&mut process);
        }
    }

    /// Kills the server if it is running, and restarts it with the same port and data.
    ///
    /// # Panics
    /// The restart fails. A port in use is retried for 10 s.
    #[track_caller]
    pub fn restart(&self) {
        let mut process = lock(&self.process);
        process_tree::kill(&mut process);
        let launched = poll(STOP_TIMEOUT, || match self.config.launch() {
            Err(StartError::PortTaken(_)) => None,
            done => Some(done),
        });
        *process = launched
            .unwrap_or(Err(StartError::PortTaken(self.port())))
            .unwrap_or_else(|error| fail(&error.to_string()));
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        show_if_failing(&self.config.log);
        process_tree::kill(&mut lock(&self.process));
        process_tree::free_memory(self.folder.path());
    }
}

/// A dedicated, initially empty database.
///
/// It is removed with its server. If dropped during a panic, it prints the end of the server's log.
#[derive(Debug)]
pub struct Database {
    url: String,
    programs: Programs,
    log: PathBuf,
}

impl Database {
    /// `postgres://postgres@127.0.0.1:PORT/NAME`: a superuser without a password.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Runs SQL with `psql`. Returns one `|`-separated line per row.
    ///
    /// # Errors
    /// The output of `psql`, if a statement failed or the server cannot be reached.
    pub fn sql(&self, text: &str) -> Result<String, SqlError> {
        self.programs.sql(&self.url, text)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        show_if_failing(&self.log);
    }
}

/// The error output of `psql`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SqlError(pub String);

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SqlError {}

impl Programs {
    /// Runs the statements in autocommit mode, stopping at the first error.
    fn sql(&self, url: &str, text: &str) -> Result<String, SqlError> {
        self.psql(url, text, Some("-cstatement_timeout=30s"))
    }

    /// `options` sets `PGOPTIONS`, which poolers reject.
    fn psql(&self, url: &str, text: &str, options: Option<&str>) -> Result<String, SqlError> {
        let output = Command::new(self.program("psql"))
            .args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-f", "-", url])
            .env_clear()
            .env("PGCONNECT_TIMEOUT", "10")
            .envs(options.map(|options| ("PGOPTIONS", options)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .and_then(|mut child| {
                if let Some(mut input) = child.stdin.take() {
                    input.write_all(text.as_bytes())?;
                }
                child.wait_with_output()
            })
            .map_err(|error| SqlError(format!("psql: {error}")))?;
        if !output.status.success() {
            let printed = String::from_utf8_lossy(&output.stderr);
            return Err(SqlError(printed.trim_end().to_owned()));
        }
        let rows = String::from_utf8_lossy(&output.stdout);
        Ok(rows.trim_end_matches('\n').to_owned())
    }
}

#[expect(
    clippy::print_stderr,
    reason = "a failing test prints the server's log"
)]
fn show_if_failing(log: &Path) {
    if std::thread::panicking() {
        eprintln!("--- {} ---\n{}", log.display(), tail(&read(log)));
    }
}

fn read(log: &Path) -> String {
    String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).into_owned()
}
