//! Counts the situations that threaten the checks. A search in which one never arises has failed.

use super::super::draw::{JOBS, STEPS, TOPOLOGIES, USAGES};
use super::super::history::History;
use super::super::network::Segment;
use super::super::plan::Plan;
use crate::master::script_name;
use std::fmt::Debug;

/// The required situations, apart from one for each job, usage, step and kind of group.
const OTHERS: &[&str] = &[
    "a holder during a change of the primary",
    "a holder during a loss of data",
    "a holder that was paused past its validity",
    "a bare quorum that lost a key",
    "a second fenced holder after keys were taken away",
    "a release of a lock that was taken away",
    "a flagged fencing token",
    "a fencing token that has jumped",
    "a nearly full list of readers",
    "a crowd that holds every permit",
    "a hold longer than the maximum TTL",
    super::presence::UNHEARD,
    super::presence::PUT_BACK,
    super::presence::PROLONGED,
    super::presence::DETACHED,
    super::presence::MIXED,
    super::roll_calls::HARMLESS,
    super::roll_calls::OBJECTION,
    super::roll_calls::LATE_OBJECTION,
    "a hold on masters that forbid INFO",
    super::status::HIDDEN,
    super::status::OLD_HOLD,
    "a queued caller whose error names a holder",
    "a queued caller whose error names an outage",
    "a completed RollingRestart",
    "a primary that returned before its demotion",
    "a failback by Snapshot",
    "a failback by Chain",
    "a harmless change of sync_full",
    "a completed Admit",
    "a completed Repair",
    "a completed ChangeList",
    "a completed ChangeMaxTtl",
    "a completed BoundFences",
    super::fences::BOUNDED_BY_DEFAULT,
];

/// The scripts that must have been merged.
const MERGED: [&str; 6] = [
    "AcquireFenced",
    "AcquireFloored",
    "Readers",
    "Holder",
    "Extend",
    "Release",
];

pub(in crate::simulation) fn required_situations() -> Vec<String> {
    let mut required = Vec::from_iter(OTHERS.iter().map(ToString::to_string));
    required.extend(MERGED.map(batch_of));
    required.extend(JOBS.map(hold_by));
    required.extend(USAGES.map(hold_by));
    required.extend(STEPS.map(|step| format!("a fault at {step:?}")));
    required.extend(TOPOLOGIES.map(|topology| format!("a grant after a failover of {topology:?}")));
    required.extend(
        (1..=4).map(|replicas| format!("a grant after a failover with {replicas} replicas")),
    );
    required
}

/// Adds those that show only in the whole history.
pub(in crate::simulation) fn count_situations(
    plan: &Plan,
    traffic: &[Segment],
    history: &mut History,
) {
    let mut found = super::roll_calls::situations(plan, history);
    if !plan.info && !history.holds.is_empty() {
        found.push("a hold on masters that forbid INFO".to_owned());
    }
    let is_long = |segment: &&Segment| segment.bytes.len() > 1_000;
    for segment in traffic.iter().filter(is_long) {
        let text = String::from_utf8_lossy(&segment.bytes);
        let batches = text
            .split("\r\n")
            .filter(|word| word.contains("pcall(resume)"));
        found.extend(batches.map(|script| batch_of(&script_name(script.as_bytes()))));
    }
    for hold in history.holds.iter().filter(|hold| hold.until > hold.from) {
        found.extend([
            hold_by(hold.request.job),
            hold_by(plan.clients[hold.request.client].usage),
        ]);
        found.extend(
            (hold.until - hold.from > plan.ttl)
                .then(|| "a hold longer than the maximum TTL".to_owned()),
        );
    }
    let errors = history.calls.iter().filter_map(|call| call.error.as_ref());
    for error in errors
        .filter(|error| error.waiters_ahead() > 0 && (error.is_held() || error.is_unreachable()))
    {
        let cause = if error.is_unreachable() {
            "an outage"
        } else {
            "a holder"
        };
        found.push(format!("a queued caller whose error names {cause}"));
    }
    let done = plan.procedure.iter().filter(|_| history.procedure_done);
    found.extend(done.map(|procedure| format!("a completed {}", name(procedure))));
    if let Some((group, (moved, _))) = plan.group.zip(history.primaries.first())
        && history.holds.iter().any(|hold| hold.from > *moved)
    {
        found.push(format!("a grant after a failover of {:?}", group.topology));
        found.push(format!(
            "a grant after a failover with {} replicas",
            group.replicas
        ));
    }
    found
        .into_iter()
        .for_each(|situation| history.count(situation));
}

fn batch_of(script: &str) -> String {
    format!("a batch of {script}")
}

fn hold_by(kind: impl Debug) -> String {
    format!("a hold by {}", name(kind))
}

/// The name of a variant, without its fields.
fn name(variant: impl Debug) -> String {
    format!("{variant:?}").split('(').next().unwrap().to_owned()
}
