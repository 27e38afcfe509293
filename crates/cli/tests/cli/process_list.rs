//! What other users of the host can read in the command lines of our processes.

use quorumlock_masters::{Server, eventually};
use rustix::process::{Pid, Signal};

use crate::support::{JobOutput, PATIENCE, Running, WAIT_LIMIT, bare, children, run, words};

const PASSWORD: &str = "s3cret";

/// The command lines of a process and its descendants, parents first.
fn command_lines(pid: Pid) -> Vec<String> {
    let line = std::fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero()));
    let own = line.unwrap_or_default().replace('\0', " ");
    let descendants = children(pid).into_iter().flat_map(command_lines);
    std::iter::once(own).chain(descendants).collect()
}

#[test]
fn run_masks_its_own_passwords_and_leaves_those_of_command() {
    const THEIRS: &str = "redis://:theirs@host";
    let server = Server::builder().password(PASSWORD).start().unwrap();
    let url = server.url();
    assert!(url.contains(PASSWORD), "{url}");

    for option in ["--masters ", "--masters="] {
        let folder = tempfile::tempdir().unwrap();
        let job_output = JobOutput::new(folder.path(), "out");
        let mut job = job_output.script("echo \"$1\"; sleep 100; :");
        job.push(THEIRS.to_owned());
        // A periodic job also has a signal listener.
        let options = format!("k --once-per 36500d --timeout {PATIENCE} {option}{url}");
        let running = Running::start(bare(), run(&options, &job));
        job_output.expect(THEIRS);

        let lines = command_lines(running.pid());
        assert!(!lines.concat().contains(PASSWORD), "{lines:#?}");
        let shown = format!("*@{} -- {} ", server.address(), job.join(" "));
        assert!(lines[0].ends_with(&shown), "{lines:#?}");
        for helper in ["@warden", "@listener"] {
            assert!(lines.concat().contains(helper), "{lines:#?}");
        }

        running.signal(Signal::TERM);
        running.end().expect(143);
    }
}

#[test]
fn a_waiting_subcommand_masks_its_password() {
    let server = Server::builder().password(PASSWORD).start().unwrap();
    server.command(&words("SET k a-rival PX 600000")).unwrap();
    let url = server.url();
    let line = format!("acquire k --ttl 10s --timeout {PATIENCE} --masters {url}");
    let running = Running::start(bare(), words(&line));

    let is_waiting = || {
        let channels = server.command(&["PUBSUB", "CHANNELS"]).unwrap();
        !channels.text().is_empty()
    };
    assert!(eventually(WAIT_LIMIT, is_waiting));

    let lines = command_lines(running.pid());
    assert!(lines[0].contains("*@"), "{lines:#?}");
    assert!(!lines[0].contains(PASSWORD), "{lines:#?}");
}
