//! Checks that fencing counters are intact, and how they are stored.

use quorumlock::Restarts;
use quorumlock::quorum::RepairStep;

use crate::commands::doctor::findings::{Finding, on};
use crate::commands::doctor::readings::Deployment;
use crate::output::names;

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

/// Reports masters whose repair has left out the prefixes of other services.
pub(super) fn other_prefixes(deployment: &Deployment) -> Vec<Finding> {
    let masters = deployment.diagnosed(|it| it.repaired_in_part);
    if masters.is_empty() || deployment.restarts == Restarts::Off {
        return Vec::new();
    }

    // An emptied master lacks the other prefixes' keys, so the evidence may be on any.
    let samples = deployment.reached();
    let samples = Vec::from_iter(samples.filter_map(|(_, server)| server.sample.as_ref().ok()));
    let others = match samples.iter().find_map(|it| it.foreign_lock.as_ref()) {
        Some(lock) => format!("Others are in use, as for \"{}\".", names::show(lock)),
        None if samples.iter().all(|it| it.is_complete) => return Vec::new(),
        None => "There are too many keys to tell whether others are in use.".to_owned(),
    };

    let who = on(deployment, &masters);
    let what = format!("Only this prefix is known to be repaired {who}. {others}");
    let mut finding = Finding::note("fences", what).with_advice(
        "If you restart or remove a master, their fencing tokens can jump, and their periodic jobs can be refused or run twice.",
        "Run `quorumlock masters repair` as a user with +scan and ~quorumlock:*, and follow any warning that it prints. If no other prefix is in use, nothing is needed.",
    );
    finding.masters = masters;
    vec![finding]
}

/// What Redis 7 needs for a counter beside its name. Newer servers need a little less.
const COUNTER_OVERHEAD: u64 = 56;
/// Counters are reported once they take this percentage of the memory limit.
const LARGE_SHARE: u64 = 25;

pub(super) const REMEDY_FOR_COUNTERS: &str = "Migrate with `quorumlock masters bound-fences`, which frees the counters' memory, also on full masters. It cannot be undone, so follow 'Switching an older deployment' in docs/counters.md.";

/// The estimated percentage of a master's memory limit that permanent counters take, if it is large.
pub(super) fn large_share(deployment: &Deployment, index: usize) -> Option<u64> {
    let master = &deployment.masters[index];
    let server = master.server.as_ref().ok()?;
    let info = server.info.as_ref().ok()?;
    let sample = server.sample.as_ref().ok()?;

    let counts = info.databases.get(&master.database)?;
    let mut counters = counts
        .keys?
        .saturating_mul(sample.counters)
        .checked_div(sample.keys)?;
    if server.diagnosis.bounded == Some(true) {
        // Those that remain belong to a prefix that the migration has not cleared.
        counters = counters.saturating_sub(counts.expires?);
    }

    let size = sample.counter_name_bytes.checked_div(sample.counters)? + COUNTER_OVERHEAD;
    let bytes = counters
        .saturating_mul(size)
        .min(info.number("used_memory")?);
    let limit = match info.number("maxmemory")? {
        0 => info.number("total_system_memory")?,
        limit => limit,
    };
    let share = bytes.saturating_mul(100).checked_div(limit)?;
    (share >= LARGE_SHARE).then_some(share)
}

/// Says when counters are what fills a master, long before it is full.
pub(super) fn growth(deployment: &Deployment) -> Vec<Finding> {
    let share_of = |(index, _)| Some((index, large_share(deployment, index)?));
    let (masters, shares): (Vec<_>, Vec<_>) = deployment.reached().filter_map(share_of).unzip();
    let Some(largest) = shares.iter().max() else {
        return Vec::new();
    };

    let what = format!(
        "Fencing counters take an estimated {largest}% of the memory limit {}.",
        on(deployment, &masters)
    );
    let mut finding = Finding::note("fence_storage", what).with_advice(
        "Each name that was locked with fencing has left a permanent counter, and a full server rejects new locks.",
        REMEDY_FOR_COUNTERS,
    );
    finding.masters = masters;
    vec![finding]
}

pub(super) fn storage(deployment: &Deployment) -> Vec<Finding> {
    // Bounded storage lets counters expire, and keeps their highest values in a fixed set of keys,
    // the floors.
    let denied = deployment.diagnosed(|it| it.bounded.is_none() && it.fault.is_none());
    if !denied.is_empty() && deployment.refusal.is_none() {
        let what = format!(
            "The user cannot access quorumlock:floor:* {}.",
            on(deployment, &denied)
        );
        return vec![Finding::note("fence_storage", what).with_advice(
            "Each name that it locks with fencing leaves a permanent counter. After `quorumlock masters bound-fences`, its fenced locks would repeat tokens.",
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
