//! A master with scriptable faults.
//!
//! It is a proxy in front of its own real server, which holds the keys and runs the Lua. Rules turn
//! single commands into errors, silence, garbage or lost replies. It has one database, and accepts
//! (and logs) every password.
//!
//! Invariants:
//! 1. Every command is logged before it is handled.
//! 2. Commands are atomic and do not interleave.

mod answer;
mod fault;
mod scripts;
mod session;
mod state;
mod store;
mod upstream;

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

pub use self::fault::{ConnectFault, Fault, FaultRule};
pub use self::scripts::ScriptCall;
use self::state::State;
pub use self::store::Store;
use crate::clock::poll;
use crate::log::Request;
use crate::ports::free_listener;
use crate::resp::Reply;
use crate::{MARKER, Server, Wire, fail, lock};

/// Identifies a rule, to remove it or read its trigger count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleId(u64);

/// A RESP2 and RESP3 server that behaves normally until fault rules are added.
#[derive(Debug)]
pub struct ScriptedMaster {
    port: u16,
    state: Arc<Mutex<State>>,
    thread: Option<JoinHandle<()>>,
    _server: Server,
}

impl ScriptedMaster {
    /// Starts a master with no rules on a free port.
    ///
    /// # Panics
    /// The server behind it does not start, or no port or thread is available.
    #[must_use]
    #[track_caller]
    pub fn start() -> Self {
        Self::try_start()
            .unwrap_or_else(|error| fail(&format!("starting a scripted master: {error}")))
    }

    fn try_start() -> io::Result<Self> {
        let (listener, port) = free_listener().ok_or_else(|| io::Error::other("no free port"))?;
        let server = Server::builder().start().map_err(io::Error::other)?;
        let address = server.address();
        let store = Store(Wire::connect(address, upstream::TIMEOUT)?);
        let state = Arc::new(Mutex::new(State::new(port, store)));
        let served = Arc::clone(&state);
        let thread = std::thread::Builder::new()
            .name(format!("scripted-{port}"))
            .spawn(move || accept(&listener, address, &served))?;
        Ok(Self {
            port,
            state,
            thread: Some(thread),
            _server: server,
        })
    }

    /// Shorthand for [`ScriptedMaster::rule`] with [`FaultRule::on`].
    pub fn reply_to(&self, command: &str, fault: Fault) -> RuleId {
        self.rule(FaultRule::on(command, fault))
    }

    /// Adds a rule. If several match, the newest applies.
    pub fn rule(&self, rule: FaultRule) -> RuleId {
        RuleId(lock(&self.state).add_rule(rule))
    }

    /// Removes a rule.
    pub fn lift(&self, id: RuleId) {
        lock(&self.state).rules.remove(&id.0);
    }

    /// Removes all rules, including the connect fault.
    pub fn lift_all(&self) {
        let mut state = lock(&self.state);
        state.rules.clear();
        state.on_connect = None;
    }

    /// How often a rule has triggered; zero once it is removed.
    #[must_use]
    pub fn times_triggered(&self, id: RuleId) -> u64 {
        lock(&self.state)
            .rules
            .get(&id.0)
            .map_or(0, |rule| rule.times_triggered)
    }

    /// Sets or clears the fault for new connections.
    pub fn on_connect(&self, fault: Option<ConnectFault>) {
        lock(&self.state).on_connect = fault;
    }

    /// Runs `effect` instead of any script whose text matches. The first registered match applies.
    pub fn on_script(
        &self,
        matcher: impl Fn(&str) -> bool + Send + 'static,
        effect: impl Fn(&mut Store, &ScriptCall) -> Reply + Send + 'static,
    ) {
        lock(&self.state)
            .scripts
            .register(Box::new(matcher), Box::new(effect));
    }

    /// Offers `DELIFEQ` (as Valkey 9) or not.
    pub fn offer_delifeq(&self, offered: bool) {
        lock(&self.state).delifeq = offered;
    }

    /// Offers `DELEX` (as Redis 8.4) or not.
    pub fn offer_delex(&self, offered: bool) {
        lock(&self.state).delex = offered;
    }

    /// Changes or adds a field of INFO: `run_id`, `redis_version`, `role`, `master_host` …
    pub fn set_info(&self, field: &str, value: &str) {
        lock(&self.state).set_info(field, value);
    }

    /// Reads or modifies the stored keys directly.
    pub fn with_store<T>(&self, look: impl FnOnce(&mut Store) -> T) -> T {
        look(&mut lock(&self.state).store)
    }

    /// Closes all current connections.
    pub fn cut_all(&self) {
        lock(&self.state).cut_all();
    }

    /// Clears the request log. Sequence numbers keep counting.
    pub fn clear_log(&self) {
        lock(&self.state).journal.requests.clear();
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

    /// Every command so far, in the order of arrival.
    #[must_use]
    pub fn commands(&self) -> Vec<Request> {
        lock(&self.state).journal.requests.clone()
    }

    /// The logged requests for one command, matched case-insensitively.
    #[must_use]
    pub fn commands_of(&self, command: &str) -> Vec<Request> {
        self.commands()
            .into_iter()
            .filter(|request| request.name().eq_ignore_ascii_case(command))
            .collect()
    }

    /// Returns the first matching request in the log, waiting up to `within` for one.
    #[must_use]
    pub fn wait_for(&self, within: Duration, like: impl Fn(&Request) -> bool) -> Option<Request> {
        poll(within, || {
            lock(&self.state)
                .journal
                .requests
                .iter()
                .find(|request| like(request))
                .cloned()
        })
    }

    /// All keys except [`MARKER`], sorted.
    #[must_use]
    pub fn keys(&self) -> Vec<Vec<u8>> {
        let mut keys = self.with_store(Store::keys);
        keys.retain(|key| key != MARKER);
        keys
    }

    /// The key's value, or `None` if it is missing or not a string.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        self.with_store(|store| store.get(key.as_ref()).ok().flatten())
    }

    /// Whether the key exists.
    #[must_use]
    pub fn exists(&self, key: impl AsRef<[u8]>) -> bool {
        self.with_store(|store| store.exists(key.as_ref()))
    }

    /// How many connections are open.
    #[must_use]
    pub fn connections(&self) -> usize {
        lock(&self.state).connections.len()
    }
}

impl Drop for ScriptedMaster {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        state.end = true;
        state.cut_all();
        drop(state);
        // Unblock `accept`. If that fails, leak the thread rather than hang the test.
        if TcpStream::connect(self.address()).is_ok()
            && let Some(thread) = self.thread.take()
        {
            drop(thread.join());
        }
    }
}

fn accept(listener: &TcpListener, server: SocketAddr, state: &Arc<Mutex<State>>) {
    for client in listener.incoming() {
        if lock(state).end {
            return;
        }
        let Ok(client) = client else { continue };
        let started = session::start(client, server, Arc::clone(state));
        if let Err(client) = started {
            drop(client.shutdown(Shutdown::Both));
        }
    }
}
