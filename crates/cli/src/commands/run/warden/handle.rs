//! The parent's side of the warden: spawns it, sends deadlines and receives reports.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, getpid};

use super::tree::{self, ProcessTree};
use super::wire::{self, Message, Wire};
use super::{End, Leftover, NAME, Options, Program, WARDEN};
use crate::sys::clock::Instant;
use crate::sys::process;

/// What the warden reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// COMMAND's process exists and waits for [`Handle::go`].
    Ready(Pid),
    /// COMMAND was stopped by this signal.
    Stopped(i32),
    /// COMMAND or its process group was sent this terminating signal.
    Signaled(i32),
    /// COMMAND was resumed.
    Continued,
    /// The warden sent TERM because the deadline was not extended in time.
    DeadlineReached,
    /// The warden sent TERM in response to [`Handle::end`].
    Requested,
    /// COMMAND exited; its remaining descendants have the grace period to finish.
    Ended(End),
    /// There are such descendants. Signals reported from now on came too late for COMMAND.
    Outlived,
    /// COMMAND could not be executed, for this errno.
    NotExecuted(i32),
    /// The launcher exited before exec. Its status follows.
    NotStarted,
    /// The process tree was gone by this time, and the warden has exited.
    Over(Instant),
    /// The warden died unexpectedly: see [`Handle::take_over`].
    Vanished,
}

/// A running warden.
#[derive(Debug)]
pub(crate) struct Handle {
    warden: Child,
    wire: Wire,
    command: Option<Pid>,
    /// When the process tree was gone, once reported.
    over: Option<Instant>,
    /// SIGCHLD, which prompts the reaping of exited children.
    children: tokio::signal::unix::Signal,
    /// How COMMAND ended, if it outlived the warden and was reaped here.
    orphan_end: Option<End>,
    /// The warden's start time, which precedes that of all COMMAND's processes.
    start_time: u64,
    /// What outlived COMMAND and was terminated. The list is empty if the processes are unknown.
    pub(crate) leftovers: Option<Vec<Leftover>>,
}

impl Handle {
    /// Starts a warden with a first deadline. COMMAND waits for [`Handle::go`].
    ///
    /// `environment` sets variables, or unsets those that are `None`. The warden keeps a PostgreSQL
    /// lock's `session_socket` open until the process tree has exited.
    pub(crate) fn start<'a>(
        program: &Program,
        options: Options,
        deadline: Instant,
        session_socket: Option<OwnedFd>,
        environment: impl IntoIterator<Item = (&'a str, Option<&'a OsStr>)>,
    ) -> io::Result<Self> {
        tree::adopt_orphans();
        let children = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::child())?;
        let (ours, theirs) = UnixStream::pair()?;
        let mut command = process::this_binary();
        command
            .arg0(OsStr::from_bytes(NAME.to_bytes()))
            .arg(WARDEN)
            .arg(getpid().as_raw_nonzero().to_string())
            .arg(options.to_argument());
        command.arg(&program.path).args(&program.argv);
        for (name, value) in environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        if !options.shares_group {
            command.process_group(0);
        }
        command.stdin(OwnedFd::from(theirs));
        let warden = command.spawn()?;
        // The command holds a copy of the warden's end, and would keep the socket open.
        drop(command);
        let stdin = io::stdin();
        let files: Vec<_> = { [stdin.as_fd()].into_iter() }
            .chain(session_socket.as_ref().map(AsFd::as_fd))
            .collect();
        wire::send_with_fds(&ours, Message::Deadline(deadline), &files)?;
        let start_time = tree::start_time(Pid::from_child(&warden));
        Ok(Handle {
            warden,
            wire: Wire::new(ours)?,
            command: None,
            over: None,
            children,
            orphan_end: None,
            start_time,
            leftovers: None,
        })
    }

    /// Executes COMMAND.
    pub(crate) fn go(&mut self) {
        self.wire.send(Message::Go);
    }

    /// Sends a new deadline.
    pub(crate) fn extend(&mut self, deadline: Instant) {
        self.wire.send(Message::Deadline(deadline));
    }

    /// Passes a signal to COMMAND or its process group.
    pub(crate) fn forward(&mut self, signal: i32) {
        self.wire.send(Message::Forward(signal));
    }

    /// Passes on a signal that the shared process group got, if COMMAND has moved to one of its own.
    pub(crate) fn forward_if_moved(&mut self, signal: i32) {
        self.wire.send(Message::ForwardIfMoved(signal));
    }

    /// Moves the warden to a session of its own.
    pub(crate) fn leave_session(&mut self) {
        self.wire.send(Message::LeaveSession);
    }

    /// Ends everything: TERM now, KILL after the grace or at the deadline.
    pub(crate) fn end(&mut self) {
        self.wire.send(Message::End);
    }

    /// The next report.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Report {
        loop {
            let message = tokio::select! {
                message = self.wire.next() => message,
                Some(()) = self.children.recv() => {
                    self.reap();
                    continue;
                }
            };
            let report = match message {
                Some(Message::Ready(pid)) => {
                    self.command = Pid::from_raw(pid);
                    self.command.map(Report::Ready)
                }
                Some(Message::Stopped(signal)) => Some(Report::Stopped(signal)),
                Some(Message::Signaled(signal)) => Some(Report::Signaled(signal)),
                Some(Message::Continued) => Some(Report::Continued),
                // The codes are those of `Reason` in `monitor.rs`.
                Some(Message::Ending(0)) => Some(Report::DeadlineReached),
                Some(Message::Ending(1)) => Some(Report::Requested),
                Some(Message::Exited(status)) => Some(Report::Ended(End::Status(
                    u8::try_from(status).unwrap_or(u8::MAX),
                ))),
                Some(Message::Killed(signal)) => Some(Report::Ended(End::Signal(signal))),
                Some(Message::NotExecuted(errno)) => Some(Report::NotExecuted(errno)),
                Some(Message::Outlived) => Some(Report::Outlived),
                Some(Message::NotStarted) => Some(Report::NotStarted),
                Some(Message::Over(since)) => {
                    self.over = Some(since);
                    None
                }
                Some(other) => {
                    self.note_leftover(other);
                    None
                }
                None => Some(self.gone()),
            };
            if let Some(report) = report {
                return report;
            }
        }
    }

    fn note_leftover(&mut self, message: Message) {
        match (message, &mut self.leftovers) {
            (Message::Leftovers, list) => *list = Some(Vec::new()),
            (Message::Leftover(pid), Some(list)) => list.push(Leftover {
                pid,
                name: Vec::new(),
            }),
            (Message::Name(bytes), Some(list)) => {
                if let Some(last) = list.last_mut() {
                    last.name.extend(bytes.iter().filter(|byte| **byte != 0));
                }
            }
            // `Ending(2)` adds nothing to these, and the warden sends nothing else.
            _ => {}
        }
    }

    /// Reaps the warden after EOF and reports whether it finished normally.
    fn gone(&mut self) -> Report {
        drop(self.warden.wait());
        self.over.map_or(Report::Vanished, Report::Over)
    }

    /// Kills an unresponsive warden, which leads to [`Report::Vanished`].
    pub(crate) fn kill(&mut self) {
        // Once it is reaped, its PID may be another process's.
        if matches!(self.warden.try_wait(), Ok(None)) {
            drop(self.warden.kill());
        }
    }

    /// Reaps every child that has exited: the warden, and any orphan that this process inherited.
    fn reap(&mut self) {
        for (pid, status) in process::reap() {
            if Some(pid) == self.command {
                let returned = status
                    .exit_status()
                    .map(|status| End::Status(u8::try_from(status).unwrap_or(u8::MAX)));
                self.orphan_end = status.terminating_signal().map(End::Signal).or(returned);
            }
        }
    }

    /// Takes over from a dead warden: kills the process tree, waits for it and returns COMMAND's
    /// status.
    pub(crate) async fn take_over(&mut self) -> Option<End> {
        let mut tree = ProcessTree {
            group: self.command,
            ancestor: getpid(),
            min_start_time: self.start_time,
            until: None,
        };
        let mut pause = Duration::from_millis(10);
        tree.kill();
        loop {
            self.reap();
            if self.orphan_end.is_some() && cfg!(target_os = "linux") {
                tree.group = None;
            }
            if !tree.is_alive() {
                return self.orphan_end;
            }
            tokio::time::sleep(pause).await;
            pause = pause.saturating_mul(2).min(Duration::from_secs(1));
            tree.kill();
        }
    }
}
