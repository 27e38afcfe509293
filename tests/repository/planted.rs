//! The mutation tests listed in `mutations.md`.
//!
//! By default, checks that each mutation applies and that its tests exist. With `--ignored`,
//! applies each to a copy, where all its tests must fail. `QUORUMLOCK_PLANT=FILE` selects one
//! source file.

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
        path: code(&row[1]),
        original: code(&row[2]),
        mutated: code(&row[3]),
        tests: backticked(&row[4]),
    };
    rows.into_iter().map(mutation).collect()
}

/// What runs a test.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    /// `cargo test`, with these arguments.
    Cargo(String),
    Pytest,
}

fn target_of(test: &str) -> Option<Target> {
    match is_python_test(test) {
        true => Some(Target::Pytest),
        false => cargo_target_of(test).map(Target::Cargo),
    }
}

fn is_python_test(test: &str) -> bool {
    let signature = format!("def {test}(");
    let files = fs::read_dir(root().join("crates/python/tests")).expect("Python's tests");
    files
        .flatten()
        .any(|file| fs::read_to_string(file.path()).is_ok_and(|text| text.contains(&signature)))
}

fn cargo_target_of(test: &str) -> Option<String> {
    let signature = format!("fn {test}(");
    let files = sources(&["src", "crates", "tests"]);
    let file = files.iter().find(|file| file.text.contains(&signature))?;
    let mut components = file.path.split(['/', '.']);
    let core_only = "-p quorumlock --no-default-features";
    match (components.next()?, components.next()?) {
        ("src", "quorum") => Some(format!("{core_only} --lib")),
        ("src", _) => Some("-p quorumlock --features testing --lib".to_owned()),
        ("tests", "redlock") => Some("-p quorumlock --features testing --test redlock".to_owned()),
        ("tests", "postgres") => {
            Some("-p quorumlock --features postgres --test postgres".to_owned())
        }
        ("tests", name) => Some(format!("{core_only} --test {name}")),
        ("crates", "lab") => Some("--profile simulation -p quorumlock-lab --lib".to_owned()),
        ("crates", "cli") => Some("-p quorumlock-cli --test cli".to_owned()),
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
    let mut by_target: BTreeMap<Target, Vec<&str>> = BTreeMap::new();
    for test in tests {
        let target = target_of(test).expect("the test exists");
        by_target.entry(target).or_default().push(test);
    }

    let mut failing = Vec::new();
    for (target, tests) in by_target {
        let printed = run_tests(copy, &target, &tests);
        let failed = |test: &&str| {
            printed.lines().any(|line| match target {
                Target::Cargo(_) => line.ends_with(&format!("{test} ... FAILED")),
                Target::Pytest => line.contains(&format!("::{test} FAILED")),
            })
        };
        failing.extend(tests.into_iter().filter(failed).map(str::to_owned));
    }
    failing
}

/// Returns the output, which has a line for each test. Panics if the tests could not be built.
fn run_tests(copy: &Path, target: &Target, tests: &[&str]) -> String {
    let (output, proof) = match target {
        Target::Cargo(arguments) => {
            let mut cargo = cargo_in(copy);
            cargo.arg("test").args(arguments.split(' '));
            cargo.args(["--", "--include-ignored"]).args(tests);
            (cargo.output(), "test result: ")
        }
        Target::Pytest => {
            let mut dev = command_in(copy, &copy.join("crates/python/dev"));
            dev.args(["test", "--verbose", "--color=no", "-k", &tests.join(" or ")]);
            (dev.output(), "[100%]")
        }
    };

    let output = output.expect("the tests can be started");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stdout.contains(proof), "{stdout}{stderr}");
    stdout
}

/// Cargo in a copy of the sources. It builds in that copy: in a shared folder, it would take a mutated
/// build for that of the original sources.
pub(crate) fn cargo_in(copy: &Path) -> Command {
    command_in(copy, Path::new(env!("CARGO")))
}

fn command_in(copy: &Path, program: &Path) -> Command {
    let mut command = Command::new(program);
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

/// Copies the source tree, without `.git`, `target` and Python's link into that.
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
        if name == "target" || name == ".git" || name == "_native.abi3.so" {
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
