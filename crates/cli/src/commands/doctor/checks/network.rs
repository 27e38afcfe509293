//! Checks topology and access: master count, shared hosts, databases, passwords and TLS.

use crate::commands::doctor::findings::{CHANGING_THE_LIST, Finding, group_equal, on, unknown};
use crate::commands::doctor::readings::{Deployment, Master};
use crate::output::durations::show;

pub(super) fn count(deployment: &Deployment) -> Vec<Finding> {
    let (all, quorum) = (deployment.masters.len(), deployment.quorum());
    let may_fail = all - quorum;
    let masters: Vec<usize> = (0..all).collect();
    vec![if all == 1 && deployment.masters[0].replicas.is_some() {
        let pause = show(deployment.max_ttl);
        Finding::note("count", "The only master is a replicated group.".to_owned()).with_advice(
            &format!("After a failover it grants no lock for the maximum TTL, {pause}."),
            "A shorter --max-ttl on all clients shortens that pause.",
        )
    } else if all == 1 {
        Finding::warning("count", &masters, "There is only one master.".to_owned()).with_advice(
            "No lock can be acquired while it is down, or quarantined after a restart.",
            &format!("Use three masters to tolerate one failure, or five to tolerate two. {CHANGING_THE_LIST}"),
        )
    } else if all % 2 == 0 {
        let what = format!("The number of masters is even ({all}).");
        let why = format!(
            "{may_fail} may fail, the same as with {}, but every lock needs one more vote.",
            all - 1
        );
        Finding::warning("count", &masters, what)
            .with_advice(&why, &format!("Use an odd number. {CHANGING_THE_LIST}"))
    } else {
        Finding::ok(
            "count",
            format!("{all} masters: {quorum} make a quorum, {may_fail} may fail."),
        )
    }]
}

pub(super) fn hosts(deployment: &Deployment) -> Vec<Finding> {
    let masters: Vec<(usize, &Master)> = deployment.masters.iter().enumerate().collect();
    let (local, remote): (Vec<_>, Vec<_>) = masters
        .iter()
        .partition(|(_, master)| master.location.is_local());
    if remote.is_empty() {
        return Vec::new();
    }
    let mut findings = Vec::new();
    if !local.is_empty() {
        let indices: Vec<usize> = local.iter().map(|(index, _)| *index).collect();
        let what = format!(
            "A loopback address or Unix socket is used {}.",
            on(deployment, &indices)
        );
        findings.push(Finding::warning("host", &indices, what).with_advice(
            "On another host the same list refers to different servers, which breaks mutual exclusion.",
            "Use addresses that resolve to the same server on every client.",
        ));
    }
    let host = |(index, master): (usize, &Master)| {
        let mut hosts: Vec<String> = master
            .location
            .hosts
            .iter()
            .map(ToString::to_string)
            .collect();
        hosts.sort();
        (!hosts.is_empty()).then(|| (index, hosts.join(" ")))
    };
    for (indices, host) in group_equal(remote.into_iter().filter_map(host)) {
        if indices.len() < 2 {
            continue;
        }
        let what = format!("Shared host {host} {}.", on(deployment, &indices));
        let fatal = indices.len() > deployment.masters.len() - deployment.quorum();
        let why = if fatal {
            "If that host fails, the quorum is lost. If it loses power, a majority may lose its locks."
        } else {
            "These masters fail together, which reduces fault tolerance."
        };
        findings.push(Finding::warning("host", &indices, what).with_advice(
            why,
            &format!("Run each master on its own host, with independent disk and power. {CHANGING_THE_LIST}"),
        ));
    }
    if findings.is_empty() && deployment.masters.iter().all(is_resolved) {
        findings.push(Finding::ok(
            "host",
            "All masters have distinct host addresses.",
        ));
    }
    findings
}

fn is_resolved(master: &Master) -> bool {
    master.location.socket || !master.location.hosts.is_empty()
}

pub(super) fn database(deployment: &Deployment) -> Vec<Finding> {
    let numbers = deployment
        .masters
        .iter()
        .map(|master| master.database.to_string());
    let groups = group_equal(numbers.enumerate());
    if groups.len() < 2 {
        return Vec::new();
    }
    let part =
        |(indices, number): &(Vec<usize>, String)| format!("{number} {}", on(deployment, indices));
    let parts: Vec<String> = groups.iter().map(part).collect();
    let indices: Vec<usize> = (0..deployment.masters.len()).collect();
    let what = format!("The URLs name different databases: {}.", parts.join(", "));
    vec![Finding::warning("database", &indices, what).with_advice(
        "Clients exclude each other only if they use the same database on each server, and a mismatch goes undetected.",
        "Make sure that every client has these same URLs. Another database has other keys, so to change one, first stop all clients and wait for the maximum TTL; fencing counters and the records of periodic jobs stay behind.",
    )]
}

pub(super) fn access(deployment: &Deployment) -> Vec<Finding> {
    let open = deployment
        .reached()
        .filter(|(_, server)| server.open == Ok(true));
    let open: Vec<usize> = open.map(|(index, _)| index).collect();
    let (what, fix) = (
        "whether a password is required",
        "Make sure that the server requires one.",
    );
    let mut findings = unknown("access", deployment, what, fix, |server| {
        server.open.as_ref().err()
    });
    if !open.is_empty() {
        let what = format!("No password is required {}.", on(deployment, &open));
        findings.push(Finding::warning("access", &open, what).with_advice(
            "Anyone who can connect can delete locks or flush all data.",
            "Create an ACL user with the permissions that locks need, and an administrator. Once every client logs in with a user name, disable the default user: ACL SETUSER default off.",
        ));
    }
    if findings.is_empty() && deployment.reached().next().is_some() {
        findings.push(Finding::ok("access", "Authentication is required."));
    }
    findings
}

pub(super) fn tls(deployment: &Deployment) -> Vec<Finding> {
    let masters = || deployment.masters.iter().enumerate();
    let plaintext = masters().filter(|(_, master)| {
        // An unresolved name cannot be classified.
        !master.location.tls && !master.location.hosts.is_empty() && !master.location.is_private()
    });
    let plaintext: Vec<usize> = plaintext.map(|(index, _)| index).collect();
    if !plaintext.is_empty() {
        let what = format!(
            "A public address is used without TLS {}.",
            on(deployment, &plaintext)
        );
        return vec![Finding::warning("tls", &plaintext, what).with_advice(
            "An on-path attacker can read the password and impersonate the master.",
            "Use rediss:// URLs or a private network.",
        )];
    }
    if masters().all(|(_, master)| master.location.is_local())
        || masters().any(|(_, master)| !master.location.tls && !is_resolved(master))
    {
        return Vec::new();
    }
    let all = masters().all(|(_, master)| master.location.tls);
    let what = if all {
        "TLS on every connection."
    } else {
        "Plaintext connections use private addresses only."
    };
    vec![Finding::ok("tls", what)]
}
