//! Exports samples through the `metrics` facade.
//!
//! Runs on the event thread, so only the global recorder sees them, not a thread-local one.
//! Versions 0.24 and 0.25 of the facade each have their own, and both get every metric.

use super::batch::{Batch, Series};
use super::metric::METRICS;
use std::panic::{AssertUnwindSafe, catch_unwind};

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

#[derive(Default)]
pub(super) struct Meter {
    /// Addresses of the recorders that have received the descriptions.
    described: Option<[usize; 2]>,
    /// The samples since the last flush.
    pub(super) batch: Batch,
}

impl Meter {
    pub(super) fn flush(&mut self) {
        for series in std::mem::take(&mut self.batch).into_series() {
            // A panicking recorder loses only this series.
            catch_unwind(AssertUnwindSafe(|| export(&series))).unwrap_or_default();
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

        for metric in METRICS {
            each_version!({
                let unit = match metric.name.ends_with("_seconds") {
                    true => facade::Unit::Seconds,
                    false => facade::Unit::Count,
                };
                match metric.buckets {
                    [] => facade::describe_counter!(metric.name, unit, metric.description),
                    _ => facade::describe_histogram!(metric.name, unit, metric.description),
                }
            });
        }
    }
}

fn export(series: &Series) {
    let metric = series.metric;
    each_version!({
        let pairs = metric.labels.iter().zip(&series.labels);
        let label =
            |(name, value): (&&'static str, &String)| facade::Label::new(*name, value.clone());
        let labels = Vec::from_iter(pairs.map(label));

        if metric.buckets.is_empty() {
            facade::counter!(metric.name, labels).increment(series.count);
        } else {
            let histogram = facade::histogram!(metric.name, labels);
            for value in &series.observations {
                histogram.record(*value);
            }
        }
    });
}
