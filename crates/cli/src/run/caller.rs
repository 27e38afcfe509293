//! Implements `--until-eof`: detects that the peer of standard input has exited.
//!
//! Otherwise each restart of a supervised caller would leave another waiter behind. Nothing is
//! read, because the input belongs to COMMAND.

use std::future::pending;
use std::io::stdin;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::task::{JoinHandle, spawn_blocking};

/// The thread that polls standard input, if enabled.
#[derive(Debug)]
pub(super) struct Caller(Option<JoinHandle<bool>>);

impl Caller {
    pub(super) fn watch(wanted: bool) -> Self {
        Caller(wanted.then(|| spawn_blocking(hangs_up)))
    }

    /// Waits for the hangup, even if unread input remains.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(super) async fn gone(&mut self) {
        if let Some(watch) = &mut self.0 {
            if watch.await.is_ok_and(|gone| gone) {
                return;
            }
            self.0 = None;
        }
        pending().await
    }
}

/// Blocks until the peer closes, which for a file is never. Returns false if polling fails.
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
