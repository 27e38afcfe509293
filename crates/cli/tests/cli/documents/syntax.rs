//! Checks a block's syntax and `quorumlock` arguments without running it.

use super::page::{Block, Page};
use super::root;
use crate::support;
use std::fs;
use std::io::{self, Write as _};
use std::process::{Command, Output, Stdio};

/// Checks that every `quorumlock` command line in the text parses.
pub(crate) fn commands(text: &str) -> Result<(), String> {
    // A line that ends with a backslash goes on in the next.
    let text = text.replace("\\\n", " ");
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    lines.filter_map(command_in).try_for_each(check_arguments)
}

/// The part from `quorumlock` on, in a line of a shell script, crontab or systemd unit.
fn command_in(line: &str) -> Option<&str> {
    let at = line.find("quorumlock ")?;
    let before = &line[..at];
    // After `cargo`, the word names the crate.
    let is_command = before.is_empty() || before.ends_with([' ', '/', '(', '=']);
    (is_command && !before.contains("cargo ")).then_some(&line[at..])
}

fn check_arguments(line: &str) -> Result<(), String> {
    let (own, _) = line.split_once(" -- ").unwrap_or((line, ""));
    let own = own.split(['|', ')', ';', '&', '>']).next().unwrap_or(own);
    let words: Vec<String> = support::words(own)
        .into_iter()
        .skip(1)
        .map(|word| word.trim_matches(['"', '\'']).to_owned())
        .filter(|word| !["…", "\\"].contains(&word.as_str()))
        .collect();
    // With `--help`, the arguments are parsed but nothing runs. The subcommand `help` needs none.
    let help = words.first().is_none_or(|word| word != "help");
    let words = words
        .iter()
        .map(String::as_str)
        .chain(help.then_some("--help"));
    let said = support::output(support::bare(), words);
    if said.status.success() {
        return Ok(());
    }
    Err(format!(
        "`{}` is not understood:\n{}",
        line.trim(),
        said.err
    ))
}

/// Commands in inline code spans.
pub(crate) fn inline_commands(page: &Page) -> Vec<String> {
    let prose = page.prose.iter();
    let inline = prose.flat_map(|(line, text)| {
        let spans = text.split('`').skip(1).step_by(2);
        spans.map(move |span| (line, span))
    });
    // A span is a command only if a subcommand or option follows.
    let is_command = |span: &str| {
        let rest = span.strip_prefix("quorumlock ");
        rest.is_some_and(|rest| rest.starts_with(|c: char| c == '-' || c.is_ascii_lowercase()))
    };
    inline
        .filter(|(_, span)| is_command(span))
        .filter_map(|(line, span)| Some((line, check_arguments(span).err()?)))
        .map(|(line, why)| format!("{}:{line}: {why}", page.path))
        .collect()
}

/// Checks shell syntax, and that the repository has the `./scripts` that the block starts.
pub(crate) fn shell(text: &str) -> Result<(), String> {
    // After a `cd`, the directory is unknown.
    let at_the_root = !text.contains("cd ");
    let scripts = text
        .lines()
        .filter(|line| at_the_root && line.starts_with("./"));
    for script in scripts.filter_map(|line| line.split_whitespace().next()) {
        if !root().join(script).exists() {
            return Err(format!("there is no {script}"));
        }
    }
    check_with(Command::new("bash").arg("-n"), text)
}

/// Checks the syntax of Python, JavaScript or Go, which may be a fragment of a program.
pub(crate) fn of_language(block: &Block) -> Result<(), String> {
    let (program, options): (_, &[&str]) = match block.language.as_str() {
        "python" => (
            "python3",
            &["-c", "import ast, sys; ast.parse(sys.stdin.read())"],
        ),
        "js" => ("node", &["--input-type=module", "--check"]),
        _ => ("gofmt", &["-e"]),
    };
    check_with(Command::new(program).args(options), &block.text)
}

/// Passes the text to a syntax checker, and returns its error output if it fails.
fn check_with(command: &mut Command, text: &str) -> Result<(), String> {
    let output = run_with_input(command, text).map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).into_owned())
}

fn run_with_input(command: &mut Command, text: &str) -> io::Result<Output> {
    let pipe = Stdio::piped;
    let running = command.stdin(pipe()).stdout(pipe()).stderr(pipe());
    let mut running = running.spawn()?;
    if let Some(mut input) = running.stdin.take() {
        // A checker may exit at the first error, without reading the rest.
        drop(input.write_all(text.as_bytes()));
    }
    running.wait_with_output()
}

pub(crate) fn json(text: &str) -> Result<(), String> {
    serde_json::from_str::<serde_json::Value>(text)
        .map(drop)
        .map_err(|error| error.to_string())
}

/// Checks that the page is included in the doctests.
pub(crate) fn is_a_doctest(page: &Page) -> Result<(), String> {
    let name = page.path.rsplit('/').next().unwrap_or_default();
    // The page about an optional feature is included by the module of that feature.
    let compiled = ["src/pages.rs", "src/postgres/mod.rs"]
        .map(|file| fs::read_to_string(root().join(file)).unwrap_or_default())
        .concat();
    if compiled.contains(name) {
        return Ok(());
    }
    Err(format!(
        "its Rust is not compiled: src/pages.rs lacks {name}"
    ))
}

/// Checks that the file has these lines consecutively, ignoring indentation and blank lines.
pub(crate) fn is_excerpt_of(text: &str, file: &str) -> Result<(), String> {
    let there =
        fs::read_to_string(root().join(file)).map_err(|error| format!("{file}: {error}"))?;
    let trimmed = |text: &str| -> Vec<String> {
        let lines = text.lines().map(|line| line.trim().to_owned());
        lines.filter(|line| !line.is_empty()).collect()
    };
    let (there, quoted) = (trimmed(&there), trimmed(text));
    if there.windows(quoted.len()).any(|lines| lines == quoted) {
        return Ok(());
    }
    Err(format!("it is not an excerpt from {file}"))
}

#[test]
fn commands_are_found_within_lines() {
    let check = |line, expected| assert_eq!(command_in(line), expected, "{line}");
    let plain = Some("quorumlock run k -- x");
    check("0 3 * * * quorumlock run k -- x", plain);
    check("ExecStart=/usr/bin/quorumlock run k -- x", plain);
    check("my-quorumlock run", None);
    assert!(check_arguments("quorumlock run k --ttl 5s -- x").is_ok());
    assert!(check_arguments("quorumlock run k --nonsense -- x").is_err());
}
