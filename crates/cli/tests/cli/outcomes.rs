//! `run` names the true reason why it did not get a lock, lost it, or could not start its job.

use crate::support::{
    JobOutput, Running, WAIT_LIMIT, default_timeouts, on, output, run, write_program,
};
use quorumlock_masters::{Fleet, Network, Rule, eventually};

#[test]
fn conflict_exit_does_not_hide_a_split_vote() {
    let fleet = Fleet::start(3);
    for (tokens, exit) in [(["one", "one"], 0), (["one", "two"], 75)] {
        for (server, token) in fleet.iter().zip(tokens) {
            server
                .command(&["SET", "job", token, "PX", "600000"])
                .unwrap();
        }
        let said = output(
            on(&fleet),
            run("job --no-wait --conflict-exit 0", &["false"]),
        );
        assert_eq!(
            said.expect(exit).err.contains("is split"),
            exit != 0,
            "{}",
            said.err
        );
    }
}

#[test]
fn the_report_of_a_loss_has_the_last_answers() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "job");
    let script = job_output.script("echo ready; sleep 100");
    let running = Running::start(
        default_timeouts::on(&fleet),
        run("job --ttl 4s --timeout 4s --json", &script),
    );
    job_output.expect("ready");
    fleet[0]
        .command(&["ACL", "SETUSER", "default", "-eval"])
        .unwrap();
    let report = running.end().report();
    for field in ["lost", "masters"] {
        assert!(report[field].to_string().contains("NOPERM"), "{report}");
    }
}

#[test]
fn a_release_that_timed_out_is_repeated_before_exit() {
    let (network, folder) = (Network::start(1), tempfile::tempdir().unwrap());
    let (relay, done) = (&network.relays[0], folder.path().join("done"));
    let job_output = JobOutput::new(folder.path(), "job");
    let script = format!(
        "echo ready; until [ -e '{}' ]; do sleep 0.01; done",
        done.display()
    );
    let line = run("job --timeout 2s", &job_output.script(&script));
    let running = Running::start(default_timeouts::on_urls(&network.relay_urls()), line);
    job_output.expect("ready");
    relay.requests(Rule::Hold);
    std::fs::write(done, "").unwrap();
    assert!(eventually(WAIT_LIMIT, || {
        let log = relay.log().into_iter();
        let of_lock = log.filter(|request| !request.mentions("quorumlock:holder:"));
        of_lock.filter(|request| request.mentions("DEL")).count() >= 2
    }));
    relay.heal();
    assert_eq!(running.end().expect(0).err, "");
    assert!(!network[0].exists("job"));
}

#[test]
fn a_job_that_cannot_be_recorded_or_released_keeps_its_status_and_says_so() {
    let fleet = Fleet::start(1);
    let url = fleet[0].url();
    let forbid = [
        "redis-cli",
        "-u",
        &url,
        "ACL",
        "SETUSER",
        "default",
        "-@write",
        "-@scripting",
    ];
    let said = output(on(&fleet), run("job --once-per 36500d", &forbid));

    said.expect(0);
    for subject in ["period", "the release could not be confirmed"] {
        assert!(said.err.contains(subject), "{said:?}");
    }
}

#[test]
fn a_script_that_cannot_start_gets_its_cause_and_counts_as_attempted() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let (script, wrapper) = (folder.path().join("script"), folder.path().join("wrapper"));
    write_program(&wrapper, "#!/no/python\n");
    let job = run(
        "job --once-per 36500d --at-most-once",
        &[script.to_str().unwrap()],
    );
    for (line, exit, cause) in [
        ("#! /no/python -u", 127, "the interpreter \"/no/python\" of"),
        ("#!/etc/passwd", 126, "is not executable"),
        ("#!/bin/sh\r", 127, "CRLF"),
        ("#!/usr/bin/env sh\r", 127, "CRLF"),
        ("#!/usr/bin/env no-python", 127, "no-python"),
        (
            &format!("#!{}", wrapper.display()),
            127,
            "loader or interpreter",
        ),
    ] {
        write_program(&script, format!("{line}\n"));
        let failed = output(on(&fleet), &job);
        assert!(
            failed.expect(exit).err.contains(cause) && failed.err.contains("quorumlock forget"),
            "{failed:?}"
        );
        let other = output(on(&fleet), &job);
        assert!(
            other.expect(0).err.contains("already attempted") && !other.err.contains("forget"),
            "{other:?}"
        );
        output(on(&fleet), ["forget", "job"]).expect(0);
    }
    write_program(&script, "#!/bin/sh\n");
    assert_eq!(output(on(&fleet), &job).expect(0).err, "");
}
