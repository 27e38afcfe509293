//! Finishes PyO3's lazy initializations while the package is imported.
//!
//! PyO3 releases the GIL inside each of them, such as that of an interned attribute name. If another
//! thread forks just then, the child waits for ever for the initialization to finish.
//! `tests/test_first_use.py` finds one that is missing here.

use crate::error::Failure;
use crate::request::Request;
use crate::settings::Settings;
use crate::status::Status;
use pyo3::panic::PanicException;
use pyo3::prelude::*;

/// Converts one value of each type that crosses to or from Python. The request must have a period.
#[pyfunction]
pub(crate) fn initialize(
    py: Python<'_>,
    _settings: Settings,
    _request: Request,
) -> (Failure, Status) {
    // PyO3 compares each exception that it receives from Python with this type.
    py.get_type::<PanicException>();

    (Failure::new("Error", ""), Status::default())
}
