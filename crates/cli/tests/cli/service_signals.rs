//! Signals that control a service under `run --signal-child`, beside the terminal's job control.

use crate::support::{JobOutput, Running, WAIT_LIMIT, on, run, steal};
use crate::terminal::Shell;
use quorumlock_masters::{Fleet, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;

const SIGNALS: [Signal; 8] = [
    Signal::TTIN,
    Signal::TTOU,
    Signal::WINCH,
    Signal::URG,
    Signal::ABORT,
    Signal::POWER,
    Signal::VTALARM,
    Signal::IO,
];

#[test]
fn control_signals_reach_the_service_alone() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "service");
    let numbers = SIGNALS.map(|signal| signal.as_raw().to_string()).join(" ");
    let script = format!(
        r#"report() {{ for n in {numbers}; do trap "echo $1 $n" $n; done; }}
        report service; trap 'kill -USR1 $!; wait $!; exit 0' TERM
        (report worker; trap exit USR1; echo ready; while :; do sleep 0.05; done) &
        while :; do wait; done"#
    );
    let service = Running::start(
        on(&fleet),
        run("w --signal-child", &job_output.script(&script)),
    );
    job_output.expect("ready");
    for signal in SIGNALS {
        service.signal(signal);
        job_output.expect(&format!("service {}", signal.as_raw()));
    }
    service.signal(Signal::TERM);
    assert_eq!(job_output.ended(WAIT_LIMIT), [""; 0]);
    service.end().expect(0);
}

/// As when the signal arrives before the service has installed its handlers.
#[test]
fn a_service_that_ttin_stops_is_continued() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "service");
    let script = "trap 'echo continued; exit' CONT; echo ready; while :; do sleep 0.05; done";
    let service = Running::start(
        on(&fleet),
        run("w --signal-child", &job_output.script(script)),
    );
    job_output.expect("ready");
    service.signal(Signal::TTIN);
    job_output.expect("continued");
    service.end().expect(0);
}

#[test]
fn a_standby_keeps_waiting() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    steal(&fleet, "w", Duration::from_secs(60));
    let monitor = fleet[0].monitor().unwrap();
    let job_output = JobOutput::new(folder.path(), "service");
    let standby = Running::start(
        on(&fleet),
        run("w --signal-child", &job_output.script("echo ran")),
    );
    let tried = || {
        monitor
            .lines_of("SET")
            .iter()
            .any(|line| line.contains("\"w\""))
    };
    assert!(eventually(WAIT_LIMIT, tried));
    for signal in [Signal::TTIN, Signal::TTOU, Signal::URG] {
        standby.signal(signal);
    }
    fleet[0].command(&["DEL", "w"]).unwrap();
    job_output.expect("ran");
    standby.end().expect(0);
}

#[test]
fn ttin_from_kill_is_forwarded_and_from_the_terminal_is_not() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let fifo = folder.path().join("go");
    let mut shell = Shell::start(&fleet);
    // On cue, the other end of the pipeline reads the terminal from the background.
    let service = "trap 'echo sca''led >&2' TTIN; echo re''ady >&2; while :; do sleep 0.05; done";
    let reader = format!("cat {}; head -n1 /dev/tty | tr a-z A-Z", fifo.display());
    shell.line(
        &format!(
            "set -b; mkfifo {}; $Q run k --ttl 1m --signal-child -- sh -c \"{service}\" | ({reader}) &",
            fifo.display()
        ),
        "ready",
    );
    shell.line("echo p''id=$(jobs -p)=", "pid=");
    let pid = shell.expect("=").trim_end_matches('=').parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::TTIN).unwrap();
    shell.expect("scaled");

    std::fs::write(&fifo, "").unwrap();
    let mut shown = shell.expect("Stopped");
    shell.line("fg", "run k");
    shell.type_in("hello\n");
    shown += &shell.expect("HELLO");
    shell.type_in("\u{3}");
    shown += &shell.expect("PROMPT ");
    assert!(!shown.contains("scaled"), "{shown}");
}

#[test]
fn a_background_service_that_reads_the_terminal_stops_until_it_has_it() {
    let fleet = Fleet::start(1);
    let mut shell = Shell::start(&fleet);
    shell.line(
        "set -b; $Q run k --signal-child -- sh -c 'read a; echo got-$a' &",
        "Stopped",
    );
    shell.line("fg", "run k");
    shell.line("hello", "got-hello");
    shell.expect("PROMPT ");
    shell.line("echo status-$?", "status-0");
}
