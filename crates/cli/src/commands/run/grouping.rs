//! Chooses COMMAND's process group.
//!
//! In a group of its own, a job can signal that group without hitting its caller. But only one group
//! can read a terminal, so the job stays in its caller's if anybody there may want the keyboard.
//!
//! Nobody seems to want it if all of these hold:
//! - Standard input is a terminal, and standard output is no pipe or socket.
//! - INT is not ignored, as it is for a script's `command &`.
//! - Every ancestor in this group is waiting for a child when the job starts
//!   (`ps -o wchan` shows `do_wait`).

use std::io::{IsTerminal, stdin, stdout};
use std::time::Duration;

use rustix::fs::{FileType, fstat};
use rustix::process::{Pid, Signal, getpid};

use super::terminal::Terminal;
use super::warden::can_find_descendants;
use crate::sys::clock::Instant;
use crate::sys::process::{ancestors, group_of};
use crate::sys::signals::forwarded;

/// How long a caller that has just forked gets to begin its wait, on a busy host.
const SETTLE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grouping {
    /// COMMAND leads a group, because there is no terminal or it cannot share one.
    Separate,
    /// COMMAND leads a group that stands in for the caller's at the terminal.
    Interactive,
    /// COMMAND stays in the caller's group.
    Shared,
}

impl Grouping {
    pub(super) async fn choose(signal_child: bool) -> Self {
        // A signal for the caller's group must not reach the workers of a service.
        if signal_child || !Terminal::find().exists() || !can_find_descendants() {
            return Self::Separate;
        }
        // A pager may be reading. ksh and Node.js make their pipes from sockets.
        let output = fstat(stdout()).map(|stat| FileType::from_raw_mode(stat.st_mode));
        let is_piped = matches!(output, Ok(FileType::Fifo | FileType::Socket));
        // A script ignores INT for `command &`.
        let is_interruptible = forwarded().any(|raw| raw == Signal::INT.as_raw());
        if stdin().is_terminal() && !is_piped && is_interruptible && callers_only_wait().await {
            Self::Interactive
        } else {
            Self::Shared
        }
    }
}

/// Whether every ancestor in this process group is known to be waiting for a child.
async fn callers_only_wait() -> bool {
    // A group from outside this PID namespace has members that cannot be seen.
    let Some(group) = group_of(getpid()) else {
        return false;
    };
    let limit = Instant::now().after(SETTLE);
    // The warden of an enclosing `run` is outside the group, but its callers may be inside.
    for caller in ancestors().filter(|pid| group_of(*pid) == Some(group)) {
        loop {
            match wait_channel(caller).as_deref() {
                Some("do_wait") => break,
                Some("0") if !limit.has_passed() => tokio::time::sleep(SETTLE / 50).await,
                Some(_) | None => return false,
            }
        }
    }
    true
}

/// The kernel function in which a process sleeps, or "0" while it is on a run queue.
fn wait_channel(pid: Pid) -> Option<String> {
    let pid = pid.as_raw_nonzero();
    // This needs the same permission, without which the channel would always be "0".
    std::fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    std::fs::read_to_string(format!("/proc/{pid}/wchan")).ok()
}
