//! The library's judgement of the server of a redis-py client.

use crate::hints::with_arguments;
use pyo3::prelude::*;

/// `quorumlock::Clearance` documents the methods.
#[pyclass(frozen)]
pub(crate) struct Clearance(pub(crate) quorumlock::Clearance);

#[pymethods]
impl Clearance {
    fn quarantine(&self) -> Option<f64> {
        Some(self.0.quarantine()?.as_secs_f64())
    }

    fn is_waived(&self) -> bool {
        self.0.is_waived()
    }

    fn fault(&self) -> Option<String> {
        self.0.fault().map(with_arguments)
    }

    fn other_max_ttl(&self) -> Option<f64> {
        Some(self.0.other_max_ttl()?.as_secs_f64())
    }
}
