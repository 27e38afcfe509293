//! Reading the repository's files: sources without their comments, manifests by section.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A file of the repository: its path from the root, and its contents.
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl File {
    /// The text without comments; a `//` after a colon is part of a URL.
    pub(crate) fn code(&self) -> String {
        let line_of_code = |line: &str| {
            let comment = line
                .match_indices("//")
                .map(|(at, _)| at)
                .find(|at| !line[..*at].ends_with(':'));
            line[..comment.unwrap_or(line.len())].to_owned()
        };
        self.text
            .lines()
            .map(line_of_code)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

/// Fails the test with all of `faults`, if there are any.
pub(crate) fn report(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

pub(crate) fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Every Rust and Markdown file under these folders, in a fixed order.
pub(crate) fn sources(folders: &[&str]) -> Vec<File> {
    files_with(&["rs", "md"], folders)
}

/// Every file with one of these extensions under these folders, in a fixed order.
pub(crate) fn files_with(extensions: &[&str], folders: &[&str]) -> Vec<File> {
    let mut paths = Vec::new();
    for folder in folders {
        match root().join(folder) {
            file if file.is_file() => paths.push(file),
            folder => walk(&folder, extensions, &mut paths),
        }
    }
    paths.sort();
    let relative = |path: &Path| {
        path.strip_prefix(root())
            .expect("inside the root")
            .display()
            .to_string()
    };
    paths
        .iter()
        .map(|path| relative(path))
        .map(|path| File {
            text: read(&path),
            path,
        })
        .collect()
}

fn walk(folder: &Path, extensions: &[&str], found: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(folder) else {
        return;
    };
    for path in entries.map(|entry| entry.expect("a readable folder").path()) {
        if path.is_dir() && !path.ends_with("target") && !path.ends_with("docs/book") {
            walk(&path, extensions, found);
        } else if path
            .extension()
            .is_some_and(|extension| extensions.iter().any(|wanted| extension == *wanted))
        {
            found.push(path);
        }
    }
}

/// The files that Cargo packages for the crate in this folder, relative to it.
pub(crate) fn packaged(folder: &str) -> BTreeSet<String> {
    let manifest = read(&format!("{folder}/Cargo.toml"));
    let name = value_of(&manifest, "name").expect("a package name");
    let output = Command::new(env!("CARGO"))
        .args([
            "package",
            "--list",
            "--allow-dirty",
            "--offline",
            "-p",
            &name,
        ])
        .current_dir(root())
        .output()
        .expect("Cargo starts");
    assert!(output.status.success(), "{output:?}");
    let list = String::from_utf8_lossy(&output.stdout);
    list.lines().map(str::to_owned).collect()
}

pub(crate) fn is_dependencies(header: &str) -> bool {
    header.ends_with("dependencies")
        && !header.ends_with("dev-dependencies")
        && !header.starts_with("workspace")
}

/// The keys in the manifest sections whose header satisfies `wanted`.
pub(crate) fn section_keys(manifest: &str, wanted: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let mut inside = false;
    let mut keys = BTreeSet::new();
    for line in manifest.lines() {
        if let Some(header) = line.strip_prefix('[') {
            inside = wanted(header.trim_end_matches(']'));
        } else if let (true, Some((key, _))) = (
            inside && !line.starts_with([' ', '#']),
            line.split_once(" = "),
        ) {
            keys.insert(key.trim_matches('"').to_owned());
        }
    }
    keys
}

/// The first value of this key in a manifest, without its quotes.
pub(crate) fn value_of(manifest: &str, key: &str) -> Option<String> {
    manifest.lines().find_map(|line| {
        Some(
            line.strip_prefix(key)?
                .strip_prefix(" = ")?
                .trim_matches('"')
                .to_owned(),
        )
    })
}
