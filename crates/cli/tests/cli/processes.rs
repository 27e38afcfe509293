//! Helpers that order events among the processes of a `run`, or make their system calls fail.

use std::path::Path;
use std::process::Command;

use crate::support::{WAIT_LIMIT, without_terminal};
use quorumlock_masters::{Fleet, eventually};
use rustix::process::{Pid, Signal, kill_process};

/// Waits until a process is in one of these states of `proc_pid_stat(5)`, such as `Z` once it has exited.
#[track_caller]
pub(crate) fn await_state(pid: Pid, states: &[char]) {
    let state = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()
    };
    let is_reached = || state().is_some_and(|state| states.contains(&state));
    assert!(
        eventually(WAIT_LIMIT, is_reached),
        "{pid:?} is in state {:?}, not in {states:?}",
        state()
    );
}

/// Sends STOP, and waits until it has taken effect.
#[track_caller]
pub(crate) fn stop(pid: Pid) {
    kill_process(pid, Signal::STOP).unwrap();
    await_state(pid, &['T']);
}

/// Suspends `run` and its job with TSTP, and waits until it has taken effect.
///
/// `run` then stops itself while it reads the warden's reports. When continued, it reads the further
/// ones before it looks at signals or the clock, as it would after being starved of CPU time.
///
/// The job must not use `vfork`, as dash does for a simple command, since that can keep it from stopping.
#[track_caller]
pub(crate) fn suspend(run: Pid) {
    kill_process(run, Signal::TSTP).unwrap();
    await_state(run, &['T']);
}

/// The command under strace with these options. It keeps its PID, since strace detaches itself.
pub(crate) fn under_strace(fleet: &Fleet, log: &Path, options: &str) -> Command {
    let mut command = without_terminal(fleet, "strace");
    command.arg("-DDfqqo").arg(log);
    command.args(options.split_whitespace());
    command.arg(env!("CARGO_BIN_EXE_quorumlock"));
    command
}
