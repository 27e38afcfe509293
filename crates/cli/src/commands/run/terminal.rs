//! Lets COMMAND use the controlling terminal.
//!
//! If COMMAND has a process group of its own, that is moved to the foreground and back. That happens
//! at the start if this process is in the foreground, standard input is a terminal, and standard
//! output is not a pipe (a pager may need the terminal), or else when COMMAND stops on SIGTTIN or SIGTTOU.

use std::fs::File;
use std::io::{IsTerminal, stdin, stdout};

use nix::sys::signal::{SigSet, SigmaskHow, Signal as NixSignal};
use rustix::fs::{FileType, fstat};
use rustix::io::Errno;
use rustix::process::{Pid, getpgid, getpgrp, getpid, test_kill_process_group};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use super::warden::is_warden;
use crate::sys::process::ancestors;
use crate::sys::signals::forwarded;

/// The controlling terminal, if any.
#[derive(Debug)]
pub(super) struct Terminal {
    file: Option<File>,
    /// COMMAND is in the foreground.
    given: bool,
    /// COMMAND's group, if it had the terminal before. It gets it again when the job comes back to the foreground.
    borrower: Option<Pid>,
    /// The group that COMMAND shares was in the foreground when last seen.
    shared_foreground: bool,
}

impl Terminal {
    /// Looks for a controlling terminal.
    pub(super) fn find() -> Self {
        Terminal {
            file: File::options().read(true).write(true).open("/dev/tty").ok(),
            given: false,
            borrower: None,
            shared_foreground: false,
        }
    }

    pub(super) fn exists(&self) -> bool {
        self.file.is_some()
    }

    /// Whether this process is in the foreground.
    pub(super) fn is_ours(&self) -> bool {
        self.foreground().is_some_and(|group| group == getpgrp())
    }

    /// Whether COMMAND's own group has ever had the terminal.
    pub(super) fn was_given(&self) -> bool {
        self.borrower.is_some()
    }

    /// Notes whether the shared group, or one that COMMAND has made for itself, is in the foreground.
    /// After a hangup, the terminal no longer says.
    pub(super) fn observe(&mut self, command: Pid) {
        if let Some(foreground) = self.foreground() {
            self.shared_foreground = foreground == command || foreground == getpgrp();
        }
    }

    fn foreground(&self) -> Option<Pid> {
        tcgetpgrp(self.file.as_ref()?).ok()
    }

    /// Whether the group that COMMAND shares was in the foreground when last observed.
    pub(super) fn is_shared_foreground(&self) -> bool {
        self.shared_foreground
    }

    /// Takes the terminal from a group that no longer exists, as after an interactive shell was killed.
    pub(super) fn reclaim(&self) {
        self.take_from(|group| test_kill_process_group(group) == Err(Errno::SRCH));
    }

    /// Gives the terminal to COMMAND's group before it starts, if it should have it from the start.
    pub(super) fn give_at_start(&mut self, group: Pid) {
        let piped = fstat(stdout())
            .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
        if stdin().is_terminal() && !piped {
            self.give(group);
        }
    }

    /// Foregrounds COMMAND's group if this one is in the foreground. Returns whether it is there now.
    pub(super) fn give(&mut self, group: Pid) -> bool {
        if let Some(file) = self.file.as_ref().filter(|_| self.is_ours()) {
            let _ = tcsetpgrp(file, group);
        }
        let given = self.foreground() == Some(group);
        if given {
            (self.given, self.borrower) = (true, Some(group));
        }
        given
    }

    /// Gives the terminal back to COMMAND's group after the job was continued, if it had it before.
    pub(super) fn give_again(&mut self, group: Pid) {
        if self.was_given() {
            self.give(group);
        } else {
            self.give_at_start(group);
        }
    }

    /// Takes the terminal back if COMMAND's group still has it. The shell has it if the caller has died.
    pub(super) fn take_back(&mut self) {
        self.given = false;
        self.take_from(|group| Some(group) == self.borrower);
    }

    fn take_from(&self, may_take: impl Fn(Pid) -> bool) {
        let Some(file) = self
            .file
            .as_ref()
            .filter(|_| self.foreground().is_some_and(may_take))
        else {
            return;
        };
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
        (self.given || self.shared_foreground)
            && self.file.as_ref().is_some_and(is_gone)
            && forwarded().any(|raw| raw == NixSignal::SIGHUP as i32)
    }

    /// Whether nobody can bring this group to the foreground, because a caller has exited.
    pub(super) fn is_out_of_reach(&self) -> bool {
        let leader = session_of(getpid());
        group_is_orphaned() && !ancestors().chain([getpid()]).any(|pid| Some(pid) == leader)
    }

    /// Whether a job-control shell could continue us once we stopped: there is a terminal, and our process group has a
    /// parent in another group of the same session.
    pub(super) fn can_stop(&self) -> bool {
        self.file.is_some() && !group_is_orphaned()
    }
}

/// Whether this process group is orphaned in the POSIX sense, judging by this process's ancestors.
///
/// The warden of an enclosing `run` is no shell, so the group of that `run` decides.
fn group_is_orphaned() -> bool {
    let (mut group, session) = (Some(getpgrp()), session_of(getpid()));
    for pid in ancestors() {
        if session_of(pid) != session {
            return true;
        }
        if is_warden(pid) {
            group = None;
        } else if getpgid(Some(pid)).is_ok_and(|its| its != *group.get_or_insert(its)) {
            return false;
        }
    }
    true
}

/// A process's session; `None` if that is outside this PID namespace, where rustix's `getsid` panics.
fn session_of(pid: Pid) -> Option<Pid> {
    let pid = nix::unistd::Pid::from_raw(pid.as_raw_nonzero().get());
    Pid::from_raw(nix::unistd::getsid(Some(pid)).ok()?.as_raw())
}
