//! Starts threads that leave signals to the application.
//!
//! The kernel delivers a process's signal to any thread that does not block it. Ours would take a TERM
//! that the application has blocked for `sigwait`, or die of SIGPIPE when a master disconnects.

use std::io;
use std::thread::{Builder, JoinHandle};

/// Starts a thread with signals blocked.
///
/// Linux truncates the name to 15 bytes.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    without_signals(|| Builder::new().name(name.to_owned()).spawn(run))
}

/// Blocks signals in the caller, since a new thread could take one before its first instruction.
#[cfg(unix)]
fn without_signals<T>(start: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    use nix::sys::signal::{SigSet, SigmaskHow, Signal};
    // Crash handlers and profilers must still see these threads.
    const UNBLOCKED: [Signal; 7] = [
        Signal::SIGBUS,
        Signal::SIGFPE,
        Signal::SIGILL,
        Signal::SIGPROF,
        Signal::SIGSEGV,
        Signal::SIGSYS,
        Signal::SIGTRAP,
    ];
    let mut blocked = SigSet::all();
    for signal in UNBLOCKED {
        blocked.remove(signal);
    }
    let previous = blocked.thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let started = start();
    previous.thread_set_mask()?;
    started
}

#[cfg(not(unix))]
fn without_signals<T>(start: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    start()
}

#[cfg(all(test, unix))]
mod tests {
    use nix::sys::signal::{SigSet, Signal};

    #[test]
    fn only_the_new_thread_blocks_signals() {
        let (before, (sender, mask)) = (SigSet::thread_get_mask(), std::sync::mpsc::channel());
        super::spawn("test", move || {
            sender.send(SigSet::thread_get_mask()).unwrap()
        })
        .unwrap();
        let mask = mask.recv().unwrap().unwrap();
        assert!(mask.contains(Signal::SIGTERM) && mask.contains(Signal::SIGPIPE));
        assert!(!mask.contains(Signal::SIGSEGV));
        assert!(
            SigSet::thread_get_mask()
                .unwrap()
                .iter()
                .eq(&before.unwrap())
        );
    }
}
