//! A recorder that stores every metric and its description.

use metrics::{
    Counter, CounterFn, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A metric's registered description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Description {
    pub(crate) kind: &'static str,
    pub(crate) unit: Option<Unit>,
    pub(crate) text: String,
}

/// The metrics recorded so far.
#[derive(Default)]
pub(crate) struct RecordedMetrics(Mutex<State>);

#[derive(Default)]
struct State {
    descriptions: BTreeMap<String, Description>,
    /// The values of each series, oldest first, keyed by `name{label=value,…}`.
    values: BTreeMap<String, Vec<f64>>,
    labels: BTreeMap<String, BTreeSet<String>>,
}

impl RecordedMetrics {
    /// Clears the values. Descriptions are kept, because the library registers them only once.
    pub(crate) fn clear(&self) {
        self.lock().values.clear();
    }

    /// The total of a counter or histogram, selected as `name{label=value,…}`.
    pub(crate) fn sum(&self, series: &str) -> f64 {
        self.values(series).iter().sum()
    }

    pub(crate) fn values(&self, series: &str) -> Vec<f64> {
        self.lock().values.get(series).cloned().unwrap_or_default()
    }

    /// Every series that has a value.
    pub(crate) fn series(&self) -> Vec<String> {
        self.lock().values.keys().cloned().collect()
    }

    pub(crate) fn descriptions(&self) -> BTreeMap<String, Description> {
        self.lock().descriptions.clone()
    }

    /// The label names seen for each metric.
    pub(crate) fn labels(&self) -> BTreeMap<String, BTreeSet<String>> {
        self.lock().labels.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn describe(&self, name: &KeyName, kind: &'static str, unit: Option<Unit>, text: &str) {
        let text = text.to_owned();
        let description = Description { kind, unit, text };
        self.lock()
            .descriptions
            .insert(name.as_str().to_owned(), description);
    }

    fn register(&'static self, key: &Key) -> Arc<Series> {
        let labels = key.labels().map(|label| label.key().to_owned());
        let mut state = self.lock();
        let known = state.labels.entry(key.name().to_owned()).or_default();
        known.extend(labels);
        drop(state);
        let pair = |label: &metrics::Label| format!("{}={}", label.key(), label.value());
        let labels: Vec<String> = key.labels().map(pair).collect();
        let name = match labels.as_slice() {
            [] => key.name().to_owned(),
            labels => format!("{}{{{}}}", key.name(), labels.join(",")),
        };
        Arc::new(Series {
            metrics: self,
            name,
        })
    }
}

/// Installs the global recorder and returns its store. Panics if one is already installed.
pub(crate) fn install() -> &'static RecordedMetrics {
    let metrics: &'static RecordedMetrics = Box::leak(Box::default());
    assert!(metrics::set_global_recorder(TestRecorder(metrics)).is_ok());
    metrics
}

struct TestRecorder(&'static RecordedMetrics);

impl Recorder for TestRecorder {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, text: SharedString) {
        self.0.describe(&key, "counter", unit, &text);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, text: SharedString) {
        self.0.describe(&key, "gauge", unit, &text);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, text: SharedString) {
        self.0.describe(&key, "histogram", unit, &text);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.0.register(key))
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        panic!("there are no gauges");
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.0.register(key))
    }
}

/// One metric with its labels.
struct Series {
    metrics: &'static RecordedMetrics,
    name: String,
}

impl Series {
    fn add(&self, value: f64) {
        let mut state = self.metrics.lock();
        state
            .values
            .entry(self.name.clone())
            .or_default()
            .push(value);
    }
}

impl CounterFn for Series {
    fn increment(&self, value: u64) {
        self.add(f64::from(u32::try_from(value).unwrap()));
    }

    fn absolute(&self, _: u64) {
        panic!("counters are counted up");
    }
}

impl HistogramFn for Series {
    fn record(&self, value: f64) {
        self.add(value);
    }
}
