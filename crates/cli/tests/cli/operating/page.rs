//! The output quoted in `docs/operating.md` and `quotations.md` matches the commands' output, ignoring
//! numbers.

use std::fs;
use std::path::Path;

use quorumlock_masters::Fleet;

use crate::support::{on as default_on, output, words};

/// The command, with limits under which a busy machine causes no timeouts.
fn on(fleet: &Fleet) -> std::process::Command {
    let mut command = default_on(fleet);
    command
        .env("QUORUMLOCK_TIMEOUT", "20s")
        .env("QUORUMLOCK_MAX_TTL", "10m");
    command
}

#[test]
fn what_the_page_quotes_is_what_is_printed() {
    let fleet = Fleet::start(5);
    for resource in ["cron:backup --fenced", "cron:report"] {
        output(on(&fleet), words(&format!("acquire {resource} --ttl 50s"))).expect(0);
    }
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let page = fs::read_to_string(Path::new(root).join("docs/operating.md")).unwrap();
    let page = page + include_str!("quotations.md");
    let mut quoted = 0;
    for part in page.split("```sh\n").skip(1) {
        let (block, after) = part.split_once("```").unwrap();
        let Some(quote) = after.trim_start().strip_prefix("```text\n") else {
            continue;
        };
        let quote = quote.split("```").next().unwrap();
        // Set up the fault that the block's comment describes.
        if block.contains("# the third master drops keys") {
            fleet[2]
                .command(&["CONFIG", "SET", "maxmemory", "100mb"])
                .unwrap();
            fleet[2]
                .command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"])
                .unwrap();
        }
        let command = block
            .lines()
            .find(|line| line.starts_with("quorumlock "))
            .unwrap();
        let command = command.split(" #").next().unwrap().replace('\'', "");
        let said = output(on(&fleet), words(&command).into_iter().skip(1)).out;
        let (said, quote) = (without_numbers(&said), without_numbers(quote));
        for part in quote.split('…').map(str::trim) {
            assert!(
                said.contains(part),
                "{command} no longer prints\n{part}\nbut\n{said}"
            );
        }
        quoted += 1;
    }
    assert!(
        quoted >= 5,
        "{quoted} quotations: has the page's format changed?"
    );
}

/// Replaces numbers and tokens with a placeholder, and removes histogram bars.
fn without_numbers(text: &str) -> String {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('<'));
    let words = lines.flat_map(|line| line.split([' ', ',']));
    let all = words.filter(|word| !word.is_empty()).map(|word| {
        let is_token = word.len() >= 8 && word.chars().all(|c| c.is_ascii_hexdigit() || c == '…');
        if is_token {
            "#".to_owned()
        } else {
            mask_numbers(word)
        }
    });
    all.collect::<Vec<_>>().join(" ")
}

fn mask_numbers(word: &str) -> String {
    let mut text = String::new();
    for c in word.chars() {
        match c {
            '0'..='9' if text.ends_with('#') => {}
            '0'..='9' => text.push('#'),
            _ => text.push(c),
        }
    }
    let text = text
        .replace("#.#", "#")
        .replace("#m#s", "#")
        .replace("#ms", "#");
    text.replace("#s", "#")
}
