//! TTIN and TTOU as orders to a service: gunicorn, Puma and Unicorn add or remove a worker.
//!
//! The terminal sends the same signals to a background job that uses it. Those must still suspend
//! this process, and must not reach the service. A handler cannot tell the two apart, and would make
//! a write under `stty tostop` spin, so the signals are blocked and read with their sender instead.

use nix::sys::signal::{SigSet, Signal};

pub(super) use platform::Scaling;

const SCALING: [Signal; 2] = [Signal::SIGTTIN, Signal::SIGTTOU];

/// Whether this is TTIN or TTOU.
pub(crate) fn is_scaling(raw: i32) -> bool {
    SCALING.iter().any(|signal| *signal as i32 == raw)
}

/// Keeps COMMAND from inheriting the signal mask of `run`.
pub(crate) fn unblock_scaling() {
    let _ = SigSet::from_iter(SCALING).thread_unblock();
}

#[cfg(target_os = "linux")]
mod platform {
    use std::io;
    use std::os::fd::AsFd;
    use std::task::{Context, Poll, ready};

    use nix::sys::signal::SigSet;
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    use tokio::net::unix::pipe::Receiver;

    use crate::sys::signals::{contains, ignored_at_start, stop_this_process};

    #[derive(Debug)]
    pub(crate) struct Scaling {
        pending: SignalFd,
        /// A copy of `pending` that the runtime watches. Registering an `AsyncFd` needs unsafe code.
        readiness: Receiver,
    }

    impl Scaling {
        /// Blocks the signals in this thread, and so in later threads and in the warden.
        pub(crate) fn intercept() -> io::Result<Self> {
            let ignored = ignored_at_start();
            let wanted = super::SCALING.into_iter();
            let wanted = SigSet::from_iter(wanted.filter(|it| !contains(ignored, *it as i32)));
            wanted.thread_block()?;
            let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
            let pending = SignalFd::with_flags(&wanted, flags)?;
            let readiness =
                Receiver::from_owned_fd_unchecked(pending.as_fd().try_clone_to_owned()?)?;
            Ok(Self { pending, readiness })
        }

        /// The next signal that a process has sent. One from the terminal suspends this process.
        pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<i32> {
            let read =
                || (self.pending.read_signal()?).ok_or_else(|| io::ErrorKind::WouldBlock.into());
            while ready!(self.readiness.poll_read_ready(context)).is_ok() {
                match self.readiness.try_io(read) {
                    Ok(signal) if signal.ssi_code == nix::libc::SI_KERNEL => stop_this_process(),
                    Ok(signal) => return Poll::Ready(signal.ssi_signo.cast_signed()),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => break,
                }
            }
            Poll::Pending
        }
    }
}

/// Without signalfd the sender is unknown, so the signals are caught only if there is no terminal.
#[cfg(not(target_os = "linux"))]
mod platform {
    use std::io;
    use std::pin::pin;
    use std::task::{Context, Poll};

    use rustix::process::Signal;

    use crate::sys::signals::Signals;

    #[derive(Debug)]
    pub(crate) struct Scaling(Box<Signals>);

    impl Scaling {
        pub(crate) fn intercept() -> io::Result<Self> {
            let wanted: &[Signal] = match std::fs::File::open("/dev/tty") {
                Ok(_) => &[],
                Err(_) => &[Signal::TTIN, Signal::TTOU],
            };
            Ok(Self(Box::new(Signals::of(wanted)?)))
        }

        pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<i32> {
            pin!(self.0.next()).poll(context)
        }
    }
}
