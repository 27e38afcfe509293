//! What is told, as plain values: no code of the application runs until they are emitted.

use crate::ErrorKind;
use crate::answer::{Answer, MasterAnswer};
use crate::master::{Fault, Keys};
use crate::quorum::{AcquireOutcome, ExtendOutcome, Loss, Members, ReleaseOutcome};
#[cfg(any(feature = "tracing", feature = "metrics"))]
use std::borrow::Cow;
use std::time::Duration;

/// Decides whether an event is worth building.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Debug,
    Warning,
    /// Closes a span, so it is never dropped.
    Span,
}

/// Who asked for an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum By {
    Watchdog,
    Hand,
}

/// The held lock that an event is about.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    pub(super) names: Keys,
    /// Correlates the events of one lock.
    pub(super) lock: u64,
}

/// The votes that had arrived when an attempt was decided.
#[derive(Clone, Debug, Default)]
pub(crate) struct Votes {
    pub(crate) granted: Members,
    pub(crate) denied: Members,
    pub(crate) faults: Vec<(usize, Fault)>,
}

impl Votes {
    pub(crate) fn of(answers: &[Answer]) -> Self {
        let mut votes = Self::default();
        for (index, answer) in answers.iter().enumerate() {
            match answer {
                Answer::Granted => votes.granted.insert(index),
                Answer::Denied => votes.denied.insert(index),
                Answer::Failed(fault) => votes.faults.push((index, fault.clone())),
                Answer::Unanswered => {}
            }
        }
        votes
    }
}

/// How an acquisition ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Over {
    /// With a guard, of this number and validity.
    Acquired { lock: u64, validity: Duration },
    /// With an error.
    Refused(ErrorKind),
    /// Its future was dropped.
    Dropped,
}

#[cfg(any(feature = "tracing", feature = "metrics"))]
impl Over {
    pub(super) fn label(self) -> Cow<'static, str> {
        match self {
            Self::Acquired { .. } => "acquired".into(),
            Self::Refused(kind) => name_of(&kind).into(),
            Self::Dropped => "dropped".into(),
        }
    }
}

/// How an attempt ended, as a label.
#[cfg(any(feature = "tracing", feature = "metrics"))]
pub(super) fn attempt_label(outcome: AcquireOutcome) -> &'static str {
    match outcome {
        AcquireOutcome::Granted { .. } => "granted",
        AcquireOutcome::Refused => "refused",
        AcquireOutcome::TooSlow => "too_slow",
        AcquireOutcome::TimedOut => "timed_out",
        AcquireOutcome::CutShort => "cut_short",
    }
}

/// What a release answered, as a label.
#[cfg(any(feature = "tracing", feature = "metrics"))]
pub(super) fn answer_label(answer: Option<ReleaseOutcome>) -> &'static str {
    match answer {
        Some(ReleaseOutcome::WasOurs) => "was_ours",
        Some(ReleaseOutcome::NoLongerOurs) => "no_longer_ours",
        Some(ReleaseOutcome::Unconfirmed) => "unconfirmed",
        None => "background",
    }
}

/// Who asked for an extension, as a label.
#[cfg(any(feature = "tracing", feature = "metrics"))]
pub(super) fn by_label(by: By) -> &'static str {
    match by {
        By::Watchdog => "watchdog",
        By::Hand => "hand",
    }
}

/// The name of a variant as a label, `NotOurs` as `not_ours`.
///
/// For the rare and the many, kinds of errors and faults: a new one has its label at once.
#[cfg(any(feature = "tracing", feature = "metrics"))]
pub(super) fn name_of(variant: &dyn std::fmt::Debug) -> String {
    let shown = format!("{variant:?}");
    let mut name = String::with_capacity(shown.len() + 4);
    for letter in shown.chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// One thing that happened.
#[derive(Debug)]
pub(super) enum Event {
    /// One attempt of an acquisition was decided.
    Attempt {
        names: Keys,
        number: u32,
        outcome: AcquireOutcome,
        votes: Votes,
        /// What was left of the validity, of one that was granted.
        validity: Option<Duration>,
        /// Since the acquisition began.
        waited: Duration,
        #[cfg(feature = "tracing")]
        within: super::trace::Within,
    },
    /// An acquisition is over.
    Over {
        names: Keys,
        over: Over,
        attempts: u32,
        waited: Duration,
        #[cfg(feature = "tracing")]
        span: super::trace::Open,
    },
    /// An acquisition has waited for a TTL, and this very handle is the holder.
    BehindOwn {
        names: Keys,
        waited: Duration,
        #[cfg(feature = "tracing")]
        within: super::trace::Within,
    },
    /// A lock was handed over whose fencing numbers may have been given before.
    MayRepeat { of: Subject },
    Extended {
        of: Subject,
        outcome: ExtendOutcome,
        by: By,
        validity: Duration,
    },
    Lost {
        of: Subject,
        loss: Loss,
        /// Each master's last answer to a failed extension.
        answers: Vec<MasterAnswer>,
        /// After the moment it was aimed at; none of a loss that was proved.
        late: Option<Duration>,
        held: Duration,
    },
    /// The holder let go of a lock that was not lost.
    LetGo {
        of: Subject,
        held: Duration,
        ttl: Duration,
    },
    Released {
        of: Subject,
        /// None where nobody waits for it.
        answer: Option<ReleaseOutcome>,
    },
    /// One hold in a hundred took a greater share of its TTL than was set.
    HeldLong { p99_percent: u32, warn_percent: u32 },
}

#[cfg(all(test, any(feature = "tracing", feature = "metrics")))]
mod tests {
    use super::*;
    use crate::FaultKind;

    #[test]
    fn variants_are_labels() {
        assert_eq!(name_of(&FaultKind::Timeout), "timeout");
        assert_eq!(name_of(&FaultKind::BehindOwnUndo), "behind_own_undo");
        let loss = Loss::NotOurs {
            missing: 1,
            foreign: 2,
        };
        assert_eq!(name_of(&loss), "not_ours");
        assert_eq!(Over::Refused(ErrorKind::NotALock).label(), "not_a_lock");
        assert_eq!(answer_label(None), "background");
    }
}
