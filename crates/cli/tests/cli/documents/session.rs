//! Runs a page's shell blocks in order, in a temporary directory with `quorumlock` on the `PATH`.
//!
//! It stops at the first failure and always stops the masters. `./check` detects other leaked
//! processes.

use super::page::{Block, Mark, Page, pages};
use super::root;
use crate::support;
use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

/// The marker line printed before each block's output.
const BEGIN: &str = "@@ block ";

/// Runs a page, including the blocks that need `tool`, and reports mismatches.
pub(crate) fn run(page: &Page, tool: Option<&str>) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(root().join("examples"), folder.path().join("examples")).unwrap();
    let mut script = String::from("set -e\nexec 2>&1\n");
    for (place, block) in page.blocks.iter().enumerate() {
        if let Mark::File(name) = &block.mark {
            fs::write(folder.path().join(name), format!("{}\n", block.text)).unwrap();
        } else if block.is_run() && block.needs().is_none_or(|needed| Some(needed) == tool) {
            script.push_str(&format!("echo '{BEGIN}{place}'\n{}\n", block.text));
        }
    }
    if !script.contains(BEGIN) {
        return Vec::new();
    }
    let output = shell(folder.path(), &script);
    shell(folder.path(), "quorumlock masters stop");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut parts = said.split(BEGIN).skip(1).peekable();
    let mut faults = Vec::new();
    while let Some(part) = parts.next() {
        let (place, said) = part.split_once('\n').unwrap_or((part, ""));
        let place: usize = place.trim().parse().unwrap();
        let place_of = |block: &Block| format!("{}:{}", page.path, block.line);
        let block = &page.blocks[place];
        if parts.peek().is_none() && !output.status.success() {
            let (at, status) = (place_of(block), output.status);
            faults.push(format!(
                "{at}: failed with {status}\n{}\n{said}",
                block.text
            ));
        }
        let quoted = page.blocks[place + 1..].iter();
        for quoted in quoted.take_while(|next| next.follows && next.language == "text") {
            if let Err(line) = check_quoted(said, &quoted.text) {
                let at = place_of(quoted);
                faults.push(format!(
                    "{at}: this line was not printed:\n{line}\noutput:\n{said}"
                ));
            }
        }
    }
    faults
}

/// Runs a script in bash, with `quorumlock` on the `PATH`.
pub(crate) fn shell(folder: &Path, script: &str) -> Output {
    let command = Path::new(env!("CARGO_BIN_EXE_quorumlock"));
    let path = std::env::var("PATH").unwrap_or_default();
    let programs = command.parent().unwrap().display();
    support::program("bash")
        .args(["-c", script])
        .current_dir(folder)
        // Debian's own python comes first: `./check --all` installs its packages.
        .env("PATH", format!("{programs}:/usr/bin:{path}"))
        .env("XDG_RUNTIME_DIR", folder)
        .env("TMPDIR", folder)
        .env("GOCACHE", folder.join("go-cache"))
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Returns the first quoted line that was not printed, in order. `…` matches anything within a line.
fn check_quoted(said: &str, quoted: &str) -> Result<(), String> {
    let mut said = said.lines();
    let mut missing = quoted
        .lines()
        .filter(|line| !line.trim().is_empty() && line.trim() != "…")
        .filter(|line| !said.any(|said| matches_pattern(said, line)));
    missing.next().map_or(Ok(()), |line| Err(line.to_owned()))
}

/// Whether a line equals the pattern, in which `…` matches anything.
pub(crate) fn matches_pattern(said: &str, pattern: &str) -> bool {
    let mut rest = said.trim();
    let mut parts = pattern.trim().split('…').peekable();
    if let Some(begin) = parts.next() {
        let Some(after) = rest.strip_prefix(begin) else {
            return false;
        };
        rest = after;
        if parts.peek().is_none() {
            return rest.is_empty();
        }
    }
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return rest.ends_with(part);
        }
        let Some(at) = rest.find(part) else {
            return false;
        };
        rest = &rest[at + part.len()..];
    }
    true
}

/// Digits and spacing are ignored.
#[test]
fn the_quickstart_prints_what_the_readme_quotes() {
    let readme = pages().into_iter().find(|page| page.path == "README.md");
    let blocks = readme.unwrap().blocks;
    let at = blocks.iter().position(|block| block.text == "./quickstart");
    let quoted = &blocks[at.unwrap() + 1];
    assert!(quoted.follows && quoted.language == "text");
    let script = root().join("quickstart");
    let command = env!("CARGO_BIN_EXE_quorumlock");
    let script = format!("exec 2>&1; '{}' '{command}'", script.display());
    let output = shell(tempfile::tempdir().unwrap().path(), &script);
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}");
    let without_numbers = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    let spaced = |text: &str| {
        let lines = without_numbers(text);
        let lines = lines
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        lines.collect::<Vec<_>>().join("\n")
    };
    assert_eq!(
        check_quoted(&spaced(&said), &spaced(&quoted.text)),
        Ok(()),
        "{said}"
    );
}

#[test]
fn an_ellipsis_stands_for_anything() {
    let check =
        |said, pattern, expected| assert_eq!(matches_pattern(said, pattern), expected, "{pattern}");
    check(
        "demo: held by 1f on 5 of 5",
        "demo: held by … on 5 of 5",
        true,
    );
    check(
        "demo: held by 1f on 4 of 5",
        "demo: held by … on 5 of 5",
        false,
    );
    check("  demo: free", "demo: free", true);
    check("demo: free", "demo", false);
    check("demo: free", "demo…", true);
    check("a b c", "… b …", true);
}
