//! Purity of the protocol core, rules for the manifests, and cancel-safety documentation.

use crate::files::{File, is_dependencies, read, report, section_keys, sources};
use std::collections::BTreeSet;

/// Forbidden in the protocol core: runtimes, clients, clocks, randomness and networking.
const IMPURE: [&str; 12] = [
    "tokio",
    "redis",
    "rand",
    "uuid",
    "rustix",
    "Instant",
    "SystemTime",
    "std::net",
    "std::thread",
    "std::env",
    "async",
    ".await",
];

/// `parking_lot` lists waiting threads in a process-wide table. In a forked child the table still
/// points into the parent's stacks, which new threads reuse, so a new runtime can hang.
#[test]
fn tokio_is_built_without_parking_lot() {
    let lock = read("Cargo.lock");
    let mut packages = lock.split("[[package]]");
    let tokio = packages.find(|package| package.contains("name = \"tokio\""));
    assert!(!tokio.unwrap().contains("parking_lot"));
}

#[test]
fn the_engines_client_has_no_core_clock_or_io() {
    let mut files = sources(&["src/engine/client"]);
    files.retain(|file| !file.path.ends_with("tests.rs"));
    forbid(
        &files,
        &["Core", "clock", "async", "tokio::time", "tokio::net"],
    );
}

#[test]
fn the_protocol_is_pure() {
    forbid(&sources(&["src/quorum"]), &IMPURE);
}

fn forbid(files: &[File], words: &[&str]) {
    let mut faults = Vec::new();
    for file in files {
        for (number, line) in file.code().lines().enumerate() {
            for word in words {
                if has_word(line, word) {
                    faults.push(format!("{}:{}: names `{word}`", file.path, number + 1));
                }
            }
        }
    }
    report(&faults);
}

#[test]
fn one_file_reads_the_clock() {
    let readers: Vec<String> = sources(&["src"])
        .into_iter()
        .filter(|file| {
            ["clock_gettime", "Instant::now", "SystemTime::now"]
                .iter()
                .any(|call| file.code().contains(call))
        })
        .map(|file| file.path)
        .collect();
    assert_eq!(
        readers,
        [
            "src/sys/clock.rs",
            "src/sys/runtime_time.rs",
            "src/sys/simulated.rs"
        ]
    );
}

/// Only the laboratory may disable protocol rules, and only `quorumlock study` may use it.
#[test]
fn only_the_laboratory_disables_protocol_rules() {
    let files_with = |folders: &[&str], words: &str| -> BTreeSet<String> {
        let files = sources(folders).into_iter();
        let with = files.filter(|file| file.code().contains(words));
        with.map(|file| file.path).collect()
    };
    let shipped = ["src", "crates/cli", "crates/masters"];
    let rule_sets: Vec<String> = files_with(&shipped, "Rules for ").into_iter().collect();
    assert_eq!(
        rule_sets,
        ["src/quorum/admission/rules.rs", "src/quorum/fence/rules.rs"]
    );
    for path in files_with(&shipped, "quorumlock_lab") {
        let is_test = path.starts_with("crates/cli/tests/");
        assert!(
            is_test
                || path.starts_with("crates/cli/src/commands/study/")
                || path == "crates/cli/src/args/study.rs",
            "{path}"
        );
    }
}

#[test]
fn workspace_crates_have_no_circular_dependencies() {
    let own = ["quorumlock", "quorumlock-cli", "quorumlock-lab"];
    let masters = read("crates/masters/Cargo.toml");
    let root = read("Cargo.toml");
    let upward = own
        .iter()
        .filter(|name| section_keys(&masters, is_dependencies).contains(**name));
    let circular = own.iter().filter(|name| {
        section_keys(&root, |head| head.ends_with("dev-dependencies")).contains(**name)
    });
    report(
        &upward
            .chain(circular)
            .map(|name| format!("circular dependency on {name}"))
            .collect::<Vec<_>>(),
    );
}

#[test]
fn every_public_async_function_documents_cancel_safety() {
    let mut faults = Vec::new();
    for file in sources(&["src"]) {
        let mut documented = false;
        for line in file.text.lines().map(str::trim_start) {
            if line.starts_with("///") {
                documented |= line.contains("# Cancel safety");
            } else if line.starts_with("pub async fn") && !documented {
                faults.push(format!("{}: no `# Cancel safety` at `{line}`", file.path));
            }
            if !line.starts_with("///") && !line.starts_with("#[") {
                documented = false;
            }
        }
    }
    report(&faults);
}

fn has_word(line: &str, word: &str) -> bool {
    let is_word_char = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back().is_some_and(is_word_char);
        let after = line[at + word.len()..]
            .chars()
            .next()
            .is_some_and(is_word_char);
        !before && !after
    })
}

/// The Python sdist lacks these files, and Cargo rejects a manifest whose targets it must search for.
#[test]
fn every_declared_test_has_a_path() {
    let manifest = read("Cargo.toml");
    let is_target = |table: &&str| table.contains("[[test]]");
    let targets = Vec::from_iter(manifest.split("\n\n").filter(is_target));
    assert!(!targets.is_empty());
    for target in targets {
        assert!(target.contains("\npath = "), "{target}");
    }
}
