//! Converts the library's errors to the exceptions in `quorumlock._errors`.

use pyo3::prelude::*;
use quorumlock::{Answer, Error, ErrorKind, MasterAnswer};

/// An exception that has not been created yet, so that futures need no Python.
pub(crate) struct Failure {
    class: &'static str,
    message: String,
    masters: Vec<MasterAnswer>,
}

impl Failure {
    pub(crate) fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self {
            class,
            message: message.into(),
            masters: Vec::new(),
        }
    }

    pub(crate) fn needs_redis(what: &str) -> Self {
        Self::new(
            "InvalidArgument",
            format!("{what} needs Redis masters; PostgreSQL does not support it"),
        )
    }
}

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        let class = match error.kind() {
            _ if error.is_unreachable() => "NoQuorum",
            _ if error.is_split() => "Unavailable",
            _ if error.is_held() => "LockHeld",
            ErrorKind::TooSlow | ErrorKind::GaveUp => "NoQuorum",
            ErrorKind::Lost => "LockLost",
            ErrorKind::BadInput => "InvalidArgument",
            ErrorKind::BadConfiguration => "ConfigurationError",
            ErrorKind::NotALock => "NotALock",
            ErrorKind::Closed => "Closed",
            _ => "Error",
        };
        Self {
            class,
            message: error.to_string(),
            masters: error.masters().to_vec(),
        }
    }
}

impl From<Failure> for PyErr {
    fn from(failure: Failure) -> Self {
        let masters: Vec<_> = failure.masters.iter().map(fields).collect();
        Python::attach(|py| {
            py.import("quorumlock._errors")
                .and_then(|errors| errors.call_method1(failure.class, (failure.message, masters)))
                .map_or_else(|error| error, Self::from_value)
        })
    }
}

fn fields(master: &MasterAnswer) -> (&str, &str, Option<String>) {
    let (answer, detail) = match master.answer() {
        Answer::Granted => ("granted", None),
        Answer::Denied => ("denied", None),
        Answer::Failed(fault) => ("failed", Some(fault.to_string())),
        _ => ("unanswered", None),
    };
    (master.address(), answer, detail)
}
