//! What went wrong, once: its kind for programs, its status for scripts, its paragraph for people.

use std::error::Error as _;

use quorumlock::quorum::LONGEST_TTL;
use quorumlock::{Answer, BadInput, Error, ErrorKind, MasterAnswer};
use serde_json::{Value, json};

use crate::durations::show;
use crate::exit::Exit;
use crate::sanitize::redact;

/// A verb that did not do what was asked.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    kind: &'static str,
    pub(crate) exit: Exit,
    pub(crate) message: String,
    masters: Vec<Value>,
    /// Standard output is for `eval`, which must fail as we do.
    pub(crate) evaluated: bool,
    /// The vote is split, so no other host is running the job either.
    split: bool,
}

impl Failure {
    /// Input that is refused.
    pub(crate) fn bad_input(message: impl Into<String>) -> Self {
        Self::new("bad_input", Exit::BadInput, message)
    }

    /// Masters that cannot be what is meant.
    pub(crate) fn bad_configuration(message: impl Into<String>) -> Self {
        Self::new("bad_configuration", Exit::BadInput, message)
    }

    /// A command line that cannot be read.
    pub(crate) fn usage(message: &str) -> Self {
        Self::new("usage", Exit::BadInput, message)
    }

    /// The lock is no longer ours.
    pub(crate) fn lost(message: impl Into<String>) -> Self {
        Self::new("lost", Exit::Lost, message)
    }

    /// The system refused something that is not about the lock.
    pub(crate) fn system(what: &str, error: &std::io::Error) -> Self {
        Self::new("system", Exit::Other, format!("{what}: {error}"))
    }

    /// A signal ended a verb, which may have done a part of its work.
    pub(crate) fn signal(number: i32) -> Self {
        let message = format!("ended by signal {number} before it was done");
        Self::new("signal", Exit::Signal(number), message)
    }

    /// A signal ended the wait for a lock; `last` is what the last attempt was told.
    pub(crate) fn wait_ended(number: i32, last: Option<&Error>) -> Self {
        let mut message = format!("ended by signal {number}; nothing is held");
        if let Some(last) = last {
            message = format!("{message}. The last attempt: {last}");
        }
        Failure {
            masters: last.map(answers).unwrap_or_default(),
            ..Self::new("signal", Exit::Signal(number), message)
        }
    }

    /// What became of a request about a lock that was acquired before: a master that denies says that the lock is not
    /// ours, not that somebody is in the way, so only 69 tells that too few answered.
    pub(crate) fn of_a_step(error: Error) -> Self {
        let unreachable = error.is_unreachable();
        let failure = Self::from(error);
        Failure {
            exit: if unreachable {
                Exit::Unavailable
            } else {
                failure.exit
            },
            ..failure
        }
    }

    /// Anything else.
    pub(crate) fn new(kind: &'static str, exit: Exit, message: impl Into<String>) -> Self {
        Failure {
            kind,
            exit,
            message: message.into(),
            masters: Vec::new(),
            evaluated: false,
            split: false,
        }
    }

    /// The same, told also to a shell that evaluates our standard output.
    pub(crate) fn evaluated(self) -> Self {
        Failure {
            evaluated: true,
            ..self
        }
    }

    /// The same with more to say.
    pub(crate) fn adding(mut self, more: &str) -> Self {
        self.message.push_str(more);
        self
    }

    /// The same with another status.
    pub(crate) fn with_conflict_exit(self, status: Option<u8>) -> Self {
        match (self.exit, status) {
            (Exit::NotAcquired, Some(status)) if !self.split => Failure {
                exit: Exit::Status(status),
                ..self
            },
            _ => self,
        }
    }

    /// `{"error": {kind, exit, message, masters}}`.
    pub(crate) fn to_json(&self) -> Value {
        json!({"error": {
            "kind": self.kind,
            "exit": self.exit.code(),
            "message": redact(&self.message),
            "masters": self.masters,
        }})
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (kind, exit) = classify(&error);
        Failure {
            kind,
            exit,
            message: message(&error),
            masters: answers(&error),
            split: error.is_split(),
            evaluated: false,
        }
    }
}

/// The library's own words, and where it names a setting of the builder, ours.
fn message(error: &Error) -> String {
    let input = error
        .source()
        .and_then(|source| source.downcast_ref::<BadInput>());
    match input {
        Some(BadInput::TtlTooLong { ttl, longest }) if *longest < LONGEST_TTL => format!(
            "bad input: a TTL of {} is longer than the longest in use here, {}. Long jobs need no long TTL: `run` extends \
             the lock while COMMAND runs, and the TTL is only how long the lock outlives a crash. --max-ttl or \
             QUORUMLOCK_MAX_TTL sets another limit, which has to be the same for all clients of these masters",
            show(*ttl),
            show(*longest)
        ),
        _ => error.to_string(),
    }
}

/// Each master's answer.
fn answers(error: &Error) -> Vec<Value> {
    error.masters().iter().map(master).collect()
}

/// The kind's name in JSON, and the status: whether somebody was in the way decides between 75 and 69.
fn classify(error: &Error) -> (&'static str, Exit) {
    let contended = if error.denied() > 0 {
        Exit::NotAcquired
    } else {
        Exit::Unavailable
    };
    match error.kind() {
        ErrorKind::Held => ("held", Exit::NotAcquired),
        ErrorKind::Unreachable => ("unreachable", contended),
        ErrorKind::GaveUp => ("gave_up", contended),
        ErrorKind::TooSlow => ("too_slow", Exit::Unavailable),
        ErrorKind::Lost => ("lost", Exit::Lost),
        ErrorKind::BadInput => ("bad_input", Exit::BadInput),
        ErrorKind::BadConfiguration => ("bad_configuration", Exit::BadInput),
        ErrorKind::NotALock => ("not_a_lock", Exit::Other),
        ErrorKind::Closed => ("closed", Exit::Other),
        ErrorKind::System => ("system", Exit::Other),
        _ => ("other", Exit::Other),
    }
}

/// One master's answer: `{index, address, answer, detail}`.
pub(crate) fn master(master: &MasterAnswer) -> Value {
    let (answer, detail) = match master.answer() {
        Answer::Granted => ("granted", None),
        Answer::Denied => ("denied", None),
        Answer::Unanswered => ("unanswered", None),
        Answer::Failed(fault) => ("failed", Some(redact(&fault.to_string()))),
        _ => ("unknown", None),
    };
    json!({"index": master.index(), "address": master.address(), "answer": answer, "detail": detail})
}
