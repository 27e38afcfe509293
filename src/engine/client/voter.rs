//! Admission's verdict on one master, as an attempt applies it (R25).

use crate::master::{AdmissionCheck, Fault, FaultKind, QuarantineCause, Reason};
use crate::quorum::{Awaited, Channel, InvalidMarker, Moment, Postponed, Verdict};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct Voter {
    pub(crate) verdict: Verdict,
    /// What the master refused or failed to report.
    pub(crate) fault: Option<Fault>,
    /// Why it is quarantined, if it is.
    pub(crate) cause: QuarantineCause,
    /// This client's maximum TTL.
    pub(crate) max_ttl: Duration,
    /// The only master is a replicated group, which clients never take for a new one.
    pub(crate) is_sole_group: bool,
    pub(crate) is_in_roll_call: bool,
    /// The other masters cannot begin a roll call for their markers.
    pub(crate) rules_out_roll_call: bool,
    /// It waits only for the roll call of a new ledger.
    pub(crate) awaits_ledger: bool,
    /// Set while a roll call outlasts its fixed time.
    pub(crate) postponed: Option<Postponed>,
    /// What answers the roll call of its *fresh* marker.
    pub(crate) answer: Option<Channel>,
    /// A grant counts only if this check succeeds after it.
    pub(crate) grant_check: Option<Arc<AdmissionCheck>>,
}

impl Voter {
    pub(super) const UNKNOWN: Self = Self {
        verdict: Verdict::Away,
        fault: None,
        cause: QuarantineCause::Unknown,
        max_ttl: Duration::ZERO,
        is_sole_group: false,
        is_in_roll_call: false,
        rules_out_roll_call: false,
        awaits_ledger: false,
        postponed: None,
        answer: None,
        grant_check: None,
    };

    /// Whether it is in a roll call that is unlikely to end soon.
    pub(crate) fn is_overdue(&self) -> bool {
        self.postponed.is_some_and(|it| it.is_overdue)
    }

    /// Whether a grant counts.
    pub(crate) fn is_admitted(&self, now: Moment) -> bool {
        match self.verdict {
            Verdict::Counts | Verdict::Unwatched => true,
            Verdict::QuarantinedUntil(end) => end <= now,
            Verdict::Undecided { .. } | Verdict::Away | Verdict::BadMarker(_) => false,
        }
    }

    /// Returns why a grant would not count, if so.
    pub(crate) fn check(&self, now: Moment) -> Result<(), Fault> {
        let (kind, detail) = match self.verdict {
            Verdict::QuarantinedUntil(end) if end > now => {
                let mut detail = format!("for another {:.1?}", now.until(end));
                if self.is_sole_group && self.cause.may_be_first_use() {
                    detail.push_str(
                        "; if the group has never been used, or all clients have just had `replicas` added \
                         to its URL and it has not just restarted or failed over, run \
                         `quorumlock masters admit`",
                    );
                }
                return Err(Fault::quarantined(Some(self.cause), end, &detail));
            }
            Verdict::Counts | Verdict::Unwatched | Verdict::QuarantinedUntil(_) => return Ok(()),
            Verdict::Undecided { .. } if let Some(postponed) = self.postponed => (
                FaultKind::NotAdmitted,
                self.explain_postponement(postponed, now),
            ),
            Verdict::Undecided { until: None } => return Err(Fault::new(FaultKind::NotAdmitted)),
            Verdict::Undecided { until: Some(end) } if end <= now => {
                return Err(Fault::new(FaultKind::NotAdmitted));
            }
            Verdict::Undecided { until: Some(end) } => {
                (FaultKind::NotAdmitted, self.explain_wait(now.until(end)))
            }
            Verdict::Away => {
                // These faults are more specific than the text below.
                let is_specific = |fault: &&Fault| {
                    matches!(fault.kind(), FaultKind::Unconfirmed | FaultKind::Redirected)
                        || fault.forbids_lineage()
                        || fault.forbids_marker()
                };
                if let Some(fault) = self.fault.as_ref().filter(is_specific) {
                    return Err(fault.clone());
                }

                let cause = self.fault.as_ref().map(|fault| format!(": {fault}"));
                (
                    FaultKind::NotAdmitted,
                    format!(
                        "its restart status is unavailable{}",
                        cause.unwrap_or_default()
                    ),
                )
            }
            Verdict::BadMarker(InvalidMarker::OtherTtl(other)) => {
                let own = self.max_ttl;
                (
                    FaultKind::BadMarker,
                    format!(
                        "the masters record a maximum TTL of {other:?}, but this client uses {own:?}"
                    ),
                )
            }
            Verdict::BadMarker(InvalidMarker::Text) => {
                let detail = "the key quorumlock:member holds an invalid value";
                let fault = Fault::with_detail(FaultKind::BadMarker, detail);
                return Err(fault.because(Reason::MalformedMarker));
            }
        };
        Err(Fault::with_detail(kind, detail))
    }

    fn explain_postponement(&self, postponed: Postponed, now: Moment) -> String {
        let left = now.until(postponed.latest_end);
        let wait = match postponed.awaited {
            Awaited::Holders(1) => {
                format!("up to {left:.1?} more for 1 holder that has not answered")
            }
            Awaited::Holders(count) => {
                format!("up to {left:.1?} more for {count} holders that have not answered")
            }
            Awaited::DetachedLock => {
                format!("another {left:.1?}, since a detached lock may be lost")
            }
        };
        match self.awaits_ledger {
            true => format!("its ledger is new, and waits {wait}"),
            false => format!("it had no restart marker, and waits {wait}"),
        }
    }

    /// Why an undecided master has to wait for the time that is `left`.
    fn explain_wait(&self, left: Duration) -> String {
        if self.awaits_ledger {
            format!("its ledger is new, and waits another {left:.1?} for holders of evicted locks")
        } else if self.is_in_roll_call {
            format!(
                "it had no restart marker, and waits another {left:.1?} for holders of lost locks"
            )
        } else {
            format!("it may have lost locks that stay valid for another {left:.1?}")
        }
    }
}
