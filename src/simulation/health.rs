//! Decides from the faults whether a client could be expected to work in some interval.

use super::group::NODES;
use super::history::{History, Outage, Request};
use super::plan::{
    FOREVER, Fault, HOLD_CHECK, Kind, Millis, Plan, Procedure, ROLL_CALL, Replicated, TIMEOUT,
    Threads,
};
use super::presence::RollCall;
use super::time::now;
use crate::config::Topology;
use crate::lock::Restarts;
use crate::quorum::{MarkerState, quorum_of};
use crate::sys::lock;

/// The time that a client gets to reconnect after a fault.
pub(super) const RECOVERY: Millis = 1_500;
/// A round trip with more delay than this in each direction leaves a fenced attempt too little time.
pub(super) const TOLERATED_DELAY: Millis = TIMEOUT / 5;

/// The state of the deployment in the interval `from..=until`.
#[derive(Clone, Copy)]
pub(super) struct Health<'a> {
    plan: &'a Plan,
    history: &'a History,
    from: Millis,
    until: Millis,
}

impl<'a> Health<'a> {
    pub(super) fn during(
        plan: &'a Plan,
        history: &'a History,
        from: Millis,
        until: Millis,
    ) -> Self {
        Self {
            plan,
            history,
            from,
            until,
        }
    }

    /// The health during the last `span`.
    pub(super) fn recently(plan: &'a Plan, history: &'a History, span: Millis) -> Self {
        Self::during(plan, history, now().saturating_sub(span), now())
    }

    /// Whether `client` could use `master` throughout, and the master could vote.
    pub(super) fn is_link_healthy(self, client: usize, master: usize) -> bool {
        let mut faults =
            self.history.faults.iter().filter(|fault| {
                (self.from.saturating_sub(RECOVERY)..=self.until).contains(&fault.1)
            });
        let server = self.server_of(master);
        self.is_route_healthy(client, master)
            && !faults
                .any(|fault| matches!(fault.0, Kind::Reset(link) if link.covers(client, server)))
    }

    /// The same, except that sockets may have been reset, after which a client reconnects at once.
    pub(super) fn is_route_healthy(self, client: usize, master: usize) -> bool {
        let group = self.plan.group.filter(|_| master == 0);
        self.is_server_healthy(client, master)
            && group.is_none_or(|group| self.is_group_healthy(client, group))
    }

    /// The primary of a group at the end of the interval, or else the master itself.
    pub(super) fn server_of(self, master: usize) -> usize {
        let earlier = self
            .history
            .primaries
            .iter()
            .rfind(|(at, _)| *at <= self.until);
        match self.plan.group {
            Some(_) if master == 0 => earlier.map_or(NODES.start, |(_, primary)| *primary),
            _ => master,
        }
    }

    /// Whether `client` could find and reach the primary, and enough replicas could confirm. A quarantine
    /// starts only then.
    fn is_group_healthy(self, client: usize, group: Replicated) -> bool {
        let primary = self.server_of(0);
        let health = Self {
            from: self.from.saturating_sub(self.plan.ttl),
            ..self
        };
        let is_free_of = |kind| {
            let mut faults = self.history.faults.iter().filter(|fault| fault.0 == kind);
            faults.all(|fault| {
                fault.1 > health.until || fault.2.saturating_add(RECOVERY) < health.from
            })
        };
        let follows = |node: usize| {
            let mut followers = self.history.followers.iter();
            let moved =
                followers.rfind(|(at, other, _)| *other == node && at + RECOVERY < health.from);
            let (since, upstream) =
                moved.map_or((0, group.shard_of(node).start), |moved| (moved.0, moved.2));
            let mut promotions = self.history.primaries.iter();
            let was_promoted =
                promotions.any(|(at, other)| *other == node && (since..=self.until).contains(at));
            node != primary && upstream == primary && !was_promoted
        };
        // No client has this index, so a fault of one client's links does not count.
        let confirms = |&node: &usize| {
            follows(node)
                && [Kind::Lag(node), Kind::Stall(node)]
                    .into_iter()
                    .all(is_free_of)
                && health.is_server_healthy(usize::MAX, node)
        };
        let informs = |node: &&usize| {
            let knows =
                !group.shard_of(primary).contains(*node) || **node == primary || follows(**node);
            knows && is_free_of(Kind::Mislead(**node)) && health.is_server_healthy(client, **node)
        };
        let (seeds, needed) = (
            group.seeds(),
            match group.topology {
                Topology::Single => 0,
                // A majority of the three Sentinels, or both cluster nodes in the URL.
                Topology::Sentinel | Topology::Cluster => 2,
            },
        );
        health.is_server_healthy(client, primary)
            && group.shard_of(primary).filter(confirms).count() + 1 >= group.majority()
            && seeds.iter().filter(informs).count() >= needed
    }

    /// Whether no partition, long delay, outage or quarantine kept `client` from this one server.
    fn is_server_healthy(self, client: usize, master: usize) -> bool {
        let overlaps = |from: Millis, until: Millis, after: Millis| {
            from <= self.until && until.saturating_add(after) >= self.from
        };
        // In strict mode a new deployment is quarantined too.
        if self.plan.restarts == Restarts::Strict && self.from <= self.plan.quarantine() + RECOVERY
        {
            return false;
        }
        // A new ledger has a roll call.
        let mut ledgers = self.history.ledgers.iter();
        if ledgers
            .any(|((other, _), at)| *other == master && overlaps(*at, at + ROLL_CALL, TIMEOUT))
        {
            return false;
        }

        // `checks/presence.rs` judges whether a roll call had a reason to go on.
        let is_prolonged = |it: &RollCall| {
            let end = it.end(self.plan.quarantine());
            it.server == master
                && end > it.from + ROLL_CALL + TIMEOUT
                && overlaps(it.from, end, HOLD_CHECK + TIMEOUT)
        };
        if lock(&self.history.presence)
            .roll_calls
            .iter()
            .any(is_prolonged)
        {
            return false;
        }

        let mut delay = 0;
        for Fault(kind, ..) in self
            .history
            .faults
            .iter()
            .filter(|fault| overlaps(fault.1, fault.2, RECOVERY))
        {
            match *kind {
                Kind::Delay(link, added) if link.covers(client, master) => delay += added,
                Kind::Cut(link, _) | Kind::Silence(link) if link.covers(client, master) => {
                    return false;
                }
                Kind::Death(other) | Kind::Pause(other, _) if other == client => return false,
                Kind::Reject(other, _) if other == master => return false,
                _ => {}
            }
        }
        let mut outages = self
            .history
            .outages
            .iter()
            .filter(|outage| outage.master == master);
        let quarantine = |applies| if applies { self.plan.quarantine() } else { 0 };
        delay <= TOLERATED_DELAY
            && !outages.any(|outage| {
                overlaps(
                    outage.from,
                    outage.until,
                    RECOVERY + quarantine(outage.is_quarantined),
                )
            })
    }

    /// Whether `client` could delete keys on `master`. That needs no admission, and is repeated soon
    /// after a brief fault.
    pub(super) fn can_delete(self, client: usize, master: usize) -> bool {
        let is_clear = |from: Millis, until: Millis| {
            let recovery = (until - from).saturating_mul(2).min(RECOVERY);
            from > self.until || until.saturating_add(recovery) < self.from
        };
        let allows = |Fault(kind, from, until): &Fault| match *kind {
            Kind::Delay(link, _) | Kind::Silence(link) if link.covers(client, master) => {
                *from > self.until
            }
            Kind::Death(other) if other == client => *from > self.until,
            Kind::Cut(link, _) if link.covers(client, master) => is_clear(*from, *until),
            Kind::Pause(other, _) if other == client => is_clear(*from, *until),
            Kind::Reject(other, _) if other == master => is_clear(*from, *until),
            _ => true,
        };
        // A snapshot can bring back keys that were deleted.
        let is_over = |outage: &Outage| {
            outage.master != master || !outage.loses_keys && is_clear(outage.from, outage.until)
        };
        self.is_route_healthy(client, master)
            || (master > 0 || self.plan.group.is_none())
                && self.history.faults.iter().all(allows)
                && self.history.outages.iter().all(is_over)
    }

    /// Whether one fault certainly kept `client` from `master` throughout. That is not known
    /// for a group, whose other nodes may have answered.
    pub(super) fn is_cut_off(self, client: usize, master: usize) -> bool {
        let spans = |from: Millis, until: Millis| from <= self.from && self.until < until;
        let cuts = |Fault(kind, from, until): &Fault| {
            matches!(kind, Kind::Cut(link, _) if link.covers(client, master))
                && spans(*from, *until)
        };
        let mut outages = self.history.outages.iter();
        (master > 0 || self.plan.group.is_none())
            && (self.history.faults.iter().any(cuts)
                || outages.any(|outage| {
                    outage.master == master && outage.is_down && spans(outage.from, outage.until)
                }))
    }

    /// Whether the engine of `client` was running, and had a working route to `master`. A brief
    /// interruption of its connection does not count.
    pub(super) fn is_in_touch(self, client: usize, master: usize) -> bool {
        let overlaps = |from: Millis, until: Millis| from <= self.until && until > self.from;
        let separates = |Fault(kind, from, until): &Fault| {
            overlaps(*from, *until)
                && match *kind {
                    Kind::Cut(link, _) => link.covers(client, master),
                    Kind::Delay(link, delay) => {
                        link.covers(client, master) && delay > TOLERATED_DELAY
                    }
                    Kind::Pause(other, threads) => {
                        other == client && threads != Threads::Application
                    }
                    Kind::Hang(other) | Kind::Reject(other, _) => other == master,
                    _ => false,
                }
        };
        !self.history.faults.iter().any(separates) && !self.met_silence(client, master)
    }

    /// Whether `client` and `master` were both up and in touch throughout, on one socket.
    pub(super) fn can_answer(self, client: usize, master: usize) -> bool {
        let interrupts = |Fault(kind, from, until): &Fault| {
            (*from <= self.until && *until >= self.from)
                && match *kind {
                    Kind::Death(other) | Kind::Pause(other, _) => other == client,
                    Kind::Reset(link) => link.covers(client, master),
                    Kind::Restart(other, _) => other == master,
                    Kind::Jump(..) => true,
                    _ => false,
                }
        };
        self.plan.group.is_none()
            && self.is_in_touch(client, master)
            && !self.history.faults.iter().any(interrupts)
    }

    /// Whether `client` ran into a silent socket to `master`, which an idle one does long after the
    /// fault.
    pub(super) fn met_silence(self, client: usize, master: usize) -> bool {
        lock(&self.history.silences).iter().any(|it| {
            it.link.covers(client, self.server_of(master))
                && it.from <= self.until
                && it.until + RECOVERY >= self.from
        })
    }

    /// Whether some thread of `client` was paused.
    pub(super) fn was_paused(self, client: usize) -> bool {
        self.history.faults.iter().any(|Fault(kind, from, until)| {
            matches!(kind, Kind::Pause(other, _) if *other == client)
                && *from <= self.until
                && *until >= self.from
        })
    }

    /// Whether a master may have lost keys that it had granted.
    pub(super) fn has_lost_keys(self) -> bool {
        let mut outages = self.history.outages.iter();
        outages.any(|outage| {
            outage.loses_keys && outage.from <= self.until && outage.until >= self.from
        })
    }

    pub(super) fn are_all_healthy(self, request: &Request) -> bool {
        request
            .list
            .iter()
            .all(|master| self.is_link_healthy(request.client, *master))
    }

    /// Whether the client had all that the manual requires for this request.
    pub(super) fn has_healthy_quorum(self, request: &Request) -> bool {
        let healthy = request
            .list
            .iter()
            .copied()
            .filter(|master| self.is_link_healthy(request.client, *master));
        let healthy = Vec::from_iter(healthy);
        // A lost counter is restored only while enough intact masters are up.
        let needs_counters = request.job.is_fenced() && healthy.len() < request.list.len();
        let voters = healthy
            .iter()
            .filter(|master| !needs_counters || self.is_intact(**master));
        voters.count() >= quorum_of(request.list.len())
            && (!self.is_max_ttl_in_doubt() || self.knows_max_ttl(request))
    }

    /// Whether the client reached a master whose marker certainly has the right maximum TTL. One that
    /// has never ended its roll call has no say against members.
    pub(super) fn knows_max_ttl(self, request: &Request) -> bool {
        let stays_fresh = |master: usize| {
            let changes = lock(&self.history.markers);
            let last = changes.iter().rfind(|change| change.server == master);
            last.and_then(|change| change.marker)
                .is_some_and(|marker| marker.state == MarkerState::Fresh)
        };
        let knows = |master: &usize| {
            self.is_link_healthy(request.client, *master)
                && self.restarted(*master).is_none()
                && !stays_fresh(*master)
        };
        request.list.iter().any(knows)
    }

    pub(super) fn is_max_ttl_in_doubt(self) -> bool {
        let misconfigured = |fault: &Fault| matches!(fault.0, Kind::Misconfigured(_));
        self.plan.procedure == Some(Procedure::ChangeMaxTtl)
            || self.history.faults.iter().any(misconfigured)
    }

    /// Whether the master has never lost its fencing counters, or was repaired long enough ago.
    fn is_intact(self, master: usize) -> bool {
        self.suspect_since(master).is_none_or(|lost| {
            self.history.repairs.iter().any(|began| {
                (lost..self.from.saturating_sub(self.plan.quarantine() + RECOVERY)).contains(began)
            })
        })
    }

    /// When clients last had a reason to think that `master` has lost data; [`FOREVER`] if it joins
    /// or leaves the list.
    pub(super) fn suspect_since(self, master: usize) -> Option<Millis> {
        let listed = |steps: &[usize]| steps.contains(&master);
        if matches!(&self.plan.procedure, Some(Procedure::ChangeList(steps)) if listed(steps)) {
            return Some(FOREVER);
        }
        if let Some(admitted) = self.history.admitted.filter(|at| at + RECOVERY < self.from) {
            return self.restarted(master).filter(|at| *at > admitted);
        }
        // If a client missed any master at the start, it cannot tell that the deployment is new. All
        // masters may then have been admitted as restarted ones, as they are in strict mode.
        let start = Self {
            from: 0,
            until: RECOVERY,
            ..self
        };
        let late = !(0..self.plan.clients.len()).all(|client| {
            (0..self.plan.masters).all(|master| start.is_link_healthy(client, master))
        });
        self.restarted(master).or(late.then_some(0))
    }

    /// Whether clients have no reason to think that a master of `request` has lost data.
    pub(super) fn is_unsuspected(self, request: &Request) -> bool {
        request
            .list
            .iter()
            .all(|master| self.suspect_since(*master).is_none())
    }

    /// The latest restart of `master` before the end of the interval.
    fn restarted(self, master: usize) -> Option<Millis> {
        let outages = self.history.outages.iter();
        let restarts = outages.filter(|outage| {
            outage.master == master && outage.is_quarantined && outage.from <= self.until
        });
        restarts.map(|outage| outage.until).max()
    }
}
