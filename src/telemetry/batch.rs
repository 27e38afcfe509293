//! Turns events into the samples of [metrics](super::metric), and keeps those until they are exported.
//!
//! Invariant: a batch is bounded. Counters are summed, and their labels have few values. Beyond
//! [`CAPACITY`], a histogram's samples are dropped and counted.

use super::activity::Labels;
use super::event::{Event, Votes, answer_label, attempt_label, by_label, extension_label, name_of};
use super::metric::{self, Metric};
use crate::quorum::AcquireOutcome;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One megabyte, and the samples of over 40,000 locks.
const CAPACITY: usize = 1 << 17;

type Label = Cow<'static, str>;

/// The samples of one metric that have the same labels.
#[derive(Debug)]
#[non_exhaustive]
pub struct Series {
    /// What was measured.
    pub metric: &'static Metric,
    /// The values of the metric's labels, in their order.
    pub labels: Vec<String>,
    /// By how much a counter has grown.
    pub count: u64,
    /// What a histogram has observed.
    pub observations: Vec<f64>,
}

/// Identifies a series. The labels of the frequent ones need no allocation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// Its address, which compares faster than its name.
    metric: usize,
    /// The first label, in the metrics that have one for the master or the category.
    subject: Option<Arc<str>>,
    labels: [Option<Label>; 2],
}

#[derive(Default)]
pub(super) struct Batch {
    series: BTreeMap<Key, Series>,
    observations: usize,
}

impl Batch {
    /// Adds the samples of an event. `addresses` are those of its handle's masters.
    pub(super) fn add(&mut self, event: &Event, addresses: &[Arc<str>]) {
        match event {
            Event::Attempt { outcome, votes, .. } => {
                self.count(&metric::ATTEMPTS, [attempt_label(*outcome).into()]);
                self.count_votes(votes, addresses);
                if is_split(*outcome, votes) {
                    self.count(&metric::SPLIT_VOTES, []);
                }
            }
            Event::Completion {
                category,
                purpose,
                completion,
                waited,
                ..
            } => {
                self.count(&metric::ACQUISITIONS, [completion.label()]);
                let waited = waited.as_secs_f64();
                self.observe(&metric::ACQUIRE_SECONDS, [completion.label()], waited);

                let labels = [purpose.label().into(), completion.coarse_label().into()];
                self.series(&metric::REQUESTS, Some(Arc::clone(category)), labels)
                    .count += 1;
            }
            Event::Job { category, outcome } => {
                let labels = [name_of(outcome).into()];
                self.series(&metric::JOBS, Some(Arc::clone(category)), labels)
                    .count += 1;
            }
            Event::Extended { outcome, by, .. } => {
                let outcome = extension_label(*outcome);
                self.count(&metric::EXTENSIONS, [outcome.into(), by_label(*by).into()]);
            }
            Event::Lost {
                loss, late, held, ..
            } => {
                self.count(&metric::LOSSES, [name_of(loss).into()]);
                self.observe(&metric::HELD_SECONDS, [], held.as_secs_f64());
                if let Some(late) = late {
                    self.observe(&metric::LOST_LATE_SECONDS, [], late.as_secs_f64());
                }
            }
            Event::HoldEnded { held, ttl, .. } => {
                self.observe(&metric::HELD_SECONDS, [], held.as_secs_f64());
                self.observe(&metric::HELD_TTL_RATIO, [], held.div_duration_f64(*ttl));
            }
            Event::Released { answer, .. } => {
                self.count(&metric::RELEASES, [answer_label(*answer).into()]);
            }
            Event::PutBack { locks } => {
                self.series(&metric::PUT_BACK, None, []).count += *locks as u64
            }
            Event::MayRepeat { .. } => self.count(&metric::FENCES_MAY_REPEAT, []),
            Event::MasterFault { master, kind } => {
                self.count_for(&metric::MASTER_FAULTS, addresses, *master, *kind);
            }
            // Other metrics cover these, or they are useless without the resource name.
            Event::HeldLong { .. }
            | Event::SelfWait { .. }
            | Event::LongWait { .. }
            | Event::Failing { .. }
            | Event::Answering { .. }
            | Event::Recovered { .. }
            | Event::Erratic { .. }
            | Event::NoLongerErratic { .. }
            | Event::Notice(_)
            | Event::UnconfirmedRelease { .. } => {}
            #[cfg(feature = "tracing")]
            Event::PastTtl { .. } => {}
            #[cfg(feature = "metrics")]
            Event::MistypedCategories(_) => {}
        }
    }

    pub(super) fn count_active(&mut self, labels: Labels, seconds: u64) {
        let others = [labels.purpose.label().into(), labels.state.label().into()];
        self.series(&metric::ACTIVE_SECONDS, Some(labels.category), others)
            .count += seconds;
    }

    pub(super) fn count_dropped(&mut self, dropped: u64) {
        self.series(&metric::EVENTS_DROPPED, None, []).count += dropped;
    }

    pub(super) fn into_series(self) -> impl Iterator<Item = Series> {
        self.series.into_values()
    }

    fn count_votes(&mut self, votes: &Votes, addresses: &[Arc<str>]) {
        for master in votes.granted.iter() {
            self.count_for(&metric::VOTES, addresses, master, "granted");
        }
        for master in votes.denied.iter() {
            self.count_for(&metric::VOTES, addresses, master, "denied");
        }
        for (master, fault) in &votes.faults {
            self.count_for(&metric::VOTES, addresses, *master, "failed");
            self.count_for(&metric::FAULTS, addresses, *master, name_of(&fault.kind()));
        }
    }

    fn count<const N: usize>(&mut self, metric: &'static Metric, labels: [Label; N]) {
        self.series(metric, None, labels).count += 1;
    }

    fn count_for(
        &mut self,
        metric: &'static Metric,
        addresses: &[Arc<str>],
        master: usize,
        label: impl Into<Label>,
    ) {
        let address = addresses.get(master).cloned().unwrap_or_default();
        self.series(metric, Some(address), [label.into()]).count += 1;
    }

    fn observe<const N: usize>(&mut self, metric: &'static Metric, labels: [Label; N], value: f64) {
        if self.observations >= CAPACITY {
            return self.count_dropped(1);
        }
        self.observations += 1;
        self.series(metric, None, labels).observations.push(value);
    }

    fn series<const N: usize>(
        &mut self,
        metric: &'static Metric,
        subject: Option<Arc<str>>,
        labels: [Label; N],
    ) -> &mut Series {
        let mut labels = labels.into_iter();
        let key = Key {
            metric: std::ptr::from_ref(metric).addr(),
            subject,
            labels: [labels.next(), labels.next()],
        };

        self.series.entry(key).or_insert_with_key(|key| {
            let others = key.labels.iter().flatten().map(|label| &**label);
            let labels = key.subject.as_deref().into_iter().chain(others);
            Series {
                metric,
                labels: labels.map(str::to_owned).collect(),
                count: 0,
                observations: Vec::new(),
            }
        })
    }
}

/// Whether a failed attempt had both grants and denials.
fn is_split(outcome: AcquireOutcome, votes: &Votes) -> bool {
    let granted = matches!(outcome, AcquireOutcome::Granted { .. });
    !granted && !votes.granted.is_empty() && !votes.denied.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_batch_drops_and_counts_only_observations() {
        let mut batch = Batch::default();
        for _ in 0..CAPACITY + 7 {
            batch.observe(&metric::HELD_SECONDS, [], 1.0);
        }
        batch.count(&metric::LOSSES, ["expired".into()]);

        let sizes = |series: Series| {
            (
                series.metric.name,
                (series.count, series.observations.len()),
            )
        };
        let expected = [
            ("quorumlock_events_dropped_total", (7, 0)),
            ("quorumlock_held_seconds", (0, CAPACITY)),
            ("quorumlock_losses_total", (1, 0)),
        ];
        assert_eq!(
            BTreeMap::from_iter(batch.into_series().map(sizes)),
            BTreeMap::from(expected)
        );
    }
}
