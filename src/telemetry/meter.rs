//! Figures for the `metrics` facade: the only file that knows that crate.
//!
//! It is called where events are emitted, and speaks to the global recorder; a recorder that is set
//! for one thread only does not hear it.

use super::event::{Event, Over, Votes, answer_label, attempt_label, by_label, name_of};
use crate::quorum::{AcquireOutcome, ExtendOutcome};
use metrics::{Unit, counter, describe_counter, describe_histogram, histogram, with_recorder};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// What a figure is, as a recorder knows it.
enum Kind {
    Counter,
    Histogram,
}

const ACQUISITIONS: &str = "quorumlock_acquisitions_total";
const ACQUIRE_SECONDS: &str = "quorumlock_acquire_seconds";
const ATTEMPTS: &str = "quorumlock_attempts_total";
const SPLIT_VOTES: &str = "quorumlock_split_votes_total";
const VOTES: &str = "quorumlock_votes_total";
const FAULTS: &str = "quorumlock_faults_total";
const HELD_SECONDS: &str = "quorumlock_held_seconds";
const HELD_TTL_RATIO: &str = "quorumlock_held_ttl_ratio";
const EXTENSIONS: &str = "quorumlock_extensions_total";
const LOSSES: &str = "quorumlock_losses_total";
const LOST_LATE_SECONDS: &str = "quorumlock_lost_late_seconds";
const RELEASES: &str = "quorumlock_releases_total";
const FENCES_MAY_REPEAT: &str = "quorumlock_fences_may_repeat_total";
const EVENTS_DROPPED: &str = "quorumlock_events_dropped_total";

/// Every figure, with what it says; docs/observability.md has the same.
const FIGURES: [(&str, Kind, Unit, &str); 14] = [
    (
        ACQUISITIONS,
        Kind::Counter,
        Unit::Count,
        "Acquisitions that are over, by outcome.",
    ),
    (
        ACQUIRE_SECONDS,
        Kind::Histogram,
        Unit::Seconds,
        "Time from the call to its end, by outcome.",
    ),
    (
        ATTEMPTS,
        Kind::Counter,
        Unit::Count,
        "Attempts that were decided, by outcome.",
    ),
    (
        SPLIT_VOTES,
        Kind::Counter,
        Unit::Count,
        "Attempts without a quorum in which some masters granted and others denied.",
    ),
    (
        VOTES,
        Kind::Counter,
        Unit::Count,
        "Votes that had come when their attempt was decided, by master and kind.",
    ),
    (
        FAULTS,
        Kind::Counter,
        Unit::Count,
        "Failed votes, by master and fault.",
    ),
    (
        HELD_SECONDS,
        Kind::Histogram,
        Unit::Seconds,
        "Time from the hand-over to the end of the hold: let go, or lost.",
    ),
    (
        HELD_TTL_RATIO,
        Kind::Histogram,
        Unit::Count,
        "Time held as a share of the TTL, of locks that were let go; 1 is the whole TTL.",
    ),
    (
        EXTENSIONS,
        Kind::Counter,
        Unit::Count,
        "Extensions that ended, by outcome and by who asked.",
    ),
    (
        LOSSES,
        Kind::Counter,
        Unit::Count,
        "Locks that were lost while held, by reason.",
    ),
    (
        LOST_LATE_SECONDS,
        Kind::Histogram,
        Unit::Seconds,
        "How long after the moment it is aimed at a loss by expiry was told.",
    ),
    (
        RELEASES,
        Kind::Counter,
        Unit::Count,
        "Releases, by what the masters answered.",
    ),
    (
        FENCES_MAY_REPEAT,
        Kind::Counter,
        Unit::Count,
        "Fenced locks whose numbers may have been given before: too many masters lost their counters.",
    ),
    (
        EVENTS_DROPPED,
        Kind::Counter,
        Unit::Count,
        "Events that found no room and are in no other figure.",
    ),
];

/// Hands events on as figures.
#[derive(Default)]
pub(super) struct Meter {
    /// The recorder that was told what the figures mean; another one is told again.
    told: Option<usize>,
    /// What is counted most often, until the end of a batch: by figure, label and its value.
    counts: BTreeMap<(&'static str, &'static str, &'static str), u64>,
    /// Votes likewise, by master.
    votes: BTreeMap<(usize, &'static str), u64>,
}

impl Meter {
    pub(super) fn emit(&mut self, event: &Event, addresses: &[Arc<str>]) {
        match event {
            Event::Attempt { outcome, votes, .. } => {
                self.count(ATTEMPTS, "outcome", attempt_label(*outcome));
                self.count_votes(votes, addresses);
                if is_split(*outcome, votes) {
                    counter!(SPLIT_VOTES).increment(1);
                }
            }
            Event::Over {
                over: Over::Acquired { .. },
                waited,
                ..
            } => {
                self.count(ACQUISITIONS, "outcome", "acquired");
                histogram!(ACQUIRE_SECONDS, "outcome" => "acquired").record(*waited);
            }
            Event::Over { over, waited, .. } => {
                counter!(ACQUISITIONS, "outcome" => over.label()).increment(1);
                histogram!(ACQUIRE_SECONDS, "outcome" => over.label()).record(*waited);
            }
            Event::Extended { outcome, by, .. } => {
                let outcome = match outcome {
                    ExtendOutcome::Extended { .. } => "extended",
                    ExtendOutcome::NotOurs { .. } => "not_ours",
                    ExtendOutcome::Unsure => "unsure",
                };
                counter!(EXTENSIONS, "outcome" => outcome, "by" => by_label(*by)).increment(1);
            }
            Event::Lost {
                loss, late, held, ..
            } => {
                counter!(LOSSES, "reason" => name_of(loss)).increment(1);
                histogram!(HELD_SECONDS).record(*held);
                if let Some(late) = late {
                    histogram!(LOST_LATE_SECONDS).record(*late);
                }
            }
            Event::LetGo { held, ttl, .. } => {
                histogram!(HELD_SECONDS).record(*held);
                histogram!(HELD_TTL_RATIO).record(share(*held, *ttl));
            }
            Event::Released { answer, .. } => {
                self.count(RELEASES, "answer", answer_label(*answer));
            }
            Event::MayRepeat { .. } => counter!(FENCES_MAY_REPEAT).increment(1),
            // The histogram of shares says more; who waits for itself needs the resource's name.
            Event::HeldLong { .. } | Event::BehindOwn { .. } => {}
        }
    }

    /// Hands on what was counted since the last time.
    pub(super) fn flush(&mut self, addresses: &[Arc<str>]) {
        while let Some(((figure, label, value), count)) = self.counts.pop_first() {
            counter!(figure, label => value).increment(count);
        }
        while let Some(((index, vote), count)) = self.votes.pop_first() {
            counter!(VOTES, "master" => name(addresses, index), "vote" => vote).increment(count);
        }
    }

    fn count(&mut self, figure: &'static str, label: &'static str, value: &'static str) {
        *self.counts.entry((figure, label, value)).or_default() += 1;
    }

    fn count_votes(&mut self, votes: &Votes, addresses: &[Arc<str>]) {
        let mut vote = |index, vote| *self.votes.entry((index, vote)).or_default() += 1;
        votes
            .granted
            .iter()
            .for_each(|index| vote(index, "granted"));
        votes.denied.iter().for_each(|index| vote(index, "denied"));
        for (index, fault) in &votes.faults {
            vote(*index, "failed");
            let (master, fault) = (name(addresses, *index), name_of(&fault.kind()));
            counter!(FAULTS, "master" => master, "fault" => fault).increment(1);
        }
    }

    /// Describes every figure to a recorder that has not been told yet.
    pub(super) fn describe(&mut self) {
        let recorder = with_recorder(|recorder| std::ptr::from_ref(recorder).cast::<()>().addr());
        if self.told.replace(recorder) == Some(recorder) {
            return;
        }
        for (name, kind, unit, text) in FIGURES {
            match kind {
                Kind::Counter => describe_counter!(name, unit, text),
                Kind::Histogram => describe_histogram!(name, unit, text),
            }
        }
    }
}

/// Counts events that found no room.
pub(super) fn dropped(events: u64) {
    counter!(EVENTS_DROPPED).increment(events);
}

fn name(addresses: &[Arc<str>], index: usize) -> Arc<str> {
    addresses.get(index).map(Arc::clone).unwrap_or_default()
}

/// No quorum, though some granted and somebody else had the votes of others.
fn is_split(outcome: AcquireOutcome, votes: &Votes) -> bool {
    let granted = matches!(outcome, AcquireOutcome::Granted { .. });
    !granted && !votes.granted.is_empty() && !votes.denied.is_empty()
}

/// A share is what the facade's histograms take: a float, which nothing is decided by.
fn share(held: Duration, ttl: Duration) -> f64 {
    held.as_secs_f64() / ttl.as_secs_f64()
}
