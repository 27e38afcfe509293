//! Checks the decisions of periodic jobs. A job's ID is the number of its period.
//!
//! The decisions are `Looked` events. `Accepted` means that the job starts. `Again` means that it
//! is skipped or, after the attempt's own write, that a quorum has recorded the period. `Stale`
//! means that the masters cannot tell.

use super::{Claim, Findings};
use crate::history::{Answer, EventKind, History, TokenId};
use crate::plan::Period;

/// Finds jobs that start although their period forbids it, or are skipped although they never ran.
pub(super) fn judge(period: Period, history: &History, findings: &mut Findings) {
    // (job, event index) of each start, and of each record that a quorum confirmed.
    let (mut starts, mut records) = (Vec::new(), Vec::new());
    // (attempt, event index) of each acquisition, and (job, attempt) of each write.
    let (mut holds, mut writes) = (Vec::new(), Vec::<(u8, TokenId)>::new());
    let find = |all: &[(u8, usize)], job| all.iter().find(|one| one.0 == job).map(|one| one.1);
    for (at, event) in history.events.iter().enumerate() {
        match event.what {
            EventKind::Holds { token, .. } => holds.push((token, at)),
            EventKind::Charged { token, job, .. } => writes.push((job, token)),
            EventKind::Looked { token, job, answer } => match answer {
                Answer::Again if writes.contains(&(job, token)) => records.push((job, at)),
                Answer::Again if !period.at_most_once && writes.iter().all(|one| one.0 < job) => {
                    findings.mark_broken(Claim::Progress, at, None);
                }
                Answer::Accepted => {
                    let held = holds
                        .iter()
                        .rfind(|hold| hold.0 == token)
                        .map(|hold| hold.1);
                    let earlier = match period.at_most_once {
                        true => find(&starts, job),
                        false => find(&records, job).filter(|record| Some(*record) < held),
                    };
                    if earlier.is_some() {
                        findings.mark_broken(Claim::Once, at, earlier);
                    }
                    starts.push((job, at));
                }
                Answer::Again | Answer::Stale => {}
            },
            _ => {}
        }
    }
}
