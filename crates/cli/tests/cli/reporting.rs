//! Reporting: undeliverable output, runs that never started, and error kinds.

use std::collections::BTreeSet;
use std::process::Stdio;

use crate::support::{
    JobOutput, Running, SOON, Said, bare, default_timeouts, on, output, run, words,
};
use quorumlock_masters::{Fleet, eventually};
use serde_json::Value;

/// Runs the command twice: with standard output on a full disk, and on a closed pipe.
fn with_broken_stdout(fleet: &Fleet, line: &str) -> [(&'static str, Said); 2] {
    let full = std::fs::File::options().write(true).open("/dev/full");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    [
        ("full", Stdio::from(full.unwrap())),
        ("gone", writer.into()),
    ]
    .map(|(name, stdout)| {
        let mut command = on(fleet);
        command
            .args(words(line))
            .stdout(stdout)
            .stderr(Stdio::piped());
        let child = command.spawn().unwrap();
        (name, Said::from(child.wait_with_output().unwrap()))
    })
}

#[test]
fn a_lock_whose_token_nobody_got_is_released_again() {
    let fleet = Fleet::start(3);
    for line in ["acquire k --ttl 50s", "acquire k --ttl 50s --json"] {
        for (name, said) in with_broken_stdout(&fleet, line) {
            assert!(
                said.expect(1).err.contains("released again"),
                "{line}, {name}: {said:?}"
            );
            fleet.assert_no_key("k", SOON);
        }
    }
}

#[test]
fn a_failed_write_to_stdout_is_an_error() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let masters = format!("masters status --dir {}", folder.path().display());
    for line in [
        "status k",
        "status k --json",
        "release k --force --json",
        &masters,
        "completions bash",
    ] {
        for (name, said) in with_broken_stdout(&fleet, line) {
            assert_eq!(
                said.expect(1).err.contains("standard output"),
                name == "full",
                "{line}, {name}: {said:?}"
            );
        }
    }
    for line in ["--help", "run --help", "--version"] {
        let [(_, full), (_, gone)] = with_broken_stdout(&fleet, line);
        assert!(full.expect(1).err.contains("standard output"), "{full:?}");
        assert_eq!(gone.expect(0).err, "", "{line}");
    }
}

#[test]
fn a_hung_majority_is_unreachable_even_if_the_minority_denies() {
    let fleet = Fleet::start(3);
    fleet[0].pause();
    fleet[1].pause();
    for line in [
        "release k --token mine --json",
        "release k --force --json",
        "extend k --token mine --ttl 1s --json",
    ] {
        let error = &output(default_timeouts::on(&fleet), words(line))
            .expect(69)
            .json()["error"];
        assert_eq!(error["kind"], "unreachable", "{line}");
        // An extension does not wait for the third master's answer, which could change nothing.
        let third = &error["masters"][2]["answer"];
        assert!(third == "denied" || line.starts_with("extend"), "{error}");
    }
}

#[test]
fn a_run_that_never_began_is_reported_where_the_report_was_wanted() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("report");
    let check = |options: &str, variable: Option<&str>, kind: &str| {
        let line = format!("run k {options} --report {} -- true", file.display());
        for (line, in_file) in [
            (line.replacen("run", "--json run", 1), true),
            (format!("--json run k {options} -- true"), false),
        ] {
            let mut command = bare();
            command.env("QUORUMLOCK_MASTERS", "redis://127.0.0.1:1");
            command.envs(variable.map(|value| ("QUORUMLOCK_MAX_TTL", value)));
            let said = output(command, words(&line));
            assert_eq!(said.expect(2).out, "", "standard output is COMMAND's");
            let report = if in_file {
                serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap()
            } else {
                said.report()
            };
            assert_eq!(report["error"]["kind"], kind, "{line}: {said:?}");
            assert_eq!(report["error"]["exit"], 2, "{line}");
        }
        std::fs::remove_file(&file).unwrap();
    };
    check("", Some("foo"), "bad_input");
    check("--ttl nonsense", None, "usage");
    check("--no-such-option", None, "usage");
    check("--ttl 10s --grace 9s", None, "bad_input");
}

/// The report goes to a FIFO without a reader.
#[test]
fn a_report_that_nobody_reads_keeps_no_run_from_ending() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let fifo = folder.path().join("fifo");
    let made = std::process::Command::new("mkfifo").arg(&fifo).status();
    assert!(made.unwrap().success());
    let line = format!("run k --report {} -- true", fifo.display());
    let mut run = on(&fleet);
    run.args(words(&line)).stderr(Stdio::piped());
    let mut child = run.spawn().unwrap();
    let ended = eventually(5 * SOON, || child.try_wait().unwrap().is_some());
    if !ended {
        child.kill().unwrap();
    }
    assert!(ended, "it waits for a reader");
    let said = Said::from(child.wait_with_output().unwrap());
    assert!(said.expect(0).err.contains("for a reader"), "{said:?}");
    fleet.assert_no_key("k", SOON);
}

#[test]
fn running_out_of_file_descriptors_is_not_bad_input() {
    let fleet = Fleet::start(1);
    let (mut refused, mut answered) = (0, 0);
    // The limit of open files goes from far too low to sufficient.
    for files in 5..=40 {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "ulimit -n \"$0\" && exec \"$@\"", &files.to_string()]);
        command.arg(env!("CARGO_BIN_EXE_quorumlock"));
        command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
        let said = output(command, words("status k"));
        assert_ne!(said.code(), 2, "{files}: {said:?}");
        if said.err.contains("background thread") {
            said.expect(1);
            refused += 1;
        }
        answered += u32::from(said.code() == 0);
    }
    assert!(refused > 0 && answered > 0, "{refused} {answered}");
}

#[test]
fn doctor_blames_no_server_for_the_limit_of_open_files() {
    let fleet = Fleet::start(3);
    let mut checks = BTreeSet::new();
    for files in 5..=40 {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "ulimit -n \"$0\" && exec \"$@\"", &files.to_string()]);
        command.arg(env!("CARGO_BIN_EXE_quorumlock"));
        command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
        let said = output(command, words("doctor --json"));

        // With too few descriptors even to start, it has no findings.
        let report: Value = serde_json::from_str(&said.out).unwrap_or_default();
        for finding in report["findings"].as_array().into_iter().flatten() {
            let field = |name| finding[name].as_str().unwrap();
            if field("what").contains("Too many open files") {
                assert!(field("mend").contains("this host's limit"), "{finding}");
                checks.insert(field("check").to_owned());
            }
        }

        // As the limit rises, each of these is the one that meets it.
        let expected = ["reachable", "client", "writes"];
        if expected.iter().all(|check| checks.contains(*check)) {
            return;
        }
    }
    panic!("only {checks:?} met the limit");
}

#[test]
fn a_killed_run_leaves_no_earlier_report() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let file = folder.path().join("report");
    let options = format!("k --report {}", file.display());
    output(on(&fleet), run(&options, &["true"])).expect(0);
    assert!(
        std::fs::read_to_string(&file)
            .unwrap()
            .contains("\"exit\":0")
    );
    let job_output = JobOutput::new(folder.path(), "w");
    let running = Running::start(
        on(&fleet),
        run(&options, &job_output.script("echo ready; sleep 100")),
    );
    job_output.expect("ready");
    running.signal(rustix::process::Signal::KILL);
    running.end().expect(137);
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "");
}

#[test]
fn a_report_to_standard_output_or_error_is_appended() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    output(on(&fleet), ["masters", "admit"]).expect(0);
    for (file, stream, mode) in [
        ("/dev/stdout", 1, ">>"),
        ("/dev/stdout", 1, ">"),
        ("/dev/stderr", 2, ">>"),
        ("log", 1, ">>"),
    ] {
        let script = format!(
            "(echo before >&{stream}; $0 run k --report {file} -- sh -c 'echo job >&{stream}'
              echo after >&{stream}) {stream}{mode}log; cat log; rm log"
        );
        let mut shell = crate::support::without_terminal(&fleet, "sh");
        shell.current_dir(&folder);
        let log = output(shell, ["-c", &script, env!("CARGO_BIN_EXE_quorumlock")]).out;
        assert!(
            log.starts_with("before\njob\n{\"exit\":0") && log.ends_with("}\nafter\n"),
            "{script}: {log}"
        );
    }
}
