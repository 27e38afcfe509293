//! Telemetry events as plain data. No application code runs until they are emitted.

use super::category::Purpose;
use crate::answer::{Answer, MasterAnswer};
use crate::error::names::Resources;
use crate::error::{Error, ErrorKind};
use crate::master::{Fault, Holder};
use crate::quorum::{AcquireOutcome, ExtendOutcome, Loss, Members, ReleaseOutcome};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// Decides whether an event is worth building.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Debug,
    Info,
    Warning,
    /// Closes a span, so it is never dropped.
    Span,
}

/// The initiator of an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum By {
    Watchdog,
    /// The application, by calling `extend`.
    Hand,
}

/// The held lock that an event is about.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    pub(super) names: Resources,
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
pub(super) enum Completion {
    /// Succeeded; `lock` is the id that correlates later events.
    Acquired { lock: u64, validity: Duration },
    /// Failed with an error. A wait can time out because the lock is busy, or in an outage.
    Refused { kind: ErrorKind, is_busy: bool },
    /// Its future was dropped.
    Dropped,
}

impl Completion {
    pub(super) fn label(self) -> Cow<'static, str> {
        match self {
            Self::Acquired { .. } => "acquired".into(),
            Self::Refused { kind, .. } => name_of(&kind).into(),
            Self::Dropped => "dropped".into(),
        }
    }

    /// As [`label`](Self::label), with few enough values to be multiplied by the categories.
    pub(super) fn coarse_label(self) -> &'static str {
        match self {
            Self::Acquired { .. } => "acquired",
            Self::Refused { is_busy: true, .. } => "busy",
            Self::Refused { .. } => "failed",
            Self::Dropped => "dropped",
        }
    }
}

/// How a periodic job ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum JobOutcome {
    Succeeded,
    /// Its lock ended before the job was declared complete.
    Failed,
    /// Its period was done already.
    Skipped,
}

pub(super) fn attempt_label(outcome: AcquireOutcome) -> &'static str {
    match outcome {
        AcquireOutcome::Granted { .. } => "granted",
        AcquireOutcome::Refused => "refused",
        AcquireOutcome::TooSlow => "too_slow",
        AcquireOutcome::TimedOut => "timed_out",
        AcquireOutcome::CutShort => "cut_short",
    }
}

pub(super) fn extension_label(outcome: ExtendOutcome) -> &'static str {
    match outcome {
        ExtendOutcome::Extended { .. } => "extended",
        ExtendOutcome::NotOurs { .. } => "not_ours",
        ExtendOutcome::Unsure => "unsure",
    }
}

pub(super) fn answer_label(answer: Option<ReleaseOutcome>) -> &'static str {
    match answer {
        Some(ReleaseOutcome::WasOurs) => "was_ours",
        Some(ReleaseOutcome::NoLongerOurs) => "no_longer_ours",
        Some(ReleaseOutcome::Unconfirmed) => "unconfirmed",
        None => "background",
    }
}

pub(super) fn by_label(by: By) -> &'static str {
    match by {
        By::Watchdog => "watchdog",
        By::Hand => "hand",
    }
}

/// Converts a variant's name to a label: `NotOurs` becomes `not_ours`.
///
/// Allocates, so it is used only for rare events. New variants get a label automatically.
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

#[derive(Debug)]
pub(super) enum Event {
    /// One attempt of an acquisition was decided.
    Attempt {
        names: Resources,
        number: u32,
        outcome: AcquireOutcome,
        votes: Votes,
        /// Remaining validity, if granted.
        validity: Option<Duration>,
        /// Since the acquisition began.
        waited: Duration,
        #[cfg(feature = "tracing")]
        parent: super::trace::ParentSpan,
    },
    /// An acquisition finished.
    Completion {
        names: Resources,
        category: Arc<str>,
        purpose: Purpose,
        completion: Completion,
        attempts: u32,
        waited: Duration,
        #[cfg(feature = "tracing")]
        span: super::trace::OpenSpan,
    },
    /// Possible self-deadlock: an acquisition has waited one TTL for a lock of the same handle.
    SelfWait {
        names: Resources,
        waited: Duration,
        #[cfg(feature = "tracing")]
        parent: super::trace::ParentSpan,
    },
    /// An acquisition is still waiting, for the reason in its latest refusal if it has one.
    LongWait {
        names: Resources,
        waited: Duration,
        refusal: Option<Error>,
        holder: Option<Box<Holder>>,
        #[cfg(feature = "tracing")]
        parent: super::trace::ParentSpan,
    },
    /// A master has started failing.
    Failing { master: usize, fault: Fault },
    /// A master that could not be reached answers again. It may still be unable to vote.
    Answering { master: usize },
    /// A master that rejected locks has voted.
    Recovered { master: usize },
    /// A connect has failed, a reply was overdue or a lock was rejected, whether or not a caller noticed.
    MasterFault { master: usize, kind: &'static str },
    /// A master's replies keep being overdue while the others are prompt.
    Erratic { master: usize },
    /// Its replies are prompt again.
    NoLongerErratic { master: usize },
    /// Locks were put back after a flush or a restart. A notice says so too.
    PutBack { locks: usize },
    /// No quorum has acknowledged a release.
    UnconfirmedRelease {
        subject: Subject,
        answers: Vec<MasterAnswer>,
    },
    /// The lock's fencing tokens may be duplicates.
    MayRepeat { subject: Subject },
    Extended {
        subject: Subject,
        outcome: ExtendOutcome,
        by: By,
        validity: Duration,
    },
    Lost {
        subject: Subject,
        loss: Loss,
        /// Each master's last answer to a failed extension.
        answers: Vec<MasterAnswer>,
        /// Delay of the expiry notification; `None` for other losses.
        late: Option<Duration>,
        held: Duration,
    },
    /// The lock has been held for a whole TTL.
    #[cfg(feature = "tracing")]
    PastTtl { subject: Subject, held: Duration },
    /// A periodic job has ended, or was not due.
    Job {
        category: Arc<str>,
        outcome: JobOutcome,
    },
    /// The holder ended the hold without a loss.
    HoldEnded {
        subject: Subject,
        held: Duration,
        ttl: Duration,
    },
    Released {
        subject: Subject,
        /// `None` for a background release.
        answer: Option<ReleaseOutcome>,
    },
    /// A warning about the deployment.
    Notice(String),
    /// The warning about the list of categories.
    #[cfg(feature = "metrics")]
    MistypedCategories(String),
    /// The p99 hold time exceeds the configured percentage of the TTL.
    HeldLong { p99_percent: u32, warn_percent: u32 },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultKind;

    #[test]
    fn variants_are_labels() {
        assert_eq!(name_of(&FaultKind::Timeout), "timeout");
        assert_eq!(name_of(&FaultKind::OutOfMemory), "out_of_memory");
        let loss = Loss::NotOurs {
            missing: 1,
            foreign: 2,
        };
        assert_eq!(name_of(&loss), "not_ours");
        assert_eq!(
            Completion::Refused {
                kind: ErrorKind::NotALock,
                is_busy: false
            }
            .label(),
            "not_a_lock"
        );
        assert_eq!(answer_label(None), "background");
    }
}
