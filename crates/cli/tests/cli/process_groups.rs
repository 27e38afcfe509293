//! At a terminal, a job leads its own process group unless somebody else may want the keyboard.

use crate::support::{JobOutput, WAIT_LIMIT, on, output, run, steal, write_program};
use crate::terminal::{CTRL_C, CTRL_Z, Shell};
use quorumlock_masters::{Fleet, pause};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::time::Duration;
use tempfile::TempDir;

/// A terminal whose shell is in an empty folder.
struct Session {
    shell: Shell,
    folder: TempDir,
    fleet: Fleet,
}

impl Session {
    fn start() -> Self {
        let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
        let mut shell = Shell::start(&fleet);
        let setup = format!(
            "cd {}; stty -echo; ulimit -c 0; set -b",
            folder.path().display()
        );
        shell.line(&setup, "PROMPT ");
        Self {
            shell,
            folder,
            fleet,
        }
    }

    fn write(&self, name: &str, script: &str) {
        let text = format!("#!/bin/bash\n{script}\n");
        write_program(&self.folder.path().join(name), text);
    }

    /// Runs a command line, types `keys` once it prints "ready", and returns what follows.
    #[track_caller]
    fn enter(&mut self, line: &str, keys: &str) -> String {
        self.shell.type_in(&format!("{line}\n"));
        if !keys.is_empty() {
            self.shell.expect("ready\r\n");
            self.shell.type_in(keys);
        }
        self.shell.expect("PROMPT ")
    }
}

const IDLE: &str = "echo ready; while :; do sleep 0.05; done";
const ASK: &str = "echo ready; read a; echo got-$a";
const CTRL_BACKSLASH: &str = "\u{1c}";

/// `caller` runs `./job` under a lock, and prints "next-STATUS" unless it is interrupted.
fn check_caller(caller: &str) {
    let mut session = Session::start();
    session.write("ask", ASK);
    for (job, keys, goes_on) in [
        ("sleep 100 & trap '' TERM; kill 0", "", true),
        ("sleep 100 & trap '' TERM; kill -- -$$ && wait", "", true),
        (
            "exec timeout 50 sh -c './ask | tee /dev/tty | grep got-pw'",
            "pw\n",
            true,
        ),
        (&format!("trap 'exit 0' INT; {IDLE}"), CTRL_C, true),
        (&format!("trap 'exit 1' INT; {IDLE}"), CTRL_C, false),
        ("echo ready; read a", CTRL_C, false),
    ] {
        session.write("job", job);
        let shown = session.enter(caller, keys);
        let next = if goes_on { "next-0" } else { "next-" };
        let went_on = shown.lines().any(|line| line.starts_with(next));
        assert_eq!(went_on, goes_on, "{caller}\n{job}\n{shown}");
    }
}

#[test]
fn a_shell_script_survives_its_jobs_cleanup_but_not_ctrl_c() {
    // On Debian, sh is dash.
    for shell in ["bash", "sh"] {
        check_caller(&format!("{shell} -c '$Q run k -- ./job; echo next-$?'"));
    }
}

#[test]
fn a_script_around_nested_runs_survives_its_jobs_cleanup_but_not_ctrl_c() {
    check_caller("bash -c '$Q run a -- $Q run b -- ./job; echo next-$?'");
}

#[test]
#[ignore = "needs make"]
fn make_survives_its_jobs_cleanup_but_not_ctrl_c() {
    check_caller(
        "MAKEFLAGS= make -si --eval 'a:; $Q run k -- ./job; echo next-$$?' --eval 'b: a; echo next-target' b",
    );
}

#[test]
#[ignore = "needs python3"]
fn python_survives_its_jobs_cleanup_but_not_ctrl_c() {
    check_caller(
        r#"python3 -c 'import subprocess, sys; print(f"next-{subprocess.call(sys.argv[1:])}")' $Q run k -- ./job"#,
    );
}

#[test]
fn the_group_is_shared_if_another_process_may_want_the_keyboard() {
    let mut session = Session::start();
    session.write(
        "job",
        "read -a s </proc/$$/stat; echo leads-$((s[4] == $$)) >&2",
    );
    for (caller, leads) in [
        ("$Q run k -- ./job", 1),
        ("$Q run k -- ./job >log", 1),
        ("$Q run k -- ./job </dev/null", 0),
        ("$Q run k -- ./job | cat", 0),
        ("$Q run k -- ./job <&0 & wait", 0),
        // The parent waits, but the grandparent reads.
        ("a=$($Q run k -- ./job >&2; :)", 0),
        ("a=$($Q run outer -- $Q run k -- ./job >&2; :)", 0),
        ("$Q run k --signal-child -- ./job | cat", 1),
    ] {
        session.write("caller", caller);
        let shown = session.enter("./caller", "");
        assert!(
            shown.contains(&format!("leads-{leads}")),
            "{caller}: {shown}"
        );
    }
}

#[test]
fn signal_child_keeps_a_jobs_cleanup_from_its_pipeline() {
    let mut session = Session::start();
    session.write("job", "echo saved; trap '' TERM; kill 0");
    let shown = session.enter("$Q run k --signal-child -- ./job | sort", "");
    assert!(shown.contains("saved"), "{shown}");
}

#[test]
fn a_typed_quit_reaches_the_caller_of_a_job_that_fails() {
    let mut session = Session::start();
    session.write("job", &format!("trap 'exit 1' QUIT; {IDLE}"));
    session.write(
        "caller",
        "trap 'a=quit' QUIT; $Q run k -- ./job; echo $a-$?",
    );
    let shown = session.enter("./caller", CTRL_BACKSLASH);
    assert!(shown.contains("quit-131"), "{shown}");
}

#[test]
fn ctrl_c_in_a_nested_run_leaves_the_period_unrecorded() {
    let mut session = Session::start();
    let options = "backup --once-per 36500d";
    session.write("job", &format!("trap 'exit 0' INT; {IDLE}"));
    let shown = session.enter(&format!("$Q run {options} -- $Q run repo -- ./job"), CTRL_C);
    assert!(shown.contains("the period is not recorded"), "{shown}");
    output(on(&session.fleet), run(options, &["false"])).expect(1);
}

#[test]
fn a_job_that_suspends_itself_with_stop_returns_to_the_shell() {
    let mut session = Session::start();
    session.write("ask", ASK);
    session.write("editor", "kill -STOP 0; read a; echo got-$a");
    for (job, keys) in [("$Q run inner -- ./ask", CTRL_Z), ("./editor", "")] {
        let shown = session.enter(&format!("$Q run k -- {job}"), keys);
        assert!(shown.contains("Stopped"), "{job}: {shown}");
        let shown = session.enter("fg\nhello", "");
        assert!(shown.contains("got-hello"), "{job}: {shown}");
    }
}

#[test]
fn nested_runs_ignore_ctrl_z_where_no_shell_could_resume_them() {
    let mut session = Session::start();
    session.write("ask", ASK);
    session.shell.line(
        "exec $Q run a -- sh -c '$Q run b -- ./ask; echo status-$?; read a'",
        "ready",
    );
    session.shell.type_in(CTRL_Z);
    session.shell.line("", "status-0");
}

#[test]
fn a_background_job_stops_when_any_of_its_processes_wants_the_terminal() {
    let mut session = Session::start();
    session.write("ask", ASK);
    for wrapper in ["timeout --foreground 100", "$Q run inner --"] {
        session
            .shell
            .line(&format!("$Q run k -- {wrapper} ./ask &"), "Stopped");
        session.shell.line("fg\nhello", "got-hello");
        session.shell.expect("PROMPT ");
    }
}

#[test]
fn fg_gives_a_running_job_the_terminal() {
    let mut session = Session::start();
    session.write("job", "echo ready; exec sleep 100");
    session.shell.line("$Q run k -- ./job &", "ready");
    session.shell.type_in("fg\n");
    session.shell.expect_foreground("sleep");
}

#[test]
fn the_shell_keeps_the_terminal_if_the_caller_dies_first() {
    let mut session = Session::start();
    session.write("job", "mkfifo go; kill -KILL $1; read a <go");
    session.enter("sh -c '$Q run k --report - -- ./job $$; :'", "");
    // Built-in commands, since the shell would take the terminal back after any other.
    session.shell.line("echo >go", "\"exit\":0");
    session.shell.line(
        "read -a s </proc/$$/stat; echo has-$((s[7] == $$))",
        "has-1",
    );
}

#[test]
fn int_for_the_job_alone_spares_the_caller() {
    let mut session = Session::start();
    session.write("job", "kill -INT $$");
    let shown = session.enter("sh -c '$Q run k -- ./job; echo next-$?'", "");
    assert!(shown.contains("next-130"), "{shown}");
}

#[test]
fn parallel_jobs_take_turns_at_a_terminal_without_a_shell() {
    let mut session = Session::start();
    // The first job has the terminal, and ends when the second has been stopped for it.
    session.write("first", "echo >go; read pid <asks; until grep -q stopped /proc/$pid/status; do sleep 0.05; done; sleep 0.3");
    session.write("second", "echo $$ >asks; read a; echo got-$a");
    session.write(
        "caller",
        "mkfifo go asks; run='env --default-signal '$Q' run'
        $run a -- ./first <&0 & (read a <go; $run b -- ./second); read a",
    );
    session.shell.line("exec ./caller\nhello", "got-hello");
}

#[test]
fn a_prompt_fails_if_no_shell_can_give_the_job_the_terminal() {
    let mut session = Session::start();
    session.write("job", "kill -KILL $1; read a <go; read a; echo read-$?");
    session.enter("mkfifo go", "");
    for wrapper in ["", "$Q run inner --"] {
        let caller = format!("sh -c '$Q run k --report - -- {wrapper} ./job $$; :'");
        session.enter(&caller, "");
        session.shell.line("echo >go", "read-1");
        session.shell.expect("\"exit\":0");
        session.shell.line("echo done", "done\r\nPROMPT ");
    }
}

#[test]
fn a_job_whose_prompt_failed_is_not_recorded() {
    let mut session = Session::start();
    session.write("job", "kill -KILL $1; read a <go; read a; exit 0");
    let caller = "sh -c '$Q run k --once-per 36500d --report - -- ./job $$; :'";
    session.enter(&format!("mkfifo go; {caller}"), "");

    session.shell.type_in("echo >go\n");
    let shown = session.shell.expect("\"waited_ms\"");
    assert!(shown.contains("could not use the terminal"), "{shown}");
    assert!(shown.contains("\"recorded\":false"), "{shown}");
}

#[test]
fn no_job_starts_without_enough_descriptors_to_watch_its_group() {
    let mut session = Session::start();
    session.write("job", "trap : TERM; (kill 0); echo job-ran");
    for files in 10..60 {
        let run = format!("$Q run k{files} --no-wait --once-per 36500d -- ./job");
        let line = format!("(ulimit -n {files}; exec {run}); echo status-$?");
        let shown = session.enter(&line, "");
        if shown.contains("job-ran") {
            assert!(shown.contains("status-0"), "{files}: {shown}");
            assert!(shown.contains("is not recorded"), "{files}: {shown}");
            return;
        }
    }
    panic!("the job never ran");
}

#[test]
fn a_job_in_a_shared_group_gets_later_signals_for_run_alone_and_term_after_a_loss() {
    let mut session = Session::start();
    let job_output = JobOutput::new(session.folder.path(), "out");
    session.write(
        "job",
        &format!(
            r#"for name in USR1 URG; do trap "echo $name" $name; done
            trap 'echo TERM; exit' TERM
            read -a warden </proc/$PPID/stat; echo "run=${{warden[3]}}=" >&2; {IDLE}"#
        ),
    );
    // Its output is a named pipe, so the job shares the group, which `run` leads.
    session
        .shell
        .line("$Q run k --ttl 6s -- ./job >out", "run=");
    let shown = session.shell.expect("=");
    let run = Pid::from_raw(shown.trim_end_matches('=').parse().unwrap()).unwrap();
    job_output.expect("ready");

    kill_process_group(run, Signal::USR1).unwrap();
    job_output.expect("USR1");
    // When `run` has forwarded this, it has also handled its copy of the first signal.
    kill_process(run, Signal::URG).unwrap();
    job_output.expect("URG");

    // For this long, a repeat counts as sent to the group too.
    pause(Duration::from_millis(100));
    kill_process(run, Signal::USR1).unwrap();
    job_output.expect("USR1");

    steal(&session.fleet, "k", Duration::from_secs(60));
    assert_eq!(job_output.ended(WAIT_LIMIT), ["TERM"]);
}

#[test]
fn term_in_a_shared_group_reaches_new_workers_and_spares_the_cleanup() {
    let mut session = Session::start();
    // The workers' parents have no handler, which a new worker would inherit for a moment. They are
    // dash, because bash blocks TERM around a fork, and so can start one more worker after the signal.
    // They wait for their workers, or the job could end before a busy host has delivered the signal.
    session.write(
        "job",
        r#"trap 'sh -c "sleep 0.1; echo cleaned"; exit' TERM
        read -a warden </proc/$PPID/stat
        workers='for i in $(seq 300); do sleep 100 & [ $i = $1 ] && kill $2; done; wait'
        start() { exec dash -c "$workers" workers $1 ${warden[3]}; }
        start 0 & start 20 & wait"#,
    );
    for round in 0..5 {
        let job_output = JobOutput::new(session.folder.path(), &round.to_string());
        // Its output is a named pipe, so the job shares the group.
        let shown = session.enter(&format!("$Q run k -- ./job >{round}"), "");
        assert_eq!(job_output.ended(WAIT_LIMIT), ["cleaned"]);
        assert!(!shown.contains("left running"), "{shown}");
    }
}

/// The kernel sends HUP to a group that is orphaned while a member is stopped. Whether a STOP
/// coincides with that is a race, so this looks for the STOP itself.
#[test]
#[ignore = "needs strace"]
fn a_job_in_a_shared_group_is_not_stopped_once_run_is_killed() {
    for inner in ["", "$Q run inner --"] {
        let mut session = Session::start();
        let job_output = JobOutput::new(session.folder.path(), "out");
        session.write("caller", r#"echo $$ >pid; exec "$@""#);
        // It lasts until KILL, so that every warden has the time to signal it.
        session.write(
            "job",
            "trap 'echo HUP' HUP; trap '' TERM; kill -KILL $(<pid); while :; do sleep 0.05; done",
        );
        let strace = "strace -DDfqqo log -e trace=kill,pidfd_send_signal";

        // Its output is a named pipe, so the job shares the group.
        let line = format!("./caller {strace} $Q run k --grace 2s -- {inner} ./job >out");
        session.enter(&line, "");
        let shown = job_output.ended(WAIT_LIMIT);

        let log = std::fs::read_to_string(session.folder.path().join("log")).unwrap();
        assert!(log.contains("SIGTERM"), "{line}: {log}");
        assert!(!log.contains("SIGSTOP"), "{line}: {log}");
        assert!(shown.is_empty(), "{line}: {shown:?}");
    }
}

/// strace delays the warden after it has found COMMAND, which starts an orphan meanwhile.
#[test]
#[ignore = "needs strace"]
fn term_in_a_shared_group_reaches_an_orphan_that_appears_during_the_scan() {
    let mut session = Session::start();
    // This is dash, because bash can start one more process after the signal.
    session.write(
        "job",
        r#"read -a warden </proc/$PPID/stat
        exec dash -c 'kill $0; (sleep 0.05); (sleep 100 &); (sleep 100); :' ${warden[3]}"#,
    );
    let strace = "strace -DDfqqo /dev/null -e inject=pidfd_open:delay_enter=200ms:when=1";
    let line = format!("{strace} $Q run k -- ./job </dev/null; echo status-$?");

    let shown = session.enter(&line, "");
    assert!(shown.contains("status-143"), "{shown}");
    assert!(!shown.contains("left running"), "{shown}");
}

/// strace makes a scan take ten seconds: one of the host, or one of the job's many processes.
#[test]
#[ignore = "needs strace"]
fn kill_is_in_time_however_long_a_scan_takes() {
    let slow_host = "-P /proc -e inject=getdents64:delay_enter=10s";
    let slow_job = "-e inject=pidfd_open:delay_enter=500ms";
    let check = |delay: &str, input: &str| {
        let mut session = Session::start();
        session.write("job", r#"trap '' TERM; read -a warden </proc/$PPID/stat
            for i in {1..20}; do setsid flock . true >&- & done
            exec >out; kill -STOP ${warden[3]}; echo ${warden[3]} >pid; echo ready; sleep 6; echo late"#);
        // The job's other processes wait for this.
        let gate = std::fs::File::open(&session.folder).unwrap();
        rustix::fs::flock(&gate, rustix::fs::FlockOperation::LockExclusive).unwrap();
        let job_output = JobOutput::new(session.folder.path(), "out");
        session.shell.type_in(&format!(
            "strace -DDfqqo /dev/null {delay} $Q run k --ttl 3s --grace 0 -- ./job {input}\n"
        ));
        let lines = job_output.ended(WAIT_LIMIT);
        session.shell.line("kill -KILL $(<pid); echo done", "done");
        assert_eq!(lines, ["ready"], "{delay} {input}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| check(slow_host, "</dev/null"));
        scope.spawn(|| check(slow_job, ""));
    });
}
