//! Implements `--until-eof`: detects that the peer of standard input has exited.
//!
//! Otherwise each restart of a supervised caller would leave another waiter behind. Nothing is
//! read, because the input belongs to COMMAND.

use std::future::pending;
use std::io::{self, stdin};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{Pid, getppid};
use tokio::sync::oneshot::Receiver;

use crate::sys::process::stat;
use crate::sys::thread;

/// The calling process; both fields are `None` without `--until-eof`.
#[derive(Debug)]
pub(super) struct Caller {
    /// The thread that polls standard input.
    input: Option<Receiver<bool>>,
    parent: Option<Pid>,
}

impl Caller {
    pub(super) fn watch(wanted: bool) -> io::Result<Self> {
        Ok(Caller {
            input: wanted.then(|| thread::run(hangs_up)).transpose()?,
            parent: getppid().filter(|_| wanted),
        })
    }

    /// Whether it has died, which closes COMMAND's input just as finishing its work would.
    pub(super) fn has_died(&self) -> bool {
        /// Linux sets this flag before it closes a process's files, and reparents its children later.
        const PF_EXITING: u32 = 4;
        self.parent.is_some_and(|parent| {
            stat(parent).is_some_and(|stat| stat.flags & PF_EXITING != 0)
                || getppid() != Some(parent)
        })
    }

    /// Waits for the hangup, even if unread input remains.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(super) async fn gone(&mut self) {
        if let Some(watch) = &mut self.input {
            if watch.await.is_ok_and(|gone| gone) {
                return;
            }
            self.input = None;
        }
        pending().await
    }
}

/// Blocks until the peer closes, which for a file is never. Returns false if polling fails.
#[cfg(not(target_vendor = "apple"))]
fn hangs_up() -> bool {
    // Pipes always report a hangup. Sockets, which Node.js gives its children, need RDHUP.
    #[cfg(target_os = "linux")]
    let wanted = PollFlags::RDHUP;
    #[cfg(not(target_os = "linux"))]
    let wanted = PollFlags::empty();
    let stdin = stdin();
    loop {
        match poll(&mut [PollFd::new(&stdin, wanted)], None) {
            Err(Errno::INTR) => {}
            result => return result.is_ok(),
        }
    }
}

/// macOS reports a hangup only on request, and stops watching once input arrives, so this asks repeatedly.
#[cfg(target_vendor = "apple")]
#[expect(clippy::disallowed_methods, reason = "it has its own thread")]
fn hangs_up() -> bool {
    let stdin = stdin();
    loop {
        let mut watched = [PollFd::new(&stdin, PollFlags::HUP)];
        match poll(&mut watched, Some(&rustix::event::Timespec::default())) {
            Ok(0) | Err(Errno::INTR) => std::thread::sleep(std::time::Duration::from_millis(100)),
            // A device that cannot be watched reports NVAL.
            _ => return watched[0].revents().contains(PollFlags::HUP),
        }
    }
}
