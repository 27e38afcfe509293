//! What a request locks: a name, or the numbers of a `quorumlock.AdvisoryKey`.

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use quorumlock::postgres::Key;
use std::borrow::Cow;

pub(crate) enum Resource {
    Name(Vec<u8>),
    Advisory(Key),
}

impl Resource {
    /// The name under which Redis masters store the lock.
    ///
    /// Python lets an advisory key reach only in-memory masters. Its stand-in there is not the bare
    /// number, because on PostgreSQL the name "7" and the number 7 are different locks.
    pub(crate) fn name(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Name(name) => name.into(),
            Self::Advisory(key) => format!("<advisory key {key}>").into_bytes().into(),
        }
    }
}

impl FromPyObject<'_, '_> for Resource {
    type Error = PyErr;

    fn extract(resource: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if let Ok(name) = resource.cast::<PyBytes>() {
            return Ok(Self::Name(name.as_bytes().to_vec()));
        }

        // A proxy for bytes, such as Django's lazy object, is a name too. It is tried last, because
        // the first extraction that fails releases the GIL, and a fork at that moment can hang.
        // As in `isinstance`, `__class__` decides: a proxy may answer for any other attribute, or raise.
        if !resource.getattr("__class__")?.hasattr("_numbers")? {
            return Ok(Self::Name(resource.extract()?));
        }

        let numbers = resource.getattr("_numbers")?;
        let key = match numbers.len()? {
            1 => Key::from(numbers.extract::<(i64,)>()?.0),
            _ => Key::from(numbers.extract::<(i32, i32)>()?),
        };
        Ok(Self::Advisory(key))
    }
}
