//! Runs one history: the masters, their faults, the clients and the operator.

use super::checks::{self, Violation};
use super::group::{Group, TAG};
use super::history::{History, Outage};
use super::network::{Network, Path, Segment};
use super::plan::{Data, Fault, Kind, Millis, Plan, Procedure, TTL};
use super::time::{now, sleep, sleep_until, span, unless};
use super::{operator, workload};
use crate::config::Topology;
use crate::lock::{Builder, Redlock};
use crate::master::{MasterAddress, Memory, Snapshot};
use crate::quorum::{MARKER_KEY, Marker, MarkerState};
use crate::sys::clock;
use crate::sys::simulated::Simulated;
use futures_util::future::{OptionFuture, join, join_all, join3};
use std::cell::RefCell;
use std::sync::Arc;
use tokio::runtime::{self, LocalOptions};
use tokio::sync::watch;

/// When the snapshots for [`Data::Backup`] are taken.
const BACKUP_AT: Millis = 1_500;
/// The time that a procedure gets.
const PROCEDURE_LIMIT: Millis = 50_000;
/// How long clients go on after a procedure.
const AFTERMATH: Millis = 6_000;

/// What the operator has told all clients.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Settings {
    pub(super) list: Vec<usize>,
    pub(super) max_ttl: Millis,
    pub(super) next_max_ttl: Option<Millis>,
}

pub(super) struct World<'a> {
    pub(super) plan: &'a Plan,
    pub(super) network: Arc<Network>,
    pub(super) servers: Vec<Arc<Memory>>,
    group: Option<Arc<Group>>,
    pub(super) history: RefCell<History>,
    /// Each handle keeps a receiver for as long as it uses these settings.
    pub(super) settings: RefCell<watch::Sender<Settings>>,
    backups: RefCell<Vec<Snapshot>>,
}

pub(super) struct Report {
    pub(super) violations: Vec<Violation>,
    pub(super) history: History,
    pub(super) traffic: Vec<Segment>,
}

pub(super) fn run(plan: &Plan, keep_traffic: bool) -> Report {
    let mut runtime = runtime::Builder::new_current_thread();
    let runtime = runtime
        .enable_time()
        .start_paused(true)
        .build_local(LocalOptions::default())
        .unwrap();
    let _simulated = runtime.block_on(async { Simulated::begin(plan.seed) });
    let world = World::new(plan, &runtime);
    runtime.block_on(world.run());
    drop(runtime);
    let mut history = world.history.take();
    let mut violations = std::mem::take(&mut history.violations);
    violations.extend(checks::after(plan, &history));
    let traffic = world.network.take_traffic();
    Report {
        violations,
        history,
        traffic: if keep_traffic { traffic } else { Vec::new() },
    }
}

impl<'a> World<'a> {
    fn new(plan: &'a Plan, runtime: &runtime::LocalRuntime) -> Self {
        let _clock = runtime.enter();
        let servers =
            Vec::from_iter((0..plan.servers()).map(|index| Memory::new(index, clock::now)));
        if !plan.floors {
            servers.iter().for_each(|server| server.forbid_floors());
        }
        Self {
            plan,
            network: Network::new(plan.faults.clone()),
            group: plan
                .group
                .map(|group| Group::new(group, &plan.faults, &servers)),
            servers,
            history: RefCell::default(),
            settings: RefCell::new(watch::Sender::new(Settings {
                list: Vec::from_iter(0..plan.masters),
                max_ttl: TTL,
                next_max_ttl: None,
            })),
            backups: RefCell::default(),
        }
    }

    async fn run(&self) {
        let clients = (0..self.plan.clients.len()).map(|client| workload::run_client(self, client));
        let faults = self.plan.faults.iter().map(|fault| self.inject(fault));
        let backup = async {
            sleep_until(BACKUP_AT).await;
            self.backups.replace(
                self.servers
                    .iter()
                    .map(|server| server.snapshot())
                    .collect(),
            );
        };
        let replication = OptionFuture::from(self.group.as_ref().map(|group| group.replicate()));
        let background = join3(
            replication,
            join(join_all(clients), join_all(faults)),
            join(backup, checks::watch_masters(self)),
        );
        let length = async {
            if let Some(procedure) = &self.plan.procedure {
                let done = unless(sleep(PROCEDURE_LIMIT), operator::follow(self, procedure)).await;
                self.history.borrow_mut().procedure_done = done.is_some();
                sleep(AFTERMATH).await;
            }
            sleep_until(self.plan.duration).await;
        };
        unless(length, Box::pin(background)).await;
    }

    /// A builder for the handle of `client`.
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
            address
        };
        let builder = Redlock::builder()
            .masters(settings.list.iter().map(address))
            .prefix(self.tag())
            .max_ttl(span(settings.max_ttl));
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

    fn server_of(&self, master: usize) -> &Memory {
        let group = self.group.as_ref().filter(|_| master == 0);
        &self.servers[group.map_or(master, |group| group.primary())]
    }

    /// The marker that admits `master`'s running process.
    pub(super) fn marker(&self, master: usize) -> Option<Marker> {
        let (server, tag) = (
            self.server_of(master),
            if master == 0 { self.tag() } else { "" },
        );
        let reply = server.call(&[b"GET".into(), format!("{MARKER_KEY}{tag}").into()]);
        let text: Option<Vec<u8>> = redis::from_redis_value(reply.unwrap()).unwrap();
        Marker::parse(&text?).ok().filter(|marker| {
            marker.state == MarkerState::Member && marker.run_id == server.run_id()
        })
    }

    async fn inject(&self, Fault(kind, from, until): &Fault) {
        sleep_until(*from).await;
        match *kind {
            Kind::Failover(node, delay) => self.group().fail_over(self, node, delay, *until).await,
            Kind::Migration => self.group().migrate(self, *until).await,
            Kind::Restart(master, data) => self.restart(master, data, *until).await,
            Kind::Hang(master) if self.begin_outage(master, *until, false) => {
                self.servers[master].hang();
                sleep_until(*until).await;
                self.servers[master].recover();
            }
            Kind::Misconfigured(max_ttl) => {
                let settings = Settings {
                    max_ttl,
                    ..self.current_settings()
                };
                let _handle = self
                    .builder(self.plan.clients.len() + 1, &settings)
                    .build()
                    .unwrap();
                sleep_until(*until).await;
            }
            _ => {}
        }
    }

    fn group(&self) -> &Group {
        self.group.as_ref().expect("a plan with a group")
    }

    /// Restarts a master, unless that would leave the documented assumptions: three masters without
    /// a marker can look like a new deployment, and a change of the list needs all data.
    pub(super) async fn restart(&self, master: usize, data: Data, until: Millis) {
        let server = &self.servers[master];
        let unmarked = |other: &usize| *other != master && self.marker(*other).is_none();
        let changes_list = matches!(self.plan.procedure, Some(Procedure::ChangeList(_)))
            && !self.history.borrow().procedure_done;
        let needs_data = changes_list
            || self
                .masters()
                .map(|(other, _)| other)
                .filter(unmarked)
                .count()
                > 1
            || self
                .group
                .as_ref()
                .is_some_and(|group| !group.may_lose_data(master));
        if data != Data::Kept && needs_data || !self.begin_outage(master, until, true) {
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

    /// Records an outage, unless the master is in one.
    fn begin_outage(&self, master: usize, until: Millis, restarts: bool) -> bool {
        let (outages, from) = (&mut self.history.borrow_mut().outages, now());
        let is_up = !outages
            .iter()
            .any(|outage| outage.master == master && outage.until >= from);
        if is_up {
            outages.push(Outage {
                master,
                from,
                until,
                restarts,
            });
        }
        is_up
    }
}
