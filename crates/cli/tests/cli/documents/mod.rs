//! Checks the README and `docs/`: shell blocks run and print the quoted output, other blocks parse,
//! and links resolve.
//!
//! HTML comments annotate the blocks (`page.rs`). Rust blocks are doctests, through `src/pages.rs`.
//! `studying.rs` tests the laboratory tour.
#![cfg(unix)]

mod cron;
mod error_messages;
mod helpers;
mod links;
mod numbers;
mod operators;
mod own_server;
mod page;
mod recipes;
mod session;
mod syntax;

use page::{Block, Mark, Page, pages};
use std::path::PathBuf;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Fails if there are faults, and lists all of them.
fn report(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n\n"));
}

/// Each page runs from top to bottom in its own shell, with its own masters.
#[test]
fn every_shell_block_runs_and_prints_what_is_quoted() {
    let pages: Vec<Page> = pages().into_iter().filter(Page::is_run_here).collect();
    let faults: Vec<String> = std::thread::scope(|scope| {
        let running: Vec<_> = pages
            .iter()
            .map(|page| scope.spawn(|| session::run(page, None)))
            .collect();
        let done = running.into_iter().map(|page| page.join().unwrap());
        done.flatten().collect()
    });
    report(&faults);
    let blocks = |page: &Page| page.blocks.iter().filter(|block| block.is_run()).count();
    let run: usize = pages.iter().map(blocks).sum();
    assert!(run > 15, "only {run} blocks: was their form changed?");
}

/// Blocks that cannot be run must parse: `quorumlock` lines as CLI arguments, the rest in their
/// language.
#[test]
#[ignore = "slow"]
fn every_other_block_can_be_read() {
    let mut faults = Vec::new();
    for page in pages() {
        for block in &page.blocks {
            if let Err(why) = check(&page, block) {
                faults.push(format!("{}:{}: {why}", page.path, block.line));
            }
        }
        faults.extend(syntax::inline_commands(&page));
    }
    report(&faults);
}

fn check(page: &Page, block: &Block) -> Result<(), String> {
    if let Mark::SameAs(file) = &block.mark {
        return syntax::is_excerpt_of(&block.text, file);
    }
    if let Mark::File(name) = &block.mark {
        let label = format!("`{name}`");
        if !page.prose.iter().any(|(_, line)| line.contains(&label)) {
            return Err(format!("nothing tells the reader to save it as {name}"));
        }
    }
    if !matches!(
        block.needs(),
        None | Some("python" | "node" | "go" | "server")
    ) {
        return Err("no test runs blocks that need this tool".to_owned());
    }
    match block.language.as_str() {
        "sh" if block.is_run() => Ok(()),
        "sh" => syntax::shell(&block.text).and_then(|()| syntax::commands(&block.text)),
        "crontab" | "ini" => syntax::commands(&block.text),
        "python" | "js" | "go" if matches!(block.mark, Mark::None) && page.is_run_here() => {
            Err("it is neither saved as a file nor marked as not run".to_owned())
        }
        // Parsed by `check_language`.
        "python" | "js" | "go" => Ok(()),
        // Java cannot be checked without its libraries.
        "java" if matches!(block.mark, Mark::NotRun) => Ok(()),
        "json" => syntax::json(&block.text),
        "rust" | "rust,no_run" => syntax::is_a_doctest(page),
        // Quoted output is compared when its shell block runs; the book wraps it, but not a diagram.
        "text" | "diagram" => Ok(()),
        // A container's command is a list of words.
        "yaml" => syntax::commands(&block.text.replace([',', '[', ']'], " ")),
        // `tests/repository` compares dependencies with the manifest. The other blocks are left to
        // the tests of their topics.
        "toml" | "sql" | "dockerfile" => Ok(()),
        other => Err(format!("no test knows blocks of '{other}'")),
    }
}

/// Parses every block in this language, and runs the pages that need its tool.
fn check_language(language: &str, tool: &str) {
    let same_key = Page::read("crates/cli/tests/cli/documents/same_key.md".to_owned());
    let mut pages_run = 0;
    for page in pages().into_iter().chain([same_key]) {
        for block in page
            .blocks
            .iter()
            .filter(|block| block.language == language)
        {
            assert_eq!(
                syntax::of_language(block),
                Ok(()),
                "{}:{}",
                page.path,
                block.line
            );
        }
        if page.blocks.iter().any(|block| block.needs() == Some(tool)) {
            report(&session::run(&page, Some(tool)));
            pages_run += 1;
        }
    }
    assert!(pages_run > 0, "no page needs {tool}");
}

#[test]
#[ignore = "needs redis-py"]
fn python_examples_run() {
    check_language("python", "python");
}

#[test]
#[ignore = "needs node"]
fn node_examples_run() {
    check_language("js", "node");
}

#[test]
#[ignore = "needs go"]
fn go_examples_run() {
    check_language("go", "go");
}
