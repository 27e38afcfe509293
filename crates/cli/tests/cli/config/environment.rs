//! The command and `Builder::with_env` read the variables alike, by the cases in
//! `tests/environment.json`. The Python package's tests use the same file.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorumlock::blocking::Redlock;
use quorumlock_masters::{MARKER, Server};
use serde_json::Value;

use crate::support::{Said, bare, output, program};

const CHILD: &str = "QUORUMLOCK_TEST_CHILD";

/// Runs the program with each case's variables, and compares what it leaves on a new server.
fn check_cases(command: impl Fn() -> Command, args: &[&str]) {
    let table = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/environment.json");
    let table: Value = serde_json::from_slice(&std::fs::read(table).unwrap()).unwrap();

    for case in table["cases"].as_array().unwrap() {
        let server = Server::start();
        std::fs::write(server.folder().join("masters.txt"), server.url()).unwrap();

        let mut command = command();
        command.current_dir(server.folder());
        command.env("QUORUMLOCK_MASTERS", server.url());
        for (name, value) in case["set"].as_object().unwrap() {
            let value = value.as_str().unwrap().replace("{url}", &server.url());
            command.env(format!("QUORUMLOCK_{name}"), value);
        }
        check_outcome(case, &output(command, args), &server);
    }
}

fn check_outcome(case: &Value, said: &Said, server: &Server) {
    if let Some(words) = case["error"].as_array() {
        let says = |word: &Value| said.err.contains(word.as_str().unwrap());
        assert!(
            said.code() != 0 && words.iter().all(says),
            "{case}: {said:?}"
        );
        assert!(!said.err.contains("secret"), "{case}: {said:?}");
        return;
    }

    assert_eq!(said.code(), 0, "{case}: {said:?}");
    let counter = format!("quorumlock:fence:{}", case["key"].as_str().unwrap());
    assert!(server.exists(counter), "{case}");

    let marker = server
        .get(MARKER)
        .filter(|text| !text.is_empty())
        .map(|text| String::from_utf8(text).unwrap());
    let max_ttl = marker.map(|text| text.split(' ').nth(3).unwrap().parse().unwrap());
    assert_eq!(max_ttl, case["max_ttl"].as_u64(), "{case}");
}

/// Returns a command that runs the calling test again. That run gets `None`.
fn rerun() -> Option<impl Fn() -> Command> {
    std::env::var_os(CHILD).is_none().then_some(this_test)
}

fn this_test() -> Command {
    let thread = std::thread::current();
    let mut command = program(std::env::current_exe().unwrap().to_str().unwrap());
    command
        .args(["--include-ignored", "--nocapture", "--exact"])
        .arg(thread.name().unwrap())
        .env(CHILD, "1");
    command
}

#[test]
fn the_command_reads_the_shared_variables() {
    check_cases(
        bare,
        &["run", "a", "--fenced", "--ttl=5s", "-n", "--", "true"],
    );
}

#[test]
#[ignore = "slow"]
fn the_builder_reads_the_shared_variables() {
    if let Some(command) = rerun() {
        return check_cases(command, &[]);
    }

    let redlock = Redlock::connect_with(Redlock::builder().with_env().unwrap()).unwrap();
    let lock = redlock.lock("a").fenced().ttl(Duration::from_secs(5));
    lock.try_acquire().unwrap().release().unwrap();
}

#[test]
fn only_with_env_reads_the_variables_and_its_place_decides_what_overrides() {
    if let Some(command) = rerun() {
        let server = Server::start();
        let mut command = command();
        command.env("QUORUMLOCK_MASTERS", server.url());
        command.env("QUORUMLOCK_PREFIX", "variable:");
        output(command, [""; 0]).expect(0);

        for key in ["a", "variable:b", "setter:c"] {
            assert!(server.exists(format!("quorumlock:fence:{key}")), "{key}");
        }
        return;
    }

    // The variable replaces this master, which would otherwise be refused as a duplicate.
    let url = std::env::var("QUORUMLOCK_MASTERS").unwrap();
    let plain = Redlock::builder().master(&url);
    let before = plain.clone().prefix("setter:").with_env().unwrap();
    let after = plain.clone().with_env().unwrap().prefix("setter:");
    for (builder, name) in [(plain, "a"), (before, "b"), (after, "c")] {
        let redlock = Redlock::connect_with(builder).unwrap();
        drop(redlock.lock(name).fenced().acquire().unwrap());
    }
}

#[test]
fn a_master_that_is_added_to_those_of_the_masters_file_is_used() {
    if let Some(command) = rerun() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = command();
        command.env("QUORUMLOCK_MASTERS_FILE", folder.path().join("masters"));
        let said = output(command, [""; 0]);
        assert!(said.expect(0).out.contains("1 passed"));
        return;
    }

    let listed = Server::start();
    let added = Server::start();
    let file = std::env::var("QUORUMLOCK_MASTERS_FILE").unwrap();
    std::fs::write(file, listed.url()).unwrap();

    // A quorum of two masters is both.
    let builder = Redlock::builder().with_env().unwrap().master(added.url());
    let redlock = Redlock::connect_with(builder).unwrap();
    let lock = redlock.lock("a").wait(Duration::from_secs(10));
    drop(lock.acquire().unwrap());
}

#[test]
fn the_builder_takes_a_new_password_from_the_masters_file() {
    if let Some(command) = rerun() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = command();
        command.env("QUORUMLOCK_MASTERS_FILE", folder.path().join("masters"));
        let said = output(command, [""; 0]);
        assert!(said.expect(0).out.contains("1 passed"));
        return;
    }

    let server = Server::builder().password("new").start().unwrap();
    let file = std::env::var("QUORUMLOCK_MASTERS_FILE").unwrap();
    let list =
        |password| std::fs::write(&file, format!("redis://:{password}@{}", server.address()));

    list("old").unwrap();
    let builder = Redlock::builder().with_env().unwrap();
    list("new").unwrap();
    let redlock = Redlock::connect_with(builder).unwrap();
    drop(
        redlock
            .lock("a")
            .wait(Duration::from_secs(10))
            .acquire()
            .unwrap(),
    );
}
