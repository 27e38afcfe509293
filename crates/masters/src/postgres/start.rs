//! Configures and starts a PostgreSQL server.
//!
//! Like `pg_ctl`, it waits until `postmaster.pid` reports that this very process is ready.

use std::fs::{self, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::cluster::{self, Programs, User};
use super::{Postgres, process_tree, read};
use crate::clock::poll;
use crate::ports::free_port;
use crate::process::Process;
use crate::start::{StartError, tail};

/// The start-up timeout, generous for loaded hosts. An early exit is detected at once.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Disables syncing to disk and background work.
const SETTINGS: [(&str, &str); 13] = [
    ("listen_addresses", "127.0.0.1"),
    ("unix_socket_directories", ""),
    ("fsync", "off"),
    ("full_page_writes", "off"),
    ("wal_level", "minimal"),
    ("max_wal_senders", "0"),
    ("autovacuum", "off"),
    ("jit", "off"),
    ("shared_buffers", "16MB"),
    ("max_connections", "200"),
    // Keep shared memory in the data directory, so that it is removed even after a kill.
    ("dynamic_shared_memory_type", "mmap"),
    ("log_line_prefix", "%m [%p] "),
    // The cached data directory looks like a restart, which would block locks for a minute.
    ("quorumlock.longest_ttl", "0"),
];

/// A builder for [`Postgres`].
#[derive(Debug, Clone, Default)]
pub struct PostgresBuilder {
    settings: Vec<(String, String)>,
    port: Option<u16>,
}

impl PostgresBuilder {
    /// Adds a `postgresql.conf` setting such as `("log_statement", "all")`. The last value wins.
    #[must_use]
    pub fn setting(mut self, name: &str, value: &str) -> Self {
        self.settings.push((name.to_owned(), value.to_owned()));
        self
    }

    /// A fixed port instead of a free one.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }

    /// Starts the server and waits until it accepts connections.
    ///
    /// # Errors
    /// * PostgreSQL is not installed;
    /// * the given port is in use;
    /// * the server refused its settings or was not ready within 30 s;
    /// * its directory, data or process could not be created.
    pub fn start(self) -> Result<Postgres, StartError> {
        self.start_from(cluster::make)
    }

    /// Starts the server on the data that `make` puts in its directory.
    fn start_from(
        self,
        make: impl FnOnce(&Programs, User, &Path) -> Result<(), StartError>,
    ) -> Result<Postgres, StartError> {
        let programs = Programs::find()?;
        let user = User::find()?;
        let folder = tempfile::Builder::new().prefix("quorumlock-").tempdir()?;
        user.own(folder.path())?;
        make(&programs, user, folder.path())?;
        let mut taken = StartError::PortTaken(self.port.unwrap_or_default());
        // Another program can take a free port before the server binds it, so try several.
        for _ in 0..20 {
            let port = self.port.or_else(free_port);
            let config = LaunchConfig {
                programs: programs.clone(),
                user,
                port: port.ok_or(StartError::PortTaken(0))?,
                settings: self.settings.clone(),
                folder: folder.path().to_owned(),
                log: folder.path().join("log"),
            };
            match config.launch() {
                Ok(process) => return Ok(Postgres::new(config, process, folder)),
                Err(error @ StartError::PortTaken(_)) if self.port.is_none() => taken = error,
                Err(error) => return Err(error),
            }
        }
        Err(taken)
    }
}

/// Everything that is needed to start the same server again.
#[derive(Debug)]
pub(crate) struct LaunchConfig {
    pub(super) programs: Programs,
    user: User,
    pub(super) port: u16,
    settings: Vec<(String, String)>,
    folder: PathBuf,
    pub(super) log: PathBuf,
}

impl LaunchConfig {
    pub(super) fn start_standby(&self) -> Result<Postgres, StartError> {
        let builder = PostgresBuilder {
            settings: self.settings.clone(),
            port: None,
        };
        builder.start_from(|programs, user, folder| {
            cluster::make_standby(programs, user, folder, self.port)
        })
    }

    /// Writes files into the data directory that only the server may read.
    pub(super) fn write_private_files(&self, files: &[(&str, &str)]) -> io::Result<()> {
        for (name, text) in files {
            let path = self.folder.join("data").join(name);
            fs::write(&path, text)?;
            fs::set_permissions(&path, Permissions::from_mode(0o600))?;
            self.user.own(&path)?;
        }
        Ok(())
    }

    pub(super) fn launch(&self) -> Result<Process, StartError> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)?;
        let before = read(&self.log).len();
        let mut command = Command::new(self.programs.program("postgres"));
        self.user.run(&mut command, &self.folder);
        command
            .arg("-D")
            .arg(self.folder.join("data"))
            .args(["-p", &self.port.to_string()])
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(Stdio::from(log));
        let own = self
            .settings
            .iter()
            .map(|(name, value)| (&**name, &**value));
        for (name, value) in SETTINGS.into_iter().chain(own) {
            command.arg("-c").arg(format!("{name}={value}"));
        }
        let mut process =
            Process::spawn_watched(&mut command, Some(&self.folder), process_tree::WATCH)?;
        let came_up = poll(START_TIMEOUT, || {
            if !process.is_running() {
                return Some(false);
            }
            is_ready(&self.folder, process.id()).then_some(true)
        });
        if came_up == Some(true) {
            return Ok(process);
        }
        process_tree::kill(&mut process);
        let printed = read(&self.log);
        let printed = printed.get(before..).unwrap_or_default();
        if printed.contains("Address already in use") {
            Err(StartError::PortTaken(self.port))
        } else {
            Err(StartError::NotReady(tail(printed)))
        }
    }
}

/// Checks `postmaster.pid`, which has the PID on line 1 and the status on line 8.
fn is_ready(folder: &Path, pid: u32) -> bool {
    let record = fs::read_to_string(folder.join("data/postmaster.pid")).unwrap_or_default();
    let mut lines = record.lines().map(str::trim);
    lines.next() == Some(&pid.to_string()) && lines.nth(6) == Some("ready")
}
