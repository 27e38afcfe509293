//! The safety and liveness properties ("claims") that histories are checked against, in true time.
//!
//! A claim that nothing threatened is [`Verdict::Unknown`], not upheld: a run without contention is
//! no evidence of mutual exclusion.

mod coverage;
mod faults;
mod judge;
mod orphans;
mod progress;
#[cfg(test)]
mod tests;

pub use judge::Judge;

use std::fmt;

/// A property that must hold in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Claim {
    /// No two clients believe at the same time that they hold the lock.
    OneHolder,
    /// An acquired lock has not already expired.
    Alive,
    /// No write is accepted after a newer holder has accessed the resource.
    InOrder,
    /// No job is done twice.
    Once,
    /// A fencing token is unique and exceeds all tokens issued before its attempt began.
    FencesGrow,
    /// No client extends or deletes a key that it does not own.
    OwnKeysOnly,
    /// Keys of ended attempts and holds are deleted promptly, and no key lives forever.
    NothingLeft,
    /// The watchdog keeps a lock unless a fault prevents it. Blocked application threads or a
    /// faulty minority of masters must not cause a loss.
    Kept,
    /// A new deployment with all masters up is usable immediately.
    AtOnce,
    /// Every client eventually acquires the lock and finishes. While no fault is active, some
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
            Self::Alive => "an acquired lock has not already expired",
            Self::InOrder => "no write is accepted after a newer holder has accessed the resource",
            Self::Once => "no job is done twice",
            Self::FencesGrow => "fencing tokens are unique and increasing",
            Self::OwnKeysOnly => "no client extends or deletes a key that it does not own",
            Self::NothingLeft => "keys of ended attempts and holds are deleted promptly",
            Self::Kept => "the watchdog keeps a lock unless a fault prevents it",
            Self::AtOnce => "a new deployment with all masters up is usable immediately",
            Self::Progress => "every client eventually acquires the lock and finishes",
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
    /// Nothing in the history tested it.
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
    tested: u16,
    broken: [Option<Break>; Claim::ALL.len()],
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

    /// Whether anything in the history threatened `claim`.
    pub fn is_tested(&self, claim: Claim) -> bool {
        self.tested & (1 << claim as usize) != 0
    }

    /// The violated claims, in declaration order.
    pub fn all_broken(&self) -> impl Iterator<Item = Claim> {
        let broken = self.broken;
        Claim::ALL
            .into_iter()
            .filter(move |claim| broken[*claim as usize].is_some())
    }

    /// Downgrades every upheld claim to unknown.
    fn discard_upheld(&mut self) {
        let broken = |claim: &Claim| self.broken(*claim).is_some();
        let broken = Claim::ALL.into_iter().filter(broken);
        self.tested = broken.fold(0, |tested, claim| tested | 1 << claim as usize);
    }

    fn test(&mut self, claim: Claim) {
        self.tested |= 1 << claim as usize;
    }

    fn break_at(&mut self, claim: Claim, at: usize, with: Option<usize>) {
        self.test(claim);
        self.broken[claim as usize].get_or_insert(Break { at, with });
    }
}
