//! A clock for Windows, where freezegun replaces every monotonic clock of Python's `time`.

use pyo3::prelude::*;
use std::sync::LazyLock;
use std::time::Instant;

/// Returns the seconds since the first call.
#[pyfunction]
#[expect(clippy::disallowed_methods, reason = "it counts suspension on Windows")]
pub(crate) fn monotonic() -> f64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_secs_f64()
}
