//! Flags, variables, exit codes and JSON fields. Additions pass; anything that is missing fails.

use super::{interface_file, record, released};
use crate::support::{JobOutput, Running, bare, output, run, words};
use quorumlock_masters::{Fleet, Group, Postgres};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::process::Command;

/// The lines of the last release's list `name` that `observe` does not produce for this binary.
fn missing(name: &str, observe: impl Fn(fn() -> Command) -> BTreeSet<String>) -> BTreeSet<String> {
    let path = interface_file(name);
    record(&path, || Vec::from_iter(observe(released)).join("\n"));

    let list = fs::read_to_string(path).unwrap();
    let recorded = BTreeSet::from_iter(list.lines().map(str::to_owned));
    assert!(recorded.len() > 200, "{name} is truncated");
    &recorded - &observe(bare)
}

/// Every subcommand with each of its long flags, according to the help.
fn flags(binary: fn() -> Command) -> BTreeSet<String> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![String::new()]);
    while let Some(path) = pending.pop() {
        let help = output(binary(), words(&format!("{path} -h"))).out;
        let mut section = "";
        for line in help.lines() {
            let indent = line.len() - line.trim_start().len();
            // Clap indents subcommands and `-x, --flag` by 2, and a flag without a short form by 6.
            match (indent, &words(line)[..]) {
                (0, _) => section = line,
                // A subcommand lists the global flags by name alone.
                (2, names) if section.starts_with("Masters and output (") => {
                    found.extend(names.iter().map(|flag| format!("{path}{flag}")));
                }
                (2, [name, ..]) if is_subcommand(&help, section, name) => {
                    pending.push(format!("{path}{name} "))
                }
                (2, [_, flag, ..]) | (6, [flag, ..]) if flag.starts_with("--") => {
                    found.insert(format!("{path}{flag}"));
                }
                _ => {}
            }
        }
    }
    found
}

/// Whether `name` starts a subcommand's line, under `Commands:` or under a heading of our own.
fn is_subcommand(help: &str, section: &str, name: &str) -> bool {
    help.contains("[OPTIONS] <COMMAND>")
        && !section.starts_with("Example")
        && name.starts_with(char::is_lowercase)
        && name != "help"
}

#[test]
fn released_flags_are_accepted() {
    let gone = missing("flags.txt", flags);
    assert!(gone.is_empty(), "{gone:#?}");
}

/// Adds the path and type of every field, and the value of those that scripts branch on.
fn fields(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    let is_tag = [".error.kind", " .outcome", " .state"]
        .iter()
        .any(|tag| path.ends_with(tag));
    let kind = match value {
        Value::Object(object) if !object.is_empty() => {
            return object
                .iter()
                .for_each(|(key, value)| fields(&format!("{path}.{key}"), value, found));
        }
        Value::Array(items) => {
            items
                .iter()
                .for_each(|item| fields(&format!("{path}[]"), item, found));
            "array"
        }
        Value::String(text) if is_tag => text,
        Value::String(_) => "string",
        Value::Number(_) => "number",
        Value::Bool(_) => "bool",
        Value::Object(_) => "object",
        Value::Null => "null",
    };
    found.insert(format!("{path} {kind}"));
}

/// Runs lines of `LABEL [VARIABLE=VALUE] ARGUMENTS` and collects their exit codes and JSON fields.
fn observe(binary: fn() -> Command, url: &str, script: &str) -> BTreeSet<String> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("list"), url).unwrap();
    let (mut found, mut token) = (BTreeSet::new(), String::new());
    for line in script.trim().lines() {
        let (label, line) = line.trim().split_once(' ').unwrap();
        let mut command = binary();
        command
            .current_dir(&folder)
            .env("QUORUMLOCK_JSON", "1")
            .env("QUORUMLOCK_MASTERS", url);
        let mut args = Vec::new();
        for word in words(line) {
            if let Some((name, value)) = word.split_once('=')
                && name.starts_with("QUORUMLOCK_")
            {
                if name.ends_with("MASTERS_FILE") {
                    command.env_remove("QUORUMLOCK_MASTERS");
                }
                command.env(name, value);
            } else if word == "$BYTES" {
                args.push(std::os::unix::ffi::OsStringExt::from_vec(vec![0xff]));
            } else {
                args.push(OsString::from(word.replace("$TOKEN", &token)));
            }
        }
        let said = output(command, &args);
        let json = if args[0] == "run" {
            said.report()
        } else {
            said.json()
        };
        if label == "acquire" {
            token = json["token"].as_str().unwrap().to_owned();
        }
        found.insert(format!("{label} exit {}", said.code()));
        fields(&format!("{label} "), &json, &mut found);
    }
    found
}

/// Collects the fields of PostgreSQL's list of locks, while one is held.
fn observe_list(binary: fn() -> Command, url: &str) -> BTreeSet<String> {
    let folder = tempfile::tempdir().unwrap();
    let job = JobOutput::new(folder.path(), "holder");
    let mut command = binary();
    command.env("QUORUMLOCK_MASTERS", url);

    let _holder = Running::start(command, run("listed", &job.script("echo up; sleep 100")));
    job.expect("up");
    observe(binary, url, "pg-list status")
}

const LOCKING: &str = "
    acquire acquire k --ttl 60s --fenced
    held acquire k --ttl 60s --no-wait
    gave-up acquire k --ttl 60s --wait 2s
    run-held run k --no-wait -- true
    conflict-exit run k --no-wait --conflict-exit 9 -- true
    status status k
    status-many status k other
    status-matching status --matching k*
    prefix QUORUMLOCK_PREFIX=p: acquire k --ttl 60s --no-wait
    extend extend k --ttl 60s --token $TOKEN
    release release k --token $TOKEN
    lost extend k --ttl 60s --token $TOKEN
    force release p:k --force
    bytes acquire $BYTES --ttl 60s
    run run k --fenced -- printenv QUORUMLOCK_RESOURCE QUORUMLOCK_TOKEN QUORUMLOCK_FENCE
    may-repeat run k --fenced -- printenv QUORUMLOCK_FENCE_MAY_REPEAT
    run-failed run k -- false
    not-executable run k -- ./list
    not-found run k -- ./missing
    raise-fence raise-fence k --seen 99
    admit masters admit
    doctor doctor --timeout 20s
    bench bench --duration 1s
    masters-file QUORUMLOCK_MASTERS_FILE=list status k
    max-ttl QUORUMLOCK_MAX_TTL=1s acquire k --ttl 60s
    restarts QUORUMLOCK_RESTARTS=invalid status k
    timeout QUORUMLOCK_TIMEOUT=invalid status k
    tls-ca QUORUMLOCK_TLS_CA=missing status k
    tls-cert QUORUMLOCK_TLS_CERT=missing status k
    tls-key QUORUMLOCK_TLS_KEY=missing status k
    connect-timeout QUORUMLOCK_CONNECT_TIMEOUT=invalid status k
    label acquire --resource named --ttl 60s --label text --fenced
    label-held acquire named --ttl 60s -n
    label-status status named
    label-matching status --matching named
    label-force release named --force
    flock run named -w 5 -E 9 -- true
    flock-aliases run p --nonblock --conflict-exit-code 9 -- true
    shared acquire read --ttl 60s -s
    shared-status status read
    shared-held run read -n -E 9 -- true
    permit acquire pool --ttl 60s --permits 1
    permit-held acquire pool --ttl 60s --permits 1 -n
    permit-run run pool --permits 2 -- printenv QUORUMLOCK_SLOT
    period run job --once-per 36500d --offset 20000d -- printenv QUORUMLOCK_PERIOD_START
    period-done run job --once-per 36500d --offset 20000d -- false
    at-most-once run once --once-per 36500d --at-most-once -- false
    period-status status job
    forget forget job
    forget-nothing forget job
    calendar run monthly --once-per month --time-zone Europe/Berlin -- true
    period-words run daily --once-per daily --offset 03:00 -- true
    permit-status status pool
    service run k -x -q --signal-child -- true
    fence-jump QUORUMLOCK_FENCE_JUMP=invalid run k -- true
    repair masters repair
    bound-unconfirmed masters bound-fences
    bound masters bound-fences --no-old-clients
    set-max-ttl QUORUMLOCK_NEXT_MAX_TTL=2m masters set-max-ttl 2m
    masters-start masters start --count 1 --dir local
    masters-status masters status --dir local
    masters-stop masters stop --dir local
    group-start masters start --sentinel --dir group
    group-status masters status --dir group
    group-stop masters stop --dir group";

const GROUP: &str = "
    group-admit masters admit --timeout 20s
    group-doctor doctor --timeout 20s";

const STUDY: &str = "
    list study list
    run study run payment-no-lock
    all study all
    search study search --world careless --seeds 1000
    ablate study ablate compare-on-release
    exhaust study exhaust compare-on-release
    export study export payment-fenced
    kinds study kinds --seeds 5
    kinds-design study kinds counted-permits
    client study client --check exclusion
    sweep study sweep pause --each 1
    history study run payment-paused-holder --full
    search-scenario study search payment-paused-holder --seeds 1
    search-narrow study search payment-paused-holder --seeds 1 --narrow
    sweep-scenario study sweep payment-paused-holder --vary pause=1s,2s --each 1";

#[test]
#[ignore = "needs postgres"]
fn released_variables_exit_codes_and_json_fields_are_unchanged() {
    let gone = missing("locking.txt", |binary| {
        let fleet = Fleet::start(1);
        let mut found = observe(binary, &fleet[0].url(), LOCKING);
        fleet[0].kill();
        found.extend(observe(
            binary,
            &fleet[0].url(),
            "unreachable acquire k --ttl 60s --no-wait",
        ));
        let group = Group::start(2);
        found.extend(observe(binary, &group.url(0), GROUP));
        let database = Postgres::shared().database();
        found.extend(observe(
            binary,
            database.url(),
            "pg-run run k --fenced -- true\npg-status status k",
        ));
        found.extend(observe_list(binary, database.url()));
        found
    });
    assert!(gone.is_empty(), "{gone:#?}");
}

#[test]
#[ignore = "slow"]
fn released_json_fields_of_study_are_unchanged() {
    let gone = missing("study.txt", |binary| observe(binary, "", STUDY));
    assert!(gone.is_empty(), "{gone:#?}");
}
