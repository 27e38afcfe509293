//! The last step before COMMAND: a process that becomes it.
//!
//! It exists because two things must happen in the child, after fork and before exec, and safe code cannot run there: it
//! asks the kernel to be killed when the warden dies (the wish survives exec, not fork), and it waits until the terminal
//! has been handed to its process group. It knows no deadline of its own: the latest start comes with the order to start,
//! and who was held up for longer asks for a later one, as the lock may have been extended since.

use std::ffi::OsString;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Pid, getppid};

use super::wire::{self, Message};
use super::{Program, STAGE, family};
use crate::clock::Instant;
use crate::exit::Exit;

/// The command line of a stage, without the streams.
pub(super) fn command(warden: Pid, program: &Program) -> Command {
    let mut command = crate::process::this_binary();
    command.arg(STAGE).arg(warden.as_raw_nonzero().to_string());
    command.arg(&program.path).args(&program.argv);
    command.process_group(0);
    command
}

/// Becomes COMMAND, or says why not.
pub(super) fn main(arguments: &[OsString]) -> Exit {
    let [warden, path, name, rest @ ..] = arguments else {
        return Exit::Other;
    };
    let Some(warden) = warden.to_str().and_then(|text| text.parse::<u64>().ok()) else {
        return Exit::Other;
    };
    let Ok(socket) = family::socket_on_stdin() else {
        return Exit::Other;
    };
    // From here on the death of the warden is the death of this process, and later of COMMAND.
    family::die_with_parent(rustix::process::Signal::KILL);
    let orphaned = getppid()
        .is_none_or(|parent| u64::from(parent.as_raw_nonzero().get().unsigned_abs()) != warden);
    if orphaned {
        return Exit::Lost;
    }
    let Ok((Message::Start(latest), stdin)) = wire::hear_with_file(&socket) else {
        return Exit::Lost;
    };
    if let Err(errno) = rustix::stdio::dup2_stdin(&stdin) {
        return refuse(&socket, errno.into());
    }
    drop(stdin);
    if in_time(&socket, latest).is_err() {
        return Exit::Lost;
    }
    refuse(&socket, Command::new(path).arg0(name).args(rest).exec())
}

/// Waits for a latest start that has not come yet, and says that COMMAND starts.
fn in_time(socket: &UnixStream, mut latest: Instant) -> std::io::Result<()> {
    loop {
        // Said before the look at the clock, which is the last thing before exec.
        wire::say(socket, Message::Starting)?;
        if !latest.has_come() {
            return Ok(());
        }
        wire::say(socket, Message::TooLate)?;
        let Message::Start(later) = wire::hear(socket)? else {
            return Err(std::io::ErrorKind::InvalidData.into());
        };
        latest = later;
    }
}

/// Tells the warden, which tells `quorumlock`, which tells the user.
fn refuse(socket: &UnixStream, error: std::io::Error) -> Exit {
    let errno = error.raw_os_error().unwrap_or_default();
    match wire::say(socket, Message::NotExecuted(errno)) {
        Ok(()) if error.kind() == std::io::ErrorKind::NotFound => Exit::NotFound,
        Ok(()) | Err(_) => Exit::NotExecutable,
    }
}
