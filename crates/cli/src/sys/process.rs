//! This process and its relatives: starting this binary again, reaping, and reading /proc.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::process::Command;

use procfs_core::FromRead;
use procfs_core::process::Stat;
use rustix::process::{Pid, WaitOptions, WaitStatus, getppid, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Reaps the children that have exited. As PID 1 of a container, these include every orphan in it.
pub(crate) fn reap() -> impl Iterator<Item = (Pid, WaitStatus)> {
    std::iter::from_fn(|| wait(WaitOptions::NOHANG).ok().flatten())
}

/// Reaps children as they exit, discarding their statuses.
///
/// # Cancel safety
/// Cancel safe.
pub(crate) async fn keep_reaping() -> ! {
    if let Ok(mut exits) = signal(SignalKind::child()) {
        reap().for_each(drop);
        while exits.recv().await.is_some() {
            reap().for_each(drop);
        }
    }
    std::future::pending().await
}

/// Reads `/proc/PID/stat`; `None` if the process is gone, or without Linux's /proc.
pub(crate) fn stat(pid: Pid) -> Option<Stat> {
    Stat::from_file(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()
}

/// Whether a signal has stopped a process. Without /proc, false.
pub(crate) fn is_stopped(pid: Pid) -> bool {
    stat(pid).is_some_and(|stat| stat.state == 'T')
}

/// The parent of this process, its parent, and so on. Without /proc, only the first.
pub(crate) fn ancestors() -> impl Iterator<Item = Pid> {
    std::iter::successors(getppid(), |pid| Pid::from_raw(stat(*pid)?.ppid))
}

/// A process's group; `None` if that is outside this PID namespace.
pub(crate) fn group_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(stat(pid)?.pgrp.max(0))
}

/// The processes or threads that a folder of /proc lists.
pub(crate) fn ids_in(folder: impl AsRef<std::path::Path>) -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries
        .map_while(Result::ok)
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Replaces the end of the command line that `ps` shows, and that `std::env::args` returns. Both values
/// are arguments separated by NUL, and must have the same length.
///
/// Linux reads the command line from the process's memory, which /proc can write without unsafe code.
pub(crate) fn overwrite_arguments(old: &[u8], new: &[u8]) -> io::Result<()> {
    // The start is no guide: a dynamic loader that was run by name has its own arguments there.
    let stat = Stat::from_file("/proc/self/stat").map_err(io::Error::other)?;
    let with_nul = old.len() as u64 + 1;
    let start = stat.arg_end.and_then(|end| end.checked_sub(with_nul));
    let start = start.ok_or(io::ErrorKind::Unsupported)?;

    // An emulator may report another address, and no other memory may be written.
    let memory = File::options()
        .read(true)
        .write(true)
        .open("/proc/self/mem")?;
    let mut found = vec![0; new.len()];
    memory.read_exact_at(&mut found, start)?;
    if found != old {
        return Err(io::ErrorKind::InvalidData.into());
    }

    memory.write_all_at(new, start)
}

/// A command that runs this executable, even if its file was replaced or deleted.
pub(crate) fn this_binary() -> Command {
    let path = if cfg!(target_os = "linux") && std::fs::exists("/proc/self/exe").unwrap_or(false) {
        Ok("/proc/self/exe".into())
    } else {
        std::env::current_exe()
    };
    let mut command = Command::new(path.unwrap_or_else(|_| "quorumlock".into()));
    std::os::unix::process::CommandExt::arg0(&mut command, "quorumlock");
    command
}
