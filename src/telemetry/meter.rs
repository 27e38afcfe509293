//! Exports events through the `metrics` facade.
//!
//! Runs on the event thread, so only the global recorder sees them, not a thread-local one.
//! Versions 0.24 and 0.25 of the facade each have their own, and both get every metric.

use super::event::{Completion, Event, Votes, answer_label, attempt_label, by_label, name_of};
use crate::quorum::{AcquireOutcome, ExtendOutcome};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Evaluates `$body` for each version of the facade, which it names `facade`.
macro_rules! each_version {
    ($body:expr) => {
        [
            {
                use metrics as facade;
                $body
            },
            {
                use metrics_0_25 as facade;
                $body
            },
        ]
    };
}

enum Unit {
    Count,
    Seconds,
}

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
const MASTER_FAULTS: &str = "quorumlock_master_faults_total";
const HELD_SECONDS: &str = "quorumlock_held_seconds";
const HELD_TTL_RATIO: &str = "quorumlock_held_ttl_ratio";
const EXTENSIONS: &str = "quorumlock_extensions_total";
const LOSSES: &str = "quorumlock_losses_total";
const LOST_LATE_SECONDS: &str = "quorumlock_lost_late_seconds";
const RELEASES: &str = "quorumlock_releases_total";
const FENCES_MAY_REPEAT: &str = "quorumlock_fences_may_repeat_total";
const EVENTS_DROPPED: &str = "quorumlock_events_dropped_total";

/// Every metric and its description. Keep in sync with docs/observability.md.
const METRICS: [(&str, Kind, Unit, &str); 15] = [
    (
        ACQUISITIONS,
        Kind::Counter,
        Unit::Count,
        "Completed acquisitions, by outcome.",
    ),
    (
        ACQUIRE_SECONDS,
        Kind::Histogram,
        Unit::Seconds,
        "Acquisition latency including the wait, by outcome.",
    ),
    (
        ATTEMPTS,
        Kind::Counter,
        Unit::Count,
        "Completed attempts, by outcome.",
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
        "Votes received before their attempt was decided, by master and kind.",
    ),
    (
        FAULTS,
        Kind::Counter,
        Unit::Count,
        "Failed votes, by master and fault.",
    ),
    (
        MASTER_FAULTS,
        Kind::Counter,
        Unit::Count,
        "Failed connects and overdue replies, by master and kind.",
    ),
    (
        HELD_SECONDS,
        Kind::Histogram,
        Unit::Seconds,
        "Time from acquisition to release or loss.",
    ),
    (
        HELD_TTL_RATIO,
        Kind::Histogram,
        Unit::Count,
        "Hold time divided by TTL, for released locks.",
    ),
    (
        EXTENSIONS,
        Kind::Counter,
        Unit::Count,
        "Completed extensions, by outcome and initiator.",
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
        "Delay of expiry notifications past their scheduled time.",
    ),
    (RELEASES, Kind::Counter, Unit::Count, "Releases, by result."),
    (
        FENCES_MAY_REPEAT,
        Kind::Counter,
        Unit::Count,
        "Locks whose fencing tokens may repeat because too many masters lost their counters.",
    ),
    (
        EVENTS_DROPPED,
        Kind::Counter,
        Unit::Count,
        "Events dropped because the queue was full; no other metric counts them.",
    ),
];

/// Converts events to metrics.
#[derive(Default)]
pub(super) struct Meter {
    /// Addresses of the recorders that have received the descriptions.
    described: Option<[usize; 2]>,
    /// Hot counters, aggregated per batch by metric, label and value.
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
                    each_version!(facade::counter!(SPLIT_VOTES).increment(1));
                }
            }
            Event::Completion {
                completion: Completion::Acquired { .. },
                waited,
                ..
            } => {
                self.count(ACQUISITIONS, "outcome", "acquired");
                each_version!(
                    facade::histogram!(ACQUIRE_SECONDS, "outcome" => "acquired").record(*waited)
                );
            }
            Event::Completion {
                completion, waited, ..
            } => {
                each_version!(
                    facade::counter!(ACQUISITIONS, "outcome" => completion.label()).increment(1)
                );
                each_version!(
                    facade::histogram!(ACQUIRE_SECONDS, "outcome" => completion.label())
                        .record(*waited)
                );
            }
            Event::Extended { outcome, by, .. } => {
                let outcome = match outcome {
                    ExtendOutcome::Extended { .. } => "extended",
                    ExtendOutcome::NotOurs { .. } => "not_ours",
                    ExtendOutcome::Unsure => "unsure",
                };
                each_version!(
                    facade::counter!(EXTENSIONS, "outcome" => outcome, "by" => by_label(*by))
                        .increment(1)
                );
            }
            Event::Lost {
                loss, late, held, ..
            } => {
                each_version!(facade::counter!(LOSSES, "reason" => name_of(loss)).increment(1));
                each_version!(facade::histogram!(HELD_SECONDS).record(*held));
                if let Some(late) = late {
                    each_version!(facade::histogram!(LOST_LATE_SECONDS).record(*late));
                }
            }
            Event::HoldEnded { held, ttl, .. } => {
                each_version!(facade::histogram!(HELD_SECONDS).record(*held));
                each_version!(facade::histogram!(HELD_TTL_RATIO).record(ratio(*held, *ttl)));
            }
            Event::Released { answer, .. } => {
                self.count(RELEASES, "answer", answer_label(*answer));
            }
            Event::MayRepeat { .. } => {
                each_version!(facade::counter!(FENCES_MAY_REPEAT).increment(1));
            }
            Event::MasterFault { master, kind } => count_fault(&name(addresses, *master), kind),
            // Other metrics cover these, or they are useless without the resource name.
            Event::HeldLong { .. }
            | Event::SelfWait { .. }
            | Event::LongWait { .. }
            | Event::Health { .. }
            | Event::Erratic { .. }
            | Event::NoLongerErratic { .. }
            | Event::Notice(_)
            | Event::UnconfirmedRelease { .. } => {}
        }
    }

    /// Records the aggregated counters.
    pub(super) fn flush(&mut self, addresses: &[Arc<str>]) {
        while let Some(((metric, label, value), count)) = self.counts.pop_first() {
            each_version!(facade::counter!(metric, label => value).increment(count));
        }
        while let Some(((index, vote), count)) = self.votes.pop_first() {
            each_version!(
                facade::counter!(VOTES, "master" => name(addresses, index), "vote" => vote)
                    .increment(count)
            );
        }
    }

    fn count(&mut self, metric: &'static str, label: &'static str, value: &'static str) {
        *self.counts.entry((metric, label, value)).or_default() += 1;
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
            each_version!(
                facade::counter!(FAULTS, "master" => Arc::clone(&master), "fault" => fault.clone())
                    .increment(1)
            );
        }
    }

    /// Registers the descriptions, once per recorder.
    pub(super) fn describe(&mut self) {
        let recorders = each_version!(facade::with_recorder(|recorder| std::ptr::from_ref(
            recorder
        )
        .cast::<()>()
        .addr()));
        if self.described.replace(recorders) == Some(recorders) {
            return;
        }
        for (name, kind, unit, text) in METRICS {
            each_version!({
                let unit = match unit {
                    Unit::Count => facade::Unit::Count,
                    Unit::Seconds => facade::Unit::Seconds,
                };
                match kind {
                    Kind::Counter => facade::describe_counter!(name, unit, text),
                    Kind::Histogram => facade::describe_histogram!(name, unit, text),
                }
            });
        }
    }
}

/// Counts events dropped by the full queue.
pub(super) fn dropped(events: u64) {
    each_version!(facade::counter!(EVENTS_DROPPED).increment(events));
}

fn count_fault(master: &Arc<str>, kind: &'static str) {
    each_version!(
        facade::counter!(MASTER_FAULTS, "master" => Arc::clone(master), "kind" => kind)
            .increment(1)
    );
}

fn name(addresses: &[Arc<str>], index: usize) -> Arc<str> {
    addresses.get(index).map(Arc::clone).unwrap_or_default()
}

/// Whether a failed attempt had both grants and denials.
fn is_split(outcome: AcquireOutcome, votes: &Votes) -> bool {
    let granted = matches!(outcome, AcquireOutcome::Granted { .. });
    !granted && !votes.granted.is_empty() && !votes.denied.is_empty()
}

fn ratio(held: Duration, ttl: Duration) -> f64 {
    held.as_secs_f64() / ttl.as_secs_f64()
}
