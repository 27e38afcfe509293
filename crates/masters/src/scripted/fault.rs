//! The faults of a scripted master, and the rules that trigger them.

use std::time::Duration;

use crate::log::Request;
use crate::resp::Reply;

/// A faulty response to a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// Answers with this error reply, such as `BUSY …`, `LOADING …`, `NOPERM …`.
    Error(String),
    /// Answers with this instead.
    Answer(Reply),
    /// Sends these bytes instead of an answer.
    Garbage(Vec<u8>),
    /// Executes the command, sends half of the reply, and then leaves the connection silent.
    HalfThenSilence,
    /// Executes the command, sends half of the reply, and closes the connection.
    HalfThenCut,
    /// Never replies on this connection again.
    Silence,
    /// Closes the connection.
    Cut,
    /// Delays execution or, with [`FaultRule::after_effect`], only the reply. Later commands on the
    /// connection wait too.
    Delay(Duration),
}

impl Fault {
    /// Creates a [`Fault::Error`].
    #[must_use]
    pub fn error(text: impl Into<String>) -> Self {
        Self::Error(text.into())
    }
}

/// Selects the commands to which a fault applies.
#[derive(Debug, Clone)]
pub struct FaultRule {
    /// In upper case; `None` matches every command.
    command: Option<String>,
    containing: Vec<Vec<u8>>,
    times: u64,
    pub(super) after_effect: bool,
    pub(super) fault: Fault,
    pub(super) times_triggered: u64,
}

impl FaultRule {
    /// Applies the fault to every call of `command` instead of executing it.
    #[must_use]
    pub fn on(command: &str, fault: Fault) -> Self {
        Self {
            command: Some(command.to_ascii_uppercase()),
            ..Self::any(fault)
        }
    }

    /// Applies the fault to every command, including the initial HELLO.
    #[must_use]
    pub fn any(fault: Fault) -> Self {
        Self {
            command: None,
            containing: Vec::new(),
            times: u64::MAX,
            after_effect: false,
            fault,
            times_triggered: 0,
        }
    }

    /// Matches only if an argument, such as a script's text, contains these bytes. Each call adds a condition.
    #[must_use]
    pub fn containing(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.containing.push(bytes.as_ref().to_vec());
        self
    }

    /// Triggers at most `times` times.
    #[must_use]
    pub fn times(mut self, times: u64) -> Self {
        self.times = times;
        self
    }

    /// Executes the command first, so that only its reply is affected.
    #[must_use]
    pub fn after_effect(mut self) -> Self {
        self.after_effect = true;
        self
    }

    /// Returns whether the rule triggers on this command, and counts that.
    pub(super) fn triggers(&mut self, request: &Request) -> bool {
        let triggers = self.command.iter().all(|name| *name == request.name())
            && self.containing.iter().all(|bytes| request.mentions(bytes))
            && self.times_triggered < self.times;
        self.times_triggered += u64::from(triggers);
        triggers
    }
}

/// How a new connection is treated before any command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectFault {
    /// Accepted and closed.
    Close,
    /// Accepted, and never answered.
    Silence,
    /// Greeted with these bytes, and never answered.
    Garbage(Vec<u8>),
}
