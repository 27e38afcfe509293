//! A real Pgpool-II in front of a primary and its standby.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use super::cluster::User;
use super::pooler::{find, url};
use super::{Postgres, STOP_TIMEOUT, process_tree, read, show_if_failing};
use crate::clock::{eventually, poll};
use crate::ports::free_port;
use crate::process::Process;
use crate::start::{StartError, tail};

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The shell equivalent of [`stop`], run if the test process dies.
const WATCH: &str = r#"read line; kill -INT "$1"; sleep 2; kill -9 "-$1"; rm -rf "$2""#;

/// Health checks are off by default. The primary's weight is zero, so that whatever may be balanced is.
const SETTINGS: &str = "\
backend_clustering_mode = 'streaming_replication'
listen_addresses = '127.0.0.1'
pcp_listen_addresses = ''
backend_hostname0 = '127.0.0.1'
backend_hostname1 = '127.0.0.1'
backend_weight0 = 0
backend_weight1 = 1
load_balance_mode = on
sr_check_user = 'postgres'
sr_check_period = 0
failover_on_backend_error = off
enable_shared_relcache = off
num_init_children = 16
pool_passwd = ''
";

/// A Pgpool-II on loopback that sends every statement that it may balance to the standby. Stopped on drop.
#[derive(Debug)]
pub struct Pgpool {
    port: u16,
    process: Process,
    folder: TempDir,
}

impl Pgpool {
    /// Starts one, with further lines for `pgpool.conf`.
    ///
    /// # Errors
    /// * it is not installed;
    /// * it refused its settings, or no query went through it within 20 s;
    /// * its directory or process could not be created.
    pub fn start(
        primary: &Postgres,
        standby: &Postgres,
        settings: &str,
    ) -> Result<Self, StartError> {
        let folder = tempfile::Builder::new().prefix("quorumlock-").tempdir()?;
        User::find()?.own(folder.path())?;

        let mut taken = StartError::PortTaken(0);
        // Another program can take a free port before the server binds it, so try several.
        for _ in 0..20 {
            let port = free_port().ok_or(StartError::PortTaken(0))?;
            let text = configuration(primary, standby, port, folder.path()) + settings;
            fs::write(folder.path().join("pgpool.conf"), text + "\n")?;
            match launch(primary, folder.path(), port) {
                Ok(process) => {
                    return Ok(Self {
                        port,
                        process,
                        folder,
                    });
                }
                Err(error @ StartError::PortTaken(_)) => taken = error,
                Err(error) => return Err(error),
            }
        }
        Err(taken)
    }

    /// The URL of the database `postgres` through the pooler.
    #[must_use]
    pub fn url(&self) -> String {
        url(self.port)
    }
}

impl Drop for Pgpool {
    fn drop(&mut self) {
        show_if_failing(&self.folder.path().join("log"));
        stop(&mut self.process);
    }
}

fn configuration(primary: &Postgres, standby: &Postgres, port: u16, folder: &Path) -> String {
    let mut text = format!(
        "{SETTINGS}port = {port}\nbackend_port0 = {}\nbackend_port1 = {}\npid_file_name = 'pgpool.pid'\n",
        primary.port(),
        standby.port()
    );

    // Version 4.4 renamed the socket settings, and 4.7 `logdir`. Unknown names are ignored.
    for name in [
        "socket_dir",
        "unix_socket_directories",
        "pcp_socket_dir",
        "logdir",
        "work_dir",
    ] {
        text.push_str(&format!("{name} = '{}'\n", folder.display()));
    }
    text
}

fn launch(primary: &Postgres, folder: &Path, port: u16) -> Result<Process, StartError> {
    let file = folder.join("log");
    let log = fs::File::create(&file)?;
    fs::write(folder.join("pcp.conf"), "")?;

    let mut command = Command::new(find("pgpool").ok_or(StartError::NoPostgres)?);
    User::find()?.run(&mut command, folder);
    command
        .args(["--dont-detach", "--discard-status", "--config-file"])
        .arg(folder.join("pgpool.conf"))
        .arg("--pcp-file")
        .arg(folder.join("pcp.conf"))
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::from(log.try_clone()?))
        .stderr(Stdio::from(log));
    let mut process = Process::spawn_watched(&mut command, Some(folder), WATCH)?;

    let programs = &primary.config.programs;
    let came_up = poll(START_TIMEOUT, || {
        if !process.is_running() {
            return Some(false);
        }
        let listens = read(&file).contains("successfully started");
        (listens && programs.psql(&url(port), "SELECT 1", None).is_ok()).then_some(true)
    });
    if came_up == Some(true) {
        return Ok(process);
    }

    stop(&mut process);
    let printed = read(&file);
    if printed.contains("Address already in use") {
        Err(StartError::PortTaken(port))
    } else {
        Err(StartError::NotReady(tail(&printed)))
    }
}

/// Tries a fast shutdown first, because a kill leaks System V semaphores and shared memory.
fn stop(process: &mut Process) {
    drop(process.signal(Signal::INT));
    if !eventually(STOP_TIMEOUT, || !process.is_running()) {
        process_tree::kill(process);
    }
}
