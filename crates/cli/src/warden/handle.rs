//! The side of `quorumlock run`: starts the warden, tells it of new deadlines, hears what becomes of COMMAND.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid};

use super::family::{self, Family};
use super::wire::{self, Message, Wire};
use super::{End, NAME, Program, WARDEN};
use crate::clock::Instant;
use crate::process;

/// What the warden reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// COMMAND's process group exists and waits for [`Handle::go`].
    Ready(Pid),
    /// COMMAND was stopped by this signal.
    Stopped(i32),
    /// COMMAND goes on.
    Continued,
    /// The warden ends everything by itself: nobody had told it a later deadline in time.
    TimeHasCome,
    /// The warden ends everything, as [`Handle::end`] asked.
    Told,
    /// COMMAND ended; what it left is being ended.
    Ended(End),
    /// COMMAND could not be executed, for this errno.
    NotExecuted(i32),
    /// What was to become COMMAND has ended before it did; how is reported next.
    NotStarted,
    /// Nothing of COMMAND is left, since then at the latest, and the warden has gone.
    Over(Instant),
    /// The warden has gone before its time: see [`Handle::bury`].
    Vanished,
}

/// A running warden.
#[derive(Debug)]
pub(crate) struct Handle {
    warden: Child,
    wire: Wire,
    command: Option<Pid>,
    /// Since when nothing of COMMAND is left, once the warden has said so.
    over: Option<Instant>,
    /// SIGCHLD.
    children: tokio::signal::unix::Signal,
    /// How COMMAND ended, if it outlived the warden and was reaped here.
    orphan_end: Option<End>,
    /// When the warden was born: everything of COMMAND's is younger.
    born: u64,
}

impl Handle {
    /// Starts a warden with a first deadline. COMMAND waits for [`Handle::go`].
    ///
    /// Of the environment it gets these variables as they are here, and does not get those without a value. It keeps
    /// `kept` open until nothing of COMMAND is left.
    pub(crate) fn start<'a>(
        program: &Program,
        grace: Duration,
        deadline: Instant,
        kept: Option<OwnedFd>,
        environment: impl IntoIterator<Item = (&'a str, Option<&'a OsStr>)>,
    ) -> io::Result<Self> {
        family::adopt_orphans();
        let children = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::child())?;
        let (ours, theirs) = UnixStream::pair()?;
        let mut command = process::this_binary();
        command
            .arg0(OsStr::from_bytes(NAME.to_bytes()))
            .arg(WARDEN)
            .arg(getpid().as_raw_nonzero().to_string())
            .arg(grace.as_nanos().to_string());
        command.arg(&program.path).args(&program.argv);
        for (name, value) in environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.process_group(0).stdin(OwnedFd::from(theirs));
        let warden = command.spawn()?;
        // The command holds a copy of the warden's end, and would keep the socket open.
        drop(command);
        let stdin = io::stdin();
        let files: Vec<_> = { [stdin.as_fd()].into_iter() }
            .chain(kept.as_ref().map(AsFd::as_fd))
            .collect();
        wire::say_with_files(&ours, Message::Deadline(deadline), &files)?;
        let born = family::birth(Pid::from_child(&warden));
        Ok(Handle {
            warden,
            wire: Wire::new(ours)?,
            command: None,
            over: None,
            children,
            orphan_end: None,
            born,
        })
    }

    /// Executes COMMAND.
    pub(crate) fn go(&mut self) {
        self.wire.say(Message::Go);
    }

    /// The lock's validity now ends then.
    pub(crate) fn extend(&mut self, deadline: Instant) {
        self.wire.say(Message::Deadline(deadline));
    }

    /// Passes a signal to COMMAND's process group.
    pub(crate) fn forward(&mut self, signal: i32) {
        self.wire.say(Message::Forward(signal));
    }

    /// Ends everything: TERM now, KILL after the grace or at the deadline.
    pub(crate) fn end(&mut self) {
        self.wire.say(Message::End);
    }

    /// The next report.
    ///
    /// # Cancel safety
    /// A dropped future loses nothing.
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
                Some(Message::Continued) => Some(Report::Continued),
                Some(Message::Ending(0)) => Some(Report::TimeHasCome),
                Some(Message::Ending(1)) => Some(Report::Told),
                Some(Message::Exited(status)) => Some(Report::Ended(End::Status(
                    u8::try_from(status).unwrap_or(u8::MAX),
                ))),
                Some(Message::Killed(signal)) => Some(Report::Ended(End::Signal(signal))),
                Some(Message::NotExecuted(errno)) => Some(Report::NotExecuted(errno)),
                Some(Message::NotStarted) => Some(Report::NotStarted),
                Some(Message::Over(since)) => {
                    self.over = Some(since);
                    None
                }
                // That COMMAND has ended is known here already; the rest is never said by a warden.
                Some(_) => None,
                None => Some(self.gone()),
            };
            if let Some(report) = report {
                return report;
            }
        }
    }

    /// The socket has ended: has the warden done its work?
    fn gone(&mut self) -> Report {
        drop(self.warden.wait());
        self.over.map_or(Report::Vanished, Report::Over)
    }

    /// Kills a warden that does not do its work, so that it vanishes.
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

    /// Does the work of a warden that vanished: kills everything, waits until nobody is left, says how COMMAND ended.
    pub(crate) async fn bury(&mut self) -> Option<End> {
        let mut family = Family {
            group: self.command,
            ancestor: getpid(),
            born_since: self.born,
        };
        let mut pause = Duration::from_millis(10);
        family.signal(Signal::KILL);
        loop {
            self.reap();
            if self.orphan_end.is_some() && cfg!(target_os = "linux") {
                family.group = None;
            }
            if !family.lives() {
                return self.orphan_end;
            }
            tokio::time::sleep(pause).await;
            pause = pause.saturating_mul(2).min(Duration::from_secs(1));
            family.kill_survivors();
        }
    }
}
