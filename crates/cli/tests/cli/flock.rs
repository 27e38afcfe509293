//! Ordinary scripts give the same output, files and exit status under `run` as under flock(1).
//!
//! `docs/languages.md` lists the differences.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use crate::support::{output, program, without_terminal, write_program};
use crate::terminal::{CTRL_C, Shell};
use quorumlock_masters::Fleet;

/// What to wait for, and what to type then.
type Keys = &'static [(&'static str, &'static str)];

struct Case {
    /// A bash script that starts `./job` under `$LOCK`.
    caller: &'static str,
    job: &'static str,
    keys: Keys,
    /// Part of the result under flock, which proves that the script works.
    shows: &'static str,
}

const fn case(job: &'static str, shows: &'static str) -> Case {
    Case {
        caller: "$LOCK ./job; exit",
        job,
        keys: &[],
        shows,
    }
}

impl Case {
    const fn called(self, caller: &'static str) -> Self {
        Self { caller, ..self }
    }

    const fn typing(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }
}

const ASK: &str = "echo name?; read a </dev/tty; echo got-$a";
const ANSWER: Keys = &[("name?\r\n", "Ada\n")];
const QUIT_PAGER: Keys = &[("--More--", "q")];

const SCRIPTS: &[Case] = &[
    case("echo out; echo err >&2; exit 3", "status: 3"),
    case(
        "seq 200000 > >(sort | gzip -1 | gunzip | wc -l > out)",
        "200000",
    ),
    case(
        "exec > >(sleep 0.1; cat > log); echo first; echo last",
        "last",
    ),
    case("diff <(seq 3) <(seq 4)", "> 4"),
    case("set -o pipefail; yes | head -n1", "status: 141"),
    case("(sleep 0.1; echo late > out) & exit 4", "late"),
    case(
        "setsid -f sh -c 'sleep 0.1; echo detached > out'",
        "detached",
    ),
    case("(cd /; (exit 5)); echo $(echo inner-$?)", "inner-5"),
    case("trap 'echo cleaned > out' EXIT; set -e; false", "cleaned"),
    case(
        "trap 'echo trapped' USR1; kill -USR1 $$; kill $$",
        "status: 143",
    ),
    case("(exit 6) & wait $!", "status: 6"),
    case("seq 4 | xargs -P4 -I{} sh -c 'echo part-{} > {}'", "part-4"),
    case(
        "make -sj3 -f - <<< $'all: a b c; cat $^\\na b c:; echo made-$@ > $@'",
        "made-c",
    ),
    case(
        "coproc cat; echo ping >&${COPROC[1]}; head -n1 <&${COPROC[0]}",
        "ping",
    ),
    case("timeout 0.05 sleep 100", "status: 124"),
    case("tr a-z A-Z; echo more >&7", "PIPED").called("echo piped | $LOCK ./job 7>out | cat"),
    case(
        "umask; ulimit -n; grep SigBlk /proc/self/status; trap -p",
        "SIGHUP",
    )
    .called("umask 027; ulimit -n 200; trap '' HUP; $LOCK ./job"),
    case("echo no-$0", "no-./job").called("sed -i 1d job; $LOCK ./job"),
];

const TERMINAL_USERS: &[Case] = &[
    case("read -sp password: a; echo got-$a", "got-pw").typing(&[("password:", "pw\n")]),
    case(ASK, "got-Ada").called("$LOCK timeout --foreground 50 ./job </dev/null").typing(ANSWER),
    case(ASK, "got-Ada").called("$LOCK ./job | cat").typing(ANSWER),
    case(ASK, "got-Ada").called("$LOCK true; ./job").typing(ANSWER),
    case("read -a s </proc/$$/stat; echo foreground-$((s[4] == s[7]))", "foreground-1")
        .called("$LOCK ./job </dev/null | cat"),
    case("seq 99 | more", "--More--").typing(QUIT_PAGER),
    case("seq 99", "--More--").called("$LOCK ./job | more").typing(QUIT_PAGER),
    // The caller reads the keyboard while the job runs, and then the job does.
    case("echo >a; read <b; echo job?; read; echo job-$REPLY", "job-Bob")
        .called("mkfifo a b; $LOCK ./job <&0 & read <a; echo name?; read; echo $REPLY; echo >b; wait; rm a b")
        .typing(&[("name?\r\n", "Ada\n"), ("job?\r\n", "Bob\n")]),
];

const LOOP: &str = "for host in a b; do $LOCK ./job $host; done";
const INTERRUPT: Keys = &[("ready\r\n", CTRL_C)];

/// These must not read the terminal: flock exits before its job, which could take the next typed line.
const INTERRUPTED: &[Case] = &[
    case(
        "[ $1 = b ] || exec sh -c 'echo ready; while :; do sleep 0.05; done'",
        "status: 130",
    )
    .called(LOOP)
    .typing(INTERRUPT),
    case(
        "trap 'echo undone >>$1; exit 1' INT; echo ready; while [ $1 = a ]; do sleep 0.05; done",
        "undone",
    )
    .called(LOOP)
    .typing(INTERRUPT),
];

#[derive(Debug, PartialEq)]
struct Observed {
    output: String,
    status: i32,
    files: BTreeMap<OsString, String>,
}

/// Runs `./caller` in a folder, and returns its output and status.
type Runner = fn(&Fleet, &Path, Keys) -> (String, i32);

fn detached(fleet: &Fleet, folder: &Path, _: Keys) -> (String, i32) {
    let mut command = without_terminal(fleet, "./caller");
    command.current_dir(folder);
    let said = output(command, [""; 0]);
    (format!("{}\nstderr: {}", said.out, said.err), said.code())
}

fn at_terminal(fleet: &Fleet, folder: &Path, keys: Keys) -> (String, i32) {
    let mut shell = Shell::start(fleet);
    let setup = format!("cd {}; stty -echo rows 24 cols 80", folder.display());
    shell.line(&setup, "PROMPT ");
    shell.type_in("TERM=vt100 ./caller\n");
    let mut shown = String::new();
    for (prompt, keys) in keys {
        shown += &shell.expect(prompt);
        shell.type_in(keys);
    }
    shown += &shell.expect("PROMPT ");
    shell.line("echo status=$?", "status=");
    let status = shell.expect("\n").trim().parse().unwrap();
    // Closing the terminal would hang up on what still runs under flock.
    shell.line("flock . true", "PROMPT ");
    (shown, status)
}

fn observe(fleet: &Fleet, case: &Case, lock: &str, runner: Runner) -> Observed {
    let folder = tempfile::tempdir().unwrap();
    let caller = format!("LOCK='{lock}'\n{}", case.caller);
    for (name, script) in [("caller", caller.as_str()), ("job", case.job)] {
        write_program(
            &folder.path().join(name),
            format!("#!/bin/bash\n{script}\n"),
        );
    }
    let (shown, status) = runner(fleet, folder.path(), case.keys);
    // flock returns early, and the job's remaining processes keep its lock.
    output(program("flock"), [folder.path(), Path::new("true")]).expect(0);
    let files = std::fs::read_dir(&folder).unwrap().map(Result::unwrap);
    let files = files
        .filter(|file| file.file_name() != "caller" && file.file_name() != "job")
        .map(|file| {
            (
                file.file_name(),
                std::fs::read_to_string(file.path()).unwrap(),
            )
        });
    Observed {
        output: shown,
        status,
        files: files.collect(),
    }
}

fn compare(cases: &[Case], runners: &[Runner]) {
    let fleet = Fleet::start(1);
    output(crate::support::on(&fleet), ["masters", "admit"]).expect(0);
    let run = concat!(env!("CARGO_BIN_EXE_quorumlock"), " run k --grace 15s --");
    for case in cases {
        let mut results = String::new();
        for runner in runners {
            let [expected, got] = ["flock .", run].map(|lock| observe(&fleet, case, lock, *runner));
            assert_eq!(got, expected, "{}\n{}", case.caller, case.job);
            results += &format!("{expected:?}");
        }
        assert!(results.contains(case.shows), "{}: {results}", case.job);
    }
}

#[test]
#[ignore = "needs make"]
fn scripts_behave_as_under_flock() {
    compare(SCRIPTS, &[detached, at_terminal]);
}

#[test]
#[ignore = "slow"]
fn prompts_and_pagers_behave_as_under_flock() {
    compare(TERMINAL_USERS, &[detached, at_terminal]);
}

#[test]
fn ctrl_c_ends_a_loop_as_under_flock() {
    compare(INTERRUPTED, &[at_terminal]);
}
