//! Configures and starts a Redis or Valkey server.
//!
//! Start-up waits for a reply from this very process, because an open port could belong to another.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::fs::{self, OpenOptions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::MARKER;
use crate::clock::{Stopwatch, poll};
use crate::ports::free_port;
use crate::process::Process;
use crate::program::Flavour;
use crate::scratch::ScratchDir;
use crate::server::Server;
use crate::wallclock::WallClock;
use crate::wire::{CommandError, Wire};

/// The start-up timeout, generous for loaded hosts. An early exit is detected at once.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The certificate files of a TLS server.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// The server's certificate.
    pub cert: PathBuf,
    /// The server's private key.
    pub key: PathBuf,
    /// The CA certificate.
    pub ca: PathBuf,
}

/// Why a server did not start.
#[derive(Debug)]
pub enum StartError {
    /// This program is not installed.
    NoProgram(Flavour),
    /// PostgreSQL or PgBouncer is not installed.
    NoPostgres,
    /// The fixed port, or every automatically chosen one, was in use.
    PortTaken(u16),
    /// The server exited or did not reply in time. Contains the end of its log.
    NotReady(String),
    /// An adjustable clock could not be set up, for the given reason.
    NoClock(String),
    /// A file or process operation failed.
    Io(io::Error),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoProgram(flavour) => {
                write!(f, "no server program for {flavour:?} on this machine")
            }
            Self::NoPostgres => f.write_str(
                "PostgreSQL or PgBouncer is not installed (hint: `apt install postgresql \
                 pgbouncer`, or set QUORUMLOCK_POSTGRES to the directory of the binaries)",
            ),
            Self::PortTaken(port) => write!(f, "port {port} is already in use"),
            Self::NotReady(log) => {
                write!(f, "the server failed to start; its log ends with:\n{log}")
            }
            Self::NoClock(why) => write!(f, "cannot set up an adjustable clock: {why}"),
            Self::Io(error) => write!(f, "starting the server: {error}"),
        }
    }
}

impl std::error::Error for StartError {}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// A builder for [`Server`].
#[derive(Debug, Clone, Default)]
pub struct ServerBuilder {
    /// Defaults to [`Flavour::usual`].
    flavour: Option<Flavour>,
    args: Vec<OsString>,
    port: Option<u16>,
    socket: bool,
    shifted_clock: bool,
    undeclared: bool,
    pub(crate) tls: Option<TlsFiles>,
    /// The configuration file that makes it a Sentinel.
    pub(crate) sentinel: Option<String>,
}

impl ServerBuilder {
    /// Selects the server binary. Defaults to the one that `QUORUMLOCK_TEST_SERVER` names, or Redis.
    #[must_use]
    pub fn flavour(mut self, flavour: Flavour) -> Self {
        self.flavour = Some(flavour);
        self
    }

    /// Adds arguments such as `["--maxmemory", "1mb"]`. Later ones override earlier ones.
    #[must_use]
    pub fn args<A: AsRef<OsStr>>(mut self, args: impl IntoIterator<Item = A>) -> Self {
        self.args
            .extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        self
    }

    /// Keeps the data over a restart: `--appendonly yes`.
    #[must_use]
    pub fn persistent(self) -> Self {
        self.args(["--appendonly", "yes"])
    }

    /// Requires a password, which [`Server::url`] then includes.
    #[must_use]
    pub fn password(self, password: &str) -> Self {
        self.args(["--requirepass", password])
    }

    /// A fixed port instead of a free one.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }

    /// Listens on a Unix socket in its directory, too.
    #[must_use]
    pub fn unix_socket(mut self) -> Self {
        self.socket = true;
        self
    }

    /// Also serves TLS on a second port, without requiring client certificates.
    #[must_use]
    pub fn tls(mut self, files: TlsFiles) -> Self {
        self.tls = Some(files);
        self
    }

    /// Enables [`Server::shift_clock`]. Works only on 64-bit Linux.
    ///
    /// This disables jemalloc's background thread, which sleeps until wall-clock deadlines and
    /// would spin after a backward step.
    #[must_use]
    pub fn shifted_clock(mut self) -> Self {
        self.shifted_clock = true;
        self
    }

    /// Leaves the server as a user would start it, so that the first lock waits for a roll call.
    #[must_use]
    pub fn undeclared(mut self) -> Self {
        self.undeclared = true;
        self
    }

    /// Starts the server and waits until it answers a PING.
    ///
    /// Like `quorumlock masters start`, it declares the server new, so that tokens start at 1.
    ///
    /// # Errors
    /// * the binary is not installed;
    /// * the given port is in use;
    /// * the server rejects its arguments or does not reply within 20 s;
    /// * the library for an adjustable clock cannot be compiled with `cc`, or is not loaded;
    /// * the directory or process cannot be created.
    pub fn start(self) -> Result<Server, StartError> {
        let flavour = self.flavour.clone().unwrap_or_else(Flavour::usual);
        let program = flavour.available();
        let program = program.ok_or(StartError::NoProgram(flavour))?;
        let folder = ScratchDir::new()?;
        let mut taken = StartError::PortTaken(self.port.unwrap_or_default());
        // Another program can take a free port before the server binds it, so try several.
        for _ in 0..20 {
            let config = self.config(program.clone(), folder.path())?;
            match config.launch() {
                Ok(process) => {
                    let server = Server::new(config, process, folder);
                    if !self.undeclared && self.sentinel.is_none() {
                        // A replica or a cluster node refuses it, and needs none.
                        drop(server.command(&[b"SET", MARKER, b"", b"NX"]));
                    }
                    return Ok(server);
                }
                Err(error @ StartError::PortTaken(_)) if self.port.is_none() => taken = error,
                Err(error) => return Err(error),
            }
        }
        Err(taken)
    }

    fn config(&self, program: PathBuf, folder: &Path) -> Result<LaunchConfig, StartError> {
        let fresh = || free_port().ok_or(StartError::PortTaken(0));
        let port = self.port.map_or_else(fresh, Ok)?;
        let tls_port = self.tls.as_ref().map(|_| fresh()).transpose()?;
        let socket = self.socket.then(|| folder.join("socket"));
        let clock = self.shifted_clock.then(|| WallClock::set_up(folder));
        let clock = clock.transpose().map_err(StartError::NoClock)?;
        let mut args = base_args(port, folder);
        if let Some(configuration) = &self.sentinel {
            let file = folder.join("sentinel.conf");
            fs::write(&file, configuration)?;
            args.splice(..0, [file.into(), "--sentinel".into()]);
        }
        if clock.is_some() {
            args.extend(["--jemalloc-bg-thread".into(), "no".into()]);
        }
        if let Some(path) = &socket {
            args.extend(["--unixsocket".into(), path.into()]);
        }
        if let (Some(files), Some(port)) = (&self.tls, tls_port) {
            args.extend([
                "--tls-port".into(),
                port.to_string().into(),
                "--tls-auth-clients".into(),
                "no".into(),
            ]);
            args.extend([
                "--tls-cert-file".into(),
                (&files.cert).into(),
                "--tls-key-file".into(),
                (&files.key).into(),
            ]);
            args.extend(["--tls-ca-cert-file".into(), (&files.ca).into()]);
        }
        args.extend(self.args.iter().cloned());
        let password = self
            .args
            .windows(2)
            .rfind(|pair| pair[0] == "--requirepass")
            .map(|pair| pair[1].to_string_lossy().into_owned());
        Ok(LaunchConfig {
            program,
            port,
            tls_port,
            socket,
            args,
            password,
            clock,
            folder: folder.to_owned(),
            log: folder.join("log"),
        })
    }
}

fn base_args(port: u16, folder: &Path) -> Vec<OsString> {
    let mut args: Vec<OsString> = [
        "--bind",
        "127.0.0.1",
        "--daemonize",
        "no",
        "--save",
        "",
        "--appendonly",
        "no",
    ]
    .map(Into::into)
    .into();
    args.extend([
        "--port".into(),
        port.to_string().into(),
        "--dir".into(),
        folder.into(),
    ]);
    args
}

/// Everything that is needed to start the same server again.
#[derive(Debug)]
pub(crate) struct LaunchConfig {
    program: PathBuf,
    pub(crate) port: u16,
    pub(crate) tls_port: Option<u16>,
    pub(crate) socket: Option<PathBuf>,
    args: Vec<OsString>,
    pub(crate) password: Option<String>,
    /// Retained, with its offset, across restarts.
    pub(crate) clock: Option<WallClock>,
    folder: PathBuf,
    pub(crate) log: PathBuf,
}

impl LaunchConfig {
    pub(crate) fn launch(&self) -> Result<Process, StartError> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)?;
        let before = usize::try_from(log.metadata()?.len()).unwrap_or(usize::MAX);
        let mut command = Command::new(&self.program);
        command.args(&self.args);
        if let Some(clock) = &self.clock {
            clock.preload(&mut command);
        }
        command
            .stdin(Stdio::null())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(Stdio::from(log));
        let mut process = Process::spawn_forking(&mut command, &self.folder)?;
        let watch = Stopwatch::start();
        let came_up = poll(START_TIMEOUT, || {
            if !process.is_running() {
                return Some(false);
            }

            // The first probes are short, since a silent program may have taken the port. Later ones
            // are longer, or a server that is slow in every reply would never count as started.
            let timeout = PROBE_TIMEOUT.max(watch.elapsed());
            self.is_ready(process.id(), before, timeout).then_some(true)
        });
        if came_up == Some(true) {
            return match &self.clock {
                Some(clock) if !clock.is_read_by(process.id()) => Err(StartError::NoClock(
                    "the server did not load the LD_PRELOAD library".to_owned(),
                )),
                _ => Ok(process),
            };
        }
        let log = self.log_since(before);
        if log.contains("Address already in use") {
            Err(StartError::PortTaken(self.port))
        } else {
            Err(StartError::NotReady(tail(&log)))
        }
    }

    /// A connection to the server, authenticated if it has a password.
    pub(crate) fn wire(&self, timeout: Duration) -> Result<Wire, CommandError> {
        let mut wire = Wire::connect(SocketAddr::from((Ipv4Addr::LOCALHOST, self.port)), timeout)?;
        if let Some(password) = &self.password {
            wire.call(&["AUTH", password])?;
        }
        Ok(wire)
    }

    /// Whether process `pid` is serving. Uses INFO, or the process's log if INFO is denied.
    fn is_ready(&self, pid: u32, log_from: usize, timeout: Duration) -> bool {
        let Ok(mut wire) = self.wire(timeout) else {
            return false;
        };
        if wire.call(&["PING"]).is_err() {
            return false;
        }
        match wire.call(&["INFO", "server"]) {
            Ok(info) => info
                .text()
                .lines()
                .any(|line| line.trim_end() == format!("process_id:{pid}")),
            Err(_) => self
                .log_since(log_from)
                .contains("Ready to accept connections"),
        }
    }

    fn log_since(&self, from: usize) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(from..).unwrap_or_default()).into_owned()
    }
}

/// The last 40 lines of a log.
pub(crate) fn tail(log: &str) -> String {
    let lines: Vec<_> = log.lines().collect();
    lines
        .get(lines.len().saturating_sub(40)..)
        .unwrap_or_default()
        .join("\n")
}
