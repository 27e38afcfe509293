//! `study client`: correct clients pass, each check catches its bug, and a broken driver never passes.

use crate::support::{PATIENCE, Said, Witness, bare, output, words};

const PYTHON: &str = "/usr/bin/python3";
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const EXAMPLE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../examples/study_client.py"
);

fn card(options: &str, command: &[&str]) -> Said {
    output(
        bare(),
        [&["study", "client"], &*words(options), &["--"], command].concat(),
    )
}

fn assert_passes(command: &[&str]) {
    let json = card("--json", command).expect(0).json();
    let checks = json["checks"].as_array().unwrap().iter();
    assert_eq!(
        checks.filter(|check| check["grade"] == "pass").count(),
        8,
        "{json:#}"
    );
}

#[test]
fn quorumlock_passes_every_check() {
    assert_passes(&[]);
}

#[test]
fn the_example_passes_every_check() {
    assert_passes(&[PYTHON, EXAMPLE]);
}

#[test]
#[ignore = "needs pottery and redlock-py"]
fn python_libraries_get_the_published_grades() {
    let page = std::fs::read_to_string(format!("{ROOT}/docs/comparison.md")).unwrap();
    let packages = format!("PYTHONPATH={ROOT}/target/interop/python");
    for (column, driver) in [(4, "pottery_lock"), (5, "redlock_py")] {
        let driver = format!("{ROOT}/tests/interop/drivers/{driver}.py");
        let json = card("--json", &["env", &packages, PYTHON, &driver]).json();
        for check in json["checks"].as_array().unwrap() {
            let start = format!("| `{}`", check["check"].as_str().unwrap());
            let row = page.lines().find(|row| row.starts_with(&start)).unwrap();
            let published = row.split('|').nth(column).unwrap().trim_matches([' ', '*']);
            assert_eq!(check["grade"], published, "{driver}: {check:#}");
        }
    }
}

#[test]
fn each_check_catches_a_bug_in_the_example() {
    let source = std::fs::read_to_string(EXAMPLE).unwrap();
    for (check, right, wrong, reason) in [
        ("exclusion", "// 2 + 1", "// 2", "a and b both hold"),
        (
            "quorum",
            ">= self.quorum",
            "> sum(r is not None for r in replies) // 2",
            "it acquired the lock with two",
        ),
        (
            "elapsed",
            r#""PX", ttl"#,
            r#""PX", ttl // 2"#,
            "its keys expire before",
        ),
        (
            "late-extension",
            ">= self.quorum",
            ">= (1 if EXTEND in command else self.quorum)",
            "a extended",
        ),
        ("elapsed", "ttl - elapsed", "ttl", "it relies on the lock"),
        (
            "elapsed",
            " and self.validity > 0",
            "",
            "it acquired a lock whose keys",
        ),
        (
            "rollback",
            "self.release(name, ttl)",
            "",
            "the keys of its failed",
        ),
        (
            "foreign-release",
            "RELEASE = IF_OURS +",
            "RELEASE =",
            "a deleted",
        ),
        (
            "late-extension",
            "EXTEND = IF_OURS +",
            "EXTEND =",
            "a extended",
        ),
        (
            "hung-minority",
            "TIMEOUT = 0.5",
            "TIMEOUT = None",
            "it was still waiting",
        ),
        (
            "empty-restart",
            " if not has_restarted(url, masters)",
            "",
            "a and b both hold",
        ),
    ] {
        let said = card(
            &format!("--check {check}"),
            &[PYTHON, "-c", &source.replace(right, wrong)],
        );
        let out = &said.expect(i32::from(check != "empty-restart")).out;
        assert!(out.contains(&format!("FAIL {check}: {reason}")), "{out}");
        assert!(
            out.contains(" ms  a is told: try job"),
            "no timeline: {out}"
        );
    }
}

#[test]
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
        let said = card("", &["sh", "-c", script]);
        let out = &said.expect(2).out;
        assert!(out.contains(message), "{out}");
        assert!(
            !out.contains("pass") && !out.contains(['\x1b', '\0']),
            "{out}"
        );
    }
    assert!(
        card("", &["/no/such/driver"])
            .expect(2)
            .out
            .contains("cannot be started")
    );
}

#[test]
fn a_hanging_driver_is_killed_with_its_children() {
    let folder = tempfile::tempdir().unwrap();
    let witness = Witness::new(folder.path(), "alive");
    let mut script = witness.script("sleep 600 & wait");
    // Keep the pipe to the laboratory open.
    script[2].insert_str(0, "exec 3>&1; ");
    let script: Vec<&str> = script.iter().map(String::as_str).collect();
    let said = card("--reply-timeout 2s", &script);
    assert!(
        said.expect(2).out.contains("printed no line within 2s"),
        "{said:?}"
    );
    witness.ended(PATIENCE);
}
