//! Checks ACL permissions, and that the servers accept writes.

use quorumlock::__private::{ROLL_ACL, Reason};
use quorumlock::FaultKind;

use crate::commands::doctor::findings::{Finding, Level, group_equal, list, on, unknown};
use crate::commands::doctor::readings::{Deployment, Permission, Purpose, Server};

fn is_forbidden(permission: &Permission) -> bool {
    permission
        .answer
        .as_ref()
        .is_err_and(|error| error.kind == FaultKind::NoPermission)
}

/// Whether the ACL refuses a lock's key, as it does if the prefix is missing or wrong.
fn forbids_lock_key(server: &Server) -> bool {
    let probes = server.permissions.iter();
    let mut errors = probes
        .filter(|permission| permission.purpose == Purpose::Locks)
        .filter_map(|permission| permission.answer.as_ref().err());
    errors.any(|error| error.reason == Some(Reason::ForbiddenKey))
}

/// Reports the masters that refuse a lock's key.
///
/// An ACL is all that stops a client with the wrong prefix, so granting the key is the last resort.
fn lock_keys(deployment: &Deployment) -> Option<Finding> {
    let refusing = deployment
        .reached()
        .filter(|(_, server)| forbids_lock_key(server));
    let indices = Vec::from_iter(refusing.map(|(index, _)| index));
    if indices.is_empty() {
        return None;
    }

    let what = format!(
        "The user lacks permission for lock keys with this prefix {}.",
        on(deployment, &indices)
    );
    Some(Finding::danger("rights", &indices, what).with_advice(
        "Locks cannot be acquired, extended or released there.",
        "Is --prefix (QUORUMLOCK_PREFIX) missing, or different from that of the other clients? Locks under different prefixes do not exclude each other. If it is the same, and the user may lock only some names, try one with --like NAME. Only if that fails too, grant the keys of your locks, and run doctor again.",
    ))
}

pub(super) fn writes(deployment: &Deployment) -> Vec<Finding> {
    let refused = deployment.reached().filter_map(|(index, server)| {
        let master = &deployment.masters[index];
        // Other checks report missing replicas and permissions, which also fail the trial lock.
        let is_unconfirmed = server.confirmations.is_some()
            && master.confirming_replicas() < Some(master.needed_replicas());
        let is_explained = is_unconfirmed
            || server
                .permissions
                .iter()
                .any(|permission| permission.purpose == Purpose::Locks && is_forbidden(permission));
        let set = server.permissions.iter().find(|permission| {
            permission.command == "SET"
                && permission.purpose == Purpose::Locks
                && !is_forbidden(permission)
        })?;
        let refused = set.answer.as_ref().err().map(|error| error.text.clone());
        Some((
            index,
            refused.or_else(|| server.lock_error.clone().filter(|_| !is_explained))?,
        ))
    });
    let finding = |(indices, why): (Vec<usize>, String)| {
        let what = format!("Writes fail {}: {why}.", on(deployment, &indices));
        Finding::danger("writes", &indices, what).with_advice(
            "The master cannot vote for any lock.",
            "Resolve the server's error; its log and INFO have details.",
        )
    };
    group_equal(refused).into_iter().map(finding).collect()
}

pub(super) fn permissions(deployment: &Deployment) -> Vec<Finding> {
    let lacking = |purpose: Purpose| {
        let of = move |(index, server): (usize, &Server)| {
            let lacking = server
                .permissions
                .iter()
                .filter(|permission| permission.purpose == purpose && is_forbidden(permission))
                // A user with access to `quorumlock:floor:*` (bounded storage) needs no INCR.
                .filter(|permission| {
                    permission.command != "INCR" || server.diagnosis.bounded.is_none()
                });
            let mut commands: Vec<String> = lacking
                .map(|permission| permission.command.to_owned())
                .collect();
            commands.dedup();
            (!commands.is_empty()).then(|| (index, list(&commands)))
        };
        // The other keys contain the lock's, so with a wrong prefix their refusals mean nothing.
        let servers = deployment
            .reached()
            .filter(|(_, server)| purpose == Purpose::Restarts || !forbids_lock_key(server));
        group_equal(servers.filter_map(of))
    };
    let (what, fix) = ("the user's permissions", "Run doctor again.");
    let mut findings = unknown("rights", deployment, what, fix, |server| {
        let mut errors = server
            .permissions
            .iter()
            .filter_map(|permission| permission.answer.as_ref().err());
        errors.find(|error| matches!(error.kind, FaultKind::Timeout | FaultKind::ConnectionLost))
    });
    findings.extend(lock_keys(deployment));
    for purpose in [
        Purpose::Locks,
        Purpose::Fences,
        Purpose::Notes,
        Purpose::Repairs,
        Purpose::Restarts,
        Purpose::RollCalls,
        Purpose::Records,
        Purpose::WakeUps,
        Purpose::FairWaiting,
        Purpose::Holders,
        Purpose::Releases,
    ] {
        for (indices, commands) in lacking(purpose) {
            findings.push(finding(deployment, purpose, &indices, &commands));
        }
    }
    let enough = findings.iter().all(|finding| finding.level == Level::Note);
    if enough && deployment.reached().next().is_some() {
        findings.push(Finding::ok(
            "rights",
            "The user has all required permissions.",
        ));
    }
    findings
}

fn finding(
    deployment: &Deployment,
    purpose: Purpose,
    indices: &[usize],
    commands: &str,
) -> Finding {
    let who = on(deployment, indices);
    let (keys, why, fix) = explain(purpose);
    let what = format!("The user lacks permission for {commands} with {keys} {who}.");
    let fix = format!("ACL SETUSER … {fix}");
    let finding = match purpose {
        Purpose::Locks => Finding::danger("rights", indices, what),
        Purpose::FairWaiting | Purpose::Holders | Purpose::Releases | Purpose::Repairs => {
            Finding::note("rights", what)
        }
        Purpose::Fences
        | Purpose::Notes
        | Purpose::Restarts
        | Purpose::RollCalls
        | Purpose::Records
        | Purpose::WakeUps => Finding::warning("rights", indices, what),
    };
    finding.with_advice(why, &fix)
}

/// The keys or channels of a purpose, what is lost without them, and the rules that grant them.
fn explain(purpose: Purpose) -> (&'static str, &'static str, &'static str) {
    match purpose {
        Purpose::Locks => (
            "lock keys",
            "Locks cannot be acquired, extended or released there.",
            "+set +get +del +pttl +pexpire +eval",
        ),
        Purpose::Fences => (
            "quorumlock:fence:*",
            "The master cannot vote for fenced locks. Unfenced locks are unaffected.",
            "+set +incr +pexpire +del ~quorumlock:fence:*",
        ),
        Purpose::Notes => (
            "quorumlock:fence:quorumlock:*",
            "After a restart, every client has to restore lost fencing counters again, and tokens are flagged as possible repeats sooner.",
            "+set +get ~quorumlock:fence:quorumlock:*",
        ),
        Purpose::Repairs => (
            "quorumlock:fence:*",
            "This user cannot repair a restarted master, and restores its fencing counters name by name instead.",
            "+scan, which reveals all key names; or run `quorumlock masters repair` as another user after each restart.",
        ),
        Purpose::Restarts => (
            "quorumlock:member",
            "Without the marker, clients refuse the master. Without INFO, they identify it by a loaded script, and cannot follow a moved name.",
            "+info +time +get +set +eval ~quorumlock:member",
        ),
        Purpose::RollCalls => (
            "quorumlock:roll:*",
            "After a flush, a frozen or distant holder can get a rival. Any running holder loses its lock, and stops all locks for the maximum TTL.",
            ROLL_ACL,
        ),
        Purpose::Records => (
            "a shared record",
            "Without the lineage, a server that has had replication can refuse every lock. Without the others, fencing tokens can jump needlessly, and periodic jobs be refused.",
            "~quorumlock:lineage ~quorumlock:repair ~quorumlock:periods ~quorumlock:cause",
        ),
        Purpose::FairWaiting => (
            "quorumlock:queue:*",
            "Waiters race for a released lock, so some can starve.",
            "~quorumlock:queue:*",
        ),
        Purpose::Holders => (
            "quorumlock:holder:*",
            "Holders are known only by their token, and elections are refused.",
            "~quorumlock:holder:*",
        ),
        Purpose::Releases => (
            "lock keys",
            "Releases fall back to a Lua script, which is slightly slower.",
            "+delifeq on Valkey 9, +delex on Redis 8.4; older servers lack these commands.",
        ),
        Purpose::WakeUps => (
            "quorumlock:free:*",
            "Waiters get no release notifications from it and fall back to polling.",
            "+subscribe +unsubscribe +publish &quorumlock:free:*",
        ),
    }
}
