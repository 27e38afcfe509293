//! The signal listener: an idle member of COMMAND's process group that notices the signals sent to it.
//!
//! A COMMAND that traps Ctrl-C or a hangup can exit with 0 before its work is done, and nothing in
//! its status shows that. Nor does a signal say whether it was sent to a process or to its group.
//!
//! The listener answers each byte on its socket with the signals since its last answer, as pairs of
//! number and [`Sender`], and a zero. When the socket closes, it exits with the number of an
//! unreported terminating signal that COMMAND did not send, or with 0.

use std::ffi::{CStr, OsStr, OsString};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal as NixSignal};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, waitpid};

use super::descendants::Process;
use super::{LISTENER, tree};
use crate::sys::exit::Exit;
use crate::sys::process::{ancestors, group_of, ids_in, is_stopped};
use crate::sys::signals;

/// The process name. If `pkill -f quorumlock` matched it, that would pass for a signal to the group.
///
/// A nested `run` finds the listener by this name, and may be of another release.
pub(super) const NAME: &CStr = c"lock-witness";
/// After this long without an answer, the listener is continued in case it was stopped.
const NUDGE: Duration = Duration::from_millis(100);

/// Each keyboard signal, and the otherwise unused one by which a listener is told that it was typed.
const RELAYED: [(Signal, Signal); 2] = [(Signal::INT, Signal::PROF), (Signal::QUIT, Signal::XCPU)];

/// Tells the listener of an enclosing `run` about a key that only this run's job has got.
///
/// If the job answers with status 0, nothing else would keep that `run` from recording its period.
pub(crate) fn relay_typed(key: Signal) {
    let Some((_, code)) = RELAYED.into_iter().find(|(typed, _)| *typed == key) else {
        return;
    };
    if !ancestors().any(super::is_warden) {
        return;
    }
    let callers = Vec::from_iter(ancestors().map(|pid| pid.as_raw_nonzero().get()));
    let group = group_of(getpid());
    for it in ids_in("/proc").filter_map(Process::read) {
        if it.name.as_bytes() == NAME.to_bytes()
            && it.group == group
            && callers.contains(&it.parent)
        {
            it.signal(code);
        }
    }
}

/// Who sent a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// COMMAND itself, which may signal its own group to clean up (`kill 0`).
    Command,
    Terminal,
    Other,
}

/// The parent's side of a running listener.
#[derive(Debug)]
pub(crate) struct SignalListener {
    pub(super) pid: Pid,
    socket: Option<UnixStream>,
    /// It was found stopped by STOP, which it cannot report itself.
    was_stopped: bool,
}

impl SignalListener {
    /// Starts a listener in `group`, or else in that of this process, and waits until it is ready.
    pub(crate) fn start(command: Pid, group: Option<Pid>) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(NUDGE))?;
        let mut process = crate::sys::process::this_binary();
        if let Some(group) = group {
            process.process_group(group.as_raw_nonzero().get());
        }
        let child = process
            .arg0(OsStr::from_bytes(NAME.to_bytes()))
            .arg(LISTENER)
            .arg(command.as_raw_nonzero().to_string())
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        // It holds a copy of the other end, which would hide the death of the listener.
        drop(process);
        let mut listener = Self {
            pid: Pid::from_child(&child),
            socket: Some(ours),
            was_stopped: false,
        };
        listener.read_byte()?;
        Ok(listener)
    }

    /// The signals that the group has got since the last call (Linux only).
    pub(crate) fn take_signals(&mut self) -> io::Result<Vec<(i32, Sender)>> {
        self.socket()?.write_all(&[0])?;
        let mut signals = Vec::new();
        while let number @ 1.. = self.read_byte()? {
            let code = self.read_byte()?;
            let mut known = [Sender::Command, Sender::Terminal].into_iter();
            let sender = known.find(|sender| *sender as u8 == code);
            signals.push((number.into(), sender.unwrap_or(Sender::Other)));
        }
        if std::mem::take(&mut self.was_stopped) {
            signals.push((Signal::STOP.as_raw(), Sender::Other));
        }
        Ok(signals)
    }

    fn socket(&self) -> io::Result<&UnixStream> {
        Ok(self.socket.as_ref().ok_or(ErrorKind::NotConnected)?)
    }

    fn read_byte(&mut self) -> io::Result<u8> {
        let mut byte = [0];
        loop {
            match self.socket()?.read_exact(&mut byte) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.was_stopped |= is_stopped(self.pid);
                    kill_process(self.pid, Signal::CONT)?
                }
                result => return result.map(|()| byte[0]),
            }
        }
    }

    /// Kills and reaps it, unless it has been reaped already.
    pub(crate) fn kill(&self) {
        if matches!(waitpid(Some(self.pid), WaitOptions::NOHANG), Ok(None)) {
            let _ = kill_process(self.pid, Signal::KILL);
            let _ = waitpid(Some(self.pid), WaitOptions::empty());
        }
    }

    /// Asks it to exit, even if it was stopped with its group.
    pub(super) fn dismiss(&mut self) {
        self.socket = None;
        let _ = kill_process(self.pid, Signal::CONT);
    }

    /// The signal that a listener which ended with `status` has seen.
    pub(super) fn seen(status: WaitStatus) -> Option<i32> {
        let reported = status.exit_status().filter(|number| *number != 0);
        status.terminating_signal().or(reported)
    }
}

/// Entry point of the listener process. It dies of any signal that it cannot report.
pub(super) fn main(arguments: &[OsString]) -> Exit {
    let Some(command) = arguments.first().and_then(|pid| pid.to_str()?.parse().ok()) else {
        return Exit::Other;
    };
    tree::set_process_name(NAME);
    signals::forbid_core_dumps();
    // Stopping with the group would only delay its parent.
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
            .and_then(|()| senders.serve(socket, command))
            .unwrap_or(0),
    )
}

#[cfg(target_os = "linux")]
mod senders {
    use nix::sys::signal::{SigSet, Signal};
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    use rustix::event::{PollFd, PollFlags, poll};
    use std::collections::BTreeSet;
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use super::{RELAYED, Sender};
    use crate::sys::signals::{forwarded, is_ending};

    pub(super) struct Watch(Option<SignalFd>);

    impl Watch {
        /// Adds the signals that it watches to `blocked`.
        pub(super) fn start(blocked: &mut SigSet) -> Self {
            let watched: SigSet = forwarded()
                .chain(RELAYED.map(|(_, code)| code.as_raw()))
                .filter_map(|raw| Signal::try_from(raw).ok())
                .chain([Signal::SIGTTIN, Signal::SIGTTOU])
                .collect();
            let pending = SignalFd::with_flags(&watched, SfdFlags::SFD_NONBLOCK).ok();
            if pending.is_some() {
                blocked.extend(watched.iter());
            }
            Self(pending)
        }

        /// Answers until `socket` closes. Signals are read as they come, because two pending ones of
        /// a kind would merge.
        pub(super) fn serve(self, mut socket: UnixStream, command: u32) -> Option<u8> {
            let Some(pending) = self.0 else {
                while socket.read_exact(&mut [0]).is_ok() && socket.write_all(&[0]).is_ok() {}
                return None;
            };
            let mut seen = BTreeSet::new();
            loop {
                let mut watched = [
                    PollFd::new(&socket, PollFlags::IN),
                    PollFd::new(&pending, PollFlags::IN),
                ];
                let asked = poll(&mut watched, None).is_ok() && !watched[0].revents().is_empty();
                while let Ok(Some(signal)) = pending.read_signal() {
                    let number = signal.ssi_signo.cast_signed();
                    let relayed = RELAYED.iter().find(|(_, code)| code.as_raw() == number);
                    let number = relayed.map_or(number, |(key, _)| key.as_raw());
                    let sender = match signal.ssi_pid {
                        _ if relayed.is_some() => Sender::Terminal,
                        _ if signal.ssi_code == nix::libc::SI_KERNEL => Sender::Terminal,
                        pid if pid == command => Sender::Command,
                        // The parent knows what it has sent.
                        pid if pid == std::os::unix::process::parent_id() => continue,
                        _ => Sender::Other,
                    };
                    seen.insert([u8::try_from(number).ok()?, sender as u8]);
                }
                if !asked {
                    continue;
                }
                let mut seen = std::mem::take(&mut seen).into_iter();
                if socket.read_exact(&mut [0]).is_err() {
                    return seen.find_map(|[number, sender]| {
                        (is_ending(number.into()) && sender != Sender::Command as u8)
                            .then_some(number)
                    });
                }
                let answer = Vec::from_iter(seen.flatten().chain([0]));
                socket.write_all(&answer).ok()?;
            }
        }
    }
}

/// Without signalfd, every terminating signal kills the listener.
#[cfg(not(target_os = "linux"))]
mod senders {
    pub(super) struct Watch;

    impl Watch {
        pub(super) fn start(_: &mut nix::sys::signal::SigSet) -> Self {
            Self
        }

        pub(super) fn serve(
            self,
            mut socket: std::os::unix::net::UnixStream,
            _command: u32,
        ) -> Option<u8> {
            drop(std::io::Read::read_to_end(&mut socket, &mut Vec::new()));
            None
        }
    }
}
