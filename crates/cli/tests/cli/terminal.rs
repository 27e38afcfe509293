//! The terminal and job control, under a real pseudo-terminal and an interactive shell.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use crate::support::{JobOutput, SOON, WAIT_LIMIT, steal};
use quorumlock_masters::{Fleet, Stopwatch, eventually};
use rustix::fs::OFlags;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::tcgetpgrp;

/// An interactive shell on a terminal of its own. `$Q` is the path of the command.
pub(crate) struct Shell {
    child: Child,
    keyboard: Arc<File>,
    screen: Receiver<Vec<u8>>,
    shown: String,
}

impl Shell {
    pub(crate) fn start(fleet: &Fleet) -> Self {
        let terminal =
            openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let name = ptsname(&terminal, Vec::new())
            .unwrap()
            .into_string()
            .unwrap();
        let side = || {
            Stdio::from(OwnedFd::from(
                File::options().read(true).write(true).open(&name).unwrap(),
            ))
        };
        // A session of its own, whose controlling terminal this is.
        let mut command = Command::new("setsid");
        command.args([
            "--ctty",
            "env",
            "--default-signal",
            "bash",
            "--norc",
            "--noprofile",
            "--noediting",
            "-i",
        ]);
        command
            .env("PS1", "PROMPT ")
            .env("Q", env!("CARGO_BIN_EXE_quorumlock"));
        command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
        let child = command
            .stdin(side())
            .stdout(side())
            .stderr(side())
            .spawn()
            .unwrap();
        let (sender, screen) = channel();
        let terminal = Arc::new(File::from(terminal));
        let reader = Arc::downgrade(&terminal);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Some(Ok(length @ 1..)) =
                reader.upgrade().map(|file| (&*file).read(&mut bytes))
            {
                drop(sender.send(bytes.get(..length).unwrap_or_default().to_vec()));
            }
        });
        let mut shell = Shell {
            child,
            keyboard: terminal,
            screen,
            shown: String::new(),
        };
        shell.expect("PROMPT ");
        shell
    }

    pub(crate) fn type_in(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Closes the terminal, as when a connection drops. The shell keeps running.
    pub(crate) fn hang_up(&mut self) {
        let closed = Arc::new(File::open("/dev/null").unwrap());
        let terminal = std::mem::replace(&mut self.keyboard, closed);
        let name = ptsname(&terminal, Vec::new())
            .unwrap()
            .into_string()
            .unwrap();
        let open = Arc::downgrade(&terminal);
        drop(terminal);
        // Output makes the reading thread drop its reference.
        let screen = File::options()
            .write(true)
            .custom_flags(OFlags::NOCTTY.bits().cast_signed())
            .open(name);
        drop(screen.and_then(|mut screen| screen.write_all(b".")));
        assert!(eventually(WAIT_LIMIT, || open.strong_count() == 0));
    }

    /// Waits until `text` is shown, and returns the output up to its end.
    #[track_caller]
    pub(crate) fn expect(&mut self, text: &str) -> String {
        let watch = Stopwatch::start();
        loop {
            if let Some(at) = self.shown.find(text) {
                return self.shown.drain(..at + text.len()).collect();
            }
            match self
                .screen
                .recv_timeout(WAIT_LIMIT.saturating_sub(watch.elapsed()))
            {
                Ok(bytes) => self.shown.push_str(&String::from_utf8_lossy(&bytes)),
                Err(_) => panic!("'{text}' was not shown; shown: {}", self.shown),
            }
        }
    }

    /// Waits until `program` leads the foreground process group, which receives Ctrl-C.
    #[track_caller]
    pub(crate) fn expect_foreground(&self, program: &str) {
        let foreground = || {
            let group = tcgetpgrp(&self.keyboard).ok()?;
            std::fs::read_to_string(format!("/proc/{}/comm", group.as_raw_nonzero())).ok()
        };
        let there = eventually(WAIT_LIMIT, || {
            foreground().is_some_and(|comm| comm.trim_end() == program)
        });
        assert!(
            there,
            "{program} is not in the foreground but {:?}; shown: {}",
            foreground(),
            self.shown
        );
    }

    /// Types a line and waits for `shows`, which must not occur in the echoed line.
    /// Tests therefore type `re''ady` or `$((1 + 1))`, which the shell prints differently.
    #[track_caller]
    pub(crate) fn line(&mut self, line: &str, shows: &str) {
        self.type_in(&format!("{line}\n"));
        self.expect(shows);
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

pub(crate) const CTRL_C: &str = "\u{3}";
pub(crate) const CTRL_Z: &str = "\u{1a}";

#[test]
fn command_reads_the_terminal_and_the_shell_gets_it_back() {
    let fleet = Fleet::start(3);
    let mut shell = Shell::start(&fleet);
    shell.line(
        "$Q run k -- sh -c 'echo re''ady; read a; echo got-$a; exit 4'",
        "ready",
    );
    shell.line("hello", "got-hello");
    shell.expect("PROMPT ");
    shell.line("echo status-$?", "status-4");
    fleet.assert_no_key("k", SOON);
}

#[test]
fn ctrl_c_ends_command() {
    let fleet = Fleet::start(3);
    let mut shell = Shell::start(&fleet);
    shell.type_in("$Q run k -- sleep 100\n");
    shell.expect_foreground("sleep");
    shell.type_in(CTRL_C);
    shell.expect("PROMPT ");
    shell.line("echo status-$?", "status-130");
    fleet.assert_no_key("k", SOON);
}

/// The rest of the script, which shows whether it continued after Ctrl-C.
const NEXT: &str = "; echo went-$((1 + 1))-on";

#[test]
fn ctrl_c_ends_the_script_around_command() {
    let fleet = Fleet::start(3);
    let mut shell = Shell::start(&fleet);
    shell.type_in(&format!("bash -c '$Q run k -- sleep 100{NEXT}'\n"));
    shell.expect_foreground("sleep");
    shell.type_in(CTRL_C);
    let shown = shell.expect("PROMPT ");
    assert!(!shown.contains("went-2-on"), "{shown}");
    shell.line("echo status-$?", "status-130");
    fleet.assert_no_key("k", SOON);
}

#[test]
fn ctrl_c_ends_the_script_around_a_wait() {
    let fleet = Fleet::start(1);
    steal(&fleet, "k", Duration::from_secs(60));
    let monitor = fleet[0].monitor().unwrap();
    let mut shell = Shell::start(&fleet);
    shell.type_in(&format!("bash -c '$Q run k -- true{NEXT}'\n"));
    let tried = || {
        monitor
            .lines_of("SET")
            .iter()
            .any(|line| line.contains("\"k\""))
    };
    assert!(eventually(WAIT_LIMIT, tried), "no attempt was seen");
    shell.type_in(CTRL_C);
    let shown = shell.expect("PROMPT ");
    assert!(!shown.contains("went-2-on"), "{shown}");
    shell.line("echo status-$?", "status-130");
}

/// A frame taller than the terminal would hide its first lines, and fill the scrollback every second.
#[test]
fn a_watch_stays_within_the_terminal() {
    let fleet = Fleet::start(1);
    for place in 10..30 {
        steal(&fleet, &format!("k{place}"), Duration::from_secs(60));
    }
    let mut shell = Shell::start(&fleet);
    shell.type_in("stty rows 10 cols 80; $Q status --matching 'k*' --watch\n");
    let shown = shell.expect("more lines");
    assert!(shown.contains("k16") && !shown.contains("k17"), "{shown}");
    shell.type_in(CTRL_C);
    shell.expect("PROMPT ");
}

#[test]
fn case_42_a_job_is_stopped_and_continued() {
    let fleet = Fleet::start(3);
    let mut shell = Shell::start(&fleet);
    shell.line(
        "$Q run k -- sh -c 'echo re''ady; read a; echo got-$a; exit 4'",
        "ready",
    );
    shell.type_in(CTRL_Z);
    shell.expect("Stopped");
    shell.expect("PROMPT ");
    shell.line("echo shell-is-$((1 + 1))", "shell-is-2");
    shell.expect("PROMPT ");
    shell.line("fg", "run k");
    shell.line("hello", "got-hello");
    shell.expect("PROMPT ");
    shell.line("echo status-$?", "status-4");
    fleet.assert_no_key("k", SOON);
}

#[test]
fn a_stopped_pipeline_stops_as_a_whole() {
    let fleet = Fleet::start(3);
    let mut shell = Shell::start(&fleet);
    shell.line(
        "$Q run k -- sh -c 'echo re''ady; exec sleep 100' | cat",
        "ready",
    );
    // The other end of a pipe may be a pager: the terminal stays with the job.
    shell.expect_foreground("quorumlock");
    shell.type_in(CTRL_Z);
    shell.expect("Stopped");
    shell.expect("PROMPT ");
    shell.line("fg", "run k");
    shell.expect_foreground("quorumlock");
    shell.type_in(CTRL_C);
    shell.expect("PROMPT ");
    shell.line("echo status-${PIPESTATUS[0]}", "status-130");
    fleet.assert_no_key("k", SOON);
}

#[test]
fn a_background_job_that_wants_the_terminal_stops_until_it_has_it() {
    let fleet = Fleet::start(3);
    let mut shell = Shell::start(&fleet);
    shell.line(
        "set -b; $Q run k -- sh -c 'read a; echo got-$a' &",
        "Stopped",
    );
    shell.line("fg", "run k");
    shell.line("hello", "got-hello");
    shell.expect("PROMPT ");
    fleet.assert_no_key("k", SOON);
}

#[test]
fn a_job_stopped_for_longer_than_the_ttl_has_lost_the_lock() {
    let fleet = Fleet::start(3);
    let mut shell = Shell::start(&fleet);
    shell.type_in("$Q run k --ttl 1s -- sleep 100\n");
    shell.expect_foreground("sleep");
    shell.type_in(CTRL_Z);
    shell.expect("Stopped");
    shell.expect("PROMPT ");
    fleet.assert_no_key("k", Duration::from_secs(5));
    shell.line("fg", "was lost");
    shell.expect("PROMPT ");
    shell.line("echo status-$?", "status-76");
}

/// Prints each signal, taking the lowest number first.
const PRINTS_SIGNALS: &str = "import os, signal as s; all = {2, 10, 12}; s.pthread_sigmask(0, all); \
    print(f'group:{os.getpgrp()}'); [print(f'got-{n:d}') for n in iter(lambda: s.sigwait(all), 0)]";

#[test]
#[ignore = "needs python3"]
fn a_signal_arrives_once_wherever_it_was_sent() {
    let fleet = Fleet::start(1);
    for wrappers in [
        "$Q run a --",
        "$Q run b -- $Q run c --",
        "</dev/null $Q run a --",
        "</dev/null $Q run b -- $Q run c --",
    ] {
        let mut shell = Shell::start(&fleet);
        shell.line("stty -echo", "PROMPT ");
        shell.line(
            &format!("{wrappers} python3 -c \"{PRINTS_SIGNALS}\""),
            "group:",
        );
        let run = Pid::from_raw(shell.expect("\n").trim().parse().unwrap()).unwrap();
        shell.type_in(CTRL_C);
        assert_eq!(shell.expect("\n").trim(), "got-2");
        kill_process_group(run, Signal::USR1).unwrap();
        assert_eq!(shell.expect("\n").trim(), "got-10");
        // Any forwarded copy of those would arrive before this.
        kill_process(run, Signal::USR2).unwrap();
        assert_eq!(shell.expect("\n").trim(), "got-12");
        kill_process(run, Signal::TERM).unwrap();
        assert!(!shell.expect("PROMPT ").contains("got-"));
    }
}

#[test]
fn ctrl_c_reaches_a_command_in_a_group_of_its_own() {
    let fleet = Fleet::start(1);
    let mut shell = Shell::start(&fleet);
    for wrapper in [
        "-- timeout 100",
        "</dev/null -- timeout 100",
        "--signal-child --",
    ] {
        shell.line(
            &format!("$Q run k {wrapper} sh -c 'echo re''ady; while :; do sleep 0.05; done'"),
            "ready",
        );
        shell.type_in(CTRL_C);
        shell.expect("PROMPT ");
        shell.line("echo status-$?", "status-130");
    }
}

#[test]
fn the_whole_job_is_terminated_and_its_caller_is_spared() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    for (name, action, status) in [
        ("lost", ":", 76),
        ("killed", "kill -KILL $!", 137),
        ("signalled", "kill -USR1 $!", 138),
    ] {
        let job_output = JobOutput::new(folder.path(), name);
        let mut shell = Shell::start(&fleet);
        let job = r#"trap "" TERM; sleep 100 & setsid sleep 100 & echo ready; sleep 100"#;
        let run = format!(
            "$Q run {name} --ttl 3s --grace 50ms -- sh -c \"$0\" >{}/{name}",
            folder.path().display()
        );
        shell.type_in(&format!(
            "sh -c '{run} & read a; {action}; wait $!; echo $a-$?' '{job}'\n"
        ));
        job_output.expect("ready");
        if name == "lost" {
            steal(&fleet, name, Duration::from_secs(60));
        }
        shell.line("typed", &format!("typed-{status}"));
        job_output.ended(WAIT_LIMIT);
    }
}

/// As under `ssh -t` or `docker run -t`.
#[test]
fn ctrl_z_is_ignored_where_no_shell_could_resume_the_job() {
    let fleet = Fleet::start(1);
    let mut shell = Shell::start(&fleet);
    shell.line(
        "exec sh -c '$Q run k -- sh -c \"echo re''ady; read a\"; echo status-$?; read a'",
        "ready",
    );
    shell.type_in(CTRL_Z);
    shell.line("", "status-0");
}

#[test]
fn the_caller_gets_the_terminal_back_from_a_killed_shell() {
    let fleet = Fleet::start(1);
    let mut shell = Shell::start(&fleet);
    shell.line("sh -c '$Q run k -- bash --norc -ic \"$0\"; echo re''ady; read a; echo got-$a' 'kill -9 $$'", "ready");
    shell.line("hello", "got-hello");
}
