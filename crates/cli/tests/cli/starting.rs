//! Between the acquisition and the start of COMMAND, a terminating signal or an expiry cancels it.
//!
//! strace stops the warden and the launcher where each reads its first message.

use crate::processes::{await_state, under_strace};
use crate::support::{Running, SOON, Said, WAIT_LIMIT, children, run};
use quorumlock_masters::{Fleet, eventually};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

const STOPPED: &str = "stopped by SIGSTOP";

/// A `run` of `echo ran` that has the lock.
struct Starting {
    running: Running,
    warden: Pid,
    log: NamedTempFile,
}

impl Starting {
    /// Returns when the warden is stopped. The launcher does not exist yet.
    fn new(fleet: &Fleet, options: &str) -> Self {
        let log = NamedTempFile::new().unwrap();
        let stops = "-e trace=recvmsg,sendmsg -e inject=recvmsg:signal=STOP:when=1";
        let command = under_strace(fleet, log.path(), stops);
        let running = Running::start(command, run(options, &["echo", "ran"]));

        let has_stopped = || std::fs::read_to_string(&log).unwrap().contains(STOPPED);
        assert!(eventually(WAIT_LIMIT, has_stopped));
        Self {
            warden: children(running.pid())[0],
            running,
            log,
        }
    }

    /// Waits until strace has logged `event` for this process.
    #[track_caller]
    fn await_event(&self, pid: Pid, event: &str) {
        let prefix = format!("{} ", pid.as_raw_nonzero());
        let log = || std::fs::read_to_string(&self.log).unwrap();
        let is_event = |line: &str| line.starts_with(&prefix) && line.contains(event);
        let is_logged = eventually(WAIT_LIMIT, || log().lines().any(is_event));
        assert!(is_logged, "no '{event}' of {pid:?} in:\n{}", log());
    }

    /// Continues until the launcher is stopped with the order to start in its socket.
    fn advance_to_launcher(&self) -> Pid {
        kill_process(self.warden, Signal::CONT).unwrap();
        self.await_event(self.warden, "sendmsg(");

        let launcher = children(self.warden)[0];
        self.await_event(launcher, STOPPED);
        launcher
    }

    /// Continues the warden and the launcher, and waits for the end.
    fn finish(mut self) -> Said {
        let has_ended = eventually(WAIT_LIMIT, || {
            for warden in children(self.running.pid()) {
                for pid in children(warden).into_iter().chain([warden]) {
                    // It may just have exited.
                    let _ = kill_process(pid, Signal::CONT);
                }
            }
            !self.running.is_running()
        });
        assert!(has_ended, "the run hangs");
        self.running.end()
    }
}

#[test]
#[ignore = "needs strace"]
fn only_a_terminating_signal_cancels_the_start() {
    let fleet = Fleet::start(1);
    for (signal, status, printed) in [(Signal::HUP, 129, ""), (Signal::WINCH, 0, "ran\n")] {
        let starting = Starting::new(&fleet, "k");
        starting.running.signal(signal);

        // `run` takes terminating signals first, so it has seen one by the time it obeys TSTP.
        starting.running.signal(Signal::TSTP);
        starting.await_event(starting.running.pid(), STOPPED);
        starting.running.signal(Signal::CONT);

        assert_eq!(starting.finish().expect(status).out, printed);
        fleet.assert_no_key("k", SOON);
    }
}

#[test]
#[ignore = "needs strace"]
fn a_signal_that_ends_the_launcher_gives_the_exit_status() {
    let fleet = Fleet::start(1);
    let starting = Starting::new(&fleet, "k");
    kill_process(starting.advance_to_launcher(), Signal::HUP).unwrap();

    assert_eq!(starting.finish().expect(129).out, "");
    fleet.assert_no_key("k", SOON);
}

#[test]
#[ignore = "needs strace"]
fn a_launcher_that_wakes_alone_after_the_expiry_starts_nothing() {
    let fleet = Fleet::start(1);
    let starting = Starting::new(&fleet, "k --ttl 3s --grace 50ms");
    let launcher = starting.advance_to_launcher();
    starting.running.signal(Signal::STOP);
    kill_process(starting.warden, Signal::STOP).unwrap();
    fleet.assert_no_key("k", WAIT_LIMIT);

    // It either waits for a later deadline, or has run COMMAND.
    kill_process(launcher, Signal::CONT).unwrap();
    await_state(launcher, &['S', 'Z']);

    starting.running.signal(Signal::CONT);
    assert_eq!(starting.finish().expect(76).out, "");
}
