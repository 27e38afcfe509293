//! Records a server's commands with MONITOR.
//!
//! Commands inside scripts are included and marked `lua`. Commands that are rejected before
//! execution, for example for lack of authentication, are not.

use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::clock::eventually;
use crate::lock;
use crate::resp::Reply;
use crate::wire::{CommandError, Wire};

/// The prefix of the text that `catch_up` echoes.
const MARK: &str = "quorumlock-monitor-mark";
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

static MARKS: AtomicU64 = AtomicU64::new(0);

/// A recording of one server's commands, in MONITOR's format.
#[derive(Debug)]
pub struct Monitor {
    socket: TcpStream,
    /// A second connection, for the ECHO barriers that show how far the feed has been read.
    side: Mutex<Wire>,
    lines: Arc<Mutex<Vec<String>>>,
    thread: Option<JoinHandle<()>>,
}

impl Monitor {
    pub(crate) fn start(mut feed: Wire, side: Wire) -> Result<Self, CommandError> {
        feed.call(&["MONITOR"])?;
        feed.clear_read_timeout()?;
        let socket = feed.socket()?;
        let lines = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&lines);
        let thread = std::thread::Builder::new()
            .name("monitor".to_owned())
            .spawn(move || {
                while let Ok(Reply::Simple(line)) = feed.receive() {
                    lock(&kept).push(line);
                }
            })?;
        Ok(Self {
            socket,
            side: Mutex::new(side),
            lines,
            thread: Some(thread),
        })
    }

    /// The lines so far. If the server is responsive, they include every earlier command.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.catch_up();
        lock(&self.lines)
            .iter()
            .filter(|line| !line.contains(MARK))
            .cloned()
            .collect()
    }

    /// The lines for one command, matched case-insensitively.
    #[must_use]
    pub fn lines_of(&self, command: &str) -> Vec<String> {
        let quoted = format!("\"{}\"", command.to_ascii_uppercase());
        self.lines()
            .into_iter()
            .filter(|line| line.to_ascii_uppercase().contains(&format!("] {quoted}")))
            .collect()
    }

    /// Discards the lines so far.
    pub fn clear(&self) {
        self.catch_up();
        lock(&self.lines).clear();
    }

    /// Stops recording and returns the lines.
    #[must_use]
    pub fn stop(self) -> Vec<String> {
        self.lines()
    }

    /// Waits until the feed has all earlier commands: it sends an ECHO and waits for that to appear.
    fn catch_up(&self) {
        let mark = format!("{MARK}-{}", MARKS.fetch_add(1, Ordering::Relaxed));
        if lock(&self.side).call(&["ECHO", &mark]).is_ok() {
            // If the barrier never arrives, the server is gone and no more lines will follow.
            let _arrived = eventually(CATCH_UP_TIMEOUT, || {
                lock(&self.lines)
                    .iter()
                    .rev()
                    .any(|line| line.contains(&mark))
            });
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        drop(self.socket.shutdown(Shutdown::Both));
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}
