//! Scripts written against release e15418e keep working, and its binary shares masters with this one.
//!
//! The lists in `tests/compatibility/fixtures` are frozen. These tests wrote them from the release's binary, with
//! `QUORUMLOCK_RECORD=1`. Additions pass; anything that is missing fails.

use crate::support::{bare, output, program, run, words};
use quorumlock_masters::{Fleet, Postgres};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/compatibility/fixtures")
        .join(name)
}

fn release() -> Command {
    let path = std::env::var("QUORUMLOCK_RELEASE_BINARY");
    program(&path.unwrap_or_else(|_| {
        panic!("set QUORUMLOCK_RELEASE_BINARY to `tests/compatibility/release binary`")
    }))
}

/// The recorded lines that `observe` no longer finds.
fn missing(name: &str, observe: impl Fn(fn() -> Command) -> BTreeSet<String>) -> Vec<String> {
    if std::env::var_os("QUORUMLOCK_RECORD").is_some() {
        let lines: String = observe(release)
            .into_iter()
            .map(|line| line + "\n")
            .collect();
        fs::write(fixture(name), lines).unwrap();
    }
    let recorded = fs::read_to_string(fixture(name)).unwrap();
    assert!(recorded.lines().count() > 20, "{name} is truncated");
    let found = observe(bare);
    recorded
        .lines()
        .filter(|line| !found.contains(*line))
        .map(str::to_owned)
        .collect()
}

/// Every subcommand with each of its long flags, according to the help.
fn flags(binary: fn() -> Command) -> BTreeSet<String> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![String::new()]);
    while let Some(path) = pending.pop() {
        let help = output(binary(), words(&format!("{path} -h"))).out;
        let mut section = "";
        for line in help.lines() {
            let indent = line.len() - line.trim_start().len();
            match (indent, &words(line)[..]) {
                (0, _) => section = line,
                (2, [name, ..]) if section == "Commands:" && *name != "help" => {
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

#[test]
fn released_flags_are_accepted() {
    for line in missing("flags.txt", flags) {
        // It may live on as a hidden alias.
        let said = output(bare(), words(&format!("{line} --help")));
        assert!(
            said.code() == 0 || said.err.contains("a value is required"),
            "{line}: {said:?}"
        );
    }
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
            if let Some((name, value)) = word.split_once('=') {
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
    masters-start masters start --count 1 --dir local
    masters-status masters status --dir local
    masters-stop masters stop --dir local";

const STUDY: &str = "
    list study list
    run study run payment-no-lock
    all study all
    search study search --world careless --seeds 1000
    ablate study ablate compare-on-release
    exhaust study exhaust compare-on-release
    sweep study sweep pause --each 1";

#[test]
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
        let database = Postgres::shared().database();
        found.extend(observe(
            binary,
            database.url(),
            "pg-run run k --fenced -- true\npg-status status k",
        ));
        found
    });
    assert!(gone.is_empty(), "{gone:#?}");
}

#[test]
fn released_json_fields_of_study_are_unchanged() {
    let gone = missing("study.txt", |binary| observe(binary, "", STUDY));
    assert!(gone.is_empty(), "{gone:#?}");
}

#[test]
fn a_released_masters_folder_is_read() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("local");
    fs::DirBuilder::new().mode(0o700).create(&folder).unwrap();
    let state = fs::read(fixture("masters.json")).unwrap();
    fs::write(folder.join("masters.json"), &state).unwrap();
    let listed = quorumlock_masters::local::status(Some(&folder)).unwrap();
    let recorded: Value = serde_json::from_slice(&state).unwrap();
    assert_eq!(listed.len(), 3);
    for (index, master) in listed.iter().enumerate() {
        assert_eq!(recorded["masters"][index]["port"], master.port);
        assert_eq!(recorded["masters"][index]["process"]["pid"], master.pid);
    }
}

#[test]
#[ignore = "needs the release's binary"]
fn release_binary_starts_masters_that_this_one_stops() {
    let parent = tempfile::tempdir().unwrap();
    let masters = |mut command: Command, verb: &str| {
        command.current_dir(&parent);
        output(command, words(&format!("masters {verb} --dir local")))
    };
    let (old, new) = (masters(release(), "start"), masters(bare(), "start"));
    let stopped = masters(bare(), "stop");
    let removed = !parent.path().join("local").exists();
    masters(release(), "stop");
    assert_eq!(old.expect(0).out, new.expect(0).out);
    assert!(stopped.code() == 0 && removed, "{stopped:?}");
}

/// Runs under the released ACL, with one master restarting on the way.
#[test]
#[ignore = "needs the release's binary"]
fn release_binary_and_this_one_contend_for_a_fenced_lock() {
    const TURNS: usize = 30;
    // `mkdir` fails if another holder is inside.
    const WORK: &str = "mkdir held && echo $QUORUMLOCK_FENCE $0 >>log && sleep 0.1 && rmdir held";
    let acl = fs::read_to_string(fixture("users.conf")).unwrap();
    let user = acl
        .lines()
        .find(|line| line.starts_with("user quorumlock "))
        .unwrap();
    let fleet = Fleet::with(5, |_| {
        quorumlock_masters::Server::builder().args(words(&format!("--{user}")))
    })
    .unwrap();
    let urls = fleet
        .urls()
        .join(",")
        .replace("//", "//quorumlock:change-me@");
    let folder = tempfile::tempdir().unwrap();
    let take_turn = |version: &str| {
        let mut command = if version == "old" { release() } else { bare() };
        command
            .current_dir(&folder)
            .env("QUORUMLOCK_MASTERS", &urls);
        output(
            command,
            run(
                "k --fenced --prefix locks: --max-ttl 5s",
                &["sh", "-c", WORK, version],
            ),
        )
        .expect(0);
    };
    take_turn("old");
    std::thread::scope(|scope| {
        for version in ["old", "new", "old", "new"] {
            scope.spawn(|| (0..TURNS).for_each(|_| take_turn(version)));
        }
        take_turn("new");
        fleet[0].restart();
    });
    let log = fs::read_to_string(folder.path().join("log")).unwrap();
    let turns: Vec<_> = log
        .lines()
        .map(|line| line.split_once(' ').unwrap())
        .collect();
    assert_eq!(turns.len(), 4 * TURNS + 2);
    let fences = turns.iter().map(|turn| turn.0.parse::<u64>().unwrap());
    assert!(
        fences.is_sorted_by(|earlier, later| earlier < later),
        "{log}"
    );
    let alternations = turns
        .windows(2)
        .filter(|pair| pair[0].1 != pair[1].1)
        .count();
    assert!(alternations > 3, "the versions did not contend: {log}");
}

#[test]
#[ignore = "needs the release's binary"]
fn release_binary_and_readers_exclude_each_other() {
    let fleet = Fleet::start(3);
    let acquire = |mut command: Command, options: &str| {
        command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
        output(
            command,
            words(&format!("acquire {options} --ttl 1m --no-wait")),
        )
    };
    acquire(bare(), "read --shared").expect(0);
    acquire(release(), "read").expect(75);
    acquire(release(), "read --fenced").expect(75);
    acquire(release(), "written").expect(0);
    acquire(bare(), "written --shared").expect(75);
}
