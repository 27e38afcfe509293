//! The replication links, and which of their changes justify a quarantine.

use super::super::checks::Check;
use super::super::plan::{FOREVER, Kind, Millis};
use super::super::time::{now, sleep};
use super::super::world::World;
use super::{FIRST_HISTORY, Group, State};
use crate::quorum::{Marker, MarkerState, ServerTime};
use crate::sys::{lock, random};

/// How often replicas catch up.
const SYNC_EVERY: Millis = 3;
/// How long a link of a [flapping](Kind::Flap) replica lasts.
const FLAP_EVERY: Millis = 60;
/// How long some links stay listed after they were cut.
const LINGER: Millis = 6_000;

pub(super) struct Link {
    pub(super) id: u64,
    /// The replica; zero for a backup.
    pub(super) port: usize,
    pub(super) since: Millis,
    pub(super) acknowledged: u64,
    /// Its full synchronization is not counted yet.
    pub(super) is_uncounted: bool,
    /// When it is no longer listed; [`FOREVER`] while it is alive.
    until: Millis,
}

impl Group {
    /// Whether `primary` lists a link to `replica`, as it may for a while after that was cut.
    pub(in crate::simulation) fn lists(&self, primary: usize, replica: usize) -> bool {
        let mut state = lock(&self.state);
        let mut links = state.node(primary).links.iter();
        links.any(|link| link.port == replica)
    }

    /// Copies the data of primaries to their replicas. Never returns.
    pub(in crate::simulation) async fn replicate(&self, world: &World<'_>) {
        let nodes = Vec::from_iter(self.plan.shards().flatten());
        // Each replica starts linked, and with the data.
        for &index in nodes.iter().chain(&nodes) {
            self.catch_up(&mut lock(&self.state), index);
        }
        self.declare_new(world);
        loop {
            // One replica may be slower than the others.
            let slow = nodes.get(usize::from(random::draw().to_le_bytes()[0] % 16));
            for &index in &nodes {
                let state = &mut *lock(&self.state);
                if slow != Some(&index)
                    && let Some(primary) = self.catch_up(state, index)
                {
                    self.handle_count_change(world, state, primary);
                }
                state.expire_links(index);
                self.forward_messages(state, index);
                if self.has_lost_its_links(state, index) {
                    state.node(index).is_blameless = false;
                    Self::record_quarantine(world);
                }
                if !state.node(index).blocked.is_empty() {
                    self.servers[index].retry_blocked();
                }
                for detail in state.needless.drain(..) {
                    world.history.borrow_mut().fail(Check::Lockout, detail);
                }
            }
            sleep(SYNC_EVERY).await;
        }
    }

    /// Redis replicates `PUBLISH`, so a waiter that is still subscribed on a demoted primary is woken.
    fn forward_messages(&self, state: &mut State, index: usize) {
        let links = state.node(index).links.iter();
        let replicas = links.filter(|link| {
            link.until == FOREVER && link.port != 0 && !self.faults.is_active(Kind::Lag(link.port))
        });
        self.servers[index].forward_messages(replicas.map(|link| &*self.servers[link.port]));
    }

    /// Takes one step: links a replica to its upstream, or gives it the data. Returns that upstream
    /// if a full synchronization has started or ended.
    fn catch_up(&self, state: &mut State, index: usize) -> Option<usize> {
        let replica = state.node(index);
        let (id, offset, own) = (replica.id, replica.offset, replica.link);
        let is_up = |node: usize| self.servers[node].is_up();
        let upstream = replica
            .upstream
            .filter(|node| is_up(*node) && is_up(index))?;
        let primary = state.node(upstream);
        let continues = |(previous, end)| id != 0 && id == previous && offset <= end;
        let is_full = id != primary.id && !primary.previous.is_some_and(continues);
        let position = (primary.id, primary.offset);
        let is_stalled = || self.faults.is_active(Kind::Stall(index));
        let breaks = |link: &Link| {
            link.since + FLAP_EVERY <= now() && self.faults.is_active(Kind::Flap(index))
        };
        let mut links = primary.links.iter_mut();
        let Some(link) = links.find(|link| own == Some((link.id, position.0)) && !breaks(link))
        else {
            let is_uncounted = is_full && is_stalled();
            primary.full_syncs += u64::from(is_full && !is_uncounted);
            // Without a list of the links, A7 assumes that no replica is listed twice.
            primary
                .links
                .retain(|link| self.plan.lists_links || link.port != index);
            let link = state.link(upstream, index, FOREVER);
            link.is_uncounted = is_uncounted;
            state.node(index).link = Some((link.id, position.0));
            return is_full.then_some(upstream);
        };
        if link.is_uncounted {
            link.is_uncounted = is_stalled();
            primary.full_syncs += u64::from(!link.is_uncounted);
            return None;
        }
        if (id, link.acknowledged) == position || self.faults.is_active(Kind::Lag(index)) {
            return None;
        }
        link.acknowledged = position.1;
        let replica = state.node(index);
        (replica.id, replica.offset) = position;
        self.servers[index].restore(self.servers[upstream].snapshot());
        is_full.then_some(upstream)
    }

    /// Attaches a backup to the primary until `until`, or else resets its statistics.
    pub(in crate::simulation) fn disturb_count(&self, world: &World<'_>, until: Option<Millis>) {
        let state = &mut *lock(&self.state);
        let primary = state.primary;
        let backup = until.map(|until| state.link(primary, 0, until).id);
        let count = &mut state.node(primary).full_syncs;
        *count = backup.map_or(0, |_| *count + 1);
        self.handle_count_change(world, state, primary);
    }

    pub(in crate::simulation) fn age_links(&self) {
        let state = &mut *lock(&self.state);
        for link in &mut state.node(state.primary).links {
            link.since = 0;
        }
    }

    /// Records that the manual announces one quarantine for the operator's latest step.
    pub(in crate::simulation) fn expect_quarantine(&self, world: &World<'_>) {
        let state = &mut *lock(&self.state);
        state.node(state.primary).is_blameless = false;
        Self::record_quarantine(world);
    }

    /// That justifies a quarantine only for clients that cannot list the links.
    fn handle_count_change(&self, world: &World<'_>, state: &mut State, primary: usize) {
        if self.plan.replicas > 1 && !self.plan.lists_links {
            Self::record_quarantine(world);
        } else if state.node(primary).is_blameless {
            world
                .history
                .borrow_mut()
                .count("a harmless change of sync_full");
        }
    }

    /// Whether `index` looks as after a failback: new links can confirm its writes, and too few
    /// recorded ones can.
    fn has_lost_its_links(&self, state: &mut State, index: usize) -> bool {
        let node = state.node(index);
        let Some(recorded) = node
            .recorded
            .as_ref()
            .filter(|_| self.plan.lists_links && node.upstream.is_none())
        else {
            return false;
        };
        if node.links.iter().all(|link| recorded.contains(&link.id)) {
            return false;
        }
        let working = node.links.iter().filter(|link| {
            link.until == FOREVER
                && !link.is_uncounted
                && self.servers[link.port].is_up()
                && !self.faults.is_active(Kind::Lag(link.port))
        });
        let stayed = working.clone().filter(|link| recorded.contains(&link.id));
        working.count() + 1 >= self.plan.majority()
            && stayed.count() < usize::from(self.plan.replicas / 2)
    }

    /// Takes the arguments of a compare-and-set that has written on `index`.
    pub(super) fn handle_swap(&self, state: &mut State, index: usize, arguments: &[Vec<u8>]) {
        let Ok(new) = Marker::parse(&arguments[1]) else {
            return;
        };
        let is_admitted = |it: &Marker| it.state == MarkerState::Member && it.run_id == new.run_id;
        let old = Marker::parse(&arguments[0]).ok().filter(is_admitted);
        // A client that knew the master before may correct one that has taken it for new.
        let is_final = is_admitted(&new)
            && (new.since > ServerTime::ZERO && !new.by_roll_call
                || state.node(index).id == FIRST_HISTORY);
        if let Some(record) = arguments.get(4) {
            let ids = str::from_utf8(record).unwrap().split(' ').skip(2);
            state.node(index).recorded = Some(ids.map(|id| id.parse().unwrap()).collect());
        }
        if old.is_none_or(|old| old.since < new.since) {
            let is_judged_by_links = self.plan.lists_links && self.plan.confirms;
            let was_blameless = std::mem::replace(
                &mut state.node(index).is_blameless,
                is_final && is_judged_by_links,
            );

            // A repair that shares a floor moves the marker's time within 1970, which pauses nothing.
            let is_quarantine = new.since > self.servers[index].server_time().long_before();
            if was_blameless && old.is_some() && is_quarantine {
                state
                    .needless
                    .push(format!("m{index} is quarantined needlessly: {new}"));
            }
        }
    }
}

impl State {
    fn link(&mut self, primary: usize, port: usize, until: Millis) -> &mut Link {
        let id = self.new_id();
        let links = &mut self.node(primary).links;
        links.push(Link {
            id,
            port,
            since: now(),
            acknowledged: 0,
            is_uncounted: false,
            until,
        });
        links.last_mut().unwrap()
    }

    /// Notices the links of `index` that were cut. Some stay listed, with their last offset.
    fn expire_links(&mut self, index: usize) {
        let mut links = std::mem::take(&mut self.node(index).links);
        links.retain_mut(|link| {
            if link.until == FOREVER
                && self
                    .node(link.port)
                    .link
                    .is_none_or(|(id, _)| id != link.id)
            {
                link.until =
                    now() + [0, 0, 200, LINGER][usize::from(random::draw().to_le_bytes()[0] % 4)];
            }
            link.until > now()
        });
        self.node(index).links = links;
    }
}
