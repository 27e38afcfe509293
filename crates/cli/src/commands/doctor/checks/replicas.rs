//! Compares the parameter `replicas` with the replicas that are connected and that confirm a write.

use quorumlock::FaultKind;

use crate::client::direct::QueryResult;
use crate::commands::doctor::findings::{Finding, named, on, undetermined};
use crate::commands::doctor::readings::{Deployment, Info, Server};

const CHECK: &str = "replicas";

pub(super) fn confirmations(deployment: &Deployment) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, server) in deployment.reached() {
        let master = &deployment.masters[index];
        let Some(configured @ 1..) = master.replicas else {
            continue;
        };
        let unknown = |cause: &str, fix: &str| {
            let what = "the number of replicas";
            undetermined(CHECK, deployment, &[index], what, cause, fix)
        };
        let surplus = match master.connected_replicas() {
            None => Some(unknown(
                "INFO does not report connected_slaves",
                &format!("Make sure that there are no more than {configured}."),
            )),
            Some(found) if found > configured => {
                Some(too_many(deployment, index, configured, found))
            }
            Some(_) => None,
        };
        findings.extend(match &server.confirmations {
            Some(Ok(count)) if *count >= configured && surplus.is_some() => None,
            Some(Ok(count)) => Some(margin(deployment, index, configured, *count)),
            Some(Err(error))
                if matches!(error.kind, FaultKind::NoPermission | FaultKind::Server) =>
            {
                Some(refuses_wait(deployment, index, &error.text))
            }
            Some(Err(error)) => Some(unknown(&error.text, "Run doctor again.")),
            None => Some(unknown("it refuses writes", "Resolve that first.")),
        });
        findings.extend(surplus);
        findings.extend(chains(deployment, index, server));
        let uncounted = |info: &Info| info.lacks_number("sync_full").is_some();
        let counts_syncs = server.diagnosis.records_links == Some(false);
        findings.extend(counts_syncs.then(|| unlisted(deployment, index)));
        if counts_syncs && server.info.as_ref().is_ok_and(uncounted) {
            let what = "whether a replaced primary would be noticed";
            let (cause, fix) = (
                "INFO does not report sync_full",
                "Make sure that a former primary is demoted or restarted before it is promoted again.",
            );
            findings.push(undetermined(CHECK, deployment, &[index], what, cause, fix));
        }
    }
    findings
}

/// Reports the replicas that have replicas of their own, or could not be asked.
fn chains(deployment: &Deployment, index: usize, server: &Server) -> Vec<Finding> {
    const FIX: &str = "Attach every replica directly to the primary, and count it in replicas=.";
    let finding = |(address, count): &(String, QueryResult<usize>)| match count {
        Ok(0) => None,
        Ok(_) => {
            let master = named(deployment, &[index]);
            let what = format!("The replica {address} of {master} has a replica of its own.");
            Some(Finding::danger(CHECK, &[index], what).with_advice(
                "If it is promoted, its own replicas confirm its locks while the others confirm those of the old primary.",
                FIX,
            ))
        }
        Err(error) => {
            let what = format!("whether the replica {address} has replicas of its own");
            Some(undetermined(
                CHECK,
                deployment,
                &[index],
                &what,
                &error.text,
                FIX,
            ))
        }
    };
    server.chained.iter().filter_map(finding).collect()
}

fn unlisted(deployment: &Deployment, index: usize) -> Finding {
    let what = format!(
        "Clients cannot list or record the replication links {}.",
        on(deployment, &[index])
    );
    Finding::warning("links", &[index], what).with_advice(
        "They count full synchronizations instead. Backups, CONFIG RESETSTAT and a failing replica can then stop locks, and some failbacks give two holders.",
        "ACL SETUSER … +client|list ~quorumlock:links on every node. If the service hides its replicas from CLIENT LIST, never promote a former primary before it was demoted or restarted.",
    )
}

fn too_many(deployment: &Deployment, index: usize, configured: usize, found: usize) -> Finding {
    let what = format!(
        "{found} replicas are connected to {}, but its URL has replicas={configured}.",
        named(deployment, &[index])
    );
    Finding::danger(CHECK, &[index], what).with_advice(
        "Clients compute the group's majority from the URL. If it is too small, a stale primary and a promoted replica can both confirm locks.",
        &format!("Write replicas={found} on every client, or detach the extra replicas. A backup tool counts while it is attached."),
    )
}

fn refuses_wait(deployment: &Deployment, index: usize, cause: &str) -> Finding {
    let what = format!("WAIT is refused {}: {cause}.", on(deployment, &[index]));
    Finding::danger(CHECK, &[index], what).with_advice(
        "No lock can be confirmed there, so the master does not vote.",
        "ACL SETUSER … +wait. If the server lacks the command, write replicas=0, with which a failover can give two holders.",
    )
}

/// Reports how many more replicas may fail, given that `count` confirm a write.
fn margin(deployment: &Deployment, index: usize, configured: usize, count: usize) -> Finding {
    const REPAIR: &str = "Start or reconnect the missing replicas. Lower replicas= only after they have been permanently removed from the group.";
    let needed = deployment.masters[index].needed_replicas();
    let state = format!(
        "Writes {} are confirmed by {count} of {configured} {}, and a lock needs {needed}",
        on(deployment, &[index]),
        if configured == 1 {
            "replica"
        } else {
            "replicas"
        },
    );
    let Some(spare) = count.checked_sub(needed) else {
        return Finding::danger(CHECK, &[index], format!("{state}.")).with_advice(
            "The master can neither grant nor extend a lock. Its replicas are down or slow, or follow another primary.",
            REPAIR,
        );
    };
    let what = match spare {
        0 => format!("{state}: no more may fail."),
        _ => format!("{state}: {spare} more may fail."),
    };
    let why = "With fewer, the master can neither grant nor extend a lock.";
    if count < configured {
        Finding::warning(CHECK, &[index], what).with_advice(why, REPAIR)
    } else if spare == 0 && deployment.masters.len() == 1 {
        let fix = "Write replicas=2 on every client, then add a second replica.";
        Finding::warning(CHECK, &[index], what).with_advice(why, fix)
    } else {
        Finding::ok(CHECK, what)
    }
}
