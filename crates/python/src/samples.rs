//! The metrics of this process's clients, which `quorumlock._diagnostics._reporter` takes.

use crate::process::{ProcessLocal, locked, refresh_id};
use pyo3::prelude::*;
use quorumlock::__private::samples::{Buffer, METRICS, Metric, Series};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// Unlike the buffer, this passes to a forked child.
static IS_WANTED: AtomicBool = AtomicBool::new(false);

/// Returns this process's buffer. Every client gets it, since metrics may be turned on later.
pub(crate) fn buffer() -> Arc<Buffer> {
    static BUFFER: Mutex<ProcessLocal<Arc<Buffer>>> = Mutex::new(ProcessLocal::EMPTY);

    refresh_id();
    let mut current = locked(&BUFFER);
    let buffer = current.get().cloned().unwrap_or_else(|| {
        let buffer = Arc::default();
        *current = ProcessLocal::new(Arc::clone(&buffer));
        buffer
    });

    if IS_WANTED.load(Ordering::Relaxed) {
        buffer.start();
    }
    buffer
}

#[pyfunction]
pub(crate) fn keep_samples() {
    IS_WANTED.store(true, Ordering::Relaxed);
    buffer().start();
}

#[pyfunction]
pub(crate) fn categories_warning() -> Option<String> {
    quorumlock::__private::categories_warning()
}

/// Returns each series since the previous call: its metric's name, labels, count and observations.
#[pyfunction]
pub(crate) fn take_samples() -> Vec<(&'static str, Vec<String>, u64, Vec<f64>)> {
    let fields = |it: Series| (it.metric.name, it.labels, it.count, it.observations);
    buffer().take().into_iter().map(fields).collect()
}

type Definition = (
    &'static str,
    &'static str,
    &'static [&'static str],
    &'static [f64],
);

/// Returns each metric's name, description, labels and buckets.
#[pyfunction]
pub(crate) fn metrics() -> Vec<Definition> {
    let fields = |it: &&Metric| (it.name, it.description, it.labels, it.buckets);
    METRICS.iter().map(fields).collect()
}
