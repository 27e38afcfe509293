//! The layers of the Python package, and a reader of its imports.
//!
//! Every `import` statement counts, also in a function or under `TYPE_CHECKING`. The reader relies on
//! ruff's layout, which gives each statement its own line and wraps a long one in parentheses.

use super::{Importer, check};
use crate::files::{File, files_with};

const PACKAGE: &str = "crates/python/python/quorumlock";

#[test]
fn the_python_packages_folders_import_only_lower_layers() {
    let mut files = Vec::from_iter(files_with(&["py"], &[PACKAGE]).iter().map(importer));

    // The native module is written in Rust, and never calls Python.
    files.push(Importer {
        path: format!("{PACKAGE}/_native.pyi"),
        entry: "_native".to_owned(),
        imports: Vec::new(),
    });

    check(
        &[
            &["_errors", "_native"],
            &["_runtime", "_stack"],
            &["_options"],
            &["_diagnostics"],
            &["_backend"],
            &["_transactions"],
            &["_locks"],
            &["barriers"],
            &["_client"],
            &["compat", "django", "metrics", "testing"],
            &["__init__", "__main__"],
        ],
        &files,
    );
}

fn importer(file: &File) -> Importer {
    let module = file.path[PACKAGE.len() + 1..].trim_end_matches(".py");
    let module = Vec::from_iter(module.split('/'));
    let folder = [&["quorumlock"], &module[..module.len() - 1]].concat();

    // A name that the package's root defines is no entry, so importing one fails the check.
    let imported_entry = |path: Vec<&str>| match path[..] {
        ["quorumlock"] => Some("__init__".to_owned()),
        ["quorumlock", entry, ..] => Some(entry.to_owned()),
        _ => None,
    };
    let paths = paths_in(&file.text, &folder);
    Importer {
        path: file.path.clone(),
        entry: module[0].to_owned(),
        imports: paths.into_iter().filter_map(imported_entry).collect(),
    }
}

/// The absolute paths that a file in the package `folder` imports.
fn paths_in<'a>(text: &'a str, folder: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut lines = text.lines().map(|line| line.split('#').next().unwrap());
    let mut paths = Vec::new();

    while let Some(line) = lines.next() {
        let (source, list) = match line.trim().split_once("import ") {
            Some(("", list)) => ("", list),
            Some((from, list)) if from.starts_with("from ") => (from["from ".len()..].trim(), list),
            _ => continue,
        };
        let lists = match list {
            "(" => Vec::from_iter(lines.by_ref().take_while(|line| line.trim() != ")")),
            _ => vec![list],
        };

        // The first dot is the file's own package, and each further one its parent.
        let below = source.trim_start_matches('.');
        let base = match source.len() - below.len() {
            0 => &[],
            dots => &folder[..=folder.len() - dots],
        };

        let items = lists.into_iter().flat_map(|list| list.split(','));
        for name in items.filter_map(|item| item.split_whitespace().next()) {
            let names = below.split_terminator('.').chain(name.split('.'));
            paths.push(base.iter().copied().chain(names).collect());
        }
    }
    paths
}

#[test]
fn relative_absolute_and_wrapped_imports_are_resolved() {
    let text = "import os, quorumlock.a as b\n\
                from . import c  # import d\n\
                from .. import (\n    e,\n    f as g,\n)\n\
                def h():\n    from ..i.j import k\n\
                from quorumlock import l\n";
    let file = File {
        path: format!("{PACKAGE}/outer/inner.py"),
        text: text.to_owned(),
    };

    let file = importer(&file);
    assert_eq!(file.entry, "outer");
    assert_eq!(file.imports, ["a", "outer", "e", "f", "i", "l"]);
}
