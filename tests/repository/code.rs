//! Layering, purity of the protocol core, and cancel-safety documentation.

use crate::files::{File, is_dependencies, read, report, section_keys, sources};
use std::collections::{BTreeMap, BTreeSet};

/// The modules of `src/` and their layers. A file may use its own module and lower layers.
const MODULES: [(&str, u8); 15] = [
    ("quorum", 0),
    ("config", 1),
    ("sys", 1),
    ("master", 2),
    ("answer", 3),
    ("error", 4),
    ("guarded", 5),
    ("telemetry", 6),
    ("engine", 7),
    ("lock", 8),
    ("blocking", 9),
    ("postgres", 9),
    ("testing", 9),
    ("any", 10),
    ("__private", 11),
];

/// The parts of `src/engine`, and the others that each may use.
const ENGINE: [(&str, &[&str]); 6] = [
    ("shared", &[]),
    ("caller", &["shared"]),
    ("client", &["shared"]),
    ("tasks", &["shared", "client"]),
    ("driver", &["shared", "client", "tasks"]),
    ("thread", &["shared", "driver"]),
];

/// The folders of the command. A file may use its own and earlier ones.
const COMMAND: [&str; 5] = ["sys", "output", "args", "client", "commands"];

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
fn modules_import_only_lower_layers() {
    let exports = exports(&read("src/lib.rs"));
    let mut faults = Vec::new();
    for file in sources(&["src"]) {
        let Some((module, layer)) = module_of(&file.path) else {
            continue;
        };
        for name in names_from_the_root(&file.code()) {
            let target = exports.get(&name).cloned().unwrap_or(name);
            let upward = match layer_of(&target) {
                Some(target_layer) => {
                    target_layer > layer || (target_layer == layer && target != module)
                }
                None => layer == 0,
            };
            if upward {
                faults.push(format!(
                    "{}: uses crate::{target}, which is not in a layer below {module}",
                    file.path
                ));
            }
        }
    }
    report(&faults);
}

#[test]
fn imports_within_the_engine_point_one_way() {
    let mut faults = Vec::new();
    for file in sources(&["src/engine"]) {
        let path = Vec::from_iter(file.path.trim_end_matches(".rs").split('/').skip(2));
        if path == ["mod"] {
            continue;
        }
        let (_, allowed) = ENGINE
            .iter()
            .find(|(part, _)| *part == path[0])
            .expect(&file.path);
        let depth = path.iter().filter(|name| **name != "mod").count();
        let code = file.code();
        for root in ["crate::engine::".to_owned(), "super::".repeat(depth)] {
            let upward = names_after(&root, &code)
                .filter(|name| name != path[0] && !allowed.contains(&&**name));
            faults.extend(upward.map(|name| format!("{}: uses {root}{name}", file.path)));
        }
    }
    report(&faults);
}

#[test]
fn the_commands_folders_import_only_lower_layers() {
    let mut faults = Vec::new();
    for file in sources(&["crates/cli/src"]) {
        let path = Vec::from_iter(file.path.trim_end_matches(".rs").split('/').skip(3));
        if matches!(path[..], ["main" | "usage" | "proptests"]) {
            continue;
        }
        let layer = COMMAND.iter().position(|folder| *folder == path[0]);
        let allowed = &COMMAND[..=layer.expect(&file.path)];

        let depth = path.iter().filter(|name| **name != "mod").count();
        let code = file.code();

        // An inline module of tests is one level further from the crate's root.
        let (product, tests) = code.split_once("\nmod tests {").unwrap_or((&code, ""));
        for (root, code) in [
            ("crate::".to_owned(), &*code),
            ("super::".repeat(depth), product),
            ("super::".repeat(depth + 1), tests),
        ] {
            let upward = names_after(&root, code).filter(|name| !allowed.contains(&&**name));
            faults.extend(upward.map(|name| format!("{}: uses {root}{name}", file.path)));
        }
    }
    report(&faults);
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

fn layer_of(module: &str) -> Option<u8> {
    MODULES
        .iter()
        .find(|(name, _)| *name == module)
        .map(|(_, layer)| *layer)
}

fn module_of(path: &str) -> Option<(&str, u8)> {
    let module = path.strip_prefix("src/")?.split(['/', '.']).next()?;
    Some((module, layer_of(module)?))
}

/// The crate root's re-exports, each with its source module.
fn exports(lib_rs: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for statement in lib_rs.split(';') {
        let Some((_, path)) = statement.split_once("pub use ") else {
            continue;
        };
        let Some((module, names)) = path.trim_start_matches("crate::").split_once("::") else {
            continue;
        };
        for name in names
            .split(['{', '}', ',', ':', ' ', '\n'])
            .filter(|name| !name.is_empty())
        {
            found.insert(name.to_owned(), module.to_owned());
        }
    }
    found
}

/// The names after `crate::`, including grouped imports, and modules reached through `super::`.
fn names_from_the_root(code: &str) -> Vec<String> {
    let direct = code.replace("super::{", "{");
    let via_super = names_after("super::", &direct).filter(|name| layer_of(name).is_some());
    names_after("crate::", code).chain(via_super).collect()
}

/// The name after each `root`, or the first name of each item if a list follows.
fn names_after(root: &str, code: &str) -> impl Iterator<Item = String> {
    let items = code
        .split(root)
        .skip(1)
        .flat_map(|rest| match rest.strip_prefix('{') {
            Some(list) => top_level_items(list).collect(),
            None => vec![rest],
        });
    items.map(|item| {
        item.trim_start()
            .chars()
            .take_while(|c| c.is_alphanumeric() || *c == '_')
            .collect()
    })
}

/// Splits a `use` list at its top-level commas. `list` starts after the opening brace.
fn top_level_items(list: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut from, mut items) = (0_u32, 0, Vec::new());
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => {
                items.push(&list[from..at]);
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                items.push(&list[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    items.into_iter().filter(|item| !item.trim().is_empty())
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
