//! Reports the library's verdicts on restarts and failovers.
//!
//! A master is "unwatched" if clients can miss its restarts or failovers, and let it vote regardless.

use std::time::Duration;

use quorumlock::__private::{LEDGER_ACL, Reason};
use quorumlock::{Diagnosis, Fault, FaultKind, Membership, QuarantineCause, Restarts};

use crate::commands::doctor::findings::{Finding, group_equal, named, on, unreported};
use crate::commands::doctor::pause::with_way_out;
use crate::commands::doctor::readings::{Deployment, Info};
use crate::commands::lost_periods::lost_before;
use crate::output::dates;
use crate::output::durations::{show, show_briefly};
use crate::output::sanitize::redact;
use crate::sys::clock;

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
        let fix = match faults(deployment, &indices).find_map(Reason::of) {
            Some(Reason::ForbiddenMarker) => "Allow +eval +get +set ~quorumlock:member.",
            Some(Reason::ForbiddenLedger) => {
                &format!("Allow {LEDGER_ACL}, or set maxmemory-policy noeviction.")
            }
            _ => "Resolve that error; a slow connection needs a longer --connect-timeout.",
        };
        findings
            .push(Finding::danger("client", &indices, what).with_advice("It does not vote.", fix));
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
            remedy_for_marker(deployment, &indices),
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
            true => "No master has a restart marker, so they are new or were emptied. No quarantine is running.",
            false => "No master is quarantined.",
        }));
    }
    findings
}

/// The faults that keep these masters from voting.
fn faults<'a>(deployment: &'a Deployment, indices: &[usize]) -> impl Iterator<Item = &'a Fault> {
    let servers = deployment
        .reached()
        .filter(|(index, _)| indices.contains(index));
    servers.filter_map(|(_, server)| server.diagnosis.fault.as_ref())
}

fn remedy_for_marker(deployment: &Deployment, indices: &[usize]) -> &'static str {
    let is_malformed = |fault: &Fault| Reason::of(fault) == Some(Reason::MalformedMarker);
    match faults(deployment, indices).any(is_malformed) {
        true => {
            "Stop the program that wrote quorumlock:member. Without that key a roll call can take the place of a quarantine, so delete it only once the server has run for the maximum TTL without a failover or flush."
        }
        false => {
            "Give this host the --max-ttl (QUORUMLOCK_MAX_TTL) of the other clients. Only if the masters differ from all clients, follow `quorumlock masters set-max-ttl --help`; a lower maximum shortens their quarantine."
        }
    }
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
    let has_quorum = voting.len() >= deployment.quorum();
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
                "Masters without markers vote after a roll call only if all of them are reachable, and without --restarts strict. Otherwise they are treated like ones that lost data.",
            ),
        };
        let finding = match has_quorum {
            true => Finding::warning("restarts", &indices, what),
            false => Finding::danger(
                "restarts",
                &indices,
                format!("{what} No lock can be acquired until a quorum votes."),
            ),
        };
        finding.with_advice(why, &remedy_for_waiting(deployment, &indices, has_quorum))
    };
    group_equal(states).into_iter().map(finding).collect()
}

fn remedy_for_waiting(deployment: &Deployment, indices: &[usize], has_quorum: bool) -> String {
    let mut fix = "Wait: clients recover by themselves.".to_owned();
    if deployment.masters.len() > 1 {
        fix.push_str(" Before you restart another master, run `quorumlock masters repair` as a user with +scan.");
    }
    if !faults(deployment, indices).any(shows_earlier_use) {
        fix = format!("{fix} {}", admission(deployment, indices));
    }

    // The remedies below are risky, and needless while locks are granted.
    if has_quorum {
        return fix;
    }
    if deployment.masters.iter().all(|it| it.location.is_local()) {
        fix.push_str(" For development only, --restarts off skips the quarantine; locks and fencing tokens can then repeat.");
    }
    with_way_out(deployment, &fix)
}

/// Whether the cause of a quarantine rules out that the master is new.
fn shows_earlier_use(fault: &Fault) -> bool {
    use QuarantineCause::{
        Failover, MissingScript, Replacement, Restart, Resynchronization, SlotMigration,
    };

    matches!(
        fault.quarantine_cause(),
        Some(Restart | Failover | Resynchronization | SlotMigration | Replacement | MissingScript)
    )
}

/// Says when and how to admit these masters, and no others.
///
/// A server that has restarted empty looks like a new one, so only the operator can tell them apart.
fn admission(deployment: &Deployment, indices: &[usize]) -> String {
    if deployment.is_sole_group() {
        return "If the group has never been used, or all clients have just had replicas= added to its URL and it has not just restarted or failed over, run `quorumlock masters admit`.".to_owned();
    }

    // A new deployment is admitted in one command, or its fencing tokens jump.
    let numbers = indices.iter().map(|index| (index + 1).to_string());
    if deployment.diagnosed(|it| it.was_admitted).is_empty() {
        let numbers = Vec::from_iter(numbers).join(" ");
        return format!(
            "If the deployment is new, so that no client has ever had a lock from these servers or from any that they replace, run `quorumlock masters admit {numbers}`."
        );
    }

    let for_one = |number| {
        format!(
            "If master {number} has never been used, and has not taken another server's address or place in the list, run `quorumlock masters admit {number}`."
        )
    };
    Vec::from_iter(numbers.map(for_one)).join(" ")
}

pub(super) fn unwatched(deployment: &Deployment) -> Vec<Finding> {
    if deployment.restarts == Restarts::Off {
        return Vec::new();
    }
    let finding = |(indices, cause): (Vec<usize>, String)| {
        let what = format!(
            "Restart protection is incomplete (unwatched) {}: {cause}.",
            on(deployment, &indices)
        );
        Finding::warning("restarts", &indices, what).with_advice(
            "If it keeps its marker but loses a lock, as with a snapshot or a failover, that lock can get a second holder.",
            "Allow +info and ~quorumlock:lineage, or else +script|load +script|exists and ~quorumlock:script, which are enough only on Redis 7 or later and on Valkey. Otherwise keep clients away for the maximum TTL after each restart or failover. On Redis 6, the first client with INFO quarantines a server that was ever promoted.",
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
        "The quarantine covers a failover only if the old primary stops serving, or its name leads every client to the new one. Otherwise a holder can keep extending on the stale primary while another client locks on the promoted replica; one such master is enough for two holders.",
        "Put ?replicas=R in the URL, with the number of replicas, so that they confirm each lock. Or make sure that the old primary is stopped or demoted before clients reach the new one.",
    ));
    findings
}

/// Says so if at-most-once jobs of a period that may still be running are refused.
pub(super) fn periods(deployment: &Deployment) -> Vec<Finding> {
    let reached = deployment.reached().map(|(_, it)| &it.diagnosis);
    let from = lost_before(reached, deployment.quorum(), clock::wall());
    let finding = |from| {
        let what = format!(
            "The records of periods that start before {} may be lost.",
            dates::show(from)
        );
        Finding::note("periods", what).with_advice(
            "An at-most-once job without a record is refused in such a period. Later periods and other locks are unaffected.",
            "For each such job that has not run in its current period, `quorumlock forget JOB`.",
        )
    };
    Vec::from_iter(from.map(finding))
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
