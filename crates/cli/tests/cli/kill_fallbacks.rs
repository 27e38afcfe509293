//! The job is killed even if one way of finding or signalling its processes fails.

use crate::processes::under_strace;
use crate::support::{JobOutput, Running, SOON, WAIT_LIMIT, children, run};
use crate::terminal::Shell;
use quorumlock_masters::Fleet;
use rustix::process::{Signal, kill_process};

/// Starts a script under `run`, in whose processes strace tampers with `call` as `fault` says.
fn start(fleet: &Fleet, job_output: &JobOutput, call: &str, fault: &str, script: &str) -> Running {
    let options = format!("-e trace={call} -e inject={call}:{fault}");
    let command = under_strace(fleet, "/dev/null".as_ref(), &options);
    let running = Running::start(command, run("k --grace 50ms", &job_output.script(script)));
    job_output.expect("ready");
    running
}

#[test]
#[ignore = "needs strace"]
fn a_daemon_is_killed_after_the_wardens_death_although_signals_fail() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    for (call, fault) in [
        // A kernel or a sandbox without process descriptors.
        ("pidfd_open", "error=ENOSYS"),
        // The first KILLs miss, as they can while a process forks.
        ("pidfd_send_signal", "retval=0:when=1..3"),
    ] {
        let job_output = JobOutput::new(folder.path(), call);
        let script = "setsid sh -c 'echo ready; exec sleep 100' & wait";
        let running = start(&fleet, &job_output, call, fault, script);

        kill_process(children(running.pid())[0], Signal::KILL).unwrap();
        job_output.ended(WAIT_LIMIT);
        running.end().expect(137);
        fleet.assert_no_key("k", SOON);
    }
}

#[test]
#[ignore = "needs strace"]
fn the_process_group_is_killed_although_proc_cannot_be_listed() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let script = "trap '' TERM; sleep 100 & echo ready; exit 3";
    let running = start(&fleet, &job_output, "getdents64", "error=EACCES", script);

    job_output.ended(WAIT_LIMIT);
    running.end().expect(3);
}

/// In a shared process group, the warden stops the job's processes while it sends TERM.
#[test]
#[ignore = "needs strace"]
fn a_process_that_does_not_obey_stop_is_still_terminated() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let mut shell = Shell::start(&fleet);

    let strace = "strace -DDfqqo /dev/null -e inject=pidfd_send_signal:retval=0:when=1";
    let job =
        "read -a warden </proc/$PPID/stat; echo ready; kill -KILL ${warden[3]}; exec sleep 100";
    shell.type_in(&format!(
        "{strace} $Q run k -- bash -c '{job}' >{}/w\n",
        folder.path().display()
    ));
    assert_eq!(job_output.ended(WAIT_LIMIT), ["ready"]);
}
