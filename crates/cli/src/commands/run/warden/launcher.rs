//! The launcher: a helper process that executes COMMAND.
//!
//! Two steps must run between fork and exec, where safe Rust cannot: setting the parent-death
//! signal, which survives exec but not fork, and waiting for the terminal's foreground. The warden
//! sends a start deadline. A launcher that misses it asks for another, since the lock may have been
//! extended.

use std::ffi::{OsStr, OsString};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Pid, getppid};

use super::wire::{self, Message};
use super::{LAUNCHER, Program, tree};
use crate::sys::clock::Instant;
use crate::sys::exit::Exit;

/// Builds the launcher's command line. `owner` is the PID of `quorumlock run`.
pub(super) fn command(warden: Pid, owner: i32, program: &Program) -> Command {
    let mut command = crate::sys::process::this_binary();
    command
        .arg(LAUNCHER)
        .arg(warden.as_raw_nonzero().to_string())
        .arg(owner.to_string());
    command.arg(&program.path).args(&program.argv);
    command
}

/// Executes COMMAND; returns only on failure.
pub(super) fn main(arguments: &[OsString]) -> Exit {
    let [warden, owner, path, name, rest @ ..] = arguments else {
        return Exit::Other;
    };
    let Some(warden) = warden.to_str().and_then(|text| text.parse::<u64>().ok()) else {
        return Exit::Other;
    };
    let Ok(socket) = tree::socket_on_stdin() else {
        return Exit::Other;
    };
    // From here on, the warden's death kills this process, also after exec.
    tree::set_parent_death_signal(rustix::process::Signal::KILL);
    let orphaned = getppid()
        .is_none_or(|parent| u64::from(parent.as_raw_nonzero().get().unsigned_abs()) != warden);
    if orphaned {
        return Exit::Lost;
    }
    let Ok((Message::Start(latest), stdin)) = wire::receive_with_fd(&socket) else {
        return Exit::Lost;
    };
    if let Err(errno) = rustix::stdio::dup2_stdin(&stdin) {
        return report_exec_failure(&socket, errno.into());
    }
    drop(stdin);
    crate::sys::signals::unblock_scaling();
    let mut command = Command::new(path);
    pass_systemd_pids(command.arg0(name).args(rest), owner);
    if await_valid_start(&socket, latest).is_err() {
        return Exit::Lost;
    }
    report_exec_failure(&socket, command.exec())
}

/// Passes on what systemd addressed to `quorumlock`, whose PID is `owner`: a service ignores its
/// sockets and its watchdog unless these variables name its own PID.
fn pass_systemd_pids(command: &mut Command, owner: &OsStr) {
    let is_owners = |variable| std::env::var_os(variable).is_some_and(|pid| pid == owner);
    let own = std::process::id().to_string();
    if is_owners("LISTEN_PID") {
        // The optional second identifier would still be that of `quorumlock`.
        command.env("LISTEN_PID", &own).env_remove("LISTEN_PIDFDID");
    }
    if is_owners("WATCHDOG_PID") {
        command.env("WATCHDOG_PID", &own);
    }
}

/// Blocks until the start deadline is in the future, and announces the start.
fn await_valid_start(socket: &UnixStream, mut latest: Instant) -> std::io::Result<()> {
    loop {
        // Send first, so that the clock check is the last step before exec.
        wire::send(socket, Message::Starting)?;
        if !latest.has_passed() {
            return Ok(());
        }
        wire::send(socket, Message::TooLate)?;
        let Message::Start(later) = wire::receive(socket)? else {
            return Err(std::io::ErrorKind::InvalidData.into());
        };
        latest = later;
    }
}

/// Reports a failed exec to the warden.
fn report_exec_failure(socket: &UnixStream, error: std::io::Error) -> Exit {
    let errno = error.raw_os_error().unwrap_or_default();
    match wire::send(socket, Message::NotExecuted(errno)) {
        Ok(()) if error.kind() == std::io::ErrorKind::NotFound => Exit::NotFound,
        Ok(()) | Err(_) => Exit::NotExecutable,
    }
}
