//! Checks that clients could follow a failover: they can use every Sentinel, listed node and replica.
//!
//! The primary was reached, so locks work until it fails. Each finding is therefore a warning.

use quorumlock::__private::Reason;
use quorumlock::FaultKind;
use quorumlock::config::Topology;

use crate::client::direct::QueryError;
use crate::commands::doctor::findings::{Finding, RENEW_CERTIFICATE, named};
use crate::commands::doctor::readings::{Deployment, Master, Peer, Role};

const CHECK: &str = "discovery";

pub(super) fn peers(deployment: &Deployment) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, _) in deployment.reached() {
        let (master, who) = (&deployment.masters[index], named(deployment, &[index]));
        let listed = master.peers.iter().filter(|peer| peer.is_listed).count();
        let problems = master
            .peers
            .iter()
            .filter_map(|peer| problem(master, peer, &who));
        let warning = |(what, why, fix): Problem| {
            Finding::warning(CHECK, &[index], what).with_advice(&why, fix)
        };
        let problems = Vec::from_iter(problems.map(warning));
        if problems.is_empty() && listed > 0 {
            let hosts = match master.topology {
                Topology::Sentinel => "Sentinel",
                _ => "node",
            };
            let what = format!("Every {hosts} in the URL of {who} answers.");
            findings.push(Finding::ok(CHECK, what));
        }
        findings.extend(problems);
    }
    findings
}

/// What was observed, why it matters, and the fix.
type Problem = (String, String, &'static str);

fn problem(master: &Master, peer: &Peer, who: &str) -> Option<Problem> {
    let address = &peer.address;
    let reading = match &peer.reading {
        Ok(reading) => reading,
        Err(error) => return Some(unusable(master, peer, who, error)),
    };
    if let Some((named, found)) = reading.primary.as_ref().zip(master.primary.as_ref())
        && named != found
    {
        return Some((
            format!(
                "The Sentinel {address} of {who} names {} as the primary, but clients use {}.",
                named.escape_debug(),
                found.escape_debug()
            ),
            "Clients follow the majority of the Sentinels.".to_owned(),
            "If no failover is running, check that it reaches the other Sentinels and monitors the same group.",
        ));
    }
    Some((
        format!(
            "The Sentinel {address} of {who} could not start a failover: {}.",
            reading.no_quorum.as_ref()?
        ),
        "If the primary fails, no lock is granted or extended.".to_owned(),
        "Start the missing Sentinels, or run SENTINEL RESET on each if some were permanently removed.",
    ))
}

fn unusable(master: &Master, peer: &Peer, who: &str, error: &QueryError) -> Problem {
    let listed = || master.peers.iter().filter(|peer| peer.is_listed);
    let (usable, all) = (
        listed().filter(|it| it.reading.is_ok()).count(),
        listed().count(),
    );
    let (role, why) = match peer.role {
        Role::Sentinel if 2 * usable <= all => (
            "Sentinel",
            format!(
                "Clients can use {usable} of {all} Sentinels. Without a majority, a failover does not happen or is followed late."
            ),
        ),
        Role::Sentinel => (
            "Sentinel",
            format!(
                "Clients can use {usable} of {all} Sentinels, and a failover needs a majority."
            ),
        ),
        Role::Node => (
            "node",
            format!("New clients find the primary through {usable} of the {all} nodes in the URL."),
        ),
        Role::Replica => (
            "replica",
            "If it is promoted, clients get no votes from this master.".to_owned(),
        ),
        Role::Primary => (
            "primary",
            "It accepted another connection a moment earlier.".to_owned(),
        ),
    };
    let fix = match error.kind {
        _ if error.reason == Some(Reason::ExpiredServerCertificate) => RENEW_CERTIFICATE,
        FaultKind::Untrusted => {
            "Trust every server of the group: give its authority with --tls-ca, or add a tls_fingerprint= for each certificate to the URL. The file of --tls-ca replaces the system's authorities, so include those of all masters."
        }
        FaultKind::Auth | FaultKind::NoPermission => {
            "Give it the same user, password and permissions as the others."
        }
        _ => "Start the server, or check its address and the network path to it.",
    };
    let what = format!(
        "Clients cannot use the {role} {} of {who}: {}.",
        peer.address, error.text
    );
    (what, why, fix)
}
