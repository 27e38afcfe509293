//! Checks eviction, memory headroom, persistence and locks without an expiry.

use std::collections::BTreeMap;

use quorumlock::__private::{Eviction, MemoryPolicy};
use quorumlock::Restarts;

use super::fences;
use crate::commands::doctor::findings::{Finding, group_equal, on, unknown, unreported};
use crate::commands::doctor::readings::{Deployment, Fsync, Info, Server, UnexpiringKeys};
use crate::output::names;

const SET_NOEVICTION: &str = "Wait until nothing has been evicted for the maximum TTL, since clients then drop the ledger. Then CONFIG SET maxmemory-policy noeviction, and the same in the server's configuration file. A managed service has this setting in its console.";
/// A new policy on the running server would hide from new clients that counters and records are gone.
const RESTART_WITH_NOEVICTION: &str = "Set maxmemory-policy noeviction in the server's configuration file, and restart it. Do not change the policy of the running server, or tokens and jobs can repeat. See 'After an eviction' in docs/periodic.md.";

pub(super) fn eviction(deployment: &Deployment) -> Vec<Finding> {
    let mut findings = unreported(
        "eviction",
        deployment,
        "the eviction policy",
        "Make sure that it is noeviction or a volatile one; an allkeys policy evicts fencing counters unnoticed here.",
        |info| info.lacks("maxmemory_policy"),
    );

    let evicting = deployment.with_info().filter_map(|(index, server, info)| {
        let policy = info.get("maxmemory_policy")?;
        let can_evict = MemoryPolicy::of(Some(policy), info.number("maxmemory")).can_evict;
        let case = (policy.to_owned(), server.diagnosis.keeps_ledger);
        can_evict.then_some((index, case))
    });
    for (indices, (policy, keeps_ledger)) in group_equal(evicting) {
        let what = format!(
            "Keys are evicted when memory is full (maxmemory-policy {policy}) {}.",
            on(deployment, &indices)
        );
        let finding = match keeps_ledger {
            true => Finding::warning("eviction", &indices, what),
            false => Finding::danger("eviction", &indices, what),
        };
        let eviction = Eviction::of(Some(&policy));
        let fix = match eviction {
            Eviction::AllKeys => RESTART_WITH_NOEVICTION,
            _ => SET_NOEVICTION,
        };
        let why = match eviction {
            _ if !keeps_ledger => {
                "This client keeps no ledger there, so an evicted lock could be acquired while its holder is still working."
            }
            Eviction::Volatile => {
                "The holder of an evicted lock loses it. The ledger keeps other holders out, except other libraries and releases before 0.2."
            }
            _ => {
                "The holder of an evicted lock loses it. If the ledger is evicted too, locks pause, and a holder that is disconnected or cannot subscribe may get a rival. After any eviction, tokens follow the clock and an at-most-once job is refused whenever its record is gone."
            }
        };
        findings.push(finding.with_advice(why, fix));
    }

    findings.extend(exposure_to_a_limit(deployment));

    let evicted = deployment.with_info().filter(|(_, _, info)| {
        let policy = info.get("maxmemory_policy");
        info.number("evicted_keys") > Some(0) && policy.is_none_or(|policy| policy == "noeviction")
    });
    let evicted: Vec<usize> = evicted.map(|(index, ..)| index).collect();
    if !evicted.is_empty() {
        let what = format!(
            "Keys have been evicted since startup {}.",
            on(deployment, &evicted)
        );
        findings.push(Finding::warning("eviction", &evicted, what).with_advice(
            "Locks may have been among them. If the policy has been changed since then, that may last only until the next restart.",
            "Set noeviction in the configuration file too. If the policy was an allkeys one, restart the server, or tokens and jobs can repeat.",
        ));
    }
    if findings.is_empty() && deployment.covers_all_reached(deployment.with_info().count()) {
        findings.push(Finding::ok("eviction", "Eviction is disabled."));
    }
    findings
}

/// Warns of masters without a ledger, which only the lack of a limit keeps from evicting.
fn exposure_to_a_limit(deployment: &Deployment) -> Option<Finding> {
    let exposed = deployment.with_info().filter(|(_, server, info)| {
        let policy = MemoryPolicy::of(info.get("maxmemory_policy"), info.number("maxmemory"));
        policy.eviction.is_certain() && !policy.can_evict && !server.diagnosis.keeps_ledger
    });
    let exposed = Vec::from_iter(exposed.map(|(index, ..)| index));
    exposed.first()?;

    let what = format!(
        "A memory limit would evict keys {}.",
        on(deployment, &exposed)
    );
    Some(Finding::warning("eviction", &exposed, what).with_advice(
        "This client keeps no ledger there, so setting maxmemory could give a lock a second holder.",
        SET_NOEVICTION,
    ))
}

/// Warning threshold, as a percentage of `maxmemory`.
const NEARLY_FULL: u64 = 80;

/// Threshold as a percentage of host memory, without `maxmemory`. An AOF rewrite can double usage.
const NEARLY_FULL_HOST: u64 = 50;

pub(super) fn head_room(deployment: &Deployment) -> Vec<Finding> {
    let finding = |(index, server, info): (usize, &Server, &Info)| {
        let used = info.number("used_memory")?.saturating_mul(100);
        let of = |field| used.checked_div(info.number(field)?);
        let who = on(deployment, &[index]);
        if let Some(used) = of("maxmemory") {
            let what = format!("Memory usage is {used}% of maxmemory {who}.");
            let finding = Finding::warning("head_room", &[index], what).with_advice(
                "A full server rejects new locks, so it cannot vote.",
                remedy_for_memory(deployment, index, server),
            );
            return (used >= NEARLY_FULL).then_some(finding);
        }
        let is_unlimited = info.number("maxmemory") == Some(0);
        let used =
            of("total_system_memory").filter(|used| is_unlimited && *used >= NEARLY_FULL_HOST)?;
        let what =
            format!("Memory usage is {used}% of the host's memory, and maxmemory is unset, {who}.");
        Some(Finding::warning("head_room", &[index], what).with_advice(
            "If the host runs out of memory, it kills the server, which loses unpersisted data.",
            "First set maxmemory-policy noeviction, or a limit would evict locks. Add memory or move other data until the server uses less than half of the host's, and then set maxmemory to that half.",
        ))
    };
    let (what, fix) = (
        "how full the memory is",
        "Watch it in the provider's console.",
    );
    let mut findings = unreported("head_room", deployment, what, fix, |info| {
        let limit = match info.number("maxmemory") {
            Some(0) => "total_system_memory",
            _ => "maxmemory",
        };
        info.lacks_number("used_memory")
            .or(info.lacks_number(limit))
    });
    findings.extend(deployment.with_info().filter_map(finding));
    findings
}

fn remedy_for_memory(deployment: &Deployment, index: usize, server: &Server) -> &'static str {
    if fences::large_share(deployment, index).is_some() {
        fences::REMEDY_FOR_COUNTERS
    } else if server.sample.is_err() {
        "Run doctor as a user with +scan, to see whether fencing counters fill it. If not, raise maxmemory or move other data, as 'The masters are full' in docs/operating.md describes."
    } else {
        "Raise maxmemory, or move other data off the server, as 'The masters are full' in docs/operating.md describes."
    }
}

pub(super) fn persistence(deployment: &Deployment) -> Vec<Finding> {
    let has_aof = |info: &Info| info.number("aof_enabled").map(|enabled| enabled > 0);
    let masters = |wanted| {
        let all = deployment.with_info();
        all.filter(move |(_, _, info)| has_aof(info) == Some(wanted))
    };
    let without_aof: Vec<usize> = masters(false).map(|(index, ..)| index).collect();
    let mut findings = unreported(
        "persistence",
        deployment,
        "whether writes are persisted",
        "Check the server's settings: locks and fencing counters should be on disk before a reply.",
        |info| info.lacks_number("aof_enabled"),
    );
    if !without_aof.is_empty() {
        let what = format!("No append-only file {}.", on(deployment, &without_aof));
        let lost = "A restart loses all locks and fencing counters written since the last snapshot";
        findings.push(data_loss(deployment, &without_aof, what, lost));
    }
    let lazy = masters(true).filter_map(|(index, server, _)| {
        Some((index, deferred_fsync(server.fsync.as_ref().ok()?)?))
    });
    for (indices, setting) in group_equal(lazy) {
        let what = format!(
            "Writes are acknowledged before fsync ({setting}) {}.",
            on(deployment, &indices)
        );
        let lost = match &*setting {
            "appendfsync everysec" => {
                "A power failure loses the last 1-2s of locks and fencing counters"
            }
            NO_FSYNC_ON_REWRITE => {
                "During an AOF rewrite, a power failure loses about 30s of locks and fencing counters"
            }
            _ => "A power failure loses about 30s of locks and fencing counters",
        };
        findings.push(data_loss(deployment, &indices, what, lost));
    }
    let what = "the fsync policy (appendfsync)";
    let fix = "Check the configuration file, or allow CONFIG GET (+config|get).";
    findings.extend(unknown("persistence", deployment, what, fix, |server| {
        let aof_enabled = server
            .info
            .as_ref()
            .is_ok_and(|info| info.number("aof_enabled") > Some(0));
        server.fsync.as_ref().err().filter(|_| aof_enabled)
    }));
    if findings.is_empty() && deployment.covers_all_reached(deployment.with_info().count()) {
        findings.push(Finding::ok(
            "persistence",
            "Every lock is on disk before it is granted.",
        ));
    }
    findings
}

const NO_FSYNC_ON_REWRITE: &str = "no-appendfsync-on-rewrite yes";

/// Names the settings that let a write be acknowledged before fsync, if any.
fn deferred_fsync(fsync: &Fsync) -> Option<String> {
    match (&*fsync.policy, fsync.pauses) {
        ("always", pauses) => pauses.then(|| NO_FSYNC_ON_REWRITE.to_owned()),
        (policy, false) => Some(format!("appendfsync {policy}")),
        (policy, true) => Some(format!("appendfsync {policy}, {NO_FSYNC_ON_REWRITE}")),
    }
}

/// Possible data loss is a warning if clients quarantine restarted masters, and a danger otherwise.
fn data_loss(deployment: &Deployment, masters: &[usize], what: String, lost: &str) -> Finding {
    let fix = "CONFIG SET appendonly yes, appendfsync always and no-appendfsync-on-rewrite no, and the same in the configuration file. Before a restart, wait until INFO persistence shows that the rewrite has finished.";
    if deployment.restarts == Restarts::Off {
        let why = format!(
            "{lost}. With --restarts off the master votes again immediately, so two clients can hold the same lock."
        );
        let fix = format!("{fix} Or remove --restarts off.");
        return Finding::danger("persistence", masters, what).with_advice(&why, &fix);
    }
    let why = format!(
        "{lost}. Clients quarantine a restarted master, but a majority that loses its data at once can look like a new deployment, whose locks can be acquired again."
    );
    Finding::warning("persistence", masters, what).with_advice(&why, fix)
}

pub(super) fn unexpiring(deployment: &Deployment) -> Vec<Finding> {
    let reported = || {
        deployment
            .reached()
            .filter_map(|(index, server)| Some((index, server.unexpiring.as_ref().ok()?)))
    };
    let mut masters_by_key: BTreeMap<&[u8], Vec<usize>> = BTreeMap::new();
    for (index, unexpiring) in reported() {
        for key in &unexpiring.keys {
            masters_by_key.entry(key).or_default().push(index);
        }
    }
    let may_fail = deployment.masters.len() - deployment.quorum();
    let what = "whether there are locks that never expire";
    let fix = "Allow SCAN and GETRANGE (+scan +getrange).";
    let mut findings = unknown("endless", deployment, what, fix, |server| {
        server.unexpiring.as_ref().err()
    });
    // A buggy client leaves many such keys, so report them in one finding.
    let worst = masters_by_key
        .iter()
        .max_by_key(|(_, indices)| indices.len());
    if let Some((key, indices)) = worst {
        let more = match masters_by_key.len() - 1 {
            0 => String::new(),
            more => format!(", and {more} more like it"),
        };
        let what = format!(
            "A key that looks like a lock never expires: \"{}\" {}{more}.",
            names::show(key),
            on(deployment, indices)
        );
        let fix = "Inspect it first: it may be application data. Only if it is a lock whose holder has stopped, delete it (DEL). The client that wrote it must set the expiry atomically (SET … NX PX).";
        // On a single master it could be application data that resembles a token.
        findings.push(if indices.len() > may_fail.max(1) {
            Finding::danger("endless", indices, what)
                .with_advice("This lock can never be acquired again.", fix)
        } else {
            Finding::warning("endless", indices, what).with_advice(
                "If it is a lock, these masters deny every attempt to acquire it.",
                fix,
            )
        });
    }
    if findings.is_empty() && reported().next().is_some() {
        findings.push(Finding::ok(
            "endless",
            scan_summary(reported().map(|(_, unexpiring)| unexpiring)),
        ));
    }
    findings
}

fn scan_summary<'a>(all: impl Iterator<Item = &'a UnexpiringKeys>) -> String {
    let (mut keys, mut whole) = (0, true);
    for unexpiring in all {
        keys = keys.max(unexpiring.scanned);
        whole &= unexpiring.all;
    }
    if whole {
        "No lock without an expiry.".to_owned()
    } else {
        format!("No lock without an expiry among the first {keys} keys.")
    }
}
