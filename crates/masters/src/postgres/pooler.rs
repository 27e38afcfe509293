//! A real PgBouncer in front of a test server.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use tempfile::TempDir;

use super::cluster::{Programs, User};
use super::{Postgres, read, show_if_failing};
use crate::clock::poll;
use crate::ports::free_port;
use crate::process::Process;
use crate::start::{StartError, tail};
use crate::{fail, lock};

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A PgBouncer on loopback, killed on drop.
#[derive(Debug)]
pub struct PgBouncer {
    port: u16,
    process: Mutex<Process>,
    folder: TempDir,
}

impl PgBouncer {
    /// Starts one in this pool mode: `session`, `transaction` or `statement`.
    ///
    /// # Panics
    /// Start-up fails; [`PgBouncer::try_start`] returns the error instead.
    #[must_use]
    #[track_caller]
    pub fn start(server: &Postgres, pool_mode: &str) -> Self {
        Self::try_start(server, pool_mode, &[]).unwrap_or_else(|error| fail(&error.to_string()))
    }

    /// Like [`PgBouncer::start`], with extra settings for the `[pgbouncer]` section.
    ///
    /// # Errors
    /// * it is not installed;
    /// * it refused its settings, or no query went through it within 20 s;
    /// * its directory or process could not be created.
    pub fn try_start(
        server: &Postgres,
        pool_mode: &str,
        settings: &[(&str, &str)],
    ) -> Result<Self, StartError> {
        let program = find("pgbouncer").ok_or(StartError::NoPostgres)?;
        let user = User::find()?;
        let folder = tempfile::Builder::new().prefix("quorumlock-").tempdir()?;
        user.own(folder.path())?;
        let mut taken = StartError::PortTaken(0);
        // Another program can take a free port before the server binds it, so try several.
        for _ in 0..20 {
            let port = free_port().ok_or(StartError::PortTaken(0))?;
            let file = folder.path().join("pgbouncer.ini");
            fs::write(&file, configuration(server, port, pool_mode, settings))?;
            let mut command = Command::new(&program);
            user.run(&mut command, folder.path());
            command.arg(&file);
            match launch(&mut command, folder.path(), port, &server.config.programs) {
                Ok(process) => {
                    return Ok(Self {
                        port,
                        process: Mutex::new(process),
                        folder,
                    });
                }
                Err(error @ StartError::PortTaken(_)) => taken = error,
                Err(error) => return Err(error),
            }
        }
        Err(taken)
    }

    /// The address on loopback.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    /// The URL of the database `postgres` through the pooler.
    #[must_use]
    pub fn url(&self) -> String {
        url(self.port)
    }

    /// The pooler's log.
    #[must_use]
    pub fn log(&self) -> String {
        read(&self.folder.path().join("log"))
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        show_if_failing(&self.folder.path().join("log"));
        lock(&self.process).kill();
    }
}

pub(super) fn url(port: u16) -> String {
    format!("postgres://postgres@127.0.0.1:{port}/postgres")
}

/// Debian installs poolers in `/usr/sbin`, which is only on root's `PATH`.
pub(super) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain([PathBuf::from("/usr/sbin")])
        .map(|folder| folder.join(program))
        .find(|file| file.is_file())
}

/// A configuration that connects any client to any database as the superuser.
fn configuration(
    server: &Postgres,
    port: u16,
    pool_mode: &str,
    settings: &[(&str, &str)],
) -> String {
    let mut text = format!(
        "[databases]\n* = host=127.0.0.1 port={} user=postgres\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
         auth_type = any\npool_mode = {pool_mode}\n",
        server.port()
    );
    for (name, value) in settings {
        text.push_str(&format!("{name} = {value}\n"));
    }
    text
}

fn launch(
    command: &mut Command,
    folder: &Path,
    port: u16,
    programs: &Programs,
) -> Result<Process, StartError> {
    let file = folder.join("log");
    let log = fs::File::create(&file)?;
    let output: io::Result<Stdio> = log.try_clone().map(Stdio::from);
    command
        .env_clear()
        .stdin(Stdio::null())
        .stdout(output?)
        .stderr(Stdio::from(log));
    let mut process = Process::spawn(command, Some(folder))?;
    let came_up = poll(START_TIMEOUT, || {
        if !process.is_running() {
            return Some(false);
        }
        let listens = read(&file).contains(&format!("listening on 127.0.0.1:{port}"));
        (listens && programs.psql(&url(port), "SELECT 1", None).is_ok()).then_some(true)
    });
    if came_up == Some(true) {
        return Ok(process);
    }
    process.kill();
    let printed = read(&file);
    if printed.contains("Address already in use") {
        Err(StartError::PortTaken(port))
    } else {
        Err(StartError::NotReady(tail(&printed)))
    }
}
