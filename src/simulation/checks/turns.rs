//! Decides whether a holder's faults struck only a minority at a time, so that it must keep its lock.
//!
//! A master counts as away from the start of a fault until the holder has had time to give it the
//! key again.

use super::super::group::NODES;
use super::super::health::Health;
use super::super::history::{History, Outage, Request};
use super::super::plan::{FOREVER, Fault, Kind, Link, Millis, Plan, Usage};
use super::super::time::now;
use crate::quorum::quorum_of;

/// The time in which a master that returns gets the key: the longest pause before a reconnect, and
/// some round trips. It is well below the third of a TTL between two regular extensions.
pub(in crate::simulation) const HEALTHY_GAP: Millis = 400;

/// The same for a fault whose end the holder cannot see, and which only a regular extension repairs.
fn unseen_gap(plan: &Plan) -> Millis {
    2 * plan.ttl
}

/// Whether a quorum was never away at once in the time that can explain a loss now. `contested` is
/// when a rival's key was last seen on one of the masters.
pub(super) fn had_only_minority_faults(
    plan: &Plan,
    history: &History,
    request: &Request,
    granted: Millis,
    contested: Option<Millis>,
) -> bool {
    let since = now().saturating_sub(2 * plan.ttl);

    // Only the watchdog extends early, and nobody may overwrite a rival's key.
    let is_watched = plan.clients[request.client].usage != Usage::Manual;
    if !is_watched || contested.is_some_and(|seen| seen >= since) {
        return false;
    }

    // A grant proves only a bare quorum, so a new lock needs the same gap to reach the others.
    let settled = granted + HEALTHY_GAP;
    let absences = Vec::from_iter(
        (request.list.iter()).map(|master| absences(plan, history, request, *master)),
    );
    let is_early = |(from, until): &(Millis, Millis)| {
        *until > since && (granted.saturating_sub(HEALTHY_GAP)..settled).contains(from)
    };
    if absences.iter().flatten().any(is_early) {
        return false;
    }

    // The number of masters that are away only rises when an absence begins.
    let away_at = |moment: Millis| {
        let covers = |(from, until): &(Millis, Millis)| (*from..*until).contains(&moment);
        let away = absences.iter().filter(|spans| spans.iter().any(covers));
        away.count()
    };
    let beginnings = absences.iter().flatten().map(|(from, _)| since.max(*from));
    let most = beginnings.filter(|from| *from <= now()).map(away_at).max();
    request.list.len() - most.unwrap_or(0) >= quorum_of(request.list.len())
}

/// The intervals in which `master` was away for the holder.
fn absences(
    plan: &Plan,
    history: &History,
    request: &Request,
    master: usize,
) -> Vec<(Millis, Millis)> {
    // A group's extension counts only after its quarantine, and depends on its other nodes.
    if master == 0 && plan.group.is_some() {
        let health = Health::recently(plan, history, 2 * plan.ttl + unseen_gap(plan));
        if health.is_link_healthy(request.client, master) {
            return Vec::new();
        }

        // It counts as away throughout. But when it was cut off, failed over or rejected writes shows
        // whether that hit a new lock.
        let reaches_a_node = |link: Link| {
            NODES
                .chain([0])
                .any(|node| link.covers(request.client, node))
        };
        let interruptions = history.faults.iter().filter(|fault| match fault.0 {
            Kind::Cut(link, _) => reaches_a_node(link),
            Kind::Failover(..) => true,
            Kind::Reject(node, _) => node == 0 || NODES.contains(&node),
            _ => false,
        });
        return interruptions
            .map(|Fault(_, from, until)| (*from, until.saturating_add(HEALTHY_GAP)))
            .chain([(0, FOREVER)])
            .collect();
    }

    let of_fault = |Fault(kind, from, until): &Fault| {
        let gap = match *kind {
            Kind::Cut(link, _) | Kind::Reset(link) if link.covers(request.client, master) => {
                HEALTHY_GAP
            }
            Kind::Reject(other, _) if other == master => HEALTHY_GAP,
            Kind::Delay(link, _) | Kind::Silence(link) if link.covers(request.client, master) => {
                unseen_gap(plan)
            }
            Kind::Pause(client, _) | Kind::Death(client) if client == request.client => {
                unseen_gap(plan)
            }
            Kind::Fill(other, _) if other == master => unseen_gap(plan),
            Kind::ForceRelease => unseen_gap(plan),
            _ => return None,
        };
        Some((*from, until.saturating_add(gap)))
    };

    // A flush or a jump of the clock takes keys, but leaves the connection open.
    let of_outage = |outage: &Outage| {
        let gap = match outage.is_down {
            true => HEALTHY_GAP,
            false => unseen_gap(plan),
        };
        (outage.master == master).then(|| (outage.from, outage.until.saturating_add(gap)))
    };

    let faults = history.faults.iter().filter_map(of_fault);
    faults
        .chain(history.outages.iter().filter_map(of_outage))
        .collect()
}
