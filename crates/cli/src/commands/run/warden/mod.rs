//! The warden: a supervisor process between `quorumlock run` and COMMAND.
//!
//! `quorumlock run` can be killed or suspended at any time, and COMMAND must not outlive the lock.
//! So COMMAND's parent is a hidden mode of this binary that enforces the deadline independently:
//!
//! ```text
//! quorumlock run ── Handle ──socket── warden ───────────── launcher ──exec──► COMMAND
//!   holds the lock                     own process group     own or shared process group
//! ```
//!
//! If COMMAND shares the group of `quorumlock run`, the warden moves to a session of its own. In the
//! same session, it would look like a job-control shell, and Ctrl-Z could stop a group that nobody
//! can resume.
//!
//! Invariants:
//! 1. COMMAND starts only after the warden has a deadline, and while at least the grace period
//!    remains. That is checked immediately before exec.
//! 2. The warden terminates the process tree on request, on EOF (the parent died), one grace
//!    period before the newest deadline sent to it, or one grace period after COMMAND has exited.
//! 3. KILL always precedes the deadline, and termination is never revoked. A scan for any other signal
//!    is abandoned when KILL is due.
//! 4. The warden exits only when the whole process tree has.
//! 5. If the warden dies, the parent-death signal kills COMMAND, and `quorumlock`, as subreaper,
//!    kills the descendants.
//! 6. The warden holds a copy of a PostgreSQL lock's socket, so the session outlives a killed
//!    `quorumlock` until the warden exits.
//! 7. COMMAND inherits the user's standard streams and none of quorumlock's own descriptors.

mod descendants;
mod forking;
mod handle;
mod launcher;
mod monitor;
mod signal_listener;
mod tree;
mod wire;

use std::ffi::OsString;
use std::time::Duration;

use procfs_core::process::StatFlags;
use rustix::process::{Pid, Signal};

use crate::sys::exit::Exit;
use crate::sys::process::stat;

pub(crate) use handle::{Handle, Report};
pub(crate) use signal_listener::{Sender, SignalListener, relay_typed};
pub(crate) use tree::can_find_descendants;

/// The process name. `pkill quorumlock` must not match it, or COMMAND's descendants would survive.
const NAME: &std::ffi::CStr = c"lock-warden";
/// Hidden first arguments, which cannot collide with a subcommand.
const WARDEN: &str = "@warden";
const LAUNCHER: &str = "@stage";
const LISTENER: &str = "@listener";

/// KILL is sent this long before the deadline, to allow for scheduling delays on a busy host. It
/// shortens the grace period when the warden acts alone, and is below the parent's 50 ms margin.
const KILL_MARGIN: Duration = Duration::from_millis(40);

/// COMMAND, resolved before the lock is acquired.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) path: OsString,
    /// The arguments, including `argv[0]`.
    pub(crate) argv: Vec<OsString>,
}

/// How the warden treats COMMAND.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    /// From COMMAND's exit to TERM for what it left running, and from TERM to KILL.
    pub(crate) grace: Duration,
    /// Terminating signals are forwarded to COMMAND alone instead of its process group.
    pub(crate) signal_child: bool,
    /// Signals that others send to COMMAND's own process group are reported.
    pub(crate) reports_signals: bool,
    /// COMMAND stays in the process group of `quorumlock run`.
    pub(crate) shares_group: bool,
}

impl Options {
    fn to_argument(self) -> String {
        let grace = self.grace.as_nanos();
        format!(
            "{grace},{},{},{}",
            self.signal_child, self.reports_signals, self.shares_group
        )
    }

    fn from_argument(text: &str) -> Option<Self> {
        let mut fields = text.split(',');
        Some(Self {
            grace: Duration::from_nanos(fields.next()?.parse().ok()?),
            signal_child: fields.next()?.parse().ok()?,
            reports_signals: fields.next()?.parse().ok()?,
            shares_group: fields.next()?.parse().ok()?,
        })
    }
}

/// How COMMAND ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Status(u8),
    Signal(i32),
}

/// A process that outlived COMMAND and had to be terminated.
#[derive(Clone, Debug)]
pub(crate) struct Leftover {
    pub(crate) pid: i32,
    /// The kernel's short name. Arguments are left out, since they may contain secrets.
    pub(crate) name: Vec<u8>,
}

/// Runs a hidden mode if the arguments ask for one.
pub(crate) fn hidden_mode(arguments: &[OsString]) -> Option<Exit> {
    let mode = arguments.get(1)?.to_str()?;
    let rest = arguments.get(2..).unwrap_or_default();
    match mode {
        WARDEN => Some(monitor::main(rest)),
        LAUNCHER => Some(launcher::main(rest)),
        LISTENER => Some(signal_listener::main(rest)),
        _ => None,
    }
}

/// Whether a process is a warden, such as that of an enclosing `run` (Linux only).
pub(crate) fn is_warden(pid: Pid) -> bool {
    descendants::Process::read(pid.as_raw_nonzero().get())
        .is_some_and(|it| it.name.as_bytes() == NAME.to_bytes())
}

/// Whether a process is a warden whose `quorumlock run` is dead or dying (Linux only).
fn is_abandoned_warden(pid: Pid) -> bool {
    let owner_lives = || {
        let line = std::fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).ok()?;
        let owner = line.split(|byte| *byte == 0).nth(2)?;
        let parent = stat(Pid::from_raw(stat(pid)?.ppid)?)?;
        let is_exiting = parent.flags & StatFlags::PF_EXITING.bits() != 0;
        Some(owner == parent.pid.to_string().as_bytes() && !is_exiting)
    };
    is_warden(pid) && owner_lives() != Some(true)
}

/// The signal of that number, if the platform has a name for it.
fn signal(number: i32) -> Option<Signal> {
    Signal::from_named_raw(number)
}
