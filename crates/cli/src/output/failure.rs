//! The CLI's error type: a JSON kind, an exit status and a message.

use std::error::Error as _;

use quorumlock::__private::Removed;
use quorumlock::quorum::MAX_TTL;
use quorumlock::{Answer, BadInput, Error, ErrorKind, MasterAnswer};
use serde_json::{Value, json};

use crate::output::durations::{show, show_briefly};
use crate::output::sanitize::redact;
use crate::sys::exit::Exit;

/// A failed subcommand.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    kind: &'static str,
    pub(crate) exit: Exit,
    pub(crate) message: String,
    masters: Vec<Value>,
    holder: Option<Value>,
    /// The seconds until the quarantines that refused the request have ended.
    retry_after: Option<u32>,
    /// An at-most-once job stays refused for the rest of its period.
    may_have_run: bool,
    /// Standard output goes to `eval`, which must fail too.
    pub(crate) is_for_eval: bool,
    /// The vote is split, so no other host is running the job either.
    split: bool,
}

impl Failure {
    pub(crate) fn bad_input(message: impl Into<String>) -> Self {
        Self::new("bad_input", Exit::BadInput, message)
    }

    pub(crate) fn bad_configuration(message: impl Into<String>) -> Self {
        Self::new("bad_configuration", Exit::BadInput, message)
    }

    pub(crate) fn usage(message: &str) -> Self {
        Self::new("usage", Exit::BadInput, message)
    }

    pub(crate) fn lost(message: impl Into<String>) -> Self {
        Self::new("lost", Exit::Lost, message)
    }

    /// An operating system error.
    pub(crate) fn system(what: &str, error: &std::io::Error) -> Self {
        Self::new("system", Exit::Other, format!("{what}: {error}"))
    }

    /// A signal interrupted a subcommand, possibly midway.
    pub(crate) fn signal(number: i32) -> Self {
        let message = format!("interrupted by signal {number}; the operation may be incomplete");
        Self::new("signal", Exit::Signal(number), message)
    }

    /// A signal interrupted the wait for a lock; `last` is the last attempt's error.
    pub(crate) fn wait_ended(number: i32, last: Option<&Error>) -> Self {
        let mut message = format!("interrupted by signal {number}; nothing is held");
        if let Some(last) = last {
            message = format!("{message}. Last attempt: {last}");
        }
        Failure {
            masters: last.map(answers).unwrap_or_default(),
            retry_after: last.and_then(retry_after),
            ..Self::new("signal", Exit::Signal(number), message)
        }
    }

    /// Converts an error about an existing lock. A denial is not contention here, so a missing
    /// quorum is always [`Exit::Unavailable`].
    pub(crate) fn for_existing_lock(error: Error) -> Self {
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

    pub(crate) fn new(kind: &'static str, exit: Exit, message: impl Into<String>) -> Self {
        Failure {
            kind,
            exit,
            message: message.into(),
            masters: Vec::new(),
            holder: None,
            retry_after: None,
            may_have_run: false,
            is_for_eval: false,
            split: false,
        }
    }

    /// Also makes a shell's `eval` of standard output fail.
    pub(crate) fn for_eval(self) -> Self {
        Failure {
            is_for_eval: true,
            ..self
        }
    }

    /// Appends to the message.
    pub(crate) fn adding(mut self, more: &str) -> Self {
        self.message.push_str(more);
        self
    }

    /// Applies `--conflict-exit`, except to a split vote.
    pub(crate) fn with_conflict_exit(self, status: Option<u8>) -> Self {
        match (self.exit, status) {
            (Exit::NotAcquired, Some(status)) if !self.split => Failure {
                exit: Exit::Status(status),
                ..self
            },
            _ => self,
        }
    }

    /// `{"error": {kind, exit, message, masters, holder, retry_after, may_have_run}}`.
    pub(crate) fn to_json(&self) -> Value {
        json!({"error": {
            "kind": self.kind,
            "exit": self.exit.code(),
            "message": redact(&self.message),
            "masters": self.masters,
            "holder": self.holder,
            "retry_after": self.retry_after,
            "may_have_run": self.may_have_run,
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
            holder: error.holder().map(crate::output::holder::to_json),
            retry_after: retry_after(&error),
            may_have_run: error.may_have_run(),
            split: error.is_split(),
            is_for_eval: false,
        }
    }
}

/// The library's message, with builder methods replaced by CLI flags.
fn message(error: &Error) -> String {
    let input = error
        .source()
        .and_then(|source| source.downcast_ref::<BadInput>());
    match input {
        Some(BadInput::TtlTooLong { ttl, longest }) if *longest < MAX_TTL => format!(
            "bad input: a TTL of {} exceeds the maximum TTL of {} (hint: use `run` without --ttl, since it \
             extends the lock; to bound the work, add --max-hold, and for a long cooldown, --once-per. A higher \
             --max-ttl must match on all clients, and after each restart a master then grants no lock for {})",
            show(*ttl),
            show(*longest),
            show_briefly(*ttl)
        ),
        _ => error.to_string(),
    }
}

/// In whole seconds, which every `sleep` takes, and rounded up, so that the retry is not too early.
fn retry_after(error: &Error) -> Option<u32> {
    let seconds = error.retry_after()?.as_secs() + 1;
    Some(seconds.try_into().unwrap_or(u32::MAX))
}

fn answers(error: &Error) -> Vec<Value> {
    error.masters().iter().map(master).collect()
}

/// Returns the JSON kind and exit status. A missing quorum or a timed-out wait counts as contention
/// if any master denied the lock.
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

/// One master's answer: `{index, address, answer, detail}`, and what a forced release has `removed`.
pub(crate) fn master(master: &MasterAnswer) -> Value {
    let (answer, detail) = match master.answer() {
        Answer::Granted => ("granted", None),
        Answer::Denied => ("denied", None),
        Answer::Unanswered => ("unanswered", None),
        Answer::Failed(fault) => ("failed", Some(redact(&fault.to_string()))),
        _ => ("unknown", None),
    };
    let mut json = json!({"index": master.index(), "address": master.address(), "answer": answer, "detail": detail});
    if let Some(removed) = Removed::of(master) {
        json["removed"] = crate::output::removed::to_json(removed);
    }
    json
}
