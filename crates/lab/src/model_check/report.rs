//! The result of a model check: verdicts, counterexamples and coverage counts.

use super::engine::Found;
use super::spec::CheckSpec;
use crate::claims::{Claim, Verdict};
use std::fmt;

/// A safety property that must hold in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// A claim that is also checked on simulated histories.
    Of(Claim),
    /// A lost lock is never considered held again.
    LostIsFinal,
    /// On every master, fencing tokens follow the order in which the lock was granted.
    LockOrder,
}

impl Property {
    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Of(claim) => claim.name(),
            Self::LostIsFinal => "lost-is-final",
            Self::LockOrder => "lock-order",
        }
    }

    /// A one-line statement of the property.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::Of(claim) => claim.sentence(),
            Self::LostIsFinal => "a lost lock is never considered held again",
            Self::LockOrder => {
                "on every master, fencing tokens follow the order in which the lock was granted"
            }
        }
    }

    /// The event without which the property would hold vacuously.
    fn threat(self) -> CoverageEvent {
        match self {
            Self::Of(Claim::OneHolder) => CoverageEvent::Outlived,
            Self::Of(Claim::OwnKeysOnly) => CoverageEvent::MetAnother,
            Self::Of(Claim::Kept) => CoverageEvent::Defended,
            Self::LostIsFinal => CoverageEvent::ExtendedLate,
            Self::Of(_) | Self::LockOrder => CoverageEvent::Compared,
        }
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

macro_rules! coverage_events {
    ($($(#[$doc:meta])* $name:ident = $sentence:literal,)+) => {
        /// A coverage event. Counting them shows that a property did not hold vacuously.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum CoverageEvent {
            $(#[doc = concat!("Counted when ", $sentence, ".")] $name,)+
        }

        impl CoverageEvent {
            /// All coverage events.
            pub(crate) const ALL: [Self; [$($sentence),+].len()] = [$(Self::$name),+];

            /// A one-line description.
            pub fn sentence(self) -> &'static str {
                match self {
                    $(Self::$name => $sentence,)+
                }
            }
        }
    };
}

coverage_events! {
    Denied = "a SET found another client's key",
    TooSlow = "a quorum granted too late",
    Expired = "a key expired",
    Outlived = "a client acquired before the previous holder had released",
    Defended = "ownership was confirmed under contention",
    Extended = "an extension succeeded",
    ExtendedLate = "an extension succeeded after the lock was lost",
    Healed = "a missing key was recreated",
    MetAnother = "a delete or an extension found another client's key",
    Restarted = "a master restarted and lost its data",
    Returned = "a master left quarantine",
    Late = "a late or duplicate SET took effect",
    Raised = "a second round made a fencing token valid",
    Refused = "a master refused to raise a counter",
    Compared = "two valid fencing tokens were compared",
    Succeeded = "a fencing token was valid before another attempt began",
}

/// The coverage events of one transition, as a bit set.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage(u32);

impl Coverage {
    pub(super) fn note(&mut self, what: CoverageEvent) {
        self.0 |= 1 << what as u32;
    }

    pub(super) fn note_if(&mut self, happened: bool, what: CoverageEvent) {
        self.0 |= u32::from(happened) << what as u32;
    }
}

/// The number of transitions that triggered each coverage event.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts([u64; CoverageEvent::ALL.len()]);

impl Counts {
    pub(super) fn note(&mut self, happened: Coverage) {
        if happened.0 != 0 {
            for (index, count) in self.0.iter_mut().enumerate() {
                *count += u64::from(happened.0 >> index & 1);
            }
        }
    }

    pub(super) fn of(&self, what: CoverageEvent) -> u64 {
        self.0[what as usize]
    }
}

/// The result for one property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The property.
    pub promise: Property,
    /// The verdict; unknown if the property was never threatened or the search stopped early.
    pub verdict: Verdict,
    /// The event that threatens the property, and how many transitions triggered it.
    pub threat: (CoverageEvent, u64),
    /// A shortest counterexample; empty unless the property was violated.
    pub steps: Vec<String>,
}

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Report {
    /// The check that was run.
    pub(crate) wish: CheckSpec,
    /// The number of states, counting symmetric ones once.
    pub states: u64,
    /// The largest distance, in steps, from the initial state.
    pub depth: u32,
    /// Whether every state was explored. A search stops once all expected violations are found.
    pub is_complete: bool,
    /// The result for each checked property.
    pub findings: Vec<Finding>,
    /// The number of transitions that triggered each coverage event.
    #[cfg(test)]
    pub(crate) sometimes: Vec<(CoverageEvent, u64)>,
}

impl Report {
    pub(super) fn new(wish: CheckSpec, found: Found) -> Self {
        let counts = found.counts;
        let finding = |promise: &Property| {
            let path = found.broken.iter().find(|(broken, _)| broken == promise);
            let threat = (promise.threat(), counts.of(promise.threat()));
            Finding {
                promise: *promise,
                verdict: match path {
                    Some(_) => Verdict::Broken,
                    None if found.is_complete && threat.1 > 0 => Verdict::Upheld,
                    None => Verdict::Unknown,
                },
                threat,
                steps: path.map_or_else(Vec::new, |(_, steps)| steps.clone()),
            }
        };
        Self {
            wish,
            states: found.states,
            depth: found.depth,
            is_complete: found.is_complete,
            findings: wish.properties().iter().map(finding).collect(),
            #[cfg(test)]
            sometimes: CoverageEvent::ALL
                .into_iter()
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

    /// The verdict for a property; unknown if this search does not check it.
    pub(crate) fn verdict(&self, promise: Property) -> Verdict {
        let finding = self
            .findings
            .iter()
            .find(|finding| finding.promise == promise);
        finding.map_or(Verdict::Unknown, |finding| finding.verdict)
    }
}
