//! A master with scriptable faults.
//!
//! It is a [`Relay`] in front of its own real server, which holds the keys and runs the Lua. Rules
//! turn single commands into errors, silence, garbage or lost replies. It has one database, and
//! accepts (and logs) every password.
//!
//! Invariants:
//! 1. Every command is logged before it is handled.
//! 2. A connection's next command is handled only after the previous one's reply, or its fault.

mod fault;
mod identity;
mod session;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use self::fault::{ConnectFault, Fault, FaultRule};
use self::identity::Identity;
use crate::log::Request;
use crate::{Close, Relay, Server, fail, lock};

/// Identifies a rule, to remove it or read its trigger count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleId(u64);

/// A RESP2 and RESP3 server that behaves normally until fault rules are added.
#[derive(Debug)]
pub struct ScriptedMaster {
    relay: Relay,
    script: Arc<Mutex<Script>>,
    server: Server,
}

/// What the test has asked for. All connections share it.
#[derive(Debug)]
struct Script {
    rules: BTreeMap<RuleId, FaultRule>,
    rules_added: u64,
    on_connect: Option<ConnectFault>,
    identity: Identity,
}

impl ScriptedMaster {
    /// Starts a master with no rules on a free port.
    ///
    /// # Panics
    /// The server behind it does not start, or no port or thread is available.
    #[must_use]
    #[track_caller]
    pub fn start() -> Self {
        let server = Server::start();
        let script = Arc::new(Mutex::new(Script {
            rules: BTreeMap::new(),
            rules_added: 0,
            on_connect: None,
            identity: Identity::new(server.port()),
        }));
        let relay = Relay::start(server.address(), Some(script.clone()))
            .unwrap_or_else(|error| fail(&format!("starting a scripted master: {error}")));
        Self {
            relay,
            script,
            server,
        }
    }

    /// Shorthand for [`ScriptedMaster::rule`] with [`FaultRule::on`].
    pub fn reply_to(&self, command: &str, fault: Fault) -> RuleId {
        self.rule(FaultRule::on(command, fault))
    }

    /// Adds a rule. If several match, the newest applies.
    pub fn rule(&self, rule: FaultRule) -> RuleId {
        let mut script = lock(&self.script);
        script.rules_added += 1;
        let id = RuleId(script.rules_added);
        script.rules.insert(id, rule);
        id
    }

    /// Removes all rules, including the connect fault.
    pub fn lift_all(&self) {
        let mut script = lock(&self.script);
        script.rules.clear();
        script.on_connect = None;
    }

    /// How often a rule has triggered; zero once it is removed.
    #[must_use]
    pub fn times_triggered(&self, id: RuleId) -> u64 {
        let script = lock(&self.script);
        script.rules.get(&id).map_or(0, |rule| rule.times_triggered)
    }

    /// Sets or clears the fault for new connections.
    pub fn on_connect(&self, fault: Option<ConnectFault>) {
        lock(&self.script).on_connect = fault;
    }

    /// Offers `DELIFEQ` (as Valkey 9) or not.
    pub fn offer_delifeq(&self, offered: bool) {
        lock(&self.script).identity.has_delifeq = offered;
    }

    /// Offers `DELEX` (as Redis 8.4) or not.
    pub fn offer_delex(&self, offered: bool) {
        lock(&self.script).identity.has_delex = offered;
    }

    /// Changes a field of INFO, such as `run_id` or `role`. A new one goes into the last section.
    pub fn set_info(&self, field: &str, value: &str) {
        lock(&self.script).identity.set_info(field, value);
    }

    /// Leaves a field out of INFO.
    pub fn remove_info(&self, field: &str) {
        lock(&self.script).identity.remove_info(field);
    }

    /// The server behind it. Commands to that bypass the rules and the log.
    #[must_use]
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// Whether the key exists.
    #[must_use]
    pub fn exists(&self, key: impl AsRef<[u8]>) -> bool {
        self.server.exists(key)
    }

    /// Closes all current connections.
    pub fn cut_all(&self) {
        self.relay.cut(Close::Finish);
    }

    /// Clears the request log. Sequence numbers keep counting.
    pub fn clear_log(&self) {
        self.relay.clear_log();
    }

    /// The address it listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.relay.address()
    }

    /// `redis://127.0.0.1:PORT`.
    #[must_use]
    pub fn url(&self) -> String {
        self.relay.url()
    }

    /// Every command so far, in the order in which they were handled.
    #[must_use]
    pub fn commands(&self) -> Vec<Request> {
        self.relay.log()
    }

    /// The logged requests for one command, matched case-insensitively.
    #[must_use]
    pub fn commands_of(&self, command: &str) -> Vec<Request> {
        self.relay.log_of(command)
    }

    /// Returns the first matching request in the log, waiting up to `within` for one.
    #[must_use]
    pub fn wait_for(&self, within: Duration, like: impl Fn(&Request) -> bool) -> Option<Request> {
        self.relay.wait_for(within, like)
    }

    /// How many connections are open.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.relay.connections().open
    }
}
