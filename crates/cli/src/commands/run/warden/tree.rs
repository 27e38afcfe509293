//! Signals COMMAND's process tree.
//!
//! On Linux, orphans are reparented to the subreaper, so even descendants that left the process
//! group or session are found. Elsewhere, only the process group is.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::descendants::{Process, Scan};
use super::{Leftover, forking, signal_listener};
use crate::sys::clock::Instant;

/// Bounds the rescans, since another user's processes cannot be killed and may fork forever.
const MAX_PASSES: usize = 200;
/// How long a job gets to obey STOP, for which each of its threads must be scheduled.
const FREEZE_LIMIT: Duration = Duration::from_secs(1);
/// How long to wait for an uninterruptible sleep that is not known to be a fork. I/O and the wait after
/// `vfork` can last indefinitely.
const LONG_SLEEP: Duration = Duration::from_millis(20);

/// The socket that the parent gave as standard input, as a descriptor that no child inherits.
pub(super) fn socket_on_stdin() -> io::Result<UnixStream> {
    Ok(UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?))
}

/// Asks for `signal` when the parent exits (Linux only).
pub(super) fn set_parent_death_signal(signal: Signal) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(signal)) {
        debug_assert!(false, "PR_SET_PDEATHSIG: {error}");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = signal;
}

/// Makes this process a subreaper (Linux only).
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_child_subreaper(Some(rustix::process::getpid())) {
        debug_assert!(false, "PR_SET_CHILD_SUBREAPER: {error}");
    }
}

/// Gives the process a name that `ps` and `pgrep` show, instead of that of the link in /proc.
pub(super) fn set_process_name(name: &std::ffi::CStr) {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(name);
    #[cfg(not(target_os = "linux"))]
    let _ = name;
}

/// Whether COMMAND's processes can be found without a process group of their own: /proc must be
/// that of this PID namespace, and must not hide processes.
pub(crate) fn can_find_descendants() -> bool {
    let own = std::process::id().to_string();
    cfg!(target_os = "linux")
        && std::fs::read_link("/proc/self").is_ok_and(|link| link.as_os_str() == own.as_str())
        && crate::sys::process::stat(Pid::INIT).is_some()
}

/// COMMAND and all its descendants.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProcessTree {
    /// The process group that COMMAND leads, if it leads one; `None` once its id may have been reused.
    pub(super) group: Option<Pid>,
    /// The subreaper.
    pub(super) ancestor: Pid,
    /// Excludes processes started before this time, in clock ticks since boot.
    pub(super) min_start_time: u64,
    /// When to give up on single processes, so that KILL is not late.
    pub(super) until: Option<Instant>,
}

/// Failures to signal are ignored: the process has exited, or belongs to another user (a documented limit).
impl ProcessTree {
    pub(super) fn is_out_of_time(&self) -> bool {
        self.until.is_some_and(Instant::has_passed)
    }

    pub(super) fn signal_group(&self, signal: Signal) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, signal);
        }
    }

    /// Signals the descendants whose process group is `selected`, and spares its other members (Linux only).
    pub(super) fn signal_each(&self, signals: &[Signal], selected: impl Fn(Option<Pid>) -> bool) {
        let mut members = self.members();
        members.retain(|it| selected(it.group));
        self.deliver(signals, members);
    }

    /// As [`Self::signal_each`], but like a signal to a group: it reaches every process that was forked
    /// before it, and none that is forked in answer to it.
    ///
    /// The processes are stopped meanwhile. Parents stop first and continue last, so that none finds
    /// its child stopped. A fork that sleeps in the kernel for longer than both `fork_timeout` and
    /// [`LONG_SLEEP`] is not awaited, so its child misses the signal.
    pub(super) fn signal_atomically(
        &self,
        signals: &[Signal],
        fork_timeout: Duration,
        selected: impl Fn(Option<Pid>) -> bool,
    ) {
        let available = self.until.map_or(FREEZE_LIMIT, |until| until.left() / 4);
        let limit = Instant::now().after(FREEZE_LIMIT.min(available));
        let fork_limit = Instant::now().after(fork_timeout);

        let (mut scan, mut members, mut frozen) = (Scan::of(*self), Vec::new(), Vec::new());
        loop {
            let before = members.len();
            scan.pass(|mut new| {
                new.retain(|it| selected(it.group));
                let running = new.iter().filter(|it| !it.dead && it.state != 'T');
                let running = running.take_while(|_| !self.is_out_of_time());
                let stopping = Vec::from_iter(running.filter(|it| it.signal(Signal::STOP)));
                frozen.extend(stopping.iter().filter_map(|it| Pid::from_raw(it.pid)));
                await_stop(&stopping, limit, fork_limit);
                members.append(&mut new);
            });
            if members.len() == before || limit.has_passed() {
                break;
            }
        }
        self.deliver(signals, members);
        for pid in frozen.into_iter().rev() {
            let _ = kill_process(pid, Signal::CONT);
        }
    }

    fn deliver(&self, signals: &[Signal], mut members: Vec<Process>) {
        // Parents stay first, or a shell would see its child die and start the next command. A nested
        // `run` expects its listener to have the signal already.
        members.sort_by_key(|it| it.name.as_bytes() != signal_listener::NAME.to_bytes());
        for signal in signals {
            for member in members.iter().take_while(|_| !self.is_out_of_time()) {
                member.signal(*signal);
            }
        }
    }

    /// Kills the process group, and then each descendant as it is found, until no new one appears.
    ///
    /// Parents die first, so nobody reaps, and a fork bomb gains no process slots.
    pub(super) fn kill(&self) {
        self.signal_group(Signal::KILL);
        let mut scan = Scan::of(Self {
            until: None,
            ..*self
        });
        let kill = |new: Vec<Process>| {
            for process in new.iter().filter(|it| !it.dead) {
                process.signal(Signal::KILL);
            }
        };
        for _ in 0..MAX_PASSES {
            if !scan.pass(kill) {
                return;
            }
        }
    }

    /// The processes that remain (Linux only).
    pub(super) fn list(&self) -> Vec<Leftover> {
        let named = |process: Process| Leftover {
            pid: process.pid,
            name: process.name.into_bytes(),
        };
        let mut list = Vec::from_iter(self.members().into_iter().map(named));
        list.sort_by_key(|it| it.pid);
        list
    }

    /// Whether any process remains, excluding zombies.
    pub(super) fn is_alive(&self) -> bool {
        if cfg!(target_os = "linux") {
            return !self.members().is_empty();
        }
        self.group
            .is_some_and(|group| rustix::process::test_kill_process_group(group).is_ok())
    }

    /// The living descendants, parents first.
    fn members(&self) -> Vec<Process> {
        let (mut scan, mut members) = (Scan::of(*self), Vec::new());
        // The second pass finds what was forked or orphaned during the first.
        for _ in 0..2 {
            scan.pass(|new| members.extend(new.into_iter().filter(|it| !it.dead)));
        }
        members
    }
}

/// Waits until STOP has taken effect, since a fork that is in progress completes first.
#[expect(
    clippy::disallowed_methods,
    reason = "only its parent is told when a process stops"
)]
fn await_stop(processes: &[&Process], limit: Instant, fork_limit: Instant) {
    let long_asleep = Instant::now().after(LONG_SLEEP);
    let may_fork = |thread: Process| match thread.state {
        'R' | 'S' => true,
        'D' if !long_asleep.has_passed() => true,
        'D' => !fork_limit.has_passed() && forking::may_be_in_fork(thread.pid),
        _ => false,
    };
    for process in processes {
        while !limit.has_passed() && process.threads().any(may_fork) {
            std::thread::sleep(Duration::from_micros(200));
        }
    }
}

/// A process's start time in clock ticks since boot; zero if unknown.
pub(super) fn start_time(pid: Pid) -> u64 {
    Process::read(pid.as_raw_nonzero().get()).map_or(0, |process| process.start)
}
