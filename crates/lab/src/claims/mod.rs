//! What must hold, judged by true time; and whether a history put it to the test at all.
//!
//! A claim that nothing threatened is [`Verdict::Unknown`], not upheld: two clients that never met
//! say nothing about exclusion.

mod judge;
mod left;
mod progress;
#[cfg(test)]
mod tests;
mod threats;
mod troubles;

pub use judge::Judge;

use std::fmt;

/// What must hold in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Claim {
    /// No two clients believe at the same time that they hold the lock.
    OneHolder,
    /// No lock is handed over that has already run out.
    Alive,
    /// Nobody writes after a newer holder has been at the resource.
    InOrder,
    /// No job is done twice.
    Once,
    /// Fencing numbers are unique, and greater than all that were given before the attempt began.
    FencesGrow,
    /// Nobody extends or deletes the key of somebody else.
    OwnKeysOnly,
    /// The keys of an attempt or a hold that is over are gone soon, and none lives for ever.
    NothingLeft,
    /// A lock under the watchdog is not lost without a reason.
    ///
    /// A blocked application is none, and neither is a minority of masters in trouble.
    Kept,
    /// A new deployment whose masters are all there is used at once.
    AtOnce,
    /// Everybody gets the lock in the end, and finishes.
    ///
    /// While nothing is wrong, somebody gets on within the time that a dead holder's key and a
    /// restarted master's lack of a vote may cost.
    Progress,
}

impl Claim {
    /// All of them.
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

    /// What it says, in a sentence.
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

/// What became of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// It was put to the test, and held.
    Upheld,
    /// It was never put to the test.
    Unknown,
    /// It did not hold.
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

/// What one history says of every claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    tested: u16,
    broken: [Option<Break>; Claim::ALL.len()],
}

/// Where a claim broke: places in the history's list of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Break {
    /// The event that broke it.
    pub at: usize,
    /// What it collided with, if that is an event.
    pub with: Option<usize>,
}

impl Findings {
    /// What became of a claim in this history.
    pub fn verdict(&self, claim: Claim) -> Verdict {
        if self.broken(claim).is_some() {
            Verdict::Broken
        } else if self.is_tested(claim) {
            Verdict::Upheld
        } else {
            Verdict::Unknown
        }
    }

    /// Where it broke first.
    pub fn broken(&self, claim: Claim) -> Option<Break> {
        self.broken[claim as usize]
    }

    /// Whether anything threatened it.
    pub fn is_tested(&self, claim: Claim) -> bool {
        self.tested & (1 << claim as usize) != 0
    }

    /// The claims that broke, in their order.
    pub fn all_broken(&self) -> impl Iterator<Item = Claim> {
        let broken = self.broken;
        Claim::ALL
            .into_iter()
            .filter(move |claim| broken[*claim as usize].is_some())
    }

    /// Nothing that held counts as tested.
    fn doubt(&mut self) {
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
