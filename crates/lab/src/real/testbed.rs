//! The testbed: real servers, client processes, and a relay for each pair of client and master.
//!
//! Scripts advance on observed events: they run a client to a breakpoint, wait for a request or a
//! denial, inject a fault and continue. All processes end with the testbed, even if this process is
//! killed.

use super::capture::{Captured, exchanges};
use super::client::RESOURCE;
use super::clock::Timestamp;
use super::coordinator::Coordinator;
use super::inject::can_inject;
use super::protocol::{Reply, Step};
use super::{HIDDEN, RunError};
use crate::plan::{FaultKind, Persistence, Plan, Trigger};
use crate::time::Time;
use quorumlock::Redlock;
use quorumlock::quorum::RestartPolicy;
use quorumlock_masters::{Fleet, Process, Relay, Server, ServerBuilder, Stopwatch};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// The timeout for every wait in a script.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval for polling the relays' logs.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The `maxmemory` of a master that can evict. Only a fault makes it too low.
pub(super) const MEMORY_LIMIT: &str = "64mb";

/// The processes and state of one running scenario.
///
/// Clients are declared before servers, so that they are dropped first.
pub(super) struct Testbed {
    pub(super) plan: Plan,
    pub(super) clients: Vec<Process>,
    pub(super) coordinator: Arc<Coordinator>,
    /// By client and master.
    pub(super) relays: BTreeMap<(u8, u8), Relay>,
    pub(super) masters: Fleet,
    /// When the history begins.
    pub(super) began: Timestamp,
    /// For each start (`true`) or end of a fault: the time and the fault's index.
    pub(super) fault_log: Vec<(Timestamp, u8, bool)>,
    /// Clients that a fault killed and that have not been replaced.
    pub(super) killed: BTreeSet<u8>,
    /// How far each master's wall clock is ahead of the host's, in milliseconds.
    pub(super) shifts: Vec<i64>,
    /// The results of direct key lookups on the masters.
    pub(super) lookups: Vec<KeyLookup>,
    /// The extra latency of each master.
    pub(super) latency: Vec<Duration>,
    /// The scenario name passed to clients.
    name: String,
    /// The clients' logs.
    folder: TempDir,
}

/// A key lookup: the owner token and remaining TTL, or `None` if the key is absent.
#[derive(Clone, Debug)]
pub(super) struct KeyLookup {
    pub(super) at: Timestamp,
    pub(super) master: u8,
    pub(super) key: Option<(String, Option<Duration>)>,
}

impl Testbed {
    /// Starts servers, relays and clients. The history begins once all clients are ready.
    pub(super) fn start(name: &str, plan: Plan) -> Result<Self, RunError> {
        let mut kinds = plan.faults.iter().map(|fault| fault.kind);
        if let Some(kind) = kinds.find(|kind| !can_inject(*kind)) {
            return Err(RunError::new(format!(
                "cannot inject {kind:?} on real servers"
            )));
        }
        let masters = Fleet::with(plan.setting.masters, |master| server(&plan, master))
            .map_err(|error| RunError::new(error.to_string()))?;
        admit(&plan, &masters)?;

        // Simulated clients cannot subscribe, which decides this scenario.
        for master in masters.iter().filter(|_| name == "flush-frozen-holder") {
            let forbidden = master.command(&["ACL", "SETUSER", "default", "-pubsub"]);
            forbidden.map_err(|error| RunError::new(error.to_string()))?;
        }

        let mut relays = BTreeMap::new();
        for (client, own) in (0_u8..).zip(&plan.clients) {
            for index in 0..own.list.len() {
                let master = own.list.master(index);
                let relay = Relay::try_to(masters[usize::from(master)].address())?;
                relay.keep_answers();
                relays.insert((client, master), relay);
            }
        }
        let mut testbed = Self {
            coordinator: Coordinator::new(plan.setting.resource),
            clients: Vec::new(),
            relays,
            masters,
            began: Timestamp::default(),
            fault_log: Vec::new(),
            killed: BTreeSet::new(),
            shifts: vec![0; plan.setting.masters],
            lookups: Vec::new(),
            latency: vec![Duration::ZERO; plan.setting.masters],
            name: name.to_owned(),
            folder: tempfile::Builder::new().prefix("quorumlock-").tempdir()?,
            plan,
        };
        for client in testbed.client_ids() {
            let process = testbed.start_client(client)?;
            testbed.clients.push(process);
        }
        for client in testbed.client_ids() {
            testbed.wait_for("a client to be ready", |testbed| {
                testbed.coordinator.is_at(client, Step::Wants)
            })?;
        }
        testbed.began = Timestamp::now();
        let at_once = |when: Trigger| when == Trigger::At(Time::ZERO);
        let faults = testbed.faults(at_once);
        testbed.inject_at(testbed.began, &faults)?;
        Ok(testbed)
    }

    /// Starts a client process, which connects and waits at its first breakpoint.
    pub(super) fn start_client(&self, client: u8) -> Result<Process, RunError> {
        let (coordinator_end, client_end) = UnixStream::pair()?;
        let log = File::create(self.log_of(client))?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([HIDDEN, &self.name, &client.to_string()])
            .stdin(Stdio::from(OwnedFd::from(client_end)))
            .stdout(Stdio::null())
            .stderr(log);
        let process = Process::spawn(&mut command, Some(self.folder.path()))?;
        let list = self.plan.clients[usize::from(client)].list;
        let listed = (0..list.len()).map(|index| list.master(index));
        let addresses: Vec<String> = listed
            .map(|master| self.relays[&(client, master)].address().to_string())
            .collect();
        self.coordinator
            .register(client, coordinator_end, &addresses)?;
        Ok(process)
    }

    /// Restarts the clients that were killed.
    pub(super) fn restart_killed_clients(&mut self) -> Result<(), RunError> {
        while let Some(client) = self.killed.first().copied() {
            self.wait_for("a killed client to exit", |testbed| {
                testbed.coordinator.is_gone(client)
            })?;
            self.clients[usize::from(client)] = self.start_client(client)?;
            self.killed.remove(&client);
        }
        Ok(())
    }

    fn log_of(&self, client: u8) -> std::path::PathBuf {
        self.folder.path().join(format!("client-{client}"))
    }

    pub(super) fn client_ids(&self) -> std::ops::Range<u8> {
        0..u8::try_from(self.plan.clients.len()).unwrap_or(u8::MAX)
    }

    /// The indices of the faults whose trigger matches.
    pub(super) fn faults(&self, when: impl Fn(Trigger) -> bool) -> Vec<u8> {
        let faults = (0_u8..).zip(&self.plan.faults);
        let due = faults.filter(|(_, fault)| when(fault.when));
        due.map(|(index, _)| index).collect()
    }

    /// Waits for a condition. Fails on timeout or if a client exits unexpectedly.
    pub(super) fn wait_for(
        &self,
        what: &str,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<(), RunError> {
        let watch = Stopwatch::start();
        while !condition(self) {
            let failed = self.client_ids().find(|client| self.has_failed(*client));
            if failed.is_some() || watch.elapsed() > WAIT_TIMEOUT {
                return Err(self.wait_error(what));
            }
            self.coordinator.wait(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Whether a client exited early without being killed.
    fn has_failed(&self, client: u8) -> bool {
        !self.has_crashed(client) && self.coordinator.has_failed(client)
    }

    /// Whether a fault killed the client.
    pub(super) fn has_crashed(&self, client: u8) -> bool {
        self.killed.contains(&client)
    }

    /// An error that names the awaited event, with each client's position and log.
    pub(super) fn wait_error(&self, what: &str) -> RunError {
        let clients = self.client_ids().map(|client| {
            let log = fs::read_to_string(self.log_of(client)).unwrap_or_default();
            let position = self.coordinator.position(client);
            format!(
                "{} {position}. {}",
                crate::history::name(client),
                log.trim()
            )
        });
        let clients: Vec<String> = clients.collect();
        RunError::new(format!(
            "gave up waiting for {what}: {}",
            clients.join("; ")
        ))
    }

    /// Resumes a client and waits until it reaches `step`.
    pub(super) fn run_to(&self, client: u8, step: Step) -> Result<(), RunError> {
        self.coordinator.resume(client, Some(step));
        self.wait_for(&format!("{step:?}"), |testbed| {
            testbed.coordinator.is_at(client, step)
        })
    }

    /// Resumes a client without waiting.
    pub(super) fn run(&self, client: u8) {
        self.coordinator.resume(client, None);
    }

    /// Resumes a client and waits until all its jobs are done.
    pub(super) fn finish_one(&self, client: u8) -> Result<(), RunError> {
        self.run(client);
        self.wait_for("a client to finish", |testbed| {
            testbed.coordinator.has_finished(client)
        })
    }

    /// Resumes all live clients and waits until all jobs are done.
    pub(super) fn finish(&self) -> Result<(), RunError> {
        let living = || {
            self.client_ids()
                .filter(|client| !self.has_crashed(*client))
        };
        living().for_each(|client| self.run(client));
        living().try_for_each(|client| self.finish_one(client))
    }

    /// Makes a working holder extend its lock, and waits until it is working again.
    pub(super) fn extend(&self, client: u8) -> Result<(), RunError> {
        self.coordinator.answer(client, Reply::Extend);
        self.wait_for("an extension", |testbed| {
            testbed.coordinator.is_at(client, Step::Works)
        })
    }

    /// The relays between a client and its masters.
    pub(super) fn relays_of(&self, client: u8) -> impl Iterator<Item = &Relay> {
        let own = self.relays.iter();
        let own = own.filter(move |((of, _), _)| *of == client);
        own.map(|(_, relay)| relay)
    }

    /// The client's captured requests.
    pub(super) fn requests_of(&self, client: u8) -> Vec<Captured> {
        let own = self.relays.iter().filter(|((of, _), _)| *of == client);
        own.flat_map(|((client, master), relay)| exchanges(*client, *master, relay))
            .collect()
    }

    /// The owner token and remaining TTL of the key on a master.
    pub(super) fn look_up(&self, master: u8) -> Option<(String, Option<Duration>)> {
        let server = &self.masters[usize::from(master)];
        let holder = server.get(RESOURCE)?;
        let left = server.pttl(RESOURCE);
        Some((String::from_utf8_lossy(&holder).into_owned(), left))
    }
}

/// The server settings for one master of the plan.
fn server(plan: &Plan, master: usize) -> ServerBuilder {
    let steps_clock =
        |kind: FaultKind| matches!(kind, FaultKind::SetClock(of, _) if usize::from(of) == master);
    let mut server = Server::builder();
    if plan.faults.iter().any(|fault| steps_clock(fault.kind)) {
        server = server.shifted_clock();
    }
    if u8::try_from(master).is_ok_and(|master| plan.can_evict(master)) {
        server = server.args([
            "--maxmemory",
            MEMORY_LIMIT,
            "--maxmemory-policy",
            "volatile-lru",
        ]);
    }
    if plan.setting.persistence == Persistence::Always {
        server = server.persistent().args(["--appendfsync", "always"]);
    }
    server
}

/// Admits all masters manually, to model an established deployment.
fn admit(plan: &Plan, masters: &Fleet) -> Result<(), RunError> {
    if plan.setting.restarts == RestartPolicy::Off {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let all: Vec<usize> = (0..masters.len()).collect();
    let admitted = runtime.block_on(async {
        let redlock = Redlock::builder()
            .masters(masters.urls())
            .restarts(quorumlock::Restarts::Off)
            .max_ttl(plan.setting.max_ttl)
            .connect_timeout(WAIT_TIMEOUT)
            .attempt_timeout(WAIT_TIMEOUT)
            .connect()
            .await?;
        redlock.admit_masters(&all).await
    });
    match admitted {
        Ok(_) => Ok(()),
        Err(error) => Err(RunError::new(format!("cannot admit the masters: {error}"))),
    }
}
