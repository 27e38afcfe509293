//! Signals the whole process tree of a PostgreSQL server.
//!
//! Each backend has its own session and process group, so signals to the postmaster do not reach
//! it. Backends are found by parent PID while the postmaster is stopped and cannot fork.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use procfs_core::FromRead;
use procfs_core::process::Stat;
use rustix::process::{Pid, Signal, kill_process};

use crate::clock::eventually;
use crate::process::Process;

/// The shell equivalent of [`kill`] and [`free_memory`], run if the test process dies.
pub(crate) const WATCH: &str = r#"
read line
kill -STOP "$1"
for file in /proc/[0-9]*/stat; do
  stat=$(cat "$file" 2>/dev/null) || continue
  rest=${stat##*) ? }
  [ "${rest%% *}" = "$1" ] && kill -9 "${stat%% *}"
done
kill -9 "$1"
ipcrm -m "$(sed -n '7s/^ *[0-9]* *\([0-9]*\).*/\1/p' "$2/data/postmaster.pid")"
rm -rf "$2"
"#;

/// How long processes may take to stop or to end.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn signal_children(parent: u32, signal: Signal) {
    for child in children(parent) {
        // This fails only if the process has already exited.
        let _ended_meanwhile = kill_process(child, signal);
    }
}

/// Sends SIGSTOP to all children and waits until they have stopped.
pub(crate) fn stop_children(parent: u32) {
    let children = children(parent);
    signal_children(parent, Signal::STOP);
    // In `/proc`, the state `T` is stopped and `Z` is a zombie.
    let stopped = |child: &Pid| matches!(state(*child), None | Some('T' | 'Z'));
    let _all_of_them = eventually(SIGNAL_TIMEOUT, || children.iter().all(stopped));
}

/// Kills the whole tree without letting the postmaster react to a backend's death.
pub(crate) fn kill(process: &mut Process) {
    if process.pause().is_err() {
        process.kill();
        return;
    }
    let children = children(process.id());
    signal_children(process.id(), Signal::KILL);
    let gone = |child: &Pid| matches!(state(*child), None | Some('Z'));
    // A restart fails while a backend is still attached to the shared memory.
    let _all_of_them = eventually(SIGNAL_TIMEOUT, || children.iter().all(gone));
    process.kill();
}

/// Removes the System V shared memory segment that a killed server leaks.
pub(crate) fn free_memory(folder: &Path) {
    // Line 7 of `postmaster.pid` has the segment's key and ID.
    let record = fs::read_to_string(folder.join("data/postmaster.pid")).unwrap_or_default();
    let id = record
        .lines()
        .nth(6)
        .and_then(|line| line.split_whitespace().nth(1));
    if let Some(id) = id {
        let mut command = Command::new("ipcrm");
        command.args(["-m", id]).stdin(Stdio::null());
        // Without `ipcrm`, the few bytes stay until reboot.
        drop(command.stdout(Stdio::null()).stderr(Stdio::null()).status());
    }
}

fn children(parent: u32) -> Vec<Pid> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter_map(Pid::from_raw)
        .filter(|pid| stat(*pid).is_some_and(|stat| stat.ppid == parent.cast_signed()))
        .collect()
}

fn state(pid: Pid) -> Option<char> {
    stat(pid).map(|stat| stat.state)
}

fn stat(pid: Pid) -> Option<Stat> {
    Stat::from_file(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()
}
