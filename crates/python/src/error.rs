//! Describes the library's errors for `quorumlock._errors`, which creates the exceptions.

use crate::hints::{for_long_ttl, with_arguments};
use crate::holder::Holder;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use quorumlock::__private::retry_after;
use quorumlock::{Answer, BadInput, Error, ErrorKind, Status};
use std::error::Error as _;

/// The fields of `quorumlock.MasterAnswer`.
type Fields = (String, &'static str, Option<String>);

/// The class and the arguments of an exception, which Python receives as a dictionary.
#[derive(IntoPyObject)]
pub(crate) struct Failure {
    class: &'static str,
    message: String,
    masters: Vec<Fields>,
    holder: Option<Holder>,
    /// In seconds.
    retry_after: Option<f64>,
    /// Whether the requesting client itself holds the lock.
    is_own_lock: bool,
}

impl Failure {
    pub(crate) fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self {
            class,
            message: message.into(),
            masters: Vec::new(),
            holder: None,
            retry_after: None,
            is_own_lock: false,
        }
    }

    pub(crate) fn no_quorum(status: &Status) -> Self {
        let message = match status.answered() < status.quorum() {
            true => "no quorum of masters answered",
            false => "it is unknown whether the lock is held",
        };
        let mut failure = Self::new("NoQuorum", message);
        let mut answers = Vec::new();
        for master in status.masters() {
            let mut answer = Answer::Granted;
            if let Some(fault) = master.doubt() {
                failure.message += &format!("\n  {}: {}", master.address(), with_arguments(fault));
                answer = Answer::Failed(fault.clone());
            }
            failure.masters.push(fields(master.address(), &answer));
            answers.push(answer);
        }
        failure.retry_after = retry_after(answers.iter()).map(|left| left.as_secs_f64());
        failure
    }

    pub(crate) fn is_loss(&self) -> bool {
        self.class == "LockLost"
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
            _ if error.may_have_run() => "MayHaveRun",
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
        let masters = error.masters().iter();
        Self {
            class,
            message: message(&error),
            masters: masters
                .map(|master| fields(master.address(), master.answer()))
                .collect(),
            holder: error.holder().map(Holder::new),
            retry_after: error.retry_after().map(|left| left.as_secs_f64()),
            is_own_lock: error.held_by_this_handle() && !error.is_split(),
        }
    }
}

/// For the parsers of settings, whose callers add the setting's name.
impl From<Failure> for PyErr {
    fn from(failure: Failure) -> Self {
        PyValueError::new_err(failure.message)
    }
}

/// The library's message, with advice for Python where that names a Rust method.
fn message(error: &Error) -> String {
    match error.source().and_then(|source| source.downcast_ref()) {
        Some(BadInput::TtlTooLong { ttl, longest }) => format!(
            "bad input: a TTL of {ttl:?} exceeds the maximum TTL of {longest:?}\n  hint: {}",
            for_long_ttl(*ttl, *longest).join("\n  hint: ")
        ),
        _ => with_arguments(error),
    }
}

fn fields(address: &str, answer: &Answer) -> Fields {
    let (answer, detail) = match answer {
        Answer::Granted => ("granted", None),
        Answer::Denied => ("denied", None),
        Answer::Failed(fault) => ("failed", Some(with_arguments(fault))),
        _ => ("unanswered", None),
    };
    (address.to_owned(), answer, detail)
}
