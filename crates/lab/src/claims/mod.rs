//! The safety and liveness properties ("claims") that histories are checked against, in true time.
//!
//! A claim that nothing threatened is [`Verdict::Unknown`], not upheld: a run without contention is
//! no evidence of mutual exclusion. So is a claim that a longer run could still break.

mod coverage;
mod faults;
mod judge;
mod limits;
mod orphans;
mod periods;
mod progress;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upheld_tests;

pub(crate) use judge::Judge;
pub(crate) use limits::{Reason, played_out};

use crate::plan::LockModel;
use std::fmt;

/// A property that must hold in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Claim {
    /// No two clients believe at the same time that they hold the lock.
    OneHolder,
    /// No client is handed a lock whose validity has ended.
    Alive,
    /// No write is accepted after a newer holder has accessed the resource.
    InOrder,
    /// No job is done twice.
    Once,
    /// A fencing token is unique and exceeds all tokens issued before its attempt began.
    FencesGrow,
    /// No client extends or deletes a key that it does not own.
    OwnKeysOnly,
    /// Keys without a holder are deleted as soon as faults allow. If a crash or a broken connection
    /// loses the delete, they expire within a TTL.
    NothingLeft,
    /// The watchdog keeps a lock unless a fault prevents it. Blocked application threads or a
    /// faulty minority of masters must not cause a loss.
    Kept,
    /// Without faults, new masters grant a lock within half the maximum TTL of the first attempt.
    AtOnce,
    /// Every client that does not crash acquires the lock and finishes. While no fault is active, some
    /// client makes progress within the time needed for key expiry and restart quarantine.
    Progress,
}

impl Claim {
    /// Every claim.
    pub const ALL: [Self; 10] = [
        Self::OneHolder,
        Self::Alive,
        Self::InOrder,
        Self::Once,
        Self::FencesGrow,
        Self::OwnKeysOnly,
        Self::NothingLeft,
        Self::Kept,
        Self::AtOnce,
        Self::Progress,
    ];

    /// The safety claims: those whose violation no later event can repair.
    pub const SAFETY: &[Self] = &[
        Self::Once,
        Self::OneHolder,
        Self::InOrder,
        Self::Alive,
        Self::FencesGrow,
        Self::OwnKeysOnly,
    ];

    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::OneHolder => "one-holder",
            Self::Alive => "alive",
            Self::InOrder => "in-order",
            Self::Once => "once",
            Self::FencesGrow => "fences-grow",
            Self::OwnKeysOnly => "own-keys-only",
            Self::NothingLeft => "nothing-left",
            Self::Kept => "kept",
            Self::AtOnce => "at-once",
            Self::Progress => "progress",
        }
    }

    /// A one-sentence description.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::OneHolder => "at most one client at a time believes that it holds the lock",
            Self::Alive => "no client is handed a lock whose validity has ended",
            Self::InOrder => "no write is accepted after a newer holder has accessed the resource",
            Self::Once => "no job is done twice",
            Self::FencesGrow => {
                "each fencing token is unique, and exceeds those issued before its attempt began"
            }
            Self::OwnKeysOnly => "no client extends or deletes a key that it does not own",
            Self::NothingLeft => {
                "keys without a holder are deleted as soon as faults allow, or expire within a TTL if a crash or disconnect loses the delete; a late SET counts unless it is allowed"
            }
            Self::Kept => {
                "a watchdog keeps its lock unless it is paused, or no quorum with its key answers promptly"
            }
            Self::AtOnce => {
                "new masters grant a lock within half the maximum TTL of the first attempt"
            }
            Self::Progress => {
                "every client that does not crash gets the lock and finishes, with no long stall outside faults"
            }
        }
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The result of checking a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// It was tested and held.
    Upheld,
    /// Nothing in the history tested it, or the history does not show the outcome.
    Unknown,
    /// It was violated.
    Broken,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Upheld => "upheld",
            Self::Unknown => "unknown",
            Self::Broken => "broken",
        })
    }
}

/// The verdicts for one history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// A bit for each claim that something threatened.
    tested: u16,
    broken: [Option<Break>; Claim::ALL.len()],
    /// Why each claim cannot be upheld, even if it was tested.
    withdrawn: [Option<Reason>; Claim::ALL.len()],
    /// The kind of lock that the claims are about.
    pub(crate) model: LockModel,
}

/// A violation, as indices into the history's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Break {
    /// The violating event.
    pub at: usize,
    /// The earlier event that it conflicts with, if any.
    pub with: Option<usize>,
}

impl Findings {
    /// The verdict for `claim`.
    pub fn verdict(&self, claim: Claim) -> Verdict {
        if self.broken(claim).is_some() {
            Verdict::Broken
        } else if self.is_tested(claim) {
            Verdict::Upheld
        } else {
            Verdict::Unknown
        }
    }

    /// The first violation of `claim`.
    pub fn broken(&self, claim: Claim) -> Option<Break> {
        self.broken[claim as usize]
    }

    /// Whether anything in the history threatened `claim`, and the history shows the outcome.
    pub fn is_tested(&self, claim: Claim) -> bool {
        self.tested & (1 << claim as usize) != 0 && self.why_unknown(claim).is_none()
    }

    /// Why `claim` is unknown, unless that is only because nothing threatened it.
    pub fn why_unknown(&self, claim: Claim) -> Option<&'static str> {
        let reason = self.withdrawn[claim as usize].filter(|_| self.broken(claim).is_none());
        reason.map(Reason::text)
    }

    /// Whether the run has a bearing on `claim`: it broke or threatened it, or ended too early to tell.
    ///
    /// A run whose clients all finish has none on a claim that nothing threatened, even if a
    /// permanent outage keeps some requests on their way until the time limit.
    pub fn bears_on(&self, claim: Claim) -> bool {
        let is_threatened = self.tested & (1 << claim as usize) != 0;
        let has_only_requests_left =
            self.undecided().is_none() && self.withdrawn[claim as usize] == Some(Reason::TimeLimit);
        let is_undecided = self.why_unknown(claim).is_some() && !has_only_requests_left;

        is_threatened || is_undecided || self.broken(claim).is_some()
    }

    /// Whether a limit stopped the run before all clients were done.
    pub(crate) fn is_cut_short(&self) -> bool {
        matches!(
            self.undecided(),
            Some(Reason::TimeLimit | Reason::EventLimit)
        )
    }

    /// Why this run upholds no claim at all, if so.
    pub(crate) fn undecided(&self) -> Option<Reason> {
        self.withdrawn[Claim::OneHolder as usize]
    }

    /// Like [`Claim::sentence`], but worded for the kind of lock in this run.
    pub fn sentence(&self, claim: Claim) -> &'static str {
        match claim {
            Claim::OneHolder if self.model.permits.is_some() => {
                "there are never more holders than permits"
            }
            Claim::OneHolder if self.model.readers != 0 => "a writer is the only holder",
            Claim::Progress if self.model.period.is_some_and(|period| !period.at_most_once) => {
                "every client that does not crash finishes, with no long stall outside faults, and skips no job that has not run"
            }
            _ => claim.sentence(),
        }
    }

    /// The violated claims, in declaration order.
    pub(crate) fn all_broken(&self) -> impl Iterator<Item = Claim> {
        let broken = self.broken;
        Claim::ALL
            .into_iter()
            .filter(move |claim| broken[*claim as usize].is_some())
    }

    /// Keeps these claims from being upheld. The first reason stays.
    fn withdraw(&mut self, claims: &[Claim], reason: Reason) {
        for claim in claims {
            self.withdrawn[*claim as usize].get_or_insert(reason);
        }
    }

    /// Replaces a violation that a stall of the host can explain with [`Verdict::Unknown`].
    #[cfg(feature = "real")]
    pub(crate) fn withdraw_stalled(&mut self, claim: Claim) {
        self.ignore(&[claim]);
        self.withdraw(&[claim], Reason::HostStall);
    }

    /// Whether `claim` is unknown because the host stalled.
    #[cfg(feature = "real")]
    pub(crate) fn is_stalled(&self, claim: Claim) -> bool {
        self.withdrawn[claim as usize] == Some(Reason::HostStall)
    }

    /// Drops the verdicts of claims that do not apply.
    fn ignore(&mut self, claims: &[Claim]) {
        for claim in claims {
            self.tested &= !(1 << *claim as usize);
            self.broken[*claim as usize] = None;
        }
    }

    fn mark_tested(&mut self, claim: Claim) {
        self.tested |= 1 << claim as usize;
    }

    /// Records a violation at the event with index `at`, unless the claim has an earlier one.
    fn mark_broken(&mut self, claim: Claim, at: usize, with: Option<usize>) {
        self.mark_tested(claim);
        self.broken[claim as usize].get_or_insert(Break { at, with });
    }
}
