//! The supervisor process (warden) ends COMMAND in time, even if it or `quorumlock` is killed or
//! stopped.
//!
//! Where relevant, COMMAND ignores SIGTERM and leaves its process group and session. The tests in
//! `kill_deadline` show that it has ended before the next holder starts.

use std::time::Duration;

use crate::processes::{await_state, stop, suspend};
use crate::support::{
    JobOutput, Running, SOON, WAIT_LIMIT, children, on, output, run, steal, without_terminal,
};
use quorumlock_masters::{Fleet, Stopwatch, eventually};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// Three processes that ignore TERM, one of them in a session of its own.
const IGNORES_TERM: &str = r#"trap "" TERM; sleep 100 & setsid sleep 100 & echo ready; sleep 100"#;
/// The same, but TERM ends them.
const OBEYS_TERM: &str = "sleep 100 & setsid sleep 100 & echo ready; sleep 100";

/// A script that is running under `quorumlock run`, with its own masters.
struct Case {
    fleet: Fleet,
    job_output: JobOutput,
    running: Running,
    _folder: tempfile::TempDir,
}

fn start(options: &str, script: &str) -> Case {
    let (fleet, folder) = (Fleet::start(3), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let running = Running::start(
        on(&fleet),
        run(&format!("k {options}"), &job_output.script(script)),
    );
    job_output.expect("ready");
    Case {
        fleet,
        job_output,
        running,
        _folder: folder,
    }
}

impl Case {
    /// The process between `quorumlock` and COMMAND.
    fn warden(&self) -> Pid {
        children(self.running.pid())[0]
    }

    /// Sends SIGKILL to the processes that `pkill -9 quorumlock` would match.
    fn kill_by_name(&self) {
        for pid in [self.running.pid(), self.warden()] {
            let name = std::fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_nonzero()));
            if name.unwrap().contains("quorumlock") {
                kill_process(pid, Signal::KILL).unwrap();
            }
        }
    }
}

#[test]
fn case_39_quorumlock_is_killed_and_command_with_it() {
    let ttl = Duration::from_secs(60);
    let case = start("--ttl 60s --grace 20s", OBEYS_TERM);
    case.kill_by_name();
    let since = Stopwatch::start();
    case.job_output.ended(WAIT_LIMIT);
    // TERM ends it at once, long before the deadline or the end of the grace period.
    assert!(
        since.elapsed() < Duration::from_secs(5),
        "gone only after {:?}",
        since.elapsed()
    );
    assert!(
        case.fleet.total_keys() > 0,
        "a killed run cannot release, so its keys stay for the TTL of {ttl:?}"
    );
}

#[test]
fn quorumlock_is_killed_and_command_ignores_term() {
    let case = start("--ttl 60s --grace 1s", IGNORES_TERM);
    case.running.signal(Signal::KILL);
    // KILL follows after the grace period, long before the deadline.
    case.job_output.ended(Duration::from_secs(10));
}

/// The threads of a killed process exit in no fixed order, so this takes several rounds.
#[test]
#[ignore = "needs python3"]
fn a_job_gets_only_one_term_when_quorumlock_is_killed() {
    // Unlike a shell's trap, this is quick enough to tell two signals apart.
    let counts_terms = "exec /usr/bin/python3 -uSc 'from signal import *
pthread_sigmask(SIG_BLOCK, [SIGTERM])
print(\"ready\")
while sigwait([SIGTERM]): print(\"asked\")'";

    // On a busy host, KILL can end a job before it has printed its TERM.
    let terms = [(); 15].map(|()| {
        let case = start("--grace 200ms", counts_terms);
        case.running.signal(Signal::KILL);
        case.job_output.ended(WAIT_LIMIT).len()
    });
    assert_eq!(terms.iter().max(), Some(&1), "{terms:?}");
}

#[test]
fn kill_for_the_process_group_of_quorumlock_ends_the_job() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let command = without_terminal(&fleet, env!("CARGO_BIN_EXE_quorumlock"));
    let options = "k --ttl 10m --max-ttl 10m --grace 50ms";
    let running = Running::start(command, run(options, &job_output.script(IGNORES_TERM)));
    job_output.expect("ready");

    // As `timeout --signal KILL` does.
    kill_process_group(running.pid(), Signal::KILL).unwrap();
    job_output.ended(WAIT_LIMIT);
}

#[test]
fn a_loss_sends_one_term_to_each_process_even_outside_the_group() {
    let (trap, idle) = ("trap 'echo asked' TERM", "while :; do sleep 0.05; done");
    let script = format!("{trap}; setsid sh -c \"{trap}; echo ready; {idle}\" & {idle}");
    let case = start("--ttl 4s --grace 2s", &script);
    steal(&case.fleet, "k", Duration::from_secs(60));

    assert_eq!(case.job_output.ended(WAIT_LIMIT), ["asked", "asked"]);
    case.running.end().expect(76);
}

#[test]
fn reports_loss_after_resuming_from_a_long_stop() {
    let case = start("--ttl 2s --report -", OBEYS_TERM);
    case.running.signal(Signal::STOP);
    case.job_output.ended(WAIT_LIMIT);
    case.running.signal(Signal::CONT);
    let said = case.running.end();
    assert_eq!(said.expect(76).report()["outcome"], "lost");
}

/// Exits with status 5 on USR1.
const EXITS_ON_USR1: &str = "trap 'exit 5' USR1; echo ready; while :; do sleep 0.05; done";

#[test]
fn timely_command_keeps_its_status_while_quorumlock_is_stopped() {
    let case = start("--ttl 3s --grace 100ms --report -", EXITS_ON_USR1);
    case.running.signal(Signal::STOP);
    let since = Stopwatch::start();
    kill_process(children(case.warden())[0], Signal::USR1).unwrap();
    case.job_output.ended(WAIT_LIMIT);
    // The validity that was left ends, and the keys expire.
    assert!(eventually(WAIT_LIMIT, || since.elapsed() > Duration::from_secs(3)));
    case.running.signal(Signal::CONT);
    let said = case.running.end();
    let report = said.expect(5).report();
    assert_eq!(report["outcome"], "exited", "{report}");
}

#[test]
fn a_lock_that_was_taken_away_is_found_lost_by_its_release() {
    let case = start("--report -", EXITS_ON_USR1);
    // Long before the next extension.
    steal(&case.fleet, "k", Duration::from_secs(60));
    kill_process(children(case.warden())[0], Signal::USR1).unwrap();
    let said = case.running.end();
    let report = said.expect(76).report();
    assert_eq!(report["status"], 5, "{report}");
    assert!(said.err.contains("detected on release"), "{said:?}");
}

#[test]
fn the_warden_is_killed_and_command_with_it() {
    let case = start("--ttl 60s --grace 20s", IGNORES_TERM);
    kill_process(case.warden(), Signal::KILL).unwrap();
    let since = Stopwatch::start();
    case.job_output.ended(WAIT_LIMIT);
    assert!(
        since.elapsed() < Duration::from_secs(5),
        "gone only after {:?}",
        since.elapsed()
    );
    let said = case.running.end();
    assert!(
        said.expect(137).err.contains("warden process was killed"),
        "{said:?}"
    );
    case.fleet.assert_no_key("k", SOON);
}

#[test]
fn command_dies_with_the_warden_while_quorumlock_is_stopped() {
    let case = start("", "echo ready; exec sleep 100");
    stop(case.running.pid());
    kill_process(case.warden(), Signal::KILL).unwrap();
    case.job_output.ended(WAIT_LIMIT);

    case.running.signal(Signal::CONT);
    case.running.end().expect(137);
}

#[test]
fn a_job_that_outlasts_the_lease_while_nothing_supervises_it_has_lost_the_lock() {
    let script = "trap 'exit 5' USR1; echo ready; while :; do (sleep 0.05); done";
    let case = start("--ttl 3s --grace 50ms", script);
    let warden = case.warden();
    let command = children(warden)[0];
    suspend(case.running.pid());
    stop(warden);
    case.fleet.assert_no_key("k", WAIT_LIMIT);

    // The job ends by itself, too late, and the warden never reports that.
    kill_process(command, Signal::USR1).unwrap();
    kill_process_group(command, Signal::CONT).unwrap();
    await_state(command, &['Z']);
    kill_process(warden, Signal::KILL).unwrap();
    await_state(warden, &['Z']);

    case.running.signal(Signal::CONT);
    let said = case.running.end();
    let err = &said.expect(76).err;
    assert!(err.contains("exited with status 5"), "{said:?}");
    assert!(!err.contains("also killed COMMAND"), "{said:?}");
}

#[test]
fn term_sent_to_all_at_once_lets_command_end_in_its_own_time() {
    // As a service manager does: every process of the service gets TERM.
    let script = "trap 'echo rotated' USR1; trap 'echo asked; sleep 2; echo done; exit 5' TERM; echo ready; while :; do sleep 0.1; done";
    let case = start("--ttl 20s --grace 100ms", script);
    kill_process(case.warden(), Signal::USR1).unwrap();
    case.job_output.expect("rotated");
    kill_process(case.warden(), Signal::TERM).unwrap();
    case.running.signal(Signal::TERM);
    let lines = case.job_output.ended(WAIT_LIMIT);
    assert_eq!(lines.last().map(String::as_str), Some("done"), "{lines:?}");
    case.running.end().expect(5);
    case.fleet.assert_no_key("k", SOON);
}

#[test]
fn a_warden_that_was_held_up_judges_by_the_newest_deadline() {
    let ttl = Duration::from_secs(2);
    let case = start("--ttl 2s", "echo ready; sleep 5; exit 5");
    let since = Stopwatch::start();
    kill_process(case.warden(), Signal::STOP).unwrap();
    // The deadline that it knows has passed; later ones wait in its socket.
    assert!(eventually(WAIT_LIMIT, || since.elapsed() > ttl));
    kill_process(case.warden(), Signal::CONT).unwrap();
    case.running.end().expect(5);
    case.fleet.assert_no_key("k", SOON);
}

/// Starts a run, and stops its launcher: the helper process that is about to exec COMMAND.
///
/// That is a race, so it is retried. COMMAND exits with 5.
fn stop_in_launcher(fleet: &Fleet, options: &str) -> (Running, Pid) {
    for _ in 0..500 {
        let mut running = Running::start(on(fleet), run(options, &["sh", "-c", "exit 5"]));
        let mut caught = None;
        while caught.is_none() && running.is_running() {
            let launchers = children(running.pid()).into_iter().flat_map(children);
            caught = launchers
                .into_iter()
                .find(|launcher| is_launcher(*launcher));
        }
        // The launcher may have exited, or announced or executed COMMAND, before STOP arrives.
        if let Some(launcher) = caught
            && kill_process(launcher, Signal::STOP).is_ok()
        {
            if is_launcher(launcher) && has_announced_nothing(launcher) {
                return (running, launcher);
            }
            let _ = kill_process(launcher, Signal::CONT);
        }
        running.end().expect(5);
    }
    panic!("no launcher was stopped in time");
}

fn is_launcher(pid: Pid) -> bool {
    let line = std::fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero()));
    line.is_ok_and(|line| line.starts_with(b"quorumlock\0@stage\0"))
}

/// The launcher replaces the socket on its standard input before it announces COMMAND's start.
fn has_announced_nothing(launcher: Pid) -> bool {
    let input = std::fs::read_link(format!("/proc/{}/fd/0", launcher.as_raw_nonzero()));
    input.is_ok_and(|input| input.to_string_lossy().starts_with("socket:"))
}

#[test]
fn command_that_is_held_up_before_it_starts_does_so_while_the_lock_is_held() {
    let fleet = Fleet::start(3);
    let (running, launcher) = stop_in_launcher(&fleet, "k --ttl 1s --report -");
    let since = Stopwatch::start();
    // The first deadline has passed, and the lock was extended.
    assert!(eventually(WAIT_LIMIT, || since.elapsed() > Duration::from_secs(2)));
    assert!(fleet[0].exists("k"), "the lock is still held");
    kill_process(launcher, Signal::CONT).unwrap();
    let said = running.end();
    let report = said.expect(5).report();
    assert_eq!(
        (report["outcome"].as_str(), report["status"].as_u64()),
        (Some("exited"), Some(5)),
        "{report}"
    );
    fleet.assert_no_key("k", SOON);
}

#[test]
fn a_loss_before_command_starts_is_reported() {
    let (fleet, ttl) = (Fleet::start(3), Duration::from_secs(2));
    let (running, launcher) = stop_in_launcher(&fleet, "k --ttl 2s --report -");
    steal(&fleet, "k", ttl * 10);
    let said = running.end();
    assert!(!is_launcher(launcher), "the launcher is gone");
    let report = said.expect(76).report();
    assert_eq!(
        (
            report["outcome"].as_str(),
            &report["status"],
            &report["signal"]
        ),
        (
            Some("lost"),
            &serde_json::Value::Null,
            &serde_json::Value::Null
        ),
        "COMMAND has not run: {report}"
    );
    assert!(report["lost"].is_string(), "{report}");
    assert!(
        said.err.contains("lost before COMMAND was started"),
        "{said:?}"
    );
}

#[test]
fn kills_a_command_that_keeps_forking() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("again");
    // Each process starts the next and exits. Deleting the file breaks the chain.
    std::fs::write(&file, "trap '' TERM; sh \"$0\" & exit").unwrap();
    // The chains escape COMMAND's group in one new session. Linux shares the CPU per session, so
    // a session for each process would starve other tests.
    let script = format!(
        "setsid sh -c 'for i in 1 2 3 4 5 6 7 8 9; do sh {} & done'; echo ready",
        file.display()
    );
    // A single KILL can end all chains by luck.
    for _ in 0..3 {
        let case = start("--grace 100ms", &script);
        case.job_output.ended(Duration::from_secs(10));
        case.running.end().expect(0);
        case.fleet.assert_no_key("k", SOON);
    }
}

#[test]
fn a_deleted_binary_still_finds_its_warden() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let copy = folder.path().join("quorumlock");
    std::fs::copy(env!("CARGO_BIN_EXE_quorumlock"), &copy).unwrap();
    let held = output(on(&fleet), ["acquire", "k", "--ttl", "30s", "--json"])
        .expect(0)
        .json();
    let mut command = std::process::Command::new(&copy);
    command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
    let monitor = fleet[0].monitor().unwrap();
    let running = Running::start(command, run("k", &["sh", "-c", "exit 6"]));
    assert!(
        eventually(WAIT_LIMIT, || !monitor.lines_of("SET").is_empty()),
        "no attempt was seen"
    );
    // An upgrade while we wait for the lock.
    std::fs::remove_file(&copy).unwrap();
    output(
        on(&fleet),
        ["release", "k", "--token", held["token"].as_str().unwrap()],
    )
    .expect(0);
    running.end().expect(6);
}

#[test]
fn ignoring_sigchld_does_not_hide_the_exit_status() {
    let fleet = Fleet::start(1);
    let mut command = std::process::Command::new("env");
    command.args(["--ignore-signal=CHLD", env!("CARGO_BIN_EXE_quorumlock")]);
    command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
    output(command, run("k", &["sh", "-c", "exit 8"])).expect(8);
}

#[test]
fn blocking_sigchld_does_not_hide_the_end_of_the_job() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let mut command = without_terminal(&fleet, "env");
    command.args(["--block-signal=CHLD", env!("CARGO_BIN_EXE_quorumlock")]);

    // The first extension, which would also wake the warden, is minutes away.
    let script = job_output.script("echo ready; exec sleep 100");
    let mut running = Running::start(command, run("k --ttl 10m --max-ttl 10m", &script));
    job_output.expect("ready");

    let warden = children(running.pid())[0];
    await_state(warden, &['S']);
    kill_process(children(warden)[0], Signal::KILL).unwrap();
    assert!(eventually(WAIT_LIMIT, || !running.is_running()));
    assert_eq!(running.end().code(), 137);
}

#[test]
fn an_ignored_sighup_stays_ignored() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let mut command = std::process::Command::new("env");
    command.args(["--ignore-signal=HUP", env!("CARGO_BIN_EXE_quorumlock")]);
    command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
    // An unexpected SIGHUP would show in the shell's exit status.
    let script = job_output.script("kill -HUP $$; echo ready; read line; echo $line; exit 3");
    command
        .args(run("k", &script))
        .stdin(std::process::Stdio::piped());
    let mut child = command.spawn().unwrap();
    job_output.expect("ready");
    kill_process(Pid::from_child(&child), Signal::HUP).unwrap();
    std::io::Write::write_all(&mut child.stdin.take().unwrap(), b"on\n").unwrap();
    assert_eq!(job_output.ended(WAIT_LIMIT), ["on"]);
    assert_eq!(child.wait().unwrap().code(), Some(3));
}

#[test]
fn a_run_inside_a_run_has_a_warden_and_a_fence_of_its_own() {
    let fleet = Fleet::start(3);
    // Without --fenced there is no fencing token, not even the outer lock's.
    let print_lock = "echo $QUORUMLOCK_RESOURCE ${QUORUMLOCK_FENCE-none}";
    let inner = format!("\"$0\" run inner -- sh -c '{print_lock}; exit 4'; echo $?; {print_lock}");
    let said = output(
        on(&fleet),
        run(
            "outer --fenced",
            &["sh", "-c", &inner, env!("CARGO_BIN_EXE_quorumlock")],
        ),
    );
    assert_eq!(said.expect(0).out, "inner none\n4\nouter 1\n");
    fleet.assert_no_key("inner", SOON);
    fleet.assert_no_key("outer", SOON);
}
