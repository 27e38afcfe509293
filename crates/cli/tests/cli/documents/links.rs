//! Every link points to an existing file and heading. Nothing is fetched.

use super::page::{Page, pages};
use super::{report, root};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path, PathBuf};

#[test]
fn every_link_leads_somewhere() {
    let pages = pages();
    let anchors: BTreeMap<PathBuf, BTreeSet<String>> = pages
        .iter()
        .map(|page| (PathBuf::from(&page.path), anchors(page)))
        .collect();
    let mut faults = Vec::new();
    let mut found = 0;
    for page in &pages {
        for (line, target) in targets(page) {
            found += 1;
            if let Err(why) = follow(page, &target, &anchors) {
                faults.push(format!("{}:{line}: {target}: {why}", page.path));
            }
        }
    }
    report(&faults);
    assert!(found > 60, "only {found} links: was their form changed?");
}

#[test]
fn every_page_is_in_the_summary() {
    let summary = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    let pages = pages();
    let names = pages
        .iter()
        .filter_map(|page| page.path.strip_prefix("docs/"));
    // These two only lead to the pages: one in the book, and the other on a code host.
    let is_index = |name: &str| matches!(name, "SUMMARY.md" | "README.md");
    let missing = names.filter(|name| !is_index(name) && !summary.contains(&format!("({name})")));
    report(
        &missing
            .map(|name| format!("docs/SUMMARY.md lacks {name}"))
            .collect::<Vec<_>>(),
    );
}

/// The summary has only part titles and links to pages, each page once, so that the book builds.
#[test]
fn the_summary_is_a_list_of_pages() {
    let summary = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    let mut seen = BTreeSet::new();
    let mut is_page = |line: &str| {
        let entry = line
            .strip_prefix("- [")
            .and_then(|rest| rest.strip_suffix(".md)"));
        let entry = entry.and_then(|rest| rest.split_once("]("));
        entry.is_some_and(|(title, name)| !title.is_empty() && seen.insert(name.to_owned()))
    };
    let lines = summary.lines().enumerate();
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with("# "));
    let odd = lines.filter(|(_, line)| !is_page(line));
    report(
        &odd.map(|(at, line)| format!("docs/SUMMARY.md:{}: {line}", at + 1))
            .collect::<Vec<_>>(),
    );
}

fn follow(
    page: &Page,
    target: &str,
    anchors: &BTreeMap<PathBuf, BTreeSet<String>>,
) -> Result<(), &'static str> {
    if target.contains("://") {
        let plain = target.starts_with("http") && !target.contains(char::is_whitespace);
        return plain.then_some(()).ok_or("neither an address nor a file");
    }
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let from = Path::new(&page.path);
    let path = match file {
        "" => from.to_owned(),
        file => resolved(&from.with_file_name(file)),
    };
    if !root().join(&path).exists() {
        return Err("no such file");
    }
    let leaves_the_book = from.starts_with("docs") && !path.starts_with("docs");
    if leaves_the_book {
        return Err("the book has no such page: name the path instead of linking to it");
    }
    let known = anchors.get(&path);
    if !anchor.is_empty() && known.is_none_or(|known| !known.contains(anchor)) {
        return Err("no such heading there");
    }
    Ok(())
}

/// A path without its `..`.
fn resolved(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut path, part| {
        match part {
            Component::ParentDir => drop(path.pop()),
            part => path.push(part),
        }
        path
    })
}

/// A page's inline and reference link targets, with line numbers.
fn targets(page: &Page) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (line, text) in &page.prose {
        let text = without_code(text);
        if let Some((_, target)) = text
            .strip_prefix('[')
            .and_then(|rest| rest.split_once("]: "))
        {
            found.push((*line, target.trim().to_owned()));
        }
        for rest in text.split("](").skip(1) {
            let target = rest.split(')').next().unwrap_or(rest);
            found.push((*line, target.to_owned()));
        }
    }
    found
}

fn without_code(text: &str) -> String {
    text.split('`').step_by(2).collect::<Vec<_>>().join("`")
}

/// The anchors of a page's headings, as GitHub and mdBook generate them.
fn anchors(page: &Page) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let headings = page.prose.iter().filter_map(|(_, line)| {
        let text = line.trim_start_matches('#');
        (text.len() < line.len()).then(|| text.strip_prefix(' '))?
    });
    for heading in headings {
        let name = anchor(heading);
        let again = (1..).map(|count| format!("{name}-{count}"));
        let mut names = std::iter::once(name.clone()).chain(again);
        names.find(|name| anchors.insert(name.clone()));
    }
    anchors
}

fn anchor(heading: &str) -> String {
    let heading = heading.trim().to_lowercase();
    let kept = heading.chars().filter_map(|c| match c {
        ' ' => Some('-'),
        c if c.is_alphanumeric() || c == '-' || c == '_' => Some(c),
        _ => None,
    });
    kept.collect()
}

#[test]
fn headings_are_named_as_on_github() {
    let check = |heading, expected| assert_eq!(anchor(heading), expected);
    check(
        "What it guarantees, and what it does not",
        "what-it-guarantees-and-what-it-does-not",
    );
    check("Redis `SET`: one command", "redis-set-one-command");
    assert_eq!(
        resolved(Path::new("docs/../README.md")),
        Path::new("README.md")
    );
}
