//! The mutation tests listed in `docs/verification.md`.
//!
//! By default, checks that each mutation applies and that its tests exist. With `--ignored`,
//! applies each to a copy, where all its tests must fail. `QUORUMLOCK_PLANT=FILE` selects one
//! source file.
#![expect(
    clippy::expect_used,
    reason = "a test that cannot do its work has failed"
)]

use crate::documents::{backticked, rows_below};
use crate::files::{read, report, root, sources};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

/// A row of the page.
struct Mistake {
    what: String,
    path: String,
    right: String,
    wrong: String,
    tests: Vec<String>,
}

fn mistakes() -> Vec<Mistake> {
    let rows = rows_below(&read("docs/verification.md"), "| mutation |");
    let code = |cell: &str| backticked(cell).concat();
    let mistake = |row: Vec<String>| Mistake {
        what: row[0].clone(),
        path: format!("src/quorum/{}", code(&row[1])),
        right: code(&row[2]),
        wrong: code(&row[3]),
        tests: backticked(&row[4]),
    };
    rows.into_iter().map(mistake).collect()
}

/// The `cargo test` target that contains this test.
fn target_of(test: &str) -> Option<String> {
    let written = format!("fn {test}(");
    let files = sources(&["src", "crates", "tests"]);
    let file = files.iter().find(|file| file.text.contains(&written))?;
    let mut places = file.path.split(['/', '.']);
    let alone = "-p quorumlock --no-default-features";
    match (places.next()?, places.next()?) {
        ("src", _) => Some(format!("{alone} --lib")),
        ("tests", name) => Some(format!("{alone} --test {name}")),
        ("crates", "lab") => Some("--profile simulation -p quorumlock-lab --lib".to_owned()),
        _ => None,
    }
}

#[test]
fn every_planted_mistake_is_possible_and_has_its_tests() {
    let mistakes = mistakes();
    assert!(mistakes.len() >= 10, "the page has {}", mistakes.len());
    let mut faults = Vec::new();
    for mistake in &mistakes {
        let places = read(&mistake.path).matches(&mistake.right).count();
        if places != 1 {
            let Mistake { path, right, .. } = mistake;
            faults.push(format!("{path} has `{right}` {places} times, not once"));
        }
        let gone = mistake.tests.iter().filter(|of| target_of(of).is_none());
        faults.extend(gone.map(|test| format!("docs/verification.md: no test `{test}`")));
        if mistake.tests.is_empty() {
            faults.push(format!("no test catches: {}", mistake.what));
        }
    }
    report(&faults);
}

#[test]
#[ignore = "long"]
fn every_planted_mistake_is_caught() {
    let wanted = env::var("QUORUMLOCK_PLANT").unwrap_or_else(|_| "all".to_owned());
    let copy = root().join("target/planted");
    copy_sources(&root(), &copy).expect("a copy of the sources");
    let mut mistakes = mistakes();
    mistakes.retain(|of| wanted == "all" || of.path.ends_with(&wanted));
    assert!(!mistakes.is_empty(), "no mistake in {wanted}");
    let all: Vec<String> = mistakes.iter().flat_map(|m| m.tests.clone()).collect();
    let red = red_of(&copy, &all);
    assert!(red.is_empty(), "red without any mistake: {red:?}");
    let mut faults = Vec::new();
    for mistake in &mistakes {
        let file = copy.join(&mistake.path);
        let whole = read(&mistake.path);
        let planted = whole.replace(&mistake.right, &mistake.wrong);
        fs::write(&file, planted).expect("the copy can be written to");
        let red = red_of(&copy, &mistake.tests);
        fs::write(&file, whole).expect("the copy can be written to");
        let green = mistake.tests.iter().filter(|test| !red.contains(test));
        faults.extend(green.map(|test| format!("{}: `{test}` does not notice", mistake.what)));
    }
    report(&faults);
}

/// Those of these tests that were run in the copy, and failed.
fn red_of(copy: &Path, tests: &[String]) -> Vec<String> {
    let mut by_target: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for test in tests {
        let target = target_of(test).expect("a test that is there");
        by_target.entry(target).or_default().push(test);
    }
    let mut red = Vec::new();
    for (target, tests) in by_target {
        let mut command = cargo_in(copy);
        command.arg("test").args(target.split(' ')).arg("--");
        command.args(&tests);
        let output = command.output().expect("cargo can be run");
        let said = String::from_utf8_lossy(&output.stdout);
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("test result: "), "{complaint}");
        let failed = |test: &str| {
            let line = format!("{test} ... FAILED");
            said.lines().any(|said| said.ends_with(&line))
        };
        red.extend(tests.into_iter().filter(|test| failed(test)).cloned());
    }
    red
}

/// Cargo in a copy of the sources, sharing the build of their dependencies.
pub(crate) fn cargo_in(copy: &Path) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(copy);
    // The outer Cargo's variables would cause rebuilds in the inner one.
    for (name, _) in env::vars_os() {
        let is_cargos = name.to_str().is_some_and(|name| name.starts_with("CARGO_"));
        if is_cargos && name != "CARGO_HOME" {
            command.env_remove(name);
        }
    }
    command.env("CARGO_TARGET_DIR", root().join("target"));
    command
}

/// Copies what the packages are built from, without what was built.
pub(crate) fn copy_sources(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == "target" || name == ".git" {
            continue;
        }
        let (path, copy) = (entry.path(), to.join(&name));
        if entry.file_type()?.is_dir() {
            copy_sources(&path, &copy)?;
        } else if fs::read(&copy).ok() != Some(fs::read(&path)?) {
            // Unchanged files keep their mtime, which avoids rebuilds.
            fs::copy(&path, &copy)?;
        }
    }
    Ok(())
}
