//! Processes that outlive COMMAND get one grace period under the lock, and are named if terminated.

use std::time::Duration;

use crate::processes::stop;
use crate::support::{JobOutput, Running, WAIT_LIMIT, children, on, output, run, steal};
use quorumlock_masters::{Fleet, eventually};
use rustix::process::{Signal, kill_process};

#[test]
fn a_daemon_is_terminated_and_named_and_its_job_counts_as_done() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    // The kernel cuts the second name in the middle of a character.
    for (file, name) in [
        ("a-long-agent", "a-long-agent"),
        ("éééééééé", "ééééééé\u{fffd}"),
    ] {
        let daemon = folder.path().join(file);
        std::os::unix::fs::symlink("/bin/sh", &daemon).unwrap();
        let script = "mkfifo $0.in; setsid -f $0 -c 'echo $$; read a <$0.in' | head -n1";
        let options = format!("{file} --once-per 36500d --grace 50ms --report -");
        let said = output(
            on(&fleet),
            run(&options, &["sh", "-c", script, daemon.to_str().unwrap()]),
        );
        let pid: u32 = said.expect(0).out.trim().parse().unwrap();
        assert!(
            said.err
                .contains(&format!("left running: {name} (pid {pid});")),
            "{said:?}"
        );
        let report = said.report();
        assert_eq!(
            report["terminated"],
            serde_json::json!([{"pid": pid, "name": name}])
        );
        assert_eq!(report["period"]["recorded"], true);
    }
}

/// Starts a job that exits with 3 and leaves `work` behind, which begins after that.
fn leaving(fleet: &Fleet, job_output: &JobOutput, options: &str, work: &str) -> Running {
    let script = format!("(while kill -0 $$ 2>&-; do sleep 0.01; done; {work}) & exit 3");
    let running = Running::start(on(fleet), run(options, &job_output.script(&script)));
    job_output.expect("alone");
    running
}

#[test]
fn leftovers_have_the_lock_and_get_signals() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let work = "trap 'echo signalled; exit' USR1; echo alone; while :; do sleep 0.05; done";
    let running = leaving(&fleet, &job_output, "k --ttl 1m --grace 30s --json", work);
    output(on(&fleet), run("k -n", &["true"])).expect(75);
    running.signal(Signal::USR1);
    assert_eq!(job_output.ended(WAIT_LIMIT), ["signalled"]);
    assert!(running.end().expect(3).report()["terminated"].is_null());
}

#[test]
fn a_lost_lock_gives_leftovers_no_extra_time() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    // The extension after 6 s finds the loss; the work would end within its grace period.
    let work = "echo alone; sleep 8.5; echo finished";
    let running = leaving(&fleet, &job_output, "k --ttl 18s --grace 9s", work);
    steal(&fleet, "k", Duration::from_secs(60));
    assert_eq!(job_output.ended(WAIT_LIMIT), [""; 0]);
    assert!(running.end().expect(76).err.contains("sleep (pid"));
}

#[test]
fn leftovers_that_a_forwarded_term_ends_are_named() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let running = leaving(
        &fleet,
        &job_output,
        "k --ttl 1m --grace 30s",
        "echo alone; exec sleep 60",
    );
    running.signal(Signal::TERM);
    assert!(running.end().err.contains("left running: "));
}

#[test]
fn a_loss_under_leftovers_is_reported_although_the_release_cannot_confirm_it() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let work = "trap 'echo asked' TERM; echo alone; while :; do sleep 0.05; done";
    let running = leaving(&fleet, &job_output, "k --ttl 10s --grace 5s", work);
    steal(&fleet, "k", Duration::from_secs(60));
    job_output.expect("asked");

    fleet[0].kill();
    running.signal(Signal::HUP);
    running.end().expect(76);
}

/// The warden's list is longer than its socket can buffer.
#[test]
fn a_stopped_run_learns_of_all_leftovers_and_keeps_the_jobs_status() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let script = "for i in $(seq 200); do sleep 100 & done; trap 'exit 3' USR1; echo ready; wait";
    let line = run("k --grace 50ms --report -", &job_output.script(script));
    let running = Running::start(on(&fleet), line);
    job_output.expect("ready");

    let warden = children(running.pid())[0];
    stop(running.pid());
    kill_process(children(warden)[0], Signal::USR1).unwrap();
    job_output.ended(WAIT_LIMIT);
    assert!(eventually(WAIT_LIMIT, || children(warden).is_empty()));

    running.signal(Signal::CONT);
    let report = running.end().expect(3).report();
    assert_eq!(report["terminated"].as_array().unwrap().len(), 200);
}
