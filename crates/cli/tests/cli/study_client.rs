//! `study client`: correct clients pass, each check catches its bug, and a broken driver never passes.

mod variants;

use crate::support::{JobOutput, Said, WAIT_LIMIT, bare, output, words};
use quorumlock_lab::real::conformance::{CHECKS, Check};

const PYTHON: &str = "/usr/bin/python3";
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const EXAMPLE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../examples/study_client.py"
);

/// Runs `study client` on the driver that `command` starts, or on quorumlock if it is empty.
fn study_client(options: &str, command: &[&str]) -> Said {
    let mut quorumlock = bare();
    // The grades hold for the card's own conditions. With a further delay, pottery's extensions overtake each other.
    quorumlock.env_remove("QUORUMLOCK_TEST_DELAY_MS");
    output(
        quorumlock,
        [&["study", "client"], &*words(options), &["--"], command].concat(),
    )
}

/// The names of the checks that the client does not pass.
fn unpassed(command: &[&str]) -> Vec<String> {
    let json = study_client("--json", command).expect(0).json();
    let checks = json["checks"].as_array().unwrap();
    assert_eq!(checks.len(), CHECKS.len(), "{json:#}");

    let unpassed = checks.iter().filter(|check| check["grade"] != "pass");
    let describe = |check: &serde_json::Value| {
        format!("{} {}: {}", check["grade"], check["check"], check["reason"])
    };
    unpassed
        .map(|check| describe(check).replace('"', ""))
        .collect()
}

#[test]
#[ignore = "slow"]
fn quorumlock_passes_every_check() {
    assert_eq!(unpassed(&[]), [""; 0]);
}

#[test]
#[ignore = "long; needs python3"]
fn the_example_fails_only_the_advice_on_flushes() {
    assert_eq!(
        unpassed(&[PYTHON, EXAMPLE]),
        ["fail flush: a and b both hold the lock"]
    );
}

fn assert_published_grades(library: &str, driver: &str) {
    let page = std::fs::read_to_string(format!("{ROOT}/docs/comparison.md")).unwrap();
    let packages = format!("PYTHONPATH={ROOT}/target/interop/python");
    let (_, cards) = page.split_once("## Report cards").unwrap();
    let start = format!("| {library} ");
    let row = cards.lines().find(|row| row.starts_with(&start)).unwrap();
    let driver = format!("{ROOT}/tests/interop/drivers/{driver}.py");
    let json = study_client("--json", &["env", &packages, PYTHON, &driver]).json();
    for check in json["checks"].as_array().unwrap() {
        let name = format!("`{}`", check["check"].as_str().unwrap());
        let mut columns = row.split('|').skip(2).zip(["fail", "fail", "skip"]);
        let listed = columns.find(|(checks, _)| checks.contains(&name));
        let published = listed.map_or("pass", |(_, grade)| grade);
        assert_eq!(check["grade"], published, "{driver}: {check:#}");
    }
}

#[test]
#[ignore = "long; needs pottery"]
fn pottery_gets_its_published_grades() {
    assert_published_grades("pottery", "pottery_lock");
}

#[test]
#[ignore = "long; needs redlock-py"]
fn redlock_py_gets_its_published_grades() {
    assert_published_grades("redlock-py", "redlock_py");
}

#[test]
#[ignore = "long; needs aioredlock"]
fn aioredlock_gets_its_published_grades() {
    assert_published_grades("aioredlock", "aioredlock_lock");
}

/// A check, a piece of the example, its faulty replacement, and the start of the expected reason.
type Bug = (&'static str, &'static str, &'static str, &'static str);

const SET: &str = r#"self.vote(ttl, "SET", name, self.token, "NX", "PX", ttl)"#;
const EXTEND: &str = r#"self.vote(ttl, "EVAL", EXTEND, 1, name, self.token, ttl)"#;
const RELEASE: &str = r#"self.vote(ttl, "EVAL", RELEASE, 1, name, self.token)"#;

#[rustfmt::skip]
const BUGS: &[Bug] = &[
    ("exclusion", "// 2 + 1", "// 2", "a and b both hold"),
    ("exclusion", SET, r#"self.vote(ttl, "EVAL", "local ok = redis.call('setnx', KEYS[1], ARGV[1]) redis.call('pexpire', KEYS[1], ARGV[2]) return ok", 1, name, self.token, ttl)"#, "the refused attempt of b shortened"),
    ("quorum", ">= self.quorum", "> sum(r is not None for r in replies) // 2", "it acquired the lock with two"),
    ("all-masters", "url in masters if not", "url in masters[:4] if not", "three attempts each left"),
    ("all-masters", "call(url, *command)", "call(url, *(w + url if w == self.token else w for w in command))", "the masters store different"),
    ("unique-token", "secrets.token_hex(16)", "self.token or secrets.token_hex(16)", "two requests used the same"),
    ("expiry", r#""PX", ttl"#, r#""PX", ttl // 2"#, "its keys expire before"),
    ("expiry", r#""PX", ttl"#, r#""EX", ttl"#, "its keys outlast"),
    ("expiry", r#", "PX", ttl"#, "", "a key has no TTL"),
    ("atomic-acquire", SET, r#"self.vote(ttl, "SETNX", name, self.token) and self.extend(name, ttl)"#, "it sets the key without a TTL"),
    ("atomic-acquire", SET, r#"not self.vote(ttl, "EXISTS", name) and self.vote(ttl, "PSETEX", name, ttl, self.token)"#, "it sets the key without testing"),
    ("elapsed", "ttl - elapsed", "ttl - elapsed * (elapsed > ttl)", "it relies on the lock"),
    ("elapsed", " and self.validity > 0", "", "it answered yes after its keys"),
    ("down-minority", ">= self.quorum", ">= self.quorum and None not in replies", "it failed, although"),
    ("hung-minority", "TIMEOUT = 0.5", "TIMEOUT = None", "it was still waiting"),
    ("rollback", "self.release(name, ttl)", "", "the keys of its failed"),
    ("lost-reply", "        elapsed =", "        self.voters = [u for u, r in zip(self.voters, replies) if r is not None]\n        elapsed =", "its failed attempt left"),
    ("release", RELEASE, r#"all([call(url, "EVAL", RELEASE, 1, name, self.token) for url in self.voters[:3]])"#, "keys remain"),
    ("foreign-release", "RELEASE = IF_OURS +", "RELEASE =", "a deleted"),
    ("atomic-release", RELEASE, r#"any([call(url, "GET", name) == self.token and call(url, "DEL", name) for url in self.voters])"#, "it deletes the key without comparing"),
    ("extension", "redis.call('pexpire', KEYS[1], ARGV[2])", "1", "its keys expire before"),
    ("extension", "name, self.token, ttl)", "name, self.token, ttl // 1000)", "its keys expire before"),
    ("extension", "'pexpire'", "'expire'", "its keys outlast"),
    ("late-extension", ">= self.quorum", ">= (1 if EXTEND in command else self.quorum)", "a extended"),
    ("late-extension", "EXTEND = IF_OURS +", "EXTEND =", "a extended"),
    ("late-extension", "not has_won or ", "", "after a failed extension"),
    ("slow-extension", "ttl - elapsed", "ttl - elapsed * (EXTEND not in command)", "it "),
    ("atomic-extension", EXTEND, r#"any([call(url, "GET", name) == self.token and call(url, "PEXPIRE", name, ttl) for url in self.voters])"#, "it extends the key without comparing"),
    ("drift", "- (ttl * 0.01 + 2)", "+ (ttl * 0.01 + 2)", "its validity of"),
    ("parallel", "self.pool.map", "map", "it waits for each"),
    ("empty-restart", " if not has_restarted(url, masters)", "", "a and b both hold"),
    // The example has no defence against a flush. This one helps only a process that ran before it.
    ("flush", SET, r#"call(self.voters[0], "EXISTS", "run-ids") == "1" and self.vote(ttl, "SET", name, self.token, "NX", "PX", ttl)"#, "a and c both hold"),
];

#[test]
#[ignore = "long; needs python3"]
fn each_check_catches_a_bug_in_the_example() {
    let source = std::fs::read_to_string(EXAMPLE).unwrap();
    let catches = |check: &Check| {
        let bugs: Vec<&Bug> = BUGS.iter().filter(|bug| bug.0 == check.name).collect();
        assert!(!bugs.is_empty(), "no bug for {}", check.name);
        for (name, original, faulty, reason) in bugs {
            assert!(source.contains(original), "{original}");
            let said = study_client(
                &format!("--check {name}"),
                &[PYTHON, "-c", &source.replace(original, faulty)],
            );
            let out = &said.expect(check.is_required.into()).out;
            assert!(out.contains(&format!("FAIL {name}: {reason}")), "{out}");
            assert!(
                out.contains(" ms  a is told: try job"),
                "no timeline: {out}"
            );
        }
    };
    // The slow checks wait for a deadline, which they can do at the same time.
    std::thread::scope(|scope| {
        for checks in CHECKS.chunks(7) {
            scope.spawn(|| checks.iter().for_each(catches));
        }
    });
}

#[test]
#[ignore = "long; needs python3"]
fn a_one_server_lock_gets_only_the_grades_that_were_observed() {
    let source = std::fs::read_to_string(EXAMPLE).unwrap();
    for master in ["[:1]", "[-1:]"] {
        let source = source.replace(r#".split(","))"#, &format!(r#".split(","){master})"#));
        for (check, grade) in [
            ("quorum", "fail"),
            ("foreign-release", "pass"),
            ("hung-minority", "skip"),
            ("empty-restart", "skip"),
        ] {
            let json =
                study_client(&format!("--json --check {check}"), &[PYTHON, "-c", &source]).json();
            assert_eq!(json["checks"][0]["grade"], grade, "{master}: {json:#}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_broken_driver_is_an_error() {
    for (script, message) in [
        ("echo no module >&2", "| no module"),
        (
            r"printf '\033[2Jhello\n'",
            "hello' after `start`; expected `ready`",
        ),
        ("cat /dev/zero", "expected `ready`"),
        ("echo ready; read x", "exited after `try`"),
        (
            "echo ready; read x; echo maybe",
            "printed 'maybe' after `try`",
        ),
        (
            "echo ready; while read x; do echo no; done",
            "does not acquire a free lock",
        ),
        (
            "echo ready; while read x; do echo yes; done",
            "no master has a key",
        ),
    ] {
        let said = study_client("", &["sh", "-c", script]);
        let out = &said.expect(2).out;
        assert!(out.contains(message), "{out}");
        assert!(
            !out.contains("pass") && !out.contains(['\x1b', '\0']),
            "{out}"
        );
    }
    assert!(
        study_client("", &["/no/such/driver"])
            .expect(2)
            .out
            .contains("cannot be started")
    );
}

#[test]
fn a_hanging_driver_is_killed_with_its_children() {
    let folder = tempfile::tempdir().unwrap();
    let job_output = JobOutput::new(folder.path(), "alive");
    let mut script = job_output.script("sleep 600 & wait");
    // Keep the pipe to the laboratory open.
    script[2].insert_str(0, "exec 3>&1; ");
    let script: Vec<&str> = script.iter().map(String::as_str).collect();
    let said = study_client("--reply-timeout 2s", &script);
    assert!(
        said.expect(2).out.contains("printed no line within 2s"),
        "{said:?}"
    );
    job_output.ended(WAIT_LIMIT);
}
