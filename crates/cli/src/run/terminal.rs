//! Moves COMMAND's process group to the terminal's foreground and back.
//!
//! That happens at the start if this process is in the foreground, standard input is a terminal,
//! and standard output is not a pipe (a pager may need the terminal). Otherwise it happens when
//! COMMAND stops on SIGTTIN or SIGTTOU.

use std::fs::File;
use std::io::{IsTerminal, stdin, stdout};

use nix::sys::signal::{SigSet, SigmaskHow, Signal as NixSignal};
use rustix::fs::{FileType, fstat};
use rustix::process::{Pid, getpgid, getpgrp, getppid, getsid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use crate::process::stat_field;
use crate::signals::ending_unless_ignored;

/// The controlling terminal, if any.
#[derive(Debug)]
pub(super) struct Terminal {
    file: Option<File>,
    /// COMMAND is in the foreground.
    given: bool,
    /// COMMAND had it before, and gets it again when the job comes back to the foreground.
    wanted: bool,
}

impl Terminal {
    /// Looks for a controlling terminal.
    pub(super) fn find() -> Self {
        Terminal {
            file: File::options().read(true).write(true).open("/dev/tty").ok(),
            given: false,
            wanted: false,
        }
    }

    /// Gives the terminal to COMMAND's group before it starts, if it should have it from the start.
    pub(super) fn give_at_start(&mut self, group: Pid) {
        let piped = fstat(stdout())
            .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
        if stdin().is_terminal() && !piped {
            self.give(group);
        }
    }

    /// Foregrounds COMMAND's group if this one is in the foreground. Returns whether it did.
    pub(super) fn give(&mut self, group: Pid) -> bool {
        let given = self.file.as_ref().is_some_and(|file| {
            tcgetpgrp(file).is_ok_and(|foreground| foreground == getpgrp())
                && tcsetpgrp(file, group).is_ok()
        });
        self.given |= given;
        self.wanted |= given;
        given
    }

    /// Gives the terminal back to COMMAND's group after the job was continued, if it had it before.
    pub(super) fn give_again(&mut self, group: Pid) {
        if self.wanted {
            self.give(group);
        } else {
            self.give_at_start(group);
        }
    }

    /// Takes the terminal back, if it was given.
    pub(super) fn take_back(&mut self) {
        let Some(file) = self.file.as_ref().filter(|_| self.given) else {
            return;
        };
        self.given = false;
        // A background group that sets the foreground is stopped by SIGTTOU, unless it blocks it.
        let mut stop = SigSet::empty();
        stop.add(NixSignal::SIGTTOU);
        if let Ok(before) = stop.thread_swap_mask(SigmaskHow::SIG_BLOCK) {
            let _ = tcsetpgrp(file, getpgrp());
            let _ = before.thread_set_mask();
        }
    }

    /// Whether COMMAND is in the foreground, and so alone receives keyboard signals.
    pub(super) fn is_given(&self) -> bool {
        self.given
    }

    /// Whether the terminal went away under COMMAND. Under nohup(1), that is expected.
    pub(super) fn has_hung_up(&self) -> bool {
        let is_gone = |file: &File| tcgetpgrp(file).is_err();
        self.given
            && self.file.as_ref().is_some_and(is_gone)
            && ending_unless_ignored().any(|raw| raw == NixSignal::SIGHUP as i32)
    }

    /// Whether a job-control shell could continue us once we stopped: there is a terminal, and our process group has a
    /// parent in another group of the same session.
    pub(super) fn can_stop(&self) -> bool {
        self.file.is_some() && !group_is_orphaned()
    }
}

/// Whether this process group is orphaned in the POSIX sense, judging by this process's ancestors.
fn group_is_orphaned() -> bool {
    let (group, session) = (getpgrp(), getsid(None));
    let mut ancestor = getppid();
    while let Some(pid) = ancestor {
        if getsid(Some(pid)) != session {
            return true;
        }
        if getpgid(Some(pid)).is_ok_and(|its| its != group) {
            return false;
        }
        // Field 4 is the parent's PID.
        ancestor = stat_field(pid, 4).and_then(Pid::from_raw);
    }
    true
}
