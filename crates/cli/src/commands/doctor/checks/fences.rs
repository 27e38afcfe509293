//! Checks that fencing counters are intact, and how they are stored.

use quorumlock::Restarts;
use quorumlock::config::Topology;
use quorumlock::quorum::RepairStep;

use crate::commands::doctor::findings::{Finding, on};
use crate::commands::doctor::readings::Deployment;

pub(super) fn counters(deployment: &Deployment) -> Vec<Finding> {
    let (lost, all) = (
        deployment.diagnosed(|it| it.needs_repair),
        deployment.masters.len(),
    );
    if lost.is_empty() || deployment.restarts == Restarts::Off {
        return Vec::new();
    }
    let (who, needed) = (on(deployment, &lost), RepairStep::sources_needed(all));
    let mut finding = if all - lost.len() >= needed {
        Finding::note("fences", format!("Fencing counters may have been lost, and have not been repaired yet {who}.")).with_advice(
            "Until then they are restored name by name, so fenced locks tolerate fewer failed masters than plain ones.",
            &format!("Run `quorumlock masters repair` as a user with +scan, while {needed} other masters are up. Unfenced locks need no action."),
        )
    } else {
        Finding::note("fences", format!("Too few masters are intact: fencing counters may have been lost {who}.")).with_advice(
            "The next fenced lock makes tokens jump to the time in microseconds. With QUORUMLOCK_FENCE_JUMP=off or a wrong clock, they may repeat instead, and guards report fence_may_repeat.",
            "No action is needed unless they do. In that case, run `quorumlock masters repair --accept-loss`, and `quorumlock raise-fence RESOURCE --seen N` for a resource that rejects new holders.",
        )
    };
    finding.masters = lost;
    vec![finding]
}

pub(super) fn storage(deployment: &Deployment) -> Vec<Finding> {
    // Bounded storage lets counters expire, and keeps their highest values in a fixed set of keys,
    // the floors. A Cluster has none.
    let denied = deployment
        .without(|master| master.topology == Topology::Cluster)
        .diagnosed(|it| it.bounded.is_none() && it.fault.is_none());
    if !denied.is_empty() && deployment.refusal.is_none() {
        let what = format!(
            "The user cannot access quorumlock:floor:* {}.",
            on(deployment, &denied)
        );
        return vec![Finding::note("fence_storage", what).with_advice(
            "That is harmless by default. After `quorumlock masters bound-fences`, its fenced locks would repeat tokens.",
            "ACL SETUSER … ~quorumlock:floor:*",
        )];
    }
    if deployment
        .diagnosed(|it| it.bounded == Some(true))
        .is_empty()
    {
        return Vec::new();
    }
    let behind = deployment.diagnosed(|it| it.bounded == Some(false) && !it.needs_repair);
    if behind.is_empty() {
        return vec![Finding::ok("fence_storage", "Fencing storage is bounded.")];
    }
    let what = format!(
        "The migration to bounded fencing storage is incomplete {}.",
        on(deployment, &behind)
    );
    vec![
        Finding::warning("fence_storage", &behind, what).with_advice(
            "Counters keep accumulating there.",
            "Run `quorumlock masters bound-fences` again.",
        ),
    ]
}
