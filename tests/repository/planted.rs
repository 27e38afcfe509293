//! The mutation tests listed in `mutations.md`.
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

/// A row of the table of mutations.
struct Mutation {
    description: String,
    path: String,
    original: String,
    mutated: String,
    tests: Vec<String>,
}

fn mutations() -> Vec<Mutation> {
    let rows = rows_below(&read("tests/repository/mutations.md"), "| mutation |");
    let code = |cell: &str| backticked(cell).concat();
    let mutation = |row: Vec<String>| Mutation {
        description: row[0].clone(),
        path: format!("src/{}", code(&row[1])),
        original: code(&row[2]),
        mutated: code(&row[3]),
        tests: backticked(&row[4]),
    };
    rows.into_iter().map(mutation).collect()
}

/// The `cargo test` target that contains this test.
fn target_of(test: &str) -> Option<String> {
    let signature = format!("fn {test}(");
    let files = sources(&["src", "crates", "tests"]);
    let file = files.iter().find(|file| file.text.contains(&signature))?;
    let mut components = file.path.split(['/', '.']);
    let core_only = "-p quorumlock --no-default-features";
    match (components.next()?, components.next()?) {
        ("src", "quorum") => Some(format!("{core_only} --lib")),
        ("src", _) => Some("-p quorumlock --features testing --lib".to_owned()),
        ("tests", "redlock") => Some("-p quorumlock --features testing --test redlock".to_owned()),
        ("tests", name) => Some(format!("{core_only} --test {name}")),
        ("crates", "lab") => Some("--profile simulation -p quorumlock-lab --lib".to_owned()),
        _ => None,
    }
}

#[test]
fn every_planted_mutation_applies_and_has_tests() {
    let mutations = mutations();
    assert!(
        mutations.len() >= 10,
        "only {} mutations are documented",
        mutations.len()
    );
    let mut faults = Vec::new();
    for mutation in &mutations {
        let places = read(&mutation.path).matches(&mutation.original).count();
        if places != 1 {
            let Mutation { path, original, .. } = mutation;
            faults.push(format!("{path} has `{original}` {places} times, not once"));
        }
        let missing = mutation
            .tests
            .iter()
            .filter(|test| target_of(test).is_none());
        faults.extend(missing.map(|test| format!("mutations.md: no test `{test}`")));
        if mutation.tests.is_empty() {
            faults.push(format!("no test catches: {}", mutation.description));
        }
    }
    report(&faults);
}

#[test]
#[ignore = "long: planted_mutations"]
fn every_planted_mistake_is_caught() {
    let wanted = env::var("QUORUMLOCK_PLANT").unwrap_or_else(|_| "all".to_owned());
    let copy = root().join("target/planted");
    copy_sources(&root(), &copy).expect("a copy of the sources");
    let mut mutations = mutations();
    mutations.retain(|m| wanted == "all" || m.path.ends_with(&wanted));
    assert!(!mutations.is_empty(), "no mutation in {wanted}");
    let all: Vec<String> = mutations.iter().flat_map(|m| m.tests.clone()).collect();
    let failing = failing_tests(&copy, &all);
    assert!(
        failing.is_empty(),
        "tests fail without any mutation: {failing:?}"
    );
    let mut faults = Vec::new();
    for mutation in &mutations {
        let file = copy.join(&mutation.path);
        let source = read(&mutation.path);
        let planted = source.replace(&mutation.original, &mutation.mutated);
        fs::write(&file, planted).expect("the copy can be written to");
        let failing = failing_tests(&copy, &mutation.tests);
        fs::write(&file, source).expect("the copy can be written to");
        let passing = mutation.tests.iter().filter(|test| !failing.contains(test));
        faults
            .extend(passing.map(|test| format!("{}: `{test}` still passes", mutation.description)));
    }
    report(&faults);
}

/// Runs `tests` in the copy, and returns those that fail.
fn failing_tests(copy: &Path, tests: &[String]) -> Vec<String> {
    let mut by_target: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for test in tests {
        let target = target_of(test).expect("the test exists");
        by_target.entry(target).or_default().push(test);
    }
    let mut failing = Vec::new();
    for (target, tests) in by_target {
        let mut command = cargo_in(copy);
        command.arg("test").args(target.split(' ')).arg("--");
        command.arg("--include-ignored").args(&tests);
        let output = command.output().expect("cargo can be run");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stdout.contains("test result: "), "{stderr}");
        let failed = |test: &str| {
            let line = format!("{test} ... FAILED");
            stdout.lines().any(|printed| printed.ends_with(&line))
        };
        failing.extend(tests.into_iter().filter(|test| failed(test)).cloned());
    }
    failing
}

/// Cargo in a copy of the sources. It builds in that copy: in a shared folder, it would take a mutated
/// build for that of the original sources.
pub(crate) fn cargo_in(copy: &Path) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(copy);
    // The outer Cargo's variables would cause rebuilds in the inner one.
    for (name, _) in env::vars_os() {
        let is_from_cargo = name.to_str().is_some_and(|name| name.starts_with("CARGO_"));
        if is_from_cargo && name != "CARGO_HOME" {
            command.env_remove(name);
        }
    }
    command
}

/// Copies the source tree, without `target` and `.git`.
pub(crate) fn copy_sources(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    // A leftover `a.rs` would clash with a new `a/mod.rs`.
    for entry in fs::read_dir(to)? {
        let entry = entry?;
        if from.join(entry.file_name()).exists() {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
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
