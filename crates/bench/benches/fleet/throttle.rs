//! Limits a server's CPU time as a container's quota does, but with signals, which need no root.

use quorumlock_masters::{Server, Stopwatch};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Linux's default for a cgroup.
const PERIOD: Duration = Duration::from_millis(100);
const CHECK_EVERY: Duration = Duration::from_millis(2);

pub(crate) struct Throttle {
    stalls: Sender<Duration>,
    thread: JoinHandle<()>,
}

impl Throttle {
    /// Allows the server this `share` of a core.
    pub(crate) fn start(server: Arc<Server>, share: f64) -> Self {
        let (stalls, requests) = channel();
        let thread = thread::spawn(move || enforce(&server, PERIOD.mul_f64(share), &requests));
        Self { stalls, thread }
    }

    /// Stops the server for `length`, and returns at once.
    pub(crate) fn stall(&self, length: Duration) {
        self.stalls.send(length).unwrap();
    }

    pub(crate) fn lift(self) {
        drop(self.stalls);
        self.thread.join().unwrap();
    }
}

fn enforce(server: &Server, quota: Duration, stalls: &Receiver<Duration>) {
    let mut allowed = cpu_time(server);
    loop {
        // An overrun is charged to the next period, but unused time is lost.
        allowed = allowed.min(cpu_time(server)) + quota;
        let period = Stopwatch::start();
        while period.elapsed() < PERIOD && cpu_time(server) < allowed {
            match stalls.recv_timeout(CHECK_EVERY) {
                Ok(length) => stop(server, length),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }

        if let Some(rest) = PERIOD.checked_sub(period.elapsed()) {
            stop(server, rest);
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "on a thread of its own")]
fn stop(server: &Server, length: Duration) {
    let watch = Stopwatch::start();
    server.pause();
    thread::sleep(length.saturating_sub(watch.elapsed()));
    server.resume();
}

/// The CPU time of the server's main thread. The ticks of `/proc/PID/stat` can exceed a whole quota.
fn cpu_time(server: &Server) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/schedstat", server.pid())).unwrap();
    Duration::from_nanos(stat.split(' ').next().unwrap().parse().unwrap())
}
