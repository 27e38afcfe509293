//! A fault-injecting TCP proxy in front of one master.
//!
//! It has its own thread and runtime, so it serves blocking and async tests, even while the test's
//! runtime is blocked. It delays, holds and drops bytes and closes connections, but never modifies
//! bytes or interprets commands. For that, the scripted master gives its relay a [`Protocol`].
//!
//! Invariants:
//! 1. Each direction of a connection preserves byte order under any rules.
//! 2. A direction that has dropped bytes delivers nothing more, because TCP streams have no gaps.
//! 3. In-flight requests are still delivered after the client closes its connection.

mod accept;
mod answers;
mod pipe;
mod protocol;
mod rules;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime;
use tokio::sync::watch;

pub use self::answers::{Answer, Exchange};
pub(crate) use self::protocol::Protocol;
#[cfg(feature = "testing")]
pub(crate) use self::protocol::{Connection, Serving};
pub use self::rules::{Close, Connections, Rule};
use self::rules::{Rules, Shared};
use crate::clock::{eventually, poll};
use crate::log::Request;
use crate::ports::free_listener;
use crate::{fail, lock};

/// The timeout for the relay's thread to apply a change.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);

/// A TCP proxy whose faults can be switched at run time.
#[derive(Debug)]
pub struct Relay {
    port: u16,
    shared: Arc<Shared>,
    rules: watch::Sender<Rules>,
    thread: Option<JoinHandle<()>>,
}

impl Relay {
    /// Starts a relay that forwards to `target`.
    ///
    /// # Panics
    /// There is no free port or no thread; [`Relay::try_to`] returns the error instead.
    #[must_use]
    #[track_caller]
    pub fn to(target: SocketAddr) -> Self {
        Self::try_to(target).unwrap_or_else(|error| fail(&format!("starting a relay: {error}")))
    }

    /// Like [`Relay::to`], but returns an error instead of panicking.
    ///
    /// # Errors
    /// There is no free port, or no thread or runtime could be created.
    pub fn try_to(target: SocketAddr) -> io::Result<Self> {
        Self::start(target, None)
    }

    pub(crate) fn start(
        target: SocketAddr,
        protocol: Option<Arc<dyn Protocol>>,
    ) -> io::Result<Self> {
        let (listener, port) = free_listener().ok_or_else(|| io::Error::other("no free port"))?;
        listener.set_nonblocking(true)?;
        let runtime = runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .build()?;
        let shared = Arc::new(Shared::new(target, protocol));
        let (rules, watched) = watch::channel(Rules::default());
        let served = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name(format!("relay-{port}"))
            .spawn(move || runtime.block_on(accept::serve(listener, served, watched)))?;
        Ok(Self {
            port,
            shared,
            rules,
            thread: Some(thread),
        })
    }

    /// Forwards new connections to `target`, as when a name is moved. Open ones stay as they are.
    pub fn move_to(&self, target: SocketAddr) {
        *lock(&self.shared.target) = target;
    }

    /// Sets the rule for traffic from the client.
    pub fn requests(&self, rule: Rule) {
        self.rules.send_modify(|rules| rules.requests = rule);
    }

    /// Sets the rule for traffic from the master.
    pub fn answers(&self, rule: Rule) {
        self.rules.send_modify(|rules| rules.answers = rule);
    }

    /// Sets how late the relay reads requests, and returns the previous value.
    pub(crate) fn replace_lag(&self, mut lag: Duration) -> Duration {
        self.rules
            .send_modify(|rules| std::mem::swap(&mut rules.lag, &mut lag));
        lag
    }

    /// Sets the rule for both directions.
    pub fn both(&self, rule: Rule) {
        self.rules
            .send_modify(|rules| (rules.requests, rules.answers) = (rule, rule));
    }

    /// Resumes forwarding and accepting connections. Held bytes are delivered in order.
    pub fn heal(&self) {
        self.both(Rule::Pass);
        self.deliver_stranded();
        self.refuse(false);
    }

    /// Closes both sides of every current connection, discarding delayed and held bytes.
    pub fn cut(&self, how: Close) {
        let through = lock(&self.shared.connections).total;
        self.rules
            .send_modify(|rules| (rules.cut_through, rules.cut_how) = (through, how));
        self.await_thread("closing connections", || {
            lock(&self.shared.connections)
                .live
                .range(..=through)
                .next()
                .is_none()
        });
    }

    /// Disconnects all clients, but holds their requests until [`Relay::deliver_stranded`].
    ///
    /// This lets old requests reach the master after those sent on a client's next connection.
    pub fn strand(&self) {
        let through = lock(&self.shared.connections).total;
        self.rules
            .send_modify(|rules| rules.stranded_through = through);
    }

    /// Releases the requests held by [`Relay::strand`], without changing the rules.
    pub fn deliver_stranded(&self) {
        self.rules.send_modify(|rules| rules.stranded_through = 0);
    }

    /// Forwards `bytes` more bytes of replies, then closes that one connection.
    ///
    /// With zero, the next command takes effect but its reply is lost.
    pub fn cut_mid_answer(&self, bytes: usize) {
        *lock(&self.shared.answer_budget) = Some(bytes);
    }

    /// Closes or reopens the listening port. Existing connections are unaffected.
    pub fn refuse(&self, refuse: bool) {
        self.rules.send_modify(|rules| rules.refuse = refuse);
        self.await_thread("opening or closing the port", || {
            *lock(&self.shared.listening) != refuse
        });
    }

    /// Starts recording replies for [`Relay::exchanges`]. Call it before any client connects.
    pub fn keep_answers(&self) {
        lock(&self.shared.answers).enabled = true;
    }

    /// Every request with its reply. Requires [`Relay::keep_answers`] and an uncleared log.
    #[must_use]
    pub fn exchanges(&self) -> Vec<Exchange> {
        let requests = self.log();
        lock(&self.shared.answers).pair(&requests)
    }

    /// Discards completed exchanges. In-flight requests are still paired with their replies.
    pub fn forget_exchanges(&self) {
        let live = lock(&self.shared.connections).live.clone();
        // Lock order, as in `exchanges`: the log first.
        let mut log = lock(&self.shared.log);
        lock(&self.shared.answers).forget(&mut log.requests, &live);
    }

    /// Clears the request log. Sequence numbers keep counting.
    pub fn clear_log(&self) {
        lock(&self.shared.log).requests.clear();
    }

    /// The port it listens on.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The address it listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    /// `redis://127.0.0.1:PORT`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://{}", self.address())
    }

    /// Every request in arrival order, whether or not it was forwarded.
    #[must_use]
    pub fn log(&self) -> Vec<Request> {
        lock(&self.shared.log).requests.clone()
    }

    /// The logged requests for one command, matched case-insensitively.
    #[must_use]
    pub fn log_of(&self, command: &str) -> Vec<Request> {
        self.log()
            .into_iter()
            .filter(|request| request.name().eq_ignore_ascii_case(command))
            .collect()
    }

    /// Returns the first matching request in the log, waiting up to `within` for one.
    #[must_use]
    pub fn wait_for(&self, within: Duration, like: impl Fn(&Request) -> bool) -> Option<Request> {
        poll(within, || {
            lock(&self.shared.log)
                .requests
                .iter()
                .find(|request| like(request))
                .cloned()
        })
    }

    /// The time since the start, comparable with [`Request::at`].
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        lock(&self.shared.log).elapsed()
    }

    /// The numbers of open and of all accepted connections.
    #[must_use]
    pub fn connections(&self) -> Connections {
        let connections = lock(&self.shared.connections);
        Connections {
            open: connections.open,
            total: connections.total,
        }
    }

    fn await_thread(&self, what: &str, done: impl Fn() -> bool) {
        if !eventually(CONTROL_TIMEOUT, done) && !std::thread::panicking() {
            fail(&format!("the relay on port {} timed out {what}", self.port));
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.rules.send_modify(|rules| rules.end = true);
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}
