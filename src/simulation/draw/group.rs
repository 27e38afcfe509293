//! Plans with a replicated group.

use super::super::group::NODES;
use super::super::plan::{
    Client, Data, Direction, FOREVER, Fault, Job, Kind, Link, Plan, Procedure, Replicated, Return,
    TTL, Trigger,
};
use super::crowds::client;
use super::{Dice, JOBS, TOPOLOGIES};
use crate::config::Topology;

impl Dice {
    /// A group, alone or as one of three masters, whose primary changes.
    pub(super) fn fill_replicated(&mut self, plan: &mut Plan) {
        let group = Replicated {
            topology: TOPOLOGIES[usize::try_from(plan.seed / 4 % 3).unwrap()],
            replicas: self.pick(&[1, 2, 2, 3, 4]),
            confirms: true,
            lists_links: self.chance(80),
        };
        plan.group = Some(group);
        (plan.masters, plan.floors) = (self.pick(&[1, 1, 3]), false);
        plan.duration = 20_000;
        plan.procedure = self.chance(15).then_some(Procedure::Repair);
        let jobs = [self.pick(&JOBS), Job::Fenced, Job::Exclusive];
        for _ in 0..2 + self.below(2) {
            let job = self.pick(&jobs);
            let hold = self.pick(&[20, 200, 3_000, 9_000]);
            plan.clients.push(Client {
                hold,
                ..self.client(job)
            });
        }
        match (self.below(100), group.topology) {
            (0..8, _) if plan.masters == 1 => {
                plan.procedure = Some(Procedure::Admit);
                return;
            }
            (8..20, Topology::Cluster) => return self.add_outsider(plan, group),
            (8..20 | 28..40, Topology::Single | Topology::Sentinel) => {
                return self.add_undemoted_return(plan, group);
            }
            (20..28, _) => return self.add_group_restart(plan, group),
            (40..46, _) => return self.add_stale_holder(plan, group),
            (46..60, _) if group.lists_links => return self.add_maintenance(plan, group),
            _ => {}
        }
        if self.chance(70) {
            self.add_swarm(plan, 3);
        }
        if group.lists_links && self.chance(20) {
            self.add_maintenance(plan, group);
        }
        if self.chance(15) {
            return self.add_failover_and_back(plan);
        }
        if self.chance(25) {
            return self.add_failover_in_flight(plan, group);
        }
        for _ in 0..=self.below(3) {
            self.add_group_fault(plan, group);
        }
        if self.chance(25) {
            let (node, from) = (NODES.start + self.index(2), self.below(plan.duration / 2));
            let until = from + self.pick(&[300, 3_000, 7_000]);
            plan.faults
                .push(Fault(Kind::Reject(node, "OOM"), from, until));
        }
        if group.topology == Topology::Sentinel && self.chance(50) {
            self.add_sentinel_outage(plan, group);
        }
    }

    /// In half of all Clusters, other slots move while the rest happens.
    pub(super) fn add_resharding(&mut self, plan: &mut Plan) {
        if plan
            .group
            .is_some_and(|it| it.topology == Topology::Cluster)
            && self.chance(50)
        {
            for _ in 0..3 {
                let from = self.below(plan.duration / 2);
                let until = from + self.pick(&[5, 300, 9_000]);
                plan.faults.push(Fault(Kind::Resharding, from, until));
            }
        }
    }

    /// What resembles a failback, but is none: backups, and replicas that restart or reconnect.
    fn add_maintenance(&mut self, plan: &mut Plan, group: Replicated) {
        for _ in 0..2 + self.below(4) {
            let replica = NODES.start + 1 + self.index(group.replicas.into());
            let from = 200 + self.below(plan.duration * 2 / 3);
            let until = from + self.pick(&[10, 300, 2_000]);
            let restart = Fault(Kind::Restart(replica, self.data()), from, from + 5);
            let during = |kind| Fault(kind, from, until);
            plan.faults.extend(match self.below(6) {
                0 | 1 => vec![during(Kind::Dump)],
                2 => vec![during(Kind::ResetStatistics)],
                3 => vec![during(Kind::Flap(replica))],
                4 => vec![restart, during(Kind::Stall(replica))],
                _ => vec![
                    restart,
                    during(Kind::Flap(replica)),
                    during(Kind::Lag(replica)),
                ],
            });
        }
    }

    /// No Sentinel answers while all sockets are reset, so clients return to their last primary.
    fn add_sentinel_outage(&mut self, plan: &mut Plan, group: Replicated) {
        let from = 500 + self.below(plan.duration / 2);
        let span = self.pick(&[3_000, 7_000]);
        for sentinel in group.others() {
            let kind = self.pick(&[Kind::Hang(sentinel), Kind::Restart(sentinel, Data::Kept)]);
            plan.faults.push(Fault(kind, from, from + span));
        }
        let at = from + self.below(span);
        plan.faults
            .push(Fault(Kind::Reset(Link(None, None)), at, at));
    }

    /// The first primary returns without the locks of its successor, and the first client's
    /// connection to it outlasts both failovers.
    fn add_failover_and_back(&mut self, plan: &mut Plan) {
        let (first, from) = (NODES.start, 1_000 + self.below(5_000));
        let back = from + 2 * TTL;
        plan.faults.extend([
            Fault(Kind::Failover(first + 1, 0), from, from + 20),
            Fault(Kind::Lag(first), from, back + 1),
            Fault(Kind::Failover(first, 0), back, back + 20),
            Fault(Kind::Cut(Link(Some(0), None), Direction::Both), from, back),
        ]);
    }

    /// The first primary is promoted again before it has learned that it was replaced. The first
    /// client has not met its successor.
    fn add_undemoted_return(&mut self, plan: &mut Plan, group: Replicated) {
        let (first, from) = (NODES.start, 1_000 + self.below(2_000));
        let back = from + self.pick(&[300, 2 * TTL, 2 * TTL]);
        let absence = self.pick(&[
            Kind::Death(0),
            Kind::Cut(Link(Some(0), None), Direction::Both),
        ]);
        // The count of synchronizations misses the others (A7).
        let mut ways = vec![Kind::Failover(first, 0)];
        if group.lists_links {
            ways.extend([Return::Snapshot, Return::Chain].map(Kind::Failback));
        }
        plan.faults.extend([
            Fault(Kind::Failover(first + 1, 0), from, FOREVER),
            Fault(self.pick(&ways), back, back + self.pick(&[20, 3_000])),
            Fault(absence, from, back + self.pick(&[50, 50, 4 * TTL])),
        ]);
    }

    /// The first client goes on extending on a replaced primary, while the second waits at its
    /// successor.
    fn add_stale_holder(&mut self, plan: &mut Plan, group: Replicated) {
        let (from, promoted) = (1_000 + self.below(3_000), NODES.start + 1);
        let job = self.pick(&[Job::Exclusive, Job::Fenced]);
        plan.masters = 1;
        plan.clients = vec![client(job, 1, FOREVER, 1), client(job, 1, 20, 500)];
        let cut = |client, server| Kind::Cut(Link(Some(client), Some(server)), Direction::Both);
        let hidden = group.others().chain(group.nodes().skip(1));
        let cuts = hidden.map(|server| cut(0, server));
        let failover = Kind::Failover(promoted, self.pick(&[0, 2 * TTL]));
        let kinds = cuts.chain([cut(1, NODES.start), failover]);
        plan.faults
            .extend(kinds.map(|kind| Fault(kind, from, from + 5 * TTL)));
    }

    /// All nodes restart, the primary without its data, and all clients but one are replaced.
    fn add_group_restart(&mut self, plan: &mut Plan, group: Replicated) {
        let from = 1_000 + self.below(5_000);
        let until = from + self.pick(&[20, 300]);
        let kept = self.pick(&[Data::Empty, Data::Kept]);
        let data = |node| {
            if node == NODES.start {
                Data::Empty
            } else {
                kept
            }
        };
        let restarts = group.nodes().map(|node| Kind::Restart(node, data(node)));
        let deaths = (1..plan.clients.len()).map(Kind::Death);
        plan.faults
            .extend(restarts.chain(deaths).map(|kind| Fault(kind, from, until)));
        let cut = Kind::Cut(Link(Some(0), None), Direction::Both);
        plan.faults.push(Fault(cut, from, until + TTL));
    }

    /// The Cluster restarts, and a node of another one gets the address of a replica.
    fn add_outsider(&mut self, plan: &mut Plan, group: Replicated) {
        let from = 1_000 + self.below(3_000);
        let until = from + self.pick(&[300, 3_000]);
        let restarts = group
            .shards()
            .flatten()
            .map(|node| Kind::Restart(node, Data::Kept));
        plan.faults
            .extend(restarts.map(|kind| Fault(kind, from, until)));
        plan.faults
            .push(Fault(Kind::Outsider(NODES.start + 1), from, FOREVER));
    }

    /// Replication stops just as a request is sent, and a replica that lacks it is promoted.
    fn add_failover_in_flight(&mut self, plan: &mut Plan, group: Replicated) {
        let (promoted, at) = (NODES.start + 1, self.pick(&[5, 300, 1_000]));
        let lagging = group
            .nodes()
            .skip(1)
            .take(1 + self.index(group.nodes().len()));
        let mut faults = Vec::from_iter(lagging.map(|node| Fault(Kind::Lag(node), 0, at + 1)));
        faults.push(Fault(
            Kind::Failover(promoted, 0),
            at,
            at + self.pick(&[20, 3_000]),
        ));
        plan.triggers.push(Trigger {
            step: self.step(plan),
            client: None,
            from: 1_000 + self.below(6_000),
            skip: 0,
            faults,
        });
    }

    fn add_group_fault(&mut self, plan: &mut Plan, group: Replicated) {
        let (topology, others) = (group.topology, group.others());
        let (node, from) = (
            NODES.start + self.index(group.nodes().len()),
            self.below(plan.duration / 2),
        );
        let until = from.saturating_add(self.pick(&[20, 300, 3_000, 7_000, FOREVER]));
        let kind = match self.below(10) {
            0 => Kind::Lag(node),
            1 => Kind::Restart(node, self.data()),
            2 if topology != Topology::Single => {
                Kind::Mislead(others.start + self.index(others.len()))
            }
            3..6 if topology == Topology::Cluster && until != FOREVER => Kind::Migration,
            _ => Kind::Failover(node, self.pick(&[0, 100, 3 * TTL])),
        };
        // A migration looks ahead for failovers and restarts, so triggers must not add any.
        if kind == Kind::Migration {
            plan.triggers.clear();
        }
        plan.faults.push(Fault(kind, from, until));
        if !matches!(kind, Kind::Failover(..)) {
            return;
        }
        // The promoted replica lacks the latest writes, or all of them.
        if self.chance(60) {
            let since = from.saturating_sub(self.pick(&[50, TTL, FOREVER]));
            plan.faults.push(Fault(Kind::Lag(node), since, from + 1));
        }
        // A client that does not hear of the failover stays with the old primary.
        if self.chance(50) {
            let cut = |server| Kind::Cut(Link(Some(0), Some(server)), Direction::Both);
            plan.faults.extend(
                others
                    .chain([node])
                    .map(|server| Fault(cut(server), from, until)),
            );
        }
        // Another one has never seen the old primary.
        if self.chance(30) {
            let cut = Kind::Cut(Link(Some(1), None), Direction::Both);
            plan.faults.push(Fault(cut, 0, from));
        }
    }
}
