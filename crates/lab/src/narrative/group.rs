//! Describes a replicated group: its nodes, its promotions and the writes that nobody confirms.

use super::exchange::Exchange;
use super::fault;
use super::grouping::Bundle;
use super::narrator::Narrator;
use super::sentence::{client, master, span};
use crate::history::{Effect, RequestKind};
use crate::plan::{FaultKind, Group};
use crate::time::Time;

impl Narrator<'_> {
    /// Introduces the group, if there is one.
    pub(super) fn group(&self) -> Option<String> {
        let group = self.plan.model.group?;
        let [primary, replica] = group.nodes.map(master);
        Some(format!(
            "{primary} and {replica} are the primary and a replica of one group, whose writes count only once a third node confirms them (WAIT)"
        ))
    }

    /// Describes simultaneous faults of one kind that begin at `at`.
    pub(super) fn injection(&self, kinds: &[FaultKind], at: Time) -> String {
        match (self.promotion(kinds, at), kinds) {
            (Some((new, old)), [FaultKind::Failover(_, lag)]) => {
                let (new, old, lag) = (master(new), master(old), span(*lag));
                format!("{new} replaces {old} as the primary, and lags by {lag}")
            }
            _ => fault::injection(self.plan, kinds),
        }
    }

    /// Says whether a promoted replica has its primary's key.
    pub(super) fn replicated_key(&self, kinds: &[FaultKind], at: Time) -> Option<String> {
        let (new, old) = self.promotion(kinds, at)?;
        let holder = |node: u8| {
            let mut keys = self.keys.iter();
            let key = keys.find(|key| key.master == node && key.from <= at && at < key.until);
            key.map(|key| client(key.holder.client))
        };
        match (holder(new), holder(old)) {
            (Some(holder), _) => Some(format!("; it has the key of {holder}")),
            (None, Some(holder)) => Some(format!("; it lacks the key of {holder}")),
            (None, None) => None,
        }
    }

    /// A clause that names the node whose write of this kind nobody confirms, or nothing.
    pub(super) fn unconfirmed(&self, bundle: &Bundle, kind: RequestKind) -> String {
        let mut writes = self.exchanges(bundle, kind);
        let found = writes.find(|write| self.is_unconfirmed(write));
        found.map_or(String::new(), |exchange| {
            let node = master(exchange.message.master);
            format!("; no replica confirms the write on {node} (WAIT)")
        })
    }

    /// Whether a node of the group executed this write while no replica followed it.
    pub(super) fn is_unconfirmed(&self, write: &Exchange) -> bool {
        let node = write.message.master;
        matches!((self.group_of(node), write.done), (Some(group), Some((at, Effect::Yes)))
            if write.heard.is_none() && self.followed(group, at) != node)
    }

    /// The new and the old primary, if the fault promotes the group's replica.
    fn promotion(&self, kinds: &[FaultKind], at: Time) -> Option<(u8, u8)> {
        let [FaultKind::Failover(new, _)] = *kinds else {
            return None;
        };
        let old = self.followed(self.group_of(new)?, at);
        (old != new).then_some((new, old))
    }

    fn group_of(&self, node: u8) -> Option<Group> {
        self.plan
            .model
            .group
            .filter(|group| group.nodes.contains(&node))
    }

    /// The node that the third follows, not counting a failover at `at` itself.
    fn followed(&self, group: Group, at: Time) -> u8 {
        let earlier = self.fault_intervals.iter().filter(|fault| fault.from < at);
        let latest = earlier
            .rev()
            .find_map(|fault| match self.fault_kind(fault.fault)? {
                FaultKind::Failover(node, _) if group.nodes.contains(&node) => Some(node),
                FaultKind::ReplicaReturns(node) => Some(node),
                _ => None,
            });
        latest.unwrap_or(group.nodes[0])
    }
}
