//! Merges signals into one stream, and re-raises keyboard signals on exit.
//!
//! Signals that were ignored at startup stay ignored, as nohup(1) expects.
//!
//! The "ending" signals are those that can be caught and that terminate a process by default.

mod ignored;
mod scaling;

use std::ffi::OsString;
use std::future::poll_fn;
use std::io;
use std::os::unix::process::CommandExt;
use std::task::Poll;

use futures_util::FutureExt;
use rustix::process::{Resource, Rlimit, Signal as SignalNumber, getpid, kill_process, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::sys::exit::Exit;
use crate::sys::process::this_binary;
use ignored::ignored_at_start;
use scaling::Scaling;

pub(crate) use scaling::{is_scaling, unblock_scaling};

/// Hidden first argument that makes the process re-raise a signal.
const RERAISE: &str = "@end";

/// Catchable signals that terminate a process by default, except those that report a fault or a
/// resource limit of this process. systemd's watchdog sends ABRT, and LXC stops a container with PWR.
pub(crate) const ENDING: &[SignalNumber] = &[
    SignalNumber::HUP,
    SignalNumber::INT,
    SignalNumber::QUIT,
    SignalNumber::USR1,
    SignalNumber::USR2,
    SignalNumber::ALARM,
    SignalNumber::TERM,
    SignalNumber::ABORT,
    SignalNumber::VTALARM,
    #[cfg(target_os = "linux")]
    SignalNumber::IO,
    #[cfg(target_os = "linux")]
    SignalNumber::POWER,
];
/// Job-control signals, and those that have no effect by default.
const OTHERS: &[SignalNumber] = &[
    SignalNumber::TSTP,
    SignalNumber::CONT,
    SignalNumber::WINCH,
    SignalNumber::URG,
];

/// A set of signals, waited for together.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(i32, Signal)>,
    scaling: Option<Scaling>,
}

impl Signals {
    /// Everything that `run` passes on to COMMAND. Call it before starting any thread.
    pub(crate) fn all(signal_child: bool) -> io::Result<Self> {
        Ok(Self {
            scaling: signal_child.then(Scaling::intercept).transpose()?,
            ..Self::of(&[ENDING, OTHERS].concat())?
        })
    }

    /// The terminating signals only.
    pub(crate) fn ending() -> io::Result<Self> {
        Self::of(ENDING)
    }

    pub(crate) fn of(numbers: &[SignalNumber]) -> io::Result<Self> {
        // Handle SIGCHLD even if it was ignored; children cannot be awaited otherwise.
        let ignored = ignored_at_start() & !(1 << (SignalNumber::CHILD.as_raw() - 1));
        let mut streams = Vec::new();
        for raw in numbers
            .iter()
            .map(|number| number.as_raw())
            .filter(|raw| !contains(ignored, *raw))
        {
            streams.push((raw, signal(SignalKind::from_raw(raw))?));
        }
        Ok(Signals {
            streams,
            scaling: None,
        })
    }

    /// Waits for the next signal. Repeats may be coalesced.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> i32 {
        poll_fn(|context| {
            for (raw, stream) in &mut self.streams {
                if let Poll::Ready(Some(())) = stream.poll_recv(context) {
                    return Poll::Ready(*raw);
                }
            }
            (self.scaling.as_mut()).map_or(Poll::Pending, |scaling| scaling.poll(context))
        })
        .await
    }

    /// Takes the signals that have already arrived.
    pub(crate) async fn pending(&mut self) -> Vec<i32> {
        // Lets the runtime dispatch what the handlers have noted.
        tokio::task::yield_now().await;
        std::iter::from_fn(|| self.next().now_or_never()).collect()
    }

    /// Waits for a terminating signal, emulating the default action of the others.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(crate) async fn next_ending(&mut self) -> i32 {
        loop {
            let raw = self.next().await;
            if is_ending(raw) {
                return raw;
            }
            if raw == SignalNumber::TSTP.as_raw() {
                stop_this_process();
            }
        }
    }
}

/// Stops this process as SIGTSTP would have, had it not been caught; returns when it is continued.
pub(crate) fn stop_this_process() {
    let _ = kill_process(getpid(), SignalNumber::STOP);
}

/// Whether this is SIGINT (Ctrl-C) or SIGQUIT (Ctrl-\).
pub(crate) fn is_keyboard_signal(raw: i32) -> bool {
    [SignalNumber::INT, SignalNumber::QUIT]
        .map(SignalNumber::as_raw)
        .contains(&raw)
}

/// Terminates this process with a keyboard signal; returns for any other signal.
///
/// A shell aborts its script on Ctrl-C only if the child died of SIGINT. Re-executing this binary
/// restores the signal's default action.
pub(crate) fn reraise(raw: i32) {
    if is_keyboard_signal(raw) {
        let _refused = this_binary().arg(RERAISE).arg(raw.to_string()).exec();
    }
}

/// The other half of [`reraise`], if the arguments ask for it.
///
/// Returns if the signal has no effect, as for PID 1 of a container.
pub(crate) fn hidden_mode(arguments: &[OsString]) -> Option<Exit> {
    let [_, mode, number] = arguments else {
        return None;
    };
    let raw = number
        .to_str()?
        .parse()
        .ok()
        .filter(|raw| is_keyboard_signal(*raw))?;
    if mode != RERAISE {
        return None;
    }
    forbid_core_dumps();
    let _ = kill_process(getpid(), SignalNumber::from_named_raw(raw)?);
    Some(Exit::Signal(raw))
}

/// SIGQUIT dumps core, which would expose passwords.
pub(crate) fn forbid_core_dumps() {
    let none = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    let _ = setrlimit(Resource::Core, none);
}

/// Whether this signal can be caught, and terminates a process by default.
pub(crate) fn is_ending(raw: i32) -> bool {
    ENDING.iter().any(|ending| ending.as_raw() == raw)
}

/// The signals that `run` passes on: those it knows, unless this process ignores them.
pub(crate) fn forwarded() -> impl Iterator<Item = i32> {
    let ignored = ignored_at_start();
    let known = ENDING.iter().chain(OTHERS).map(|signal| signal.as_raw());
    known.filter(move |raw| !contains(ignored, *raw))
}

fn contains(mask: u64, raw: i32) -> bool {
    u32::try_from(raw).is_ok_and(|raw| (1..=64).contains(&raw) && mask >> (raw - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mask_counts_signals_from_one() {
        assert!(contains(0b1, 1));
        assert!(!contains(0b1, 2));
        assert!(contains(1 << 63, 64));
        assert!(!contains(u64::MAX, 0));
        assert!(!contains(u64::MAX, 65));
    }
}
