//! The Node and Go recipes in `examples/`.
//!
//! Their helper is a `quorumlock run --until-eof` child process. It holds the lock for a program in
//! another language, until that program writes a line or closes its standard input.

use super::{root, session};
use crate::support::{on, run, steal};
use quorumlock_masters::Fleet;
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::time::Duration;

const NODE: &str = "examples/node/locked.mjs";
const GO: &str = "examples/go/locked.go";

/// Starts a recipe's helper on the resource `job`, and sends TERM to all its processes.
fn helper_after_term(fleet: &Fleet, recipe: &str) -> Child {
    let recipe = fs::read_to_string(root().join(recipe)).unwrap();
    let script = recipe.split('"').find(|text| text.contains("echo held"));
    let script = format!("echo $$ $PPID; {}", script.unwrap());
    assert!(recipe.contains(r#""--until-eof", "--grace=0""#));
    let options = "job --ttl 3s --until-eof --grace=0";
    let mut command = on(fleet);
    command.args(run(options, &["sh", "-c", &script]));
    let mut helper = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();

    let mut lines = BufReader::new(helper.stdout.take().unwrap()).lines();
    let mut next_line = || lines.next().unwrap().unwrap();
    let processes = format!("{} {}", next_line(), helper.id());
    assert_eq!(next_line(), "held");
    for pid in processes.split(' ') {
        kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), Signal::TERM).unwrap();
    }
    helper
}

#[test]
fn a_graceful_stop_keeps_the_lock_until_the_caller_finishes() {
    let fleet = Fleet::start(1);
    for recipe in [NODE, GO] {
        let contend = || {
            let arguments = run("job --no-wait", &["true"]);
            on(&fleet).args(arguments).output().unwrap().status.code()
        };
        let mut helper = helper_after_term(&fleet, recipe);
        assert_eq!(contend(), Some(75));
        writeln!(helper.stdin.take().unwrap(), "done").unwrap();
        assert!(helper.wait().unwrap().success());
        assert_eq!(contend(), Some(0));
    }
}

#[test]
fn a_loss_ends_the_helper_although_its_child_ignores_term() {
    let fleet = Fleet::start(1);
    let mut helper = helper_after_term(&fleet, NODE);
    let _open_input = helper.stdin.take();
    steal(&fleet, "job", Duration::from_secs(60));
    assert_eq!(helper.wait().unwrap().code(), Some(76));
}

/// Runs a program that calls `recipe`, and compares the outcome of each call.
///
/// Each program runs a periodic job that fails, crashes, succeeds and is skipped. Then it meets a
/// held lock twice, and loses a lock.
fn assert_outcomes(recipe: &str, (name, program): (&str, &str), command: &str) {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let recipe = root().join(recipe);
    fs::copy(&recipe, folder.path().join(recipe.file_name().unwrap())).unwrap();
    fs::write(folder.path().join(name), program).unwrap();
    steal(&fleet, "taken", Duration::from_secs(600));
    let script = format!("QUORUMLOCK_MASTERS={} {command}", fleet.urls()[0]);
    let output = session::shell(folder.path(), &script);
    let outcomes = String::from_utf8_lossy(&output.stdout);
    let expected = [
        "failed",
        "crashed",
        "ran",
        "skipped",
        "taken was not acquired: exit status 75",
        "skipped",
        "the lock on lost was lost: exit status 76",
    ];
    assert_eq!(Vec::from_iter(outcomes.lines()), expected, "{output:?}");
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "needs node"]
fn node_examples_record_only_finished_work() {
    let program = r#"
        import { execSync } from "node:child_process";
        import { once } from "node:events";
        import { locked } from "./locked.mjs";

        const show = (...call) => locked(...call)
          .then(({ ran }) => (ran ? "ran" : "skipped"), (error) => error.message)
          .then(console.log);
        const period = ["--once-per=36500d", "--no-wait"];
        await show("job", () => Promise.reject(new Error("failed")), ...period);
        await show("job", () => { throw new Error("crashed"); }, ...period);
        await show("job", () => {}, ...period);
        await show("job", () => {}, ...period);
        await show("taken", () => {}, "--no-wait");
        await show("taken", () => {}, "--no-wait", "--conflict-exit=0");
        await show("lost", (lost) => {
          execSync("quorumlock release lost --force");
          return once(lost, "abort");
        }, "--ttl=3s");
    "#;
    assert_outcomes(NODE, ("main.mjs", program), "node main.mjs");
}

#[test]
#[ignore = "needs go"]
fn go_examples_record_only_finished_work() {
    let program = r#"
        package main

        import ("context"; "errors"; "fmt"; "os/exec")

        func show(resource string, work func(context.Context) error, options ...string) {
            defer func() {
                if cause := recover(); cause != nil { fmt.Println(cause) }
            }()
            switch ran, err := Locked(resource, work, options...); {
            case err != nil: fmt.Println(err)
            case ran: fmt.Println("ran")
            default: fmt.Println("skipped")
            }
        }

        func main() {
            period := []string{"--once-per=36500d", "--no-wait"}
            succeed := func(context.Context) error { return nil }
            show("job", func(context.Context) error { return errors.New("failed") }, period...)
            show("job", func(context.Context) error { panic("crashed") }, period...)
            show("job", succeed, period...)
            show("job", succeed, period...)
            show("taken", succeed, "--no-wait")
            show("taken", succeed, "--no-wait", "--conflict-exit=0")
            show("lost", func(held context.Context) error {
                err := exec.Command("quorumlock", "release", "lost", "--force").Run()
                if err == nil { <-held.Done() }
                return err
            }, "--ttl=3s")
        }
    "#;
    assert_outcomes(GO, ("main.go", program), "go run main.go locked.go");
}
