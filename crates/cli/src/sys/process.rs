//! This process and its relatives: starting this binary again, reaping, and reading /proc.

use std::convert::Infallible;
use std::process::Command;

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
pub(crate) async fn keep_reaping() -> Infallible {
    if let Ok(mut exits) = signal(SignalKind::child()) {
        reap().for_each(drop);
        while exits.recv().await.is_some() {
            reap().for_each(drop);
        }
    }
    std::future::pending().await
}

/// Reads `/proc/PID/stat`. The kernel may cut the name in the middle of a character.
pub(crate) fn stat(pid: i32) -> Option<String> {
    let bytes = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Reads a field of `/proc/PID/stat`, numbered as in `proc_pid_stat(5)`, that follows the name.
pub(crate) fn stat_field<T: std::str::FromStr>(pid: Pid, number: usize) -> Option<T> {
    let stat = stat(pid.as_raw_nonzero().get())?;
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace();
    fields.nth(number.checked_sub(3)?)?.parse().ok()
}

/// The parent of this process, its parent, and so on. Without /proc, only the first.
pub(crate) fn ancestors() -> impl Iterator<Item = Pid> {
    // Field 4 is the parent's PID.
    std::iter::successors(getppid(), |pid| stat_field(*pid, 4).and_then(Pid::from_raw))
}

/// A process's group; `None` if that is outside this PID namespace.
pub(crate) fn group_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(stat_field::<i32>(pid, 5)?.max(0))
}

/// The processes or threads that a folder of /proc lists.
pub(crate) fn ids_in(folder: impl AsRef<std::path::Path>) -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries
        .map_while(Result::ok)
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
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
