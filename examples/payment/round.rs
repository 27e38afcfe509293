//! Controls a round's worker processes: stepping, pausing and killing them.

use crate::ledger::{Job, Ledger, Outcome};
use crate::strategies::Strategy;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

/// The timeout for expected events, reached only if something is broken.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// A TTL that does not run out within a round.
pub(crate) const LONG_TTL: Duration = Duration::from_secs(30);

/// One payment, and what its workers need.
pub(crate) struct Round<'a> {
    pub(crate) strategy: Strategy,
    ledger: &'a Ledger,
    masters: &'a [String],
    job: Job,
}

impl<'a> Round<'a> {
    pub(crate) fn begin(ledger: &'a Ledger, strategy: Strategy, masters: &'a [String]) -> Self {
        let job = ledger.new_job();
        Self {
            strategy,
            ledger,
            masters,
            job,
        }
    }

    /// Starts a worker, without giving it the job yet.
    pub(crate) fn worker(&self, ttl: Duration) -> Worker {
        self.worker_for(ttl, 0)
    }

    /// If `timed` is not zero, the worker times that many payments instead of stopping at checkpoints.
    fn worker_for(&self, ttl: Duration, timed: usize) -> Worker {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["worker", self.strategy.name(), &ttl.as_millis().to_string()])
            .args([
                self.ledger.url(),
                &self.masters.join(","),
                &timed.to_string(),
            ])
            // In its own process group, a stopped worker gets SIGHUP if this process exits.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, lines) = mpsc::channel();
        let output = BufReader::new(child.stdout.take().unwrap());
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                drop(sender.send(line));
            }
        });
        Worker {
            commands: child.stdin.take().unwrap(),
            child,
            lines,
            is_stopped: false,
            job: self.job.clone(),
        }
    }

    /// Redelivers an unacknowledged job to a new worker, and returns the outcome.
    pub(crate) fn end(self) -> Outcome {
        if !self.ledger.is_acknowledged(&self.job) {
            let mut worker = self.worker(LONG_TTL);
            worker.begin();
            // Without a TTL, a crashed worker's lock never expires.
            let timeout = match self.strategy {
                Strategy::NoTtl => Duration::from_secs(3),
                _ => TIMEOUT,
            };
            let ended = worker.finish(timeout);
            assert!(
                ended || self.strategy == Strategy::NoTtl,
                "{:?}: {} hangs",
                self.strategy,
                self.job
            );
        }
        self.ledger.outcome(&self.job)
    }
}

/// The median time of one payment, in microseconds, for a worker that makes many.
pub(crate) fn time(
    ledger: &Ledger,
    strategy: Strategy,
    masters: &[String],
    payments: usize,
) -> u32 {
    let round = Round::begin(ledger, strategy, masters);
    let mut worker = round.worker_for(LONG_TTL, payments);
    worker.begin();
    let median = worker.next(TIMEOUT).unwrap();
    round.end();
    median.parse().unwrap()
}

/// A process that makes the payment step by step. Dropping this kills it.
pub(crate) struct Worker {
    child: Child,
    commands: ChildStdin,
    lines: Receiver<String>,
    /// Whether it is waiting for a command.
    is_stopped: bool,
    job: Job,
}

/// The checkpoints at which a worker reports and waits.
const CHECKPOINTS: [&str; 3] = ["at work", "checked the lock", "has debited"];

impl Worker {
    /// Gives it the job.
    pub(crate) fn begin(&mut self) {
        assert_eq!(self.next(TIMEOUT).as_deref(), Some("ready"));
        let job = self.job.to_string();
        self.send(&job);
    }

    pub(crate) fn send(&mut self, order: &str) {
        writeln!(self.commands, "{order}").unwrap();
        self.is_stopped = false;
    }

    fn next(&mut self, within: Duration) -> Option<String> {
        let line = self.lines.recv_timeout(within).ok()?;
        self.is_stopped = CHECKPOINTS.contains(&&*line);
        Some(line)
    }

    /// Waits for one of these lines; `false` on timeout or exit.
    pub(crate) fn reports(&mut self, one_of: &[&str], within: Duration) -> bool {
        while let Some(line) = self.next(within) {
            if one_of.contains(&&*line) {
                return true;
            }
        }
        false
    }

    /// Runs it to the first checkpoint.
    pub(crate) fn run_to_work(&mut self) {
        self.begin();
        assert!(
            self.reports(&["at work"], TIMEOUT),
            "{} is not begun",
            self.job
        );
    }

    /// Runs it to completion; `false` if it stays silent for too long.
    pub(crate) fn finish(&mut self, timeout: Duration) -> bool {
        loop {
            if self.is_stopped {
                self.send("go on");
            }
            match self.next(timeout).as_deref() {
                None => return false,
                Some("waits") => {}
                Some(_) if self.is_stopped => {}
                Some(_) => return true,
            }
        }
    }

    /// Freezes it, like a GC pause or a suspended host.
    pub(crate) fn pause(&self) {
        self.signal("STOP");
    }

    pub(crate) fn resume(&self) {
        self.signal("CONT");
    }

    fn signal(&self, signal: &str) {
        let kill = Command::new("kill")
            .args([&format!("-{signal}"), &self.child.id().to_string()])
            .status();
        assert!(kill.unwrap().success());
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // SIGKILL also ends a stopped process.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
