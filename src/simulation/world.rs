//! Runs one history: the masters, their faults, the clients and the operator.

use super::checks::{self, Violation};
use super::faults::{Faults, Rejecting, steps};
use super::group::{Group, TAG};
use super::history::{History, Outage};
use super::network::{KEEPALIVE_TIMEOUT, Network, Path, Segment};
use super::plan::{
    Data, Direction, Fault, Kind, Millis, Plan, Procedure, Step, TIMEOUT, TTL, Threads, Trigger,
    Victims,
};
use super::time::{now, sleep, sleep_until, span, together, unless};
use super::without_info::WithoutInfo;
use super::{operator, workload};
use crate::config::Topology;
use crate::lock::{Builder, Redlock, Restarts};
use crate::master::{MasterAddress, Memory, SCRIPT_KEY, Snapshot};
use crate::quorum::{MARKER_KEY, Marker, MarkerState, RESERVED_PREFIX};
use crate::sys::lock;
use crate::sys::simulated::{Simulated, Thread};
use futures_channel::mpsc::UnboundedReceiver;
use futures_util::future::OptionFuture;
use futures_util::{FutureExt, StreamExt};
use std::cell::RefCell;
use std::sync::Arc;
use tokio::runtime;
use tokio::sync::{Notify, watch};
use tokio::task::LocalSet;

/// When the snapshots for [`Data::Backup`] are taken.
const BACKUP_AT: Millis = 1_500;
/// The time that a procedure gets, and twice that if nothing blocks the operator.
const PROCEDURE_LIMIT: Millis = 25_000;
/// How long clients go on after a procedure.
const AFTERMATH: Millis = 6_000;

/// What the operator has told all clients.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Settings {
    pub(super) list: Vec<usize>,
    pub(super) max_ttl: Millis,
    pub(super) next_max_ttl: Option<Millis>,
    /// How many of the group's replicas its URL does not count yet.
    pub(super) unstated_replicas: u8,
    /// Whether that URL has `replicas` at all.
    pub(super) states_replicas: bool,
    /// No client may start.
    pub(super) is_stopped: bool,
}

pub(super) struct World<'a> {
    pub(super) plan: &'a Plan,
    pub(super) network: Arc<Network>,
    pub(super) servers: Vec<Arc<Memory>>,
    pub(super) faults: Arc<Faults>,
    /// One for each client, then the operator's.
    pub(super) hosts: Vec<Host>,
    pub(super) group: Option<Arc<Group>>,
    pub(super) history: RefCell<History>,
    /// Each handle keeps a receiver for as long as it uses these settings.
    pub(super) settings: RefCell<watch::Sender<Settings>>,
    /// The channel itself would wake its receivers in a random order.
    pub(super) settings_changed: Notify,
    backups: RefCell<Vec<Snapshot>>,
}

/// What faults can do to a client's process.
#[derive(Default)]
pub(super) struct Host {
    pub(super) application: Thread,
    engine: Thread,
    pub(super) death: Notify,
}

pub(super) struct Report {
    pub(super) violations: Vec<Violation>,
    pub(super) history: History,
    pub(super) traffic: Vec<Segment>,
    pub(super) unfired_triggers: Vec<Trigger>,
}

pub(super) fn run(plan: &Plan, keep_traffic: bool) -> Report {
    run_beside(plan, keep_traffic, async |_| std::future::pending().await)
}

/// As [`run`], with `others` in the same world until it ends.
pub(super) fn run_beside(
    plan: &Plan,
    keep_traffic: bool,
    others: impl AsyncFnOnce(&World<'_>),
) -> Report {
    let mut runtime = runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    let _simulated = runtime.block_on(async { Simulated::begin(plan.seed) });
    let (faults, added) = Faults::new(plan);
    let world = World::new(plan, faults, &runtime);
    world.history.borrow_mut().silences = Arc::clone(&world.network.silences);
    world.history.borrow_mut().markers = Arc::clone(&world.network.markers);
    world.history.borrow_mut().presence = Arc::clone(&world.network.presence);
    let all = unless(others(&world), world.run(added));
    // On a local runtime, an engine's tasks would bypass its own set, and neither pause nor end with it.
    let ended = runtime.block_on(async { LocalSet::new().run_until(all.map(|_| now())).await });
    drop(runtime);
    let mut history = world.history.take();
    history.queued = std::mem::take(&mut lock(&world.network.queued));
    let traffic = world.network.take_traffic();
    let admits = |segment: &&Segment| {
        segment.direction == Direction::Requests && steps(&segment.bytes).contains(&Step::Admit)
    };
    history.admissions = traffic.iter().filter(admits).map(|it| it.sent).collect();
    history.ended = ended;
    let mut violations = std::mem::take(&mut history.violations);
    violations.extend(checks::after(plan, &history));
    checks::count_situations(plan, &traffic, &mut history);
    Report {
        violations,
        history,
        traffic: if keep_traffic { traffic } else { Vec::new() },
        unfired_triggers: world.faults.unfired_triggers(),
    }
}

/// Writes the blank marker by which `masters start` declares a plain server new.
pub(super) fn declare_new(server: &Memory) {
    server
        .call(&["SET", MARKER_KEY, ""].map(Vec::from))
        .unwrap();
}

impl<'a> World<'a> {
    fn new(plan: &'a Plan, faults: Arc<Faults>, runtime: &runtime::Runtime) -> Self {
        let _clock = runtime.enter();
        let servers = Vec::from_iter((0..plan.servers()).map(|index| {
            let shared = Arc::clone(&faults);
            let server = Memory::new(index, move || shared.clock_of(index));
            let rejecting = Rejecting(Arc::clone(&faults), index);
            match plan.info {
                true => server.put_behind(Arc::new(rejecting)),
                false => server.put_behind(Arc::new(WithoutInfo(rejecting))),
            }
            server
        }));
        if !plan.floors {
            servers.iter().for_each(|server| server.forbid_floors());
        }
        if let Some(policy) = plan.eviction {
            servers.iter().for_each(|server| server.evict_by(policy));
        }
        if plan.declared_new {
            for server in &servers[usize::from(plan.group.is_some())..plan.masters] {
                declare_new(server);
            }
        }
        Self {
            plan,
            network: Network::new(Arc::clone(&faults), plan.has_ledger_roll_calls()),
            group: plan.group.map(|group| Group::new(group, &faults, &servers)),
            servers,
            faults,
            hosts: (0..=plan.operator()).map(|_| Host::default()).collect(),
            history: RefCell::default(),
            settings_changed: Notify::new(),
            settings: RefCell::new(watch::Sender::new(Settings {
                list: Vec::from_iter(0..plan.masters),
                max_ttl: plan.first_max_ttl(),
                next_max_ttl: None,
                unstated_replicas: u8::from(plan.procedure == Some(Procedure::AddReplica)),
                states_replicas: plan.procedure != Some(Procedure::StateReplicas),
                is_stopped: false,
            })),
            backups: RefCell::default(),
        }
    }

    async fn run(&self, added: UnboundedReceiver<(Fault, Option<Step>)>) {
        let clients = (0..self.plan.clients.len()).map(|client| workload::run_client(self, client));
        let faults = added.for_each_concurrent(None, |(fault, cause)| self.inject(fault, cause));
        let backup = async {
            sleep_until(BACKUP_AT).await;
            self.backups.replace(
                self.servers
                    .iter()
                    .map(|server| server.snapshot())
                    .collect(),
            );
        };
        let replication =
            OptionFuture::from(self.group.as_ref().map(|group| group.replicate(self)));
        let background = together([
            faults.boxed_local(),
            replication.map(drop).boxed_local(),
            together(clients).boxed_local(),
            backup.boxed_local(),
            checks::watch_masters(self).boxed_local(),
            checks::run_status_commands(self).boxed_local(),
        ]);
        let length = async {
            if let Some(procedure) = &self.plan.procedure {
                let limit = async {
                    sleep(PROCEDURE_LIMIT).await;
                    if !checks::is_operator_blocked(self.plan, &self.history.borrow()) {
                        sleep(PROCEDURE_LIMIT).await;
                    }
                };
                if unless(limit, operator::follow(self, procedure))
                    .await
                    .is_some()
                {
                    self.history.borrow_mut().procedure_done = true;
                    sleep(AFTERMATH).await;
                }
            }
            sleep_until(self.plan.duration).await;
        };
        unless(length, Box::pin(background)).await;
        checks::note_ledgers(self);
    }

    /// Starts a handle on the host of `client`.
    pub(super) async fn connect(&self, client: usize, settings: &Settings) -> Redlock {
        self.hosts[client].engine.host_next_engine();
        let redlock = self.builder(client, settings).connect().await.unwrap();
        lock(&self.network.queue_ids).insert(client, redlock.core().queue_id.to_string());
        redlock
    }

    /// Starts a handle on a host that no fault names.
    pub(super) fn visitor(&self, settings: &Settings) -> Redlock {
        self.builder(self.plan.operator() + 1, settings)
            .build()
            .unwrap()
    }

    /// A [`visitor`](Self::visitor) that writes no marker.
    pub(super) fn inspector(&self, settings: &Settings) -> Redlock {
        let builder = self.builder(super::plan::INSPECTOR, settings);
        builder.restarts(Restarts::ReadOnly).build().unwrap()
    }

    pub(super) fn builder(&self, client: usize, settings: &Settings) -> Builder {
        let address = |master: &usize| {
            let group = self.group.clone().filter(|_| *master == 0);
            let config = group.as_ref().map(|group| group.config());
            let mut address = MasterAddress::in_memory(Arc::new(Path {
                network: Arc::clone(&self.network),
                client,
                master: *master,
                server: Arc::clone(&self.servers[*master]),
                group,
            }));
            address.group = config.unwrap_or_default();
            address.group.replicas = address
                .group
                .replicas
                .filter(|_| settings.states_replicas)
                .map(|all| all - settings.unstated_replicas);
            address
        };
        let mut builder = Redlock::builder()
            .masters(settings.list.iter().map(address))
            .prefix(self.tag())
            .restarts(self.plan.restarts)
            .fence_jump(self.plan.fence_jump)
            .max_ttl(span(settings.max_ttl));
        if self.plan.ttl != TTL {
            builder = builder.attempt_timeout(span(TIMEOUT));
        }
        match settings.next_max_ttl {
            Some(next) => builder.next_max_ttl(span(next)),
            None => builder,
        }
    }

    pub(super) fn current_settings(&self) -> Settings {
        self.settings.borrow().borrow().clone()
    }

    /// The prefix of all keys.
    pub(super) fn tag(&self) -> &'static str {
        match self.plan.group.map(|group| group.topology) {
            Some(Topology::Cluster) => TAG,
            _ => "",
        }
    }

    /// Each master that is or will be in the list, with its server. That of a group is its primary.
    pub(super) fn masters(&self) -> impl Iterator<Item = (usize, &Memory)> {
        let count = self
            .plan
            .group
            .map_or(self.servers.len(), |_| self.plan.masters);
        (0..count).map(|master| (master, self.server_of(master)))
    }

    pub(super) fn server_of(&self, master: usize) -> &Memory {
        &self.servers[self.server_index(master)]
    }

    pub(super) fn server_index(&self, master: usize) -> usize {
        let group = self.group.as_ref().filter(|_| master == 0);
        group.map_or(master, |group| group.primary())
    }

    /// The marker that admits `master`'s running process.
    pub(super) fn marker(&self, master: usize) -> Option<Marker> {
        let (server, tag) = (
            self.server_of(master),
            if master == 0 { self.tag() } else { "" },
        );
        let reply = server.call(&[b"GET".into(), format!("{MARKER_KEY}{tag}").into()]);
        let text: Option<Vec<u8>> = redis::from_redis_value(reply.unwrap()).unwrap();
        let marker = Marker::parse(&text?).ok()?;
        let is_own = match server.string(SCRIPT_KEY.as_bytes()) {
            Some((hash, _)) => server.has_script(&hash),
            None => marker.run_id == server.run_id(),
        };
        (marker.state == MarkerState::Member && is_own).then_some(marker)
    }

    async fn inject(&self, fault: Fault, cause: Option<Step>) {
        let Fault(kind, from, ref until) = fault;
        self.history.borrow_mut().faults.push(fault.clone());
        if let Some(step) = cause {
            self.history
                .borrow_mut()
                .count(format!("a fault at {step:?}"));
        }
        let outage = |master, until| Outage {
            master,
            from,
            until,
            is_down: false,
            is_quarantined: false,
            loses_keys: false,
        };
        // A clock jumps without this task, so the checks must know of it in advance. After a jump
        // back, keys and quarantines last that much longer.
        if let Kind::Jump(server, by) = kind {
            let outage = Outage {
                loses_keys: by > 0,
                ..outage(
                    self.faults.master_of(server),
                    from + by.min(0).unsigned_abs(),
                )
            };
            self.history.borrow_mut().outages.push(outage);
            sleep_until(from.saturating_sub(1)).await;
            checks::note_backers(self, (now() >= from).then(|| self.faults.master_of(server)));
        }
        sleep_until(from).await;
        match kind {
            Kind::Reset(link) => self.network.break_sockets(link, from),
            Kind::Silence(link) => self.network.break_sockets(link, from + KEEPALIVE_TIMEOUT),
            Kind::Failover(node, delay) => self.group().fail_over(self, node, delay, *until).await,
            Kind::Failback(how) => self.group().fail_back(self, how, *until).await,
            Kind::Dump => self.group().disturb_count(self, Some(*until)),
            Kind::OldLinks => self.group().age_links(),
            Kind::ResetStatistics => self.group().disturb_count(self, None),
            Kind::Migration => self.group().migrate(self, *until).await,
            Kind::Restart(master, data) => self.restart(master, data, *until).await,
            Kind::Hang(master)
                if self.begin_outage(Outage {
                    is_down: true,
                    ..outage(master, *until)
                }) =>
            {
                self.servers[master].hang();
                sleep_until(*until).await;
                self.servers[master].recover();
            }
            Kind::Flush(server) => self.erase(server, true),
            Kind::Evict(master) => self.erase(master, false),
            Kind::Fill(master, victims) => self.fill(master, victims),
            Kind::ForceRelease => operator::force_release(self).await,
            Kind::Death(client) => self.hosts[client].death.notify_waiters(),
            Kind::Pause(client, threads) => self.hosts[client].pause(threads, until - from),
            Kind::Misconfigured(max_ttl) => self.visit_with(max_ttl, *until).await,
            _ => {}
        }
    }

    /// Keeps a client with this maximum TTL connected.
    async fn visit_with(&self, max_ttl: Millis, until: Millis) {
        let mut settings = self.current_settings();
        settings.max_ttl = max_ttl;
        let _handle = self.visitor(&settings);
        sleep_until(until).await;
    }

    pub(super) fn group(&self) -> &Group {
        self.group.as_ref().expect("a plan with a group")
    }

    /// Whether a loss of data stays within the documented assumptions: a change of the list needs
    /// all data.
    fn may_lose_data(&self) -> bool {
        !matches!(self.plan.procedure, Some(Procedure::ChangeList(_)))
            || self.history.borrow().procedure_done
    }

    /// Deletes the marker of a running server, and with `all_keys` its other keys. Of a group's
    /// servers, only the primary accepts that.
    fn erase(&self, server: usize, all_keys: bool) {
        let master = self.faults.master_of(server);
        let outage = Outage {
            master: server,
            from: now(),
            until: now(),
            is_down: false,
            is_quarantined: true,
            loses_keys: all_keys,
        };
        if self.server_index(master) != server
            || !self.may_lose_data()
            || !self.begin_outage(outage)
        {
            return;
        }

        let command = match all_keys {
            true => vec![b"FLUSHALL".into()],
            false => vec![b"DEL".into(), MARKER_KEY.into()],
        };
        self.servers[server].call(&command).unwrap();
        if server != master {
            self.group().handle_flush(self);
        }
    }

    /// Makes a running master evict keys. That loses no lock, since the ledger answers for them.
    fn fill(&self, master: usize, victims: Victims) {
        let server = self.server_index(master);
        let outage = Outage {
            master: server,
            from: now(),
            until: now(),
            is_down: false,
            is_quarantined: false,
            loses_keys: false,
        };
        if !self.begin_outage(outage) {
            return;
        }

        checks::note_ledgers(self);
        let ledger = checks::ledger_key(self, server);
        let evicted = self.servers[server].fill(|key, expires| match key == ledger {
            true => victims != Victims::Locks,
            false => expires && victims != Victims::Ledger,
        });

        let history = &mut *self.history.borrow_mut();
        if !history.open.is_empty() && evicted.iter().any(|key| !key.starts_with(RESERVED_PREFIX)) {
            history.count(checks::EVICTED_LOCK);
        }
    }

    /// Restarts a master, unless it is in an outage or would lose data that it must keep.
    pub(super) async fn restart(&self, master: usize, data: Data, until: Millis) {
        let server = &self.servers[master];
        let outage = Outage {
            master,
            from: now(),
            until,
            is_down: true,
            is_quarantined: true,
            loses_keys: data != Data::Kept,
        };
        if outage.loses_keys && !self.may_lose_data() || !self.begin_outage(outage) {
            return;
        }
        let snapshot = match data {
            Data::Empty => None,
            Data::Kept => Some(server.snapshot()),
            Data::Backup => self.backups.borrow().get(master).cloned(),
        };
        if let Some(group) = &self.group {
            group.handle_crash(master, snapshot.as_ref());
            if group.primary() == master {
                Group::record_outage(self, until);
            }
        }
        server.crash(snapshot);
        sleep_until(until).await;
        server.start();
    }

    /// Records an outage, unless the master is down.
    fn begin_outage(&self, outage: Outage) -> bool {
        let history = &mut *self.history.borrow_mut();
        let overlaps = |other: &Outage| {
            other.master == outage.master && other.is_down && other.until >= outage.from
        };
        if history.outages.iter().any(overlaps) {
            return false;
        }
        if outage.loses_keys {
            history.count_holder_at("a loss of data");
        }
        history.outages.push(outage);
        true
    }
}

impl Host {
    fn pause(&self, threads: Threads, length: Millis) {
        if threads != Threads::Engine {
            self.application.pause_for(span(length));
        }
        if threads != Threads::Application {
            self.engine.pause_for(span(length));
        }
    }
}
