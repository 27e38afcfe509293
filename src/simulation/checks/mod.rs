//! The properties that every history (one simulated run) must have.
//!
//! An exemption from a check is a weakness of the product, so each states its reason.
//!
//! A clock that jumps ahead and a forced release break the assumptions of `docs/guarantees.md`, so two
//! checks relax for one TTL. Suppose that master C's clock jumps, and its keys expire. A rival whose
//! quorum includes C may then hold a lock beside a holder that relied on C, and a period may run again.
//! Their fencing tokens must still differ and follow the order of the calls, and an at-most-once job
//! still runs once. Tokens that have jumped need not grow once clocks differ by the maximum TTL.
//!
//! Emptied masters give a second holder only beside one for which their roll call could not wait, as
//! `presence.rs` defines. Tokens still grow unless jumps are turned off, and an at-most-once job still
//! runs once.
//!
//! A quorum is *healthy* if its masters answer in time and are out of quarantine. Two cases need more:
//! - For a fenced lock, they must have intact counters, unless all masters are up.
//! - While the maximum TTL is being changed, or clients disagree on it, one of them must not have
//!   restarted.

mod cleanup;
mod fences;
mod holds;
mod ledgers;
mod liveness;
mod presence;
mod reports;
mod roll_calls;
mod situations;
mod status;
mod turns;

pub(super) use cleanup::judge_close;
pub(super) use holds::{
    begin_detached, begin_hold, end_hold, may_overlap, may_show_an_old_leader, note_backers,
    valid_until, watch_validity,
};
pub(super) use ledgers::{EVICTED_LOCK, RELISTED, ledger_key, note_ledgers};
pub(super) use liveness::{is_operator_blocked, judge_waiters_after_close};
pub(super) use presence::{LEDGER_PROLONGED, PUT_BACK};
pub(super) use reports::{Releasing, judge_extension, judge_record, judge_status};
pub(super) use situations::{count_situations, required_situations};
pub(super) use status::{run_status_commands, watch_status};
pub(super) use turns::HEALTHY_GAP;

use super::history::History;
use super::plan::{Millis, Plan};
use super::time::sleep;
use super::world::World;

const INSPECT_EVERY: Millis = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    /// No lock has more holders than its kind allows.
    Holders,
    /// A quorum keeps a guard's keys, or lists them in its ledger, for as long as it is valid, even if no rival comes.
    Backing,
    /// A holder hears of its loss in time, and work under `run` ends then.
    Loss,
    /// Fencing tokens are on a quorum and grow. They jump or are flagged only after a quorum's loss.
    Fences,
    /// A recorded period does not run again, unless that is flagged. No other period is skipped.
    Periods,
    /// What a call reports is true: an error's kind, predicates and answers, and every result.
    Report,
    /// No key is left behind on a master that its client can reach.
    Cleanup,
    /// A client with a healthy quorum gets a free lock. A roll call ends soon after its holders can
    /// answer, and after a quarantine at the latest.
    Progress,
    /// On a steady network, that takes a few round trips on average, and nobody is passed over.
    /// Busy clients keep that pace beside one sick master.
    ///
    /// It applies to unlimited waits on independent masters, one of which may be far away, lose
    /// packets or stall.
    Latency,
    /// A holder keeps its lock while it reaches a quorum that has it, and spreads it to the others.
    /// So it survives faults that strike one minority after another.
    Lease,
    /// No call outlasts its wait by more than the time of roll calls, and no hold its maximum time.
    Deadline,
    /// A correctly configured client is not refused, a changed maximum TTL stays, and no primary is
    /// quarantined while its recorded links work. A flush of a sole server, or one that hits no long
    /// hold, starts no quarantine and fails no request.
    Lockout,
    /// A procedure completes once the faults have ended.
    Procedure,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) check: Check,
    pub(super) at: Millis,
    pub(super) detail: String,
}

/// Inspects the masters four times a second. Never returns.
pub(super) async fn watch_masters(world: &World<'_>) {
    let mut strays = cleanup::Strays::default();
    loop {
        sleep(INSPECT_EVERY).await;
        note_ledgers(world);
        holds::inspect(world);
        fences::inspect(world);
        strays.inspect(world);
        liveness::inspect_markers(world);
    }
}

/// The checks that need the whole history.
pub(super) fn after(plan: &Plan, history: &History) -> Vec<Violation> {
    let mut violations = liveness::after(plan, history);
    violations.extend(roll_calls::after(plan, history));
    violations.extend(presence::needless_wait(plan, history));
    violations.extend(
        history
            .calls
            .iter()
            .find_map(|call| reports::judge_error(plan, history, call)),
    );
    violations
}
