//! The witness: an idle member of COMMAND's process group that notices the signals sent to it.
//!
//! Ctrl-C and a terminal's hangup go to that group alone. A COMMAND that traps them can exit with 0
//! before its work is done, and nothing in its status shows that.
//!
//! The witness exits with the number of a terminating signal, or with 0 when its socket closes.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use nix::sys::signal::{SigSet, Signal as NixSignal};
use rustix::process::{Pid, Signal, WaitStatus, kill_process};

use super::{WITNESS, tree};
use crate::exit::Exit;
use crate::signals;

/// The warden's side of a running witness.
#[derive(Debug)]
pub(super) struct Witness {
    pub(super) pid: Pid,
    socket: Option<UnixStream>,
}

impl Witness {
    /// Starts a witness in the process group of `command`, and waits until it is ready.
    pub(super) fn start(command: Pid) -> io::Result<Self> {
        let (mut ours, theirs) = UnixStream::pair()?;
        let child = crate::process::this_binary()
            .arg(WITNESS)
            .process_group(command.as_raw_nonzero().get())
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        ours.read_exact(&mut [0])?;
        Ok(Self {
            pid: Pid::from_child(&child),
            socket: Some(ours),
        })
    }

    /// Asks it to exit, even if it was stopped with its group.
    pub(super) fn dismiss(&mut self) {
        self.socket = None;
        let _ = kill_process(self.pid, Signal::CONT);
    }

    /// The signal that a witness which ended with `status` has seen.
    pub(super) fn seen(status: WaitStatus) -> Option<i32> {
        let reported = status.exit_status().filter(|number| *number != 0);
        status.terminating_signal().or(reported)
    }
}

/// Entry point of the witness process. It dies of any signal that it cannot report.
pub(super) fn main(_: &[OsString]) -> Exit {
    tree::set_process_name(c"lock-witness");
    signals::forbid_core_dumps();
    // Stopping with the group would only delay the warden.
    let mut blocked =
        SigSet::from_iter([NixSignal::SIGTSTP, NixSignal::SIGTTIN, NixSignal::SIGTTOU]);
    let senders = senders::Watch::start(&mut blocked);
    let _ = blocked.thread_block();
    let Ok(mut socket) = tree::socket_on_stdin() else {
        return Exit::Status(0);
    };
    let ready = socket.write_all(&[0]);
    Exit::Status(
        ready
            .ok()
            .and_then(|()| senders.first_foreign(socket))
            .unwrap_or(0),
    )
}

/// Ignores signals from COMMAND itself, which may signal its own group to clean up (`kill 0`).
#[cfg(target_os = "linux")]
mod senders {
    use nix::sys::signal::{SigSet, Signal};
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    use rustix::event::{PollFd, PollFlags, poll};
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    pub(super) struct Watch(Option<SignalFd>);

    impl Watch {
        /// Adds the signals that it watches to `blocked`.
        pub(super) fn start(blocked: &mut SigSet) -> Self {
            let ending = crate::signals::ending_unless_ignored();
            let ending: SigSet = ending
                .filter_map(|raw| Signal::try_from(raw).ok())
                .collect();
            let pending = SignalFd::with_flags(&ending, SfdFlags::SFD_NONBLOCK).ok();
            if pending.is_some() {
                blocked.extend(ending.iter());
            }
            Self(pending)
        }

        /// Waits for another sender's signal until `socket` closes. Signals are read as they come,
        /// because two pending ones of a kind would merge.
        pub(super) fn first_foreign(self, mut socket: UnixStream) -> Option<u8> {
            let Some(pending) = self.0 else {
                drop(socket.read_to_end(&mut Vec::new()));
                return None;
            };
            let command = rustix::process::getpgrp().as_raw_nonzero().get();
            loop {
                let mut watched = [
                    PollFd::new(&socket, PollFlags::IN),
                    PollFd::new(&pending, PollFlags::IN),
                ];
                let closed = poll(&mut watched, None).is_ok() && !watched[0].revents().is_empty();
                let foreign = std::iter::from_fn(|| pending.read_signal().ok().flatten())
                    .find(|signal| signal.ssi_pid != command.unsigned_abs());
                if closed || foreign.is_some() {
                    return foreign?.ssi_signo.try_into().ok();
                }
            }
        }
    }
}

/// Without signalfd, every terminating signal kills the witness.
#[cfg(not(target_os = "linux"))]
mod senders {
    pub(super) struct Watch;

    impl Watch {
        pub(super) fn start(_: &mut nix::sys::signal::SigSet) -> Self {
            Self
        }

        pub(super) fn first_foreign(
            self,
            mut socket: std::os::unix::net::UnixStream,
        ) -> Option<u8> {
            drop(std::io::Read::read_to_end(&mut socket, &mut Vec::new()));
            None
        }
    }
}
