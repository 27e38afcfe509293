//! Splits a Markdown page into prose and code blocks, and reads the marks that say how to test a block.
//!
//! A shell block without a mark is run. A mark is a comment in the line above the block:
//!
//! - `<!-- not run: WHY -->`: it names programs or files that only readers have.
//! - `<!-- file: NAME -->`: the reader saves it as NAME; blocks below use it.
//! - `<!-- needs: TOOL -->`: it is run by the test for `python`, `node` or `go`, which can be skipped.
//!   With `server`, a temporary server takes the place of `localhost:6379`.
//! - `<!-- same as: PATH -->`: it is an excerpt from that file of the repository, which is tested.

use super::root;
use std::fs;

/// Pages whose blocks need special set-up, and so are run by the tests of their topics.
const RUN_ELSEWHERE: [&str; 5] = [
    "docs/fencing.md",
    "docs/operating.md",
    "docs/postgres.md",
    "docs/scenarios.md",
    "docs/studying.md",
];

pub(crate) enum Mark {
    None,
    NotRun,
    File(String),
    Needs(String),
    SameAs(String),
}

pub(crate) struct Block {
    pub(crate) line: usize,
    pub(crate) language: String,
    pub(crate) mark: Mark,
    pub(crate) text: String,
    /// Whether it directly follows another block, whose output it then quotes.
    pub(crate) follows: bool,
}

impl Block {
    pub(crate) fn needs(&self) -> Option<&str> {
        match &self.mark {
            Mark::Needs(tool) => Some(tool),
            _ => None,
        }
    }

    pub(crate) fn is_run(&self) -> bool {
        self.language == "sh" && matches!(self.mark, Mark::None | Mark::Needs(_))
    }
}

pub(crate) struct Page {
    /// Relative to the root of the repository.
    pub(crate) path: String,
    /// The non-empty lines outside code blocks, with their line numbers.
    pub(crate) prose: Vec<(usize, String)>,
    pub(crate) blocks: Vec<Block>,
}

impl Page {
    pub(crate) fn read(path: String) -> Self {
        let text = fs::read_to_string(root().join(&path)).unwrap();
        let (mut prose, mut blocks) = (Vec::new(), Vec::new());
        let mut lines = (1..).zip(text.lines());
        let (mut mark, mut follows) = (Mark::None, false);
        while let Some((line, content)) = lines.next() {
            if let Some(language) = content.strip_prefix("```") {
                let inside = lines.by_ref().take_while(|(_, inside)| *inside != "```");
                let inside: Vec<&str> = inside.map(|(_, inside)| inside).collect();
                blocks.push(Block {
                    line,
                    language: language.to_owned(),
                    mark: std::mem::replace(&mut mark, Mark::None),
                    text: inside.join("\n"),
                    follows,
                });
                follows = true;
            } else if let Some(found) = read_mark(content) {
                mark = found;
            } else if !content.is_empty() {
                follows = false;
                prose.push((line, content.to_owned()));
            }
        }
        Self {
            path,
            prose,
            blocks,
        }
    }

    /// Whether these tests run the page's shell blocks.
    pub(crate) fn is_run_here(&self) -> bool {
        !RUN_ELSEWHERE.contains(&&*self.path)
    }
}

fn read_mark(line: &str) -> Option<Mark> {
    let inside = line.strip_prefix("<!-- ")?.strip_suffix(" -->")?;
    let (kind, rest) = inside.split_once(": ")?;
    let rest = rest.to_owned();
    match kind {
        "not run" => Some(Mark::NotRun),
        "file" => Some(Mark::File(rest)),
        "needs" => Some(Mark::Needs(rest)),
        "same as" => Some(Mark::SameAs(rest)),
        _ => None,
    }
}

/// The README, every page of the book and the contributors' pages, in a fixed order.
pub(crate) fn pages() -> Vec<Page> {
    let files = fs::read_dir(root().join("docs")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut paths: Vec<String> = names
        .filter(|name| name.ends_with(".md"))
        .map(|name| format!("docs/{name}"))
        .collect();
    paths.sort();
    paths.insert(0, "README.md".to_owned());
    paths.extend(["ARCHITECTURE.md", "VERIFICATION.md"].map(str::to_owned));
    paths.into_iter().map(Page::read).collect()
}
