//! What a search says: verdicts, shortest ways to a break, and how often each threat was tried.

use super::engine::Found;
use super::wish::Wish;
use crate::claims::{Claim, Verdict};
use std::fmt;

/// What must hold in every state of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// One that histories are judged by as well.
    Of(Claim),
    /// Who can no longer be sure of a lock never believes in it again.
    LostIsFinal,
    /// On every master the numbers are in the order in which the lock was passed on there.
    LockOrder,
}

impl Promise {
    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Of(claim) => claim.name(),
            Self::LostIsFinal => "lost-is-final",
            Self::LockOrder => "lock-order",
        }
    }

    /// What it says, in a sentence.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::Of(claim) => claim.sentence(),
            Self::LostIsFinal => "who can no longer be sure of a lock never believes in it again",
            Self::LockOrder => {
                "fencing numbers are in the order in which the lock was passed on, on every master"
            }
        }
    }

    /// What has to happen for it to be in danger at all.
    fn threat(self) -> Sometimes {
        match self {
            Self::Of(Claim::OneHolder) => Sometimes::Outlived,
            Self::Of(Claim::OwnKeysOnly) => Sometimes::MetAnother,
            Self::Of(Claim::Kept) => Sometimes::Defended,
            Self::LostIsFinal => Sometimes::ExtendedLate,
            Self::Of(_) | Self::LockOrder => Sometimes::Compared,
        }
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

macro_rules! sometimes {
    ($($(#[$doc:meta])* $name:ident = $sentence:literal,)+) => {
        /// What has to happen at times: a promise that holds for want of trying shows nothing.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Sometimes {
            $(#[doc = concat!("It happened that ", $sentence, ".")] $name,)+
        }

        impl Sometimes {
            /// All of them.
            pub const ALL: [Self; [$($sentence),+].len()] = [$(Self::$name),+];

            /// What happened, in words.
            pub fn sentence(self) -> &'static str {
                match self {
                    $(Self::$name => $sentence,)+
                }
            }
        }
    };
}

sometimes! {
    Denied = "a SET met the key of another client",
    TooSlow = "a quorum granted too late",
    Expired = "a key expired",
    Outlived = "a client got the lock while the holder before had not let go",
    Defended = "a lock was found to be its holder's own while another client wanted it",
    Extended = "an extension succeeded",
    ExtendedLate = "an extension succeeded after the lock was lost",
    Healed = "a master that lacked the key was given it again",
    MetAnother = "a delete or an extension met the key of another client",
    Restarted = "a master restarted empty",
    Returned = "a master that had been kept out voted again",
    Late = "a SET took effect that came late, or once more",
    Raised = "a second round made a fencing number valid",
    Refused = "a master refused to raise a counter",
    Compared = "two fencing numbers were valid, and could be compared",
    Succeeded = "a fencing number was valid before another attempt began",
}

/// What one step brought about.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Happened(u32);

impl Happened {
    pub(super) fn note(&mut self, what: Sometimes) {
        self.0 |= 1 << what as u32;
    }

    pub(super) fn note_if(&mut self, happened: bool, what: Sometimes) {
        self.0 |= u32::from(happened) << what as u32;
    }
}

/// By what happened: how many states were first reached by such a step.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts([u64; Sometimes::ALL.len()]);

impl Counts {
    pub(super) fn note(&mut self, happened: Happened) {
        if happened.0 != 0 {
            for (place, count) in self.0.iter_mut().enumerate() {
                *count += u64::from(happened.0 >> place & 1);
            }
        }
    }

    pub(super) fn of(&self, what: Sometimes) -> u64 {
        self.0[what as usize]
    }
}

/// What became of one promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Which.
    pub promise: Promise,
    /// What became of it; unknown if nothing threatened it, or if the search ended before.
    pub verdict: Verdict,
    /// What threatens it, and how many states were reached by such a step.
    pub threat: (Sometimes, u64),
    /// A shortest way to the break, step by step; empty unless it is broken.
    pub steps: Vec<String>,
}

/// What a search came to.
#[derive(Clone, Debug)]
pub struct Report {
    /// What was searched.
    pub wish: Wish,
    /// How many states there are; those that differ only in names are one.
    pub states: u64,
    /// How many steps the last of them is away from the first.
    pub depth: u32,
    /// Whether every state was looked at; a search ends early once everything expected is broken.
    pub is_complete: bool,
    /// What became of each promise that was looked at.
    pub findings: Vec<Finding>,
    /// How many states were first reached by a step that brought this about.
    pub sometimes: Vec<(Sometimes, u64)>,
}

impl Report {
    pub(super) fn new(wish: Wish, found: Found) -> Self {
        let counts = found.counts;
        let finding = |promise: &Promise| {
            let way = found.broken.iter().find(|(broken, _)| broken == promise);
            let threat = (promise.threat(), counts.of(promise.threat()));
            Finding {
                promise: *promise,
                verdict: match way {
                    Some(_) => Verdict::Broken,
                    None if found.is_complete && threat.1 > 0 => Verdict::Upheld,
                    None => Verdict::Unknown,
                },
                threat,
                steps: way.map_or_else(Vec::new, |(_, steps)| steps.clone()),
            }
        };
        let all = Sometimes::ALL.into_iter();
        Self {
            wish,
            states: found.states,
            depth: found.depth,
            is_complete: found.is_complete,
            findings: wish.promises().iter().map(finding).collect(),
            sometimes: all
                .map(|what| (what, counts.of(what)))
                .filter(|(_, count)| *count > 0)
                .collect(),
        }
    }

    /// Whether every verdict is the one that was expected.
    pub fn is_as_expected(&self) -> bool {
        let expected = self.wish.expected.iter();
        expected
            .copied()
            .all(|(promise, verdict)| self.verdict(promise) == verdict)
    }

    /// What became of a promise; unknown if this search does not look at it.
    pub fn verdict(&self, promise: Promise) -> Verdict {
        let finding = self
            .findings
            .iter()
            .find(|finding| finding.promise == promise);
        finding.map_or(Verdict::Unknown, |finding| finding.verdict)
    }
}
