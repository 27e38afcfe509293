//! Reports the library's verdicts on restarts and failovers.
//!
//! A master is "unwatched" if clients cannot detect its restarts, and let it vote regardless.

use std::time::{Duration, UNIX_EPOCH};

use quorumlock::{Diagnosis, Fault, FaultKind, Membership, Restarts};

use crate::doctor::findings::{Finding, group_equal, named, on, unreported};
use crate::doctor::pause::with_way_out;
use crate::doctor::readings::{Deployment, Info};
use crate::durations::{show, show_briefly};
use crate::sanitize::redact;
use crate::{clock, dates};

/// The masters with this membership, grouped by its cause.
fn causes(deployment: &Deployment, membership: Membership) -> Vec<(Vec<usize>, String)> {
    group_equal(deployment.reached().filter_map(|(index, server)| {
        let fault = server
            .diagnosis
            .fault
            .as_ref()
            .filter(|fault| fault.kind() != FaultKind::TooOld)?;
        (server.diagnosis.membership == membership).then(|| (index, redact(&fault.to_string())))
    }))
}

pub(super) fn members(deployment: &Deployment) -> Vec<Finding> {
    if let Some(refusal) = &deployment.refusal {
        let what = format!("Clients refuse to start: {refusal}.");
        return vec![
            Finding::danger("client", &[], what)
                .with_advice("No lock can be acquired.", "Correct the settings."),
        ];
    }
    let mut findings = Vec::new();
    for (indices, cause) in causes(deployment, Membership::Unknown) {
        let what = format!(
            "Clients cannot use {}: {cause}.",
            named(deployment, &indices)
        );
        findings.push(Finding::danger("client", &indices, what).with_advice(
            "It does not vote.",
            "Resolve that error; a slow connection needs a longer --connect-timeout.",
        ));
    }
    if deployment.restarts == Restarts::Off {
        let (what, fix) = (
            "whether the server restarted recently",
            "Remove --restarts off.",
        );
        findings.extend(unreported("restarts", deployment, what, fix, |info| {
            info.lacks_number("uptime_in_seconds")
        }));
        findings.push(disabled(deployment));
        return findings;
    }
    for (indices, cause) in causes(deployment, Membership::BadMarker) {
        let what = format!("No votes from {}: {cause}.", named(deployment, &indices));
        findings.push(Finding::danger("restarts", &indices, what).with_advice(
            "Without a valid marker and a common maximum TTL, clients cannot determine a safe quarantine period.",
            "Use the same --max-ttl (QUORUMLOCK_MAX_TTL) on all clients, and correct the masters with `quorumlock masters set-max-ttl`. If another program wrote quorumlock:member, delete that key.",
        ));
    }
    findings.extend(waiting(deployment));
    if findings.is_empty()
        && deployment.covers_all_reached(
            deployment
                .diagnosed(|it| it.membership == Membership::Member)
                .len(),
        )
    {
        findings.push(Finding::ok("restarts", match deployment.diagnosed(|it| it.was_admitted).is_empty() {
            true => "New deployment, as far as clients can tell: no master has a restart marker. If they can restart empty, use --restarts strict.",
            false => "No master is quarantined.",
        }));
    }
    findings
}

/// Reports masters that will vote later: a warning while the rest form a quorum, otherwise a danger.
fn waiting(deployment: &Deployment) -> Vec<Finding> {
    let left = |diagnosis: &Diagnosis| match diagnosis.membership {
        Membership::Quarantined { left } => Some(left),
        Membership::Undecided { left } => left,
        _ => None,
    };
    let states = deployment.reached().filter_map(|(index, server)| {
        left(&server.diagnosis)?;
        let fault = server.diagnosis.fault.as_ref();
        let cause = fault.and_then(Fault::quarantine_cause);
        Some((index, cause.map(|it| it.to_string()).unwrap_or_default()))
    });
    let voting = deployment
        .diagnosed(|it| matches!(it.membership, Membership::Member | Membership::Unwatched));
    let fix = remedy_for_waiting(deployment, voting.len() >= deployment.quorum());
    let finding = |(indices, cause): (Vec<usize>, String)| {
        let waits = deployment
            .reached()
            .filter(|(index, _)| indices.contains(index));
        let longest = waits
            .filter_map(|(_, server)| left(&server.diagnosis))
            .max();
        let (who, longest) = (
            named(deployment, &indices),
            show_briefly(longest.unwrap_or_default()),
        );
        let (what, why) = match cause.is_empty() {
            false => (
                format!("No votes from {who}: quarantined {cause}, for another {longest}."),
                "It may have lost locks that are still held.",
            ),
            true => (
                format!("Not admitted yet: {who}, for up to {longest}."),
                "A new deployment is usable immediately only if all its masters are reachable, and without --restarts strict. Otherwise it is treated like one that lost data.",
            ),
        };
        let finding = match voting.len() < deployment.quorum() {
            true => Finding::danger(
                "restarts",
                &indices,
                format!("{what} No lock can be acquired until a quorum votes."),
            ),
            false => Finding::warning("restarts", &indices, what),
        };
        finding.with_advice(why, &fix)
    };
    group_equal(states).into_iter().map(finding).collect()
}

fn remedy_for_waiting(deployment: &Deployment, has_quorum: bool) -> String {
    let mut fix = match deployment.masters.len() {
        _ if deployment.is_sole_group() => "If the group is new, or replicas= was just added to its URL, run `quorumlock masters admit`. Otherwise wait.",
        1 => "Wait: clients recover by themselves. If the server has never been used, run `quorumlock masters admit`.",
        _ => "Wait: clients recover by themselves. Before you restart another master, run `quorumlock masters repair`. If the server has never been used, run `quorumlock masters admit`.",
    }.to_owned();

    // The remedies below are risky, and needless while locks are granted.
    if has_quorum {
        return fix;
    }
    if deployment.masters.iter().all(|it| it.location.is_local()) {
        fix.push_str(" For development only, --restarts off skips the quarantine; locks and fencing tokens can then repeat.");
    }
    with_way_out(deployment, &fix)
}

pub(super) fn unwatched(deployment: &Deployment) -> Vec<Finding> {
    if deployment.restarts == Restarts::Off {
        return Vec::new();
    }
    let finding = |(indices, cause): (Vec<usize>, String)| {
        let what = format!(
            "Restart protection is off (unwatched) {}: {cause}.",
            on(deployment, &indices)
        );
        Finding::warning("restarts", &indices, what).with_advice(
            "It votes even after losing locks, so one restart or failover can give two holders.",
            "Allow +info +time +get +set +eval ~quorumlock:member ~quorumlock:lineage. If the server lacks those, keep it down for the maximum TTL at each restart.",
        )
    };
    causes(deployment, Membership::Unwatched)
        .into_iter()
        .map(finding)
        .collect()
}

/// Warns of masters that use replication, although their URL requires no replica to confirm a lock.
pub(super) fn failover(deployment: &Deployment) -> Vec<Finding> {
    let deployment = &deployment.without(|master| master.needed_replicas() > 0);
    let indices = deployment.diagnosed(|it| it.replicated);
    let (what, fix) = (
        "whether replication is in use",
        "Make sure that automatic failover is off.",
    );
    let mut findings = unreported("failover", deployment, what, fix, |info| {
        info.lacks_number("connected_slaves")
    });
    if indices.is_empty() {
        return findings;
    }
    let what = format!("Replication is or was in use {}.", on(deployment, &indices));
    findings.push(Finding::warning("failover", &indices, what).with_advice(
        "The quarantine covers a failover only if the old primary has stopped serving. A holder can keep extending on a stale primary while another client locks on the promoted replica; one such master is enough for two holders.",
        "Put ?replicas=R in the URL, with the number of replicas, so that they confirm each lock. Or make sure that the old primary is stopped or demoted before clients reach the new one.",
    ));
    findings
}

/// Says so if at-most-once jobs of a period that may still be running are refused.
pub(super) fn periods(deployment: &Deployment) -> Vec<Finding> {
    const LONGEST_MONTH: Duration = Duration::from_secs(31 * 24 * 3_600);
    let mut from = Vec::from_iter(
        deployment
            .reached()
            .map(|(_, it)| it.diagnosis.periods_from),
    );
    from.sort_unstable();
    let recent = UNIX_EPOCH + clock::wall().saturating_sub(LONGEST_MONTH);
    let from = from.get(deployment.quorum() - 1).copied().flatten();
    let finding = |from| {
        let what = format!(
            "The records of periods that start before {} may be lost.",
            dates::show(from)
        );
        Finding::note("periods", what).with_advice(
            "An at-most-once job without a record is refused in such a period. Later periods and other locks are unaffected.",
            "For each such job that has not run, `quorumlock forget JOB`.",
        )
    };
    Vec::from_iter(from.filter(|from| *from > recent).map(finding))
}

/// The server's uptime.
fn age(info: &Info) -> Option<Duration> {
    info.number("uptime_in_seconds").map(Duration::from_secs)
}

/// With restart detection off, reports masters that started recently.
fn disabled(deployment: &Deployment) -> Finding {
    let young = deployment
        .with_info()
        .filter_map(|(index, _, info)| (age(info)? < deployment.max_ttl).then_some(index));
    let young: Vec<usize> = young.collect();
    if young.is_empty() {
        let what = "Restart detection is disabled (--restarts off).".to_owned();
        return Finding::note("restarts", what);
    }
    let what = format!(
        "Started less than {} ago and not quarantined (--restarts off): {}.",
        show(deployment.max_ttl),
        named(deployment, &young)
    );
    Finding::warning("restarts", &young, what).with_advice(
        "If it lost locks that are still held, another client can acquire them.",
        "Fsync every write (CONFIG SET appendonly yes and appendfsync always, and the same in the configuration file; let the rewrite finish before a restart), or remove --restarts off.",
    )
}
