//! The signals that COMMAND's process group has got at a terminal, according to a signal listener in it.
//!
//! If `run` is in that group too, it must not forward these, or one Ctrl-C would become two. Linux
//! signals the newest member of a group first, so the listener has its copy before this process does.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::warden::{Sender, SignalListener};
use crate::sys::clock::Instant;
use crate::sys::signals::{is_ending, is_keyboard_signal};

/// Two terminating signals in quick succession can merge in the listener and still arrive here singly.
/// So a repeat within this time counts as sent to the group too.
const MERGE: Duration = Duration::from_millis(100);

/// The signals that the process group has got.
#[derive(Debug)]
pub(super) struct GroupSignals {
    listener: SignalListener,
    /// For each signal, when this process handled its own copy.
    handled: BTreeMap<i32, Option<Instant>>,
    /// The first terminating signal that COMMAND did not send itself.
    pub(super) foreign: Option<i32>,
    /// The first Ctrl-C or Ctrl-\.
    pub(super) typed: Option<i32>,
}

impl GroupSignals {
    /// Watches `group`, or else that of this process.
    pub(super) fn watch(command: Pid, group: Option<Pid>) -> io::Result<Self> {
        Ok(Self {
            listener: SignalListener::start(command, group)?,
            handled: BTreeMap::new(),
            foreign: None,
            typed: None,
        })
    }

    /// Whether a signal that this process has just received was sent to the whole group.
    pub(super) fn got(&mut self, number: i32) -> bool {
        self.update();
        match self.handled.get_mut(&number) {
            Some(Some(at)) => is_ending(number) && !at.after(MERGE).has_passed(),
            Some(unhandled) => {
                *unhandled = Some(Instant::now());
                true
            }
            None => false,
        }
    }

    /// Whether the group has got any of these signals since they were last taken.
    pub(super) fn take_any(&mut self, signals: &[Signal]) -> bool {
        self.update();
        let before = self.handled.len();
        for signal in signals {
            self.handled.remove(&signal.as_raw());
        }
        self.handled.len() < before
    }

    /// Asks the listener. If it was killed, every later signal counts as sent to `run` alone.
    pub(super) fn update(&mut self) {
        for (number, sender) in self.listener.take_signals().unwrap_or_default() {
            self.handled.insert(number, None);
            if is_ending(number) && sender != Sender::Command {
                self.foreign.get_or_insert(number);
            }
            if is_keyboard_signal(number) && sender == Sender::Terminal {
                self.typed.get_or_insert(number);
            }
        }
    }
}

impl Drop for GroupSignals {
    fn drop(&mut self) {
        self.listener.kill();
    }
}
