//! A real Redis or Valkey server that a test can inspect, pause and kill.
//!
//! All methods take `&self`, so faults can be injected while the server is in use. Dropping it
//! kills the process and removes its directory, after printing its log if the test is failing.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use rustix::process::Signal;

use crate::clock::{pause, poll};
use crate::monitor::Monitor;
use crate::process::Process;
use crate::relay::Relay;
use crate::resp::Reply;
use crate::scratch::ScratchDir;
use crate::start::{LaunchConfig, ServerBuilder, StartError, tail};
use crate::wallclock::Shift;
use crate::wire::CommandError;
use crate::{MARKER, fail, lock};

/// The timeout for the harness's own commands.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The wait after a clock step. Valkey 9.1 rereads the wall clock only once per millisecond.
const CLOCK_REFRESH: Duration = Duration::from_millis(2);

/// A server process on loopback, killed on drop.
#[derive(Debug)]
pub struct Server {
    config: LaunchConfig,
    process: Mutex<Process>,
    folder: ScratchDir,
    /// The relay that applies `QUORUMLOCK_TEST_DELAY_MS`, if any. The harness's own commands bypass it.
    pub(crate) delay: Option<AssertUnwindSafe<Relay>>,
}

impl Server {
    /// Starts a default server: no persistence, a free port, no password.
    ///
    /// # Panics
    /// Start-up fails; [`ServerBuilder::start`] returns the error instead.
    #[must_use]
    #[track_caller]
    pub fn start() -> Self {
        Self::builder()
            .start()
            .unwrap_or_else(|error| fail(&error.to_string()))
    }

    /// Returns a builder for a server with custom settings.
    #[must_use]
    pub fn builder() -> ServerBuilder {
        ServerBuilder::default()
    }

    pub(crate) fn new(config: LaunchConfig, process: Process, folder: ScratchDir) -> Self {
        Self {
            config,
            process: Mutex::new(process),
            folder,
            delay: None,
        }
    }

    /// The port, the same after a restart.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.delay.as_deref().map_or(self.config.port, Relay::port)
    }

    /// The address on loopback.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port()))
    }

    /// `redis://127.0.0.1:PORT`, with the password if there is one.
    #[must_use]
    pub fn url(&self) -> String {
        let password = self
            .config
            .password
            .as_ref()
            .map(|password| format!(":{password}@"))
            .unwrap_or_default();
        format!("redis://{password}{}", self.address())
    }

    /// `rediss://localhost:PORT`, if TLS is enabled.
    #[must_use]
    pub fn tls_url(&self) -> Option<String> {
        self.config
            .tls_port
            .map(|port| format!("rediss://localhost:{port}"))
    }

    /// The port for replicas and Sentinels, which use TLS if it is enabled.
    #[cfg(feature = "testing")]
    pub(crate) fn peer_port(&self) -> u16 {
        self.config.tls_port.unwrap_or(self.config.port)
    }

    #[cfg(feature = "testing")]
    pub(crate) fn password(&self) -> Option<&str> {
        self.config.password.as_deref()
    }

    /// The path of the Unix socket, if enabled.
    #[must_use]
    pub fn socket(&self) -> Option<&Path> {
        self.config.socket.as_deref()
    }

    /// The directory with its log and data.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The process ID.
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
        String::from_utf8_lossy(&fs::read(&self.config.log).unwrap_or_default()).into_owned()
    }

    /// Sends SIGSTOP and waits until the process has stopped. Connections stay open but silent.
    ///
    /// # Panics
    /// The process is not running.
    #[track_caller]
    pub fn pause(&self) {
        if let Err(error) = lock(&self.process).pause() {
            fail(&format!("pausing {}: {error}", self.address()));
        }
    }

    /// Resumes a paused process (SIGCONT).
    ///
    /// # Panics
    /// The process is not running.
    #[track_caller]
    pub fn resume(&self) {
        if let Err(error) = lock(&self.process).resume() {
            fail(&format!("resuming {}: {error}", self.address()));
        }
    }

    /// Sets the offset of the server's wall clock from the host's. It persists across restarts.
    ///
    /// The next command sees the new time. Keys expire by the wall clock, so a forward step expires
    /// them early and a backward step prolongs them. Timeouts of blocking commands are also
    /// affected; other timers are not.
    ///
    /// # Panics
    /// * it was started without [`ServerBuilder::shifted_clock`];
    /// * its directory cannot be written to.
    #[track_caller]
    pub fn shift_clock(&self, shift: Shift) {
        let Some(clock) = &self.config.clock else {
            fail("shift_clock requires a server started with `shifted_clock()`");
        };
        if let Err(error) = clock.shift(shift) {
            fail(&format!(
                "shifting the clock of {}: {error}",
                self.address()
            ));
        }
        pause(CLOCK_REFRESH);
    }

    /// Kills the process (SIGKILL) and waits for it. Does nothing if it has exited.
    pub fn kill(&self) {
        self.refuse_connections(true);
        lock(&self.process).kill();
    }

    /// Sends SIGTERM and waits. Kills the process after 5 s.
    pub fn shutdown(&self) {
        self.refuse_connections(true);
        let mut process = lock(&self.process);
        drop(process.signal(Signal::CONT));
        process.terminate(COMMAND_TIMEOUT);
    }

    /// Kills the server if it is running, and restarts it with the same port and directory. It
    /// loses its data unless it is persistent.
    ///
    /// # Panics
    /// The restart fails; [`Server::try_restart`] returns the error instead.
    #[track_caller]
    pub fn restart(&self) {
        self.try_restart()
            .unwrap_or_else(|error| fail(&error.to_string()));
    }

    /// Like [`Server::restart`], but returns an error instead of panicking.
    ///
    /// # Errors
    /// As [`ServerBuilder::start`]; a port in use is retried for 5 s.
    pub fn try_restart(&self) -> Result<(), StartError> {
        let mut process = lock(&self.process);
        process.kill();
        let launched = poll(COMMAND_TIMEOUT, || match self.config.launch() {
            Err(StartError::PortTaken(_)) => None,
            done => Some(done),
        });
        *process = launched.unwrap_or(Err(StartError::PortTaken(self.port())))?;
        self.refuse_connections(false);
        Ok(())
    }

    fn refuse_connections(&self, refuse: bool) {
        if let Some(relay) = &self.delay {
            relay.refuse(refuse);
        }
    }

    /// Runs one command on a new connection, with a timeout of 5 s.
    ///
    /// The arguments are text or bytes: `&["GET", "k"]`, `&[b"GET".as_slice(), key]`.
    ///
    /// # Errors
    /// * the server is down, paused or slow;
    /// * it answered with an error reply.
    pub fn command<A: AsRef<[u8]>>(&self, args: &[A]) -> Result<Reply, CommandError> {
        self.config.wire(COMMAND_TIMEOUT)?.call(args)
    }

    /// The value of a key.
    ///
    /// # Panics
    /// The server does not answer, or the key holds no string.
    #[must_use]
    #[track_caller]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        self.expect_answer(&[b"GET", key.as_ref()])
            .as_bytes()
            .map(<[u8]>::to_vec)
    }

    /// Whether the key exists.
    ///
    /// # Panics
    /// The server does not answer.
    #[must_use]
    #[track_caller]
    pub fn exists(&self, key: impl AsRef<[u8]>) -> bool {
        self.expect_answer(&[b"EXISTS", key.as_ref()]) == Reply::Int(1)
    }

    /// The key's remaining TTL, or `None` if it is missing or never expires.
    ///
    /// # Panics
    /// The server does not answer.
    #[must_use]
    #[track_caller]
    pub fn pttl(&self, key: impl AsRef<[u8]>) -> Option<Duration> {
        let left = self.expect_answer(&[b"PTTL", key.as_ref()]).as_int();
        left.and_then(|millis| u64::try_from(millis).ok())
            .map(Duration::from_millis)
    }

    /// All keys except [`MARKER`] and the note on its cause, sorted.
    ///
    /// # Panics
    /// The server does not answer.
    #[must_use]
    #[track_caller]
    pub fn keys(&self) -> Vec<Vec<u8>> {
        let Reply::Array(found) = self.expect_answer(&[b"KEYS", b"*"]) else {
            return Vec::new();
        };
        let mut keys: Vec<_> = found
            .iter()
            .filter_map(Reply::as_bytes)
            .filter(|key| *key != MARKER && *key != b"quorumlock:cause")
            .map(<[u8]>::to_vec)
            .collect();
        keys.sort();
        keys
    }

    /// Starts recording the server's commands.
    ///
    /// # Errors
    /// The server does not answer, or forbids MONITOR.
    pub fn monitor(&self) -> Result<Monitor, CommandError> {
        Monitor::start(
            self.config.wire(COMMAND_TIMEOUT)?,
            self.config.wire(COMMAND_TIMEOUT)?,
        )
    }

    #[track_caller]
    fn expect_answer(&self, args: &[&[u8]]) -> Reply {
        self.command(args).unwrap_or_else(|error| {
            fail(&format!(
                "{} at {}: {error}",
                args[0].escape_ascii(),
                self.address()
            ))
        })
    }
}

impl Drop for Server {
    #[expect(
        clippy::print_stderr,
        reason = "a failing test prints the server's log"
    )]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "--- log of the server at {} ---\n{}",
                self.address(),
                tail(&self.log())
            );
        }
        lock(&self.process).kill();
    }
}
