//! `--once-per`: a period is recorded only for a job that is known to have finished.

use crate::processes::{await_state, stop, suspend};
use crate::support::{
    JobOutput, Running, Said, WAIT_LIMIT, children, output, run, without_terminal, words,
};
use crate::terminal::Shell;
use quorumlock_masters::{Fleet, Stopwatch, eventually};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

/// A period that no test crosses the end of.
const JOB: &str = "job --once-per 36500d";
const RECORD: &str = "quorumlock:done:job";
const EXIT_0_ON_SIGNAL: &str = "trap 'exit 0' HUP INT QUIT TERM USR1 USR2 ALRM";
const LOOP_FOREVER: &str = "while :; do sleep 0.05; done";

/// These jobs signal their process group, which at a terminal would be that of the tests.
fn on(fleet: &Fleet) -> Command {
    without_terminal(fleet, env!("CARGO_BIN_EXE_quorumlock"))
}

fn job(fleet: &Fleet, options: &str, script: &str) -> Said {
    output(
        on(fleet),
        run(&format!("{JOB} {options}"), &["sh", "-c", script]),
    )
}

/// Asserts that the job runs again: a skipped one would exit with 0 instead of 9.
///
/// It waits for the lock, so an earlier run is over.
#[track_caller]
fn assert_due(fleet: &Fleet, case: &str) {
    assert_eq!(job(fleet, "", "exit 9").code(), 9, "{case}");
}

/// A periodic job that runs until it gets a signal, and then exits with 0.
struct Trapping {
    fleet: Fleet,
    running: Running,
    warden: Pid,
    command: Pid,
    _folder: tempfile::TempDir,
}

impl Trapping {
    /// `first` is a script that the job runs beforehand.
    fn start(options: &str, first: &str) -> Self {
        let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
        let job_output = JobOutput::new(folder.path(), "w");
        let idle = "while :; do (sleep 0.05); done";
        let script = format!("{first}\n{EXIT_0_ON_SIGNAL}; echo ready; {idle}");
        let line = run(&format!("{JOB} {options}"), &job_output.script(&script));
        let running = Running::start(on(&fleet), line);
        job_output.expect("ready");

        let warden = children(running.pid())[0];
        Self {
            fleet,
            running,
            warden,
            command: children(warden)[0],
            _folder: folder,
        }
    }

    /// The process that notices signals for the job's group.
    fn listener(&self) -> Pid {
        children(self.warden)[1]
    }

    /// Ends the job by a signal that neither `run` nor the listener can see, as if it had finished.
    fn finish(&self) {
        kill_process(self.command, Signal::USR2).unwrap();
    }

    #[track_caller]
    fn expect(self, status: i32, is_recorded: bool) {
        let said = self.running.end();
        said.expect(status);
        assert_eq!(self.fleet[0].exists(RECORD), is_recorded, "{said:?}");
    }
}

#[test]
fn a_signal_that_run_reads_after_the_jobs_exit_leaves_it_unrecorded() {
    let job = Trapping::start("", "");
    suspend(job.running.pid());

    // A service manager signals each process, and the job is the first to react.
    job.running.signal(Signal::TERM);
    kill_process(job.command, Signal::TERM).unwrap();
    kill_process_group(job.command, Signal::CONT).unwrap();
    await_state(job.warden, &['Z']);

    job.running.signal(Signal::CONT);
    job.expect(0, false);
}

#[test]
fn a_job_that_the_warden_terminated_is_not_recorded_although_the_lock_is_still_valid() {
    let job = Trapping::start("--ttl 5s --grace 2500ms", "");
    suspend(job.running.pid());
    await_state(job.warden, &['Z']);

    job.running.signal(Signal::CONT);
    job.expect(76, false);
}

#[test]
fn a_job_whose_warden_died_keeps_its_status_but_is_not_recorded() {
    let job = Trapping::start("", "");
    stop(job.warden);
    kill_process_group(job.command, Signal::TERM).unwrap();
    await_state(job.command, &['Z']);

    // The warden never reports that signal.
    kill_process(job.warden, Signal::KILL).unwrap();
    job.expect(0, false);
}

#[test]
fn a_job_whose_listener_died_is_not_recorded_and_its_leftovers_are_ended() {
    let job = Trapping::start("--grace 50ms", "sleep 100 &");
    kill_process(job.listener(), Signal::KILL).unwrap();
    job.finish();
    job.expect(0, false);
}

#[test]
fn a_listener_that_was_stopped_earlier_still_reports_a_signal() {
    let job = Trapping::start("", "");
    stop(job.listener());
    kill_process(job.listener(), Signal::CONT).unwrap();

    kill_process_group(job.command, Signal::TERM).unwrap();
    job.expect(0, false);
}

#[test]
fn a_failed_orphan_or_a_resized_window_does_not_disturb_a_job() {
    // The orphan fails once the warden has adopted it. Its PID exists until the warden has reaped it.
    let orphan = r#"orphan=$(sh -c '(while kill -0 $$; do sleep 0.01; done; exit 3) >&- & echo $!')
        while kill -0 $orphan; do sleep 0.01; done"#;
    let job = Trapping::start("", orphan);
    kill_process_group(job.command, Signal::WINCH).unwrap();
    job.finish();
    job.expect(0, true);
}

#[test]
fn a_job_that_traps_a_signal_is_not_recorded_wherever_it_was_sent() {
    let fleet = Fleet::start(1);
    for (target, signal) in [
        ("run", Signal::TERM),
        ("run", Signal::HUP),
        ("run", Signal::USR1),
        ("warden", Signal::TERM),
        ("group", Signal::TERM),
        ("group", Signal::QUIT),
    ] {
        let script = format!("ulimit -c 0; {EXIT_0_ON_SIGNAL}; echo $$ $PPID; {LOOP_FOREVER}");
        let mut command = on(&fleet);
        command.args(run(JOB, &["sh", "-c", &script]));
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let line = lines.next().unwrap().unwrap();
        let pid = |index: usize| Pid::from_raw(words(&line)[index].parse().unwrap()).unwrap();
        match target {
            "run" => kill_process(Pid::from_child(&child), signal),
            "warden" => kill_process(pid(1), signal),
            _ => kill_process_group(pid(0), signal),
        }
        .unwrap();
        let said = Said::from(child.wait_with_output().unwrap());
        let warning = format!("asked to stop by signal {}", signal.as_raw());
        assert!(said.expect(0).err.contains(&warning), "{target}: {said:?}");
        assert_due(&fleet, target);
    }
}

#[test]
fn a_job_that_traps_the_term_after_a_loss_is_not_recorded() {
    let fleet = Fleet::start(1);
    let delete = format!("redis-cli -u {} DEL job >/dev/null", fleet[0].url());

    for (limit, first) in [("--max-hold 1s", "true"), ("", &delete)] {
        let script = format!("{EXIT_0_ON_SIGNAL}; {first}; {LOOP_FOREVER}");
        let report = job(&fleet, &format!("--ttl 3s {limit} --report -"), &script).report();
        assert_due(&fleet, first);
        assert_eq!(report["outcome"], "lost", "{first}");
    }
}

#[test]
fn a_job_that_traps_ctrl_c_at_a_terminal_is_not_recorded() {
    let fleet = Fleet::start(1);
    let mut shell = Shell::start(&fleet);
    let script = format!("{EXIT_0_ON_SIGNAL}; echo re''ady; {LOOP_FOREVER}");
    shell.line(&format!("$Q run {JOB} -- sh -c \"{script}\""), "ready");
    shell.type_in("\u{3}");
    shell.expect("the period is not recorded");
    assert_due(&fleet, "Ctrl-C");
}

#[test]
fn a_job_that_was_suspended_and_finishes_is_recorded() {
    let fleet = Fleet::start(1);
    let mut shell = Shell::start(&fleet);
    shell.line(
        &format!("$Q run {JOB} -- sh -c 'echo re''ady; read a'"),
        "ready",
    );
    shell.type_in("\u{1a}");
    shell.expect("Stopped");
    shell.type_in("fg\n");
    shell.expect_foreground("sh");
    shell.line("finish", "finish");
    job(&fleet, "", "exit 9").expect(0);
}

#[test]
fn a_job_that_exits_after_a_hangup_is_not_recorded() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    for (name, caller, work) in [
        (
            "loops",
            "exec",
            format!("{EXIT_0_ON_SIGNAL}; echo ready; {LOOP_FOREVER}"),
        ),
        (
            "reads",
            "trap : HUP;",
            "echo ready; read a; exit 0".to_owned(),
        ),
    ] {
        let job_output = JobOutput::new(folder.path(), name);
        let mut shell = Shell::start(&fleet);
        let file = folder.path().join(format!("{name}.sh"));
        let pipe = folder.path().join(name);
        let script = format!("exec >{}; {work}", pipe.display());
        std::fs::write(&file, script).unwrap();
        let file = file.display();
        shell.type_in(&format!(
            "exec sh -c '{caller} $Q run {JOB} -- sh {file}; true'\n"
        ));
        job_output.expect("ready");
        shell.hang_up();
        job_output.ended(WAIT_LIMIT);
        assert_due(&fleet, name);
    }
}

#[test]
fn a_caller_that_dies_does_not_complete_its_period() {
    let fleet = Fleet::start(1);
    // The caller holds the only writing end of the helper's input, as in the recipes for other languages.
    let caller = format!(
        "coproc {{ exec $0 run {JOB} --until-eof -- sh -c 'echo held; exec cat'; }}
         read -u ${{COPROC[0]}}; input=${{COPROC[1]}}; eval \"$1\""
    );
    for (ending, status) in [("kill -KILL $$", 9), ("exec {input}>&-; wait", 0)] {
        let mut bash = Command::new("bash");
        bash.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
        output(
            bash,
            ["-c", &caller, env!("CARGO_BIN_EXE_quorumlock"), ending],
        );
        job(&fleet, "", "exit 9").expect(status);
    }
}

#[test]
fn a_caller_that_is_long_gone_matters_only_with_until_eof() {
    let fleet = Fleet::start(1);
    // The job kills the caller, and finishes when that has been reaped.
    let work = "kill -KILL $0; while kill -0 $0; do sleep 0.01; done";
    for (option, status) in [("--until-eof", 9), ("", 0)] {
        let caller = format!("$0 run {JOB} {option} -- sh -c '{work}' $$; :");
        let mut shell = without_terminal(&fleet, "sh");
        shell.args(["-c", &caller, env!("CARGO_BIN_EXE_quorumlock")]);
        shell.stdin(Stdio::null()).stderr(Stdio::null());
        assert_eq!(shell.status().unwrap().code(), None);

        job(&fleet, "", "exit 9").expect(status);
    }
}

#[test]
fn a_job_that_signals_its_own_group_to_clean_up_is_recorded() {
    let fleet = Fleet::start(1);
    job(&fleet, "", "sleep 60 & trap '' TERM; kill 0; kill 0").expect(0);
    job(&fleet, "", "exit 9").expect(0);
}

#[test]
fn at_a_terminal_only_a_jobs_own_signal_leaves_it_recorded() {
    let fleet = Fleet::start(1);
    let mut shell = Shell::start(&fleet);
    for (script, next) in [("(kill 0)", 9), ("kill 0", 0)] {
        shell.line(
            &format!("$Q run {JOB} -- sh -c 'trap : TERM; {script}; true'"),
            "PROMPT ",
        );
        job(&fleet, "", "exit 9").expect(next);
    }
}

#[test]
fn a_jobs_own_signal_does_not_hide_that_of_another_process() {
    let fleet = Fleet::start(1);
    // Two pending TERMs would merge, so wait until the warden's signal listener has read the first.
    // The pattern matches bit 0x4000, which is TERM, in a mask of pending signals.
    let siblings = r#"grep -ls "^PPid:.$PPID$" /proc/[0-9]*/status"#;
    let read = format!("while {siblings} | xargs grep -qs '^ShdPnd:.*[4-7c-f]...$'; do :; done");
    let script = format!("trap : TERM; kill 0; {read}; sh -c 'trap : TERM; kill 0'; true");
    job(&fleet, "", &script).expect(0);
    assert_due(&fleet, "a second TERM");
}

#[test]
fn a_job_that_succeeded_before_a_signal_is_recorded() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    // The daemon waits until it is the warden's only child.
    let script = job_output.script(&format!(
        "(trap 'echo resized' WINCH
          until [ $(wc -w </proc/$PPID/task/$PPID/children) = 1 ]; do sleep 0.01; done
          echo alone; {LOOP_FOREVER}) &"
    ));
    let options = format!("{JOB} --ttl 1m --grace 30s");
    let running = Running::start(on(&fleet), run(&options, &script));
    job_output.expect("alone");
    // After two round trips through the warden, `run` has read what that had to report.
    for _ in 0..2 {
        running.signal(Signal::WINCH);
        job_output.expect("resized");
    }
    running.signal(Signal::TERM);
    running.end().expect(0);
    job(&fleet, "", "exit 9").expect(0);
}

#[test]
fn a_done_job_is_skipped_without_waiting_while_another_host_has_the_lock() {
    let fleet = Fleet::start(3);
    job(&fleet, "", "true").expect(0);
    let hosts = [(); 3].map(|()| Running::start(on(&fleet), run(&format!("{JOB} -n"), &["false"])));
    for host in hosts {
        host.end().expect(0);
    }
    output(on(&fleet), words("acquire job --ttl 1m")).expect(0);
    let report = job(&fleet, "-n --report -", "false").expect(0).report();
    assert_eq!(report["outcome"], "skipped");
    assert!(report["token"].is_null() && report["period"]["recorded"] == true);
    output(on(&fleet), run("job -n --once-per day", &["true"])).expect(75);
}

#[test]
fn a_hung_master_does_not_delay_a_run() {
    let fleet = Fleet::start(3);
    output(on(&fleet), ["masters", "admit"]).expect(0);
    fleet[1].pause();
    let watch = Stopwatch::start();
    for (script, output) in [("echo ran", "ran\n"), ("echo again", "")] {
        let said = job(&fleet, "--ttl 1m --timeout 20s", script);
        assert_eq!(said.expect(0).out, output);
    }
    assert!(watch.elapsed() < Duration::from_secs(20));
}

#[test]
fn calendar_periods_ignore_the_zone_of_the_host() {
    let fleet = Fleet::start(1);
    for (options, offset) in [("utc", 0), ("india --time-zone Asia/Kolkata", 19_800)] {
        let mut command = on(&fleet);
        command.env("TZ", "America/New_York");
        let options = format!("{options} --once-per day");
        let said = output(
            command,
            run(&options, &["printenv", "QUORUMLOCK_PERIOD_START"]),
        );
        let start: u64 = said.expect(0).out.trim().parse().unwrap();
        assert_eq!((start + offset) % 86_400, 0);
    }
}

#[test]
fn a_record_is_shown_as_a_date_and_can_be_forgotten() {
    let fleet = Fleet::start(3);
    let command = |line| output(on(&fleet), words(line));
    // As the second release wrote it.
    for master in fleet.iter() {
        master.command(&["SET", RECORD, "1772334000000"]).unwrap();
    }
    job(&fleet, "", "exit 9").expect(0);
    let status = command("status job");
    assert!(
        status
            .out
            .contains("last recorded period: from 2026-03-01T03:00:00Z"),
        "{status:?}"
    );
    let status = command("status job --json").json();
    assert_eq!(
        status["resources"][0]["last_period"]["start"],
        1_772_334_000
    );
    assert!(
        command("forget job")
            .expect(0)
            .err
            .contains("2026-03-01T03:00:00Z")
    );
    assert_due(&fleet, "forgotten");
    assert!(command("forget job --json").expect(0).json()["forgotten"].is_null());
    assert!(eventually(WAIT_LIMIT, || fleet.holders("job").is_empty()));
    fleet[2].kill();
    assert!(
        command("forget job")
            .expect(0)
            .err
            .contains("may keep its record")
    );
}

#[test]
fn a_job_that_another_jobs_record_skips_is_told_its_start() {
    let fleet = Fleet::start(3);
    let backup = run(
        "job --prefix p: --once-per day",
        &["sh", "-c", "date -ud @$QUORUMLOCK_PERIOD_START +%FT%TZ"],
    );
    let start = output(on(&fleet), backup).out;
    let prune = job(&fleet, "--prefix p:", "exit 9");
    let expected = format!("starts at {}\n", start.trim());
    assert!(prune.expect(0).err.contains(&expected), "{prune:?}");
}
