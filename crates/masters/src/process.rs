//! A child process that cannot outlive its parent.
//!
//! Each child has a watcher: a shell that reads from a pipe held by this process. However this
//! process exits, the pipe closes, and the watcher kills the child and removes its directory. (A
//! parent-death signal would need unsafe code between fork and exec.) Child and watcher have their
//! own process groups, so a terminal interrupt reaches neither.
//!
//! Invariant: only an unreaped child is signalled, so a reused PID is never hit. The watcher is
//! killed before the child is reaped.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};

use crate::clock::eventually;

/// The watcher's script. `read` returns when the pipe closes; `$1` is the PID, `$2` the directory.
const WATCH: &str = r#"read line; kill -9 "$1"; rm -rf "$2""#;
/// The same for the child's whole process group.
const WATCH_GROUP: &str = r#"read line; kill -9 "-$1"; rm -rf "$2""#;

/// A child process that cannot outlive the one that started it; killed when dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    watcher: Child,
    ended: bool,
    /// Whether the rest of the child's process group ends with it.
    ends_group: bool,
}

impl Process {
    /// Spawns the command in its own process group.
    ///
    /// If the current process dies, the child is killed and `folder` is removed.
    ///
    /// # Errors
    /// The program, or the shell that watches it, cannot be started.
    pub fn spawn(command: &mut Command, folder: Option<&Path>) -> io::Result<Self> {
        Self::spawn_watched(command, folder, WATCH)
    }

    /// Like `spawn`, for a server whose forks, which write its snapshots, must end with it.
    pub(crate) fn spawn_forking(command: &mut Command, folder: &Path) -> io::Result<Self> {
        let mut process = Self::spawn_watched(command, Some(folder), WATCH_GROUP)?;
        process.ends_group = true;
        Ok(process)
    }

    /// Like `spawn`, with a custom watcher script whose arguments are the PID and the directory.
    pub(crate) fn spawn_watched(
        command: &mut Command,
        folder: Option<&Path>,
        watch: &str,
    ) -> io::Result<Self> {
        let mut child = command.process_group(0).spawn()?;
        let watcher = Command::new("sh")
            .args(["-c", watch, "quorumlock-watcher", &child.id().to_string()])
            .args(folder)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        match watcher {
            Ok(watcher) => Ok(Self {
                child,
                watcher,
                ended: false,
                ends_group: false,
            }),
            Err(error) => {
                child.kill()?;
                child.wait()?;
                Err(error)
            }
        }
    }

    /// The process ID.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Takes the child's stdout, if it is piped.
    pub(crate) fn take_output(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Takes the child's stdin, if it is piped.
    pub(crate) fn take_input(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Whether the process is alive. A paused process counts as alive.
    pub(crate) fn is_running(&mut self) -> bool {
        if self.ended {
            return false;
        }
        let exited = waitid(
            WaitId::Pid(self.pid()),
            WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT,
        );
        if matches!(exited, Ok(None)) {
            return true;
        }
        self.reap();
        false
    }

    /// Sends SIGSTOP, and returns once the process has stopped.
    ///
    /// # Errors
    /// The process is not running.
    pub fn pause(&mut self) -> io::Result<()> {
        self.signal(Signal::STOP)?;
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(self.pid()), stopped)?;
        Ok(())
    }

    /// Resumes a paused process (SIGCONT).
    ///
    /// # Errors
    /// The process is not running.
    pub fn resume(&mut self) -> io::Result<()> {
        self.signal(Signal::CONT)
    }

    pub(crate) fn signal(&mut self, signal: Signal) -> io::Result<()> {
        if !self.is_running() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the process is not running",
            ));
        }
        Ok(kill_process(self.pid(), signal)?)
    }

    /// Kills the process (SIGKILL) and waits for it. Does nothing if it has exited.
    pub fn kill(&mut self) {
        if self.is_running() {
            // This fails only if the process has just exited, and it must be reaped either way.
            let _ended_meanwhile = kill_process(self.pid(), Signal::KILL);
            self.reap();
        }
    }

    /// Sends SIGTERM, then SIGKILL after the timeout.
    pub(crate) fn terminate(&mut self, within: Duration) {
        drop(self.signal(Signal::TERM));
        if !eventually(within, || !self.is_running()) {
            self.kill();
        }
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    fn reap(&mut self) {
        if self.ends_group {
            let _was_alone = kill_process_group(self.pid(), Signal::KILL);
        }
        drop(self.watcher.kill());
        drop(self.watcher.wait());
        drop(self.child.wait());
        self.ended = true;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
