//! The signals that this process takes, as one stream; and how it ends by one that it took.
//!
//! A signal that was ignored when the process started stays ignored (that is how nohup(1) works), where that can be found out.

use std::ffi::OsString;
use std::future::poll_fn;
use std::io;
use std::os::unix::process::CommandExt;
use std::task::Poll;

use rustix::process::{Resource, Rlimit, Signal as Number, getpid, kill_process, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Exit;
use crate::process::this_binary;

/// The hidden first argument of a process that ends by a signal; no verb begins like this.
const END: &str = "@end";

/// Those that end a process unless it says otherwise, and can be sent to ask for something.
const ENDING: [Number; 7] = [
    Number::HUP,
    Number::INT,
    Number::QUIT,
    Number::USR1,
    Number::USR2,
    Number::ALARM,
    Number::TERM,
];
/// Those that are about the terminal and job control; they end nothing.
const TERMINAL: [Number; 3] = [Number::TSTP, Number::CONT, Number::WINCH];

/// A set of signals, waited for together.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(i32, Signal)>,
}

impl Signals {
    /// Everything that `run` passes on to COMMAND.
    pub(crate) fn all() -> io::Result<Self> {
        Self::of(&[&ENDING[..], &TERMINAL[..]].concat())
    }

    /// What ends a verb that starts no command.
    pub(crate) fn ending() -> io::Result<Self> {
        Self::of(&ENDING)
    }

    /// These.
    pub(crate) fn of(numbers: &[Number]) -> io::Result<Self> {
        // A child's end is no signal that anybody meant to be ignored, and without it no child can be waited for.
        let ignored = ignored_at_start() & !(1 << (Number::CHILD.as_raw() - 1));
        let mut streams = Vec::new();
        for raw in numbers
            .iter()
            .map(|number| number.as_raw())
            .filter(|raw| !contains(ignored, *raw))
        {
            streams.push((raw, signal(SignalKind::from_raw(raw))?));
        }
        Ok(Signals { streams })
    }

    /// The next one; several of one kind may come as one.
    ///
    /// # Cancel safety
    /// A dropped future loses nothing.
    pub(crate) async fn next(&mut self) -> i32 {
        poll_fn(|context| {
            for (raw, stream) in &mut self.streams {
                if let Poll::Ready(Some(())) = stream.poll_recv(context) {
                    return Poll::Ready(*raw);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// The next one that ends a process; the others do what they do without us: a stop stops us.
    ///
    /// # Cancel safety
    /// A dropped future loses nothing.
    pub(crate) async fn next_ending(&mut self) -> i32 {
        loop {
            let raw = self.next().await;
            if ENDING.iter().any(|ending| ending.as_raw() == raw) {
                return raw;
            }
            if raw == Number::TSTP.as_raw() {
                stop_this_process();
            }
        }
    }
}

/// Stops this process as SIGTSTP would have, had it not been caught; returns when it is continued.
pub(crate) fn stop_this_process() {
    let _ = kill_process(getpid(), Number::STOP);
}

/// Whether the signal is one that a terminal sends to end what runs there: Ctrl-C or Ctrl-\.
pub(crate) fn is_typed(raw: i32) -> bool {
    [Number::INT, Number::QUIT]
        .map(Number::as_raw)
        .contains(&raw)
}

/// Ends this process by a signal that was typed, as if it had never been caught; returns if it is another one.
///
/// A shell ends its script at Ctrl-C only if the command that it waited for died of it. A signal that was caught gets its
/// usual effect back when the process becomes another program, so this one becomes itself once more.
pub(crate) fn die_of(raw: i32) {
    if is_typed(raw) {
        let _refused = this_binary().arg(END).arg(raw.to_string()).exec();
    }
}

/// The other half of [`die_of`], if the arguments ask for it.
///
/// It returns where the signal does nothing, as to the first process of a container.
pub(crate) fn hidden_mode(arguments: &[OsString]) -> Option<Exit> {
    let [_, mode, number] = arguments else {
        return None;
    };
    let raw = number.to_str()?.parse().ok().filter(|raw| is_typed(*raw))?;
    if mode != END {
        return None;
    }
    // Ctrl-\ asks for an image of the memory, in which the passwords of masters would stand.
    let none = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    let _ = setrlimit(Resource::Core, none);
    let _ = kill_process(getpid(), Number::from_named_raw(raw)?);
    Some(Exit::Signal(raw))
}

/// The mask of ignored signals, from /proc; empty where there is none.
fn ignored_at_start() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0)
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
