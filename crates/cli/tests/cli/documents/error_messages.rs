//! Every message in the tables of `docs/errors.md` appears verbatim in the sources.
//!
//! `…` matches a variable part.

use super::{report, root};
use std::fs;
use std::path::Path;

const PAGE: &str = "docs/errors.md";

#[test]
fn every_quoted_error_exists_in_the_source() {
    let mut sources = String::new();
    for folder in ["src", "crates/cli/src", "crates/masters/src"] {
        collect(&root().join(folder), &mut sources);
    }
    let page = fs::read_to_string(root().join(PAGE)).unwrap();
    let (mut quoted, mut faults) = (0, Vec::new());
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    let first_cells = rows.filter_map(|row| row.split(" | ").next());
    for text in first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)) {
        quoted += 1;
        let parts = text.split('…').map(|words| words.trim_matches([' ', ':']));
        let mut words = parts.filter(|words| !words.is_empty());
        if let Some(words) = words.find(|words| !sources.contains(words)) {
            faults.push(format!("{PAGE}: nothing says `{words}`, of `{text}`"));
        }
    }
    report(&faults);
    assert!(
        quoted > 40,
        "only {quoted} messages: has the page's format changed?"
    );
}

/// The page quotes the message of every `FaultKind` and every `Loss`.
#[test]
fn no_fault_and_no_loss_is_left_out() {
    let page = fs::read_to_string(root().join(PAGE)).unwrap();
    let mut faults = Vec::new();
    for (file, function) in [
        ("src/master/fault.rs", "fn description(self)"),
        ("src/quorum/loss.rs", "fn fmt("),
    ] {
        let text = fs::read_to_string(root().join(file)).unwrap();
        let (_, body) = text.split_once(function).unwrap();
        let body = body.split("\n    }\n").next().unwrap();
        let strings = body.split('"').skip(1).step_by(2);
        for words in strings.map(|words| words.split('{').next().unwrap_or(words).trim()) {
            if !words.is_empty() && !page.contains(words) {
                faults.push(format!("{PAGE} lacks '{words}', which {file} says"));
            }
        }
    }
    report(&faults);
}

/// Appends all Rust sources, with continued string literals joined and `\"` unescaped.
fn collect(folder: &Path, sources: &mut String) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, sources);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            let text = fs::read_to_string(&path).unwrap().replace("\\\"", "\"");
            let mut lines = text.split("\\\n");
            sources.push_str(lines.next().unwrap_or_default());
            for line in lines {
                sources.push_str(line.trim_start());
            }
        }
    }
}
