//! Splits a Markdown page into prose and code blocks, and reads the marks that say how to test a block.
//!
//! A shell block without a mark is run. A mark is a comment in the line above the block:
//!
//! - `<!-- not run: WHY -->`: it names servers or programs that only readers have.
//! - `<!-- file: NAME -->`: the reader saves it as NAME; blocks below use it.
//! - `<!-- needs: TOOL -->`: it is run by the test for `python`, `node` or `go`, which can be skipped.
//! - `<!-- same as: PATH -->`: it is an excerpt from that file of the repository, which is tested.

use super::root;
use std::fs;
use std::path::Path;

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
    fn read(path: String) -> Self {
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

    /// Whether these tests run the page's shell blocks. They skip a page, other than the README, whose
    /// file name occurs anywhere in another test's source, assuming that this test runs it.
    pub(crate) fn is_run_here(&self) -> bool {
        let name = self.path.trim_start_matches("docs/");
        let folders = ["tests", "crates/cli/tests"].map(|folder| root().join(folder));
        name == "README.md" || !folders.iter().any(|folder| is_named(name, folder))
    }
}

/// Whether a file in this folder mentions the page. Tests that read all pages do not count.
fn is_named(page: &str, folder: &Path) -> bool {
    let files = fs::read_dir(folder).unwrap().flatten();
    files
        .map(|file| file.path())
        .any(|path| match path.is_dir() {
            true => {
                !path.ends_with("documents")
                    && !path.ends_with("repository")
                    && is_named(page, &path)
            }
            false => fs::read_to_string(path).is_ok_and(|text| text.contains(page)),
        })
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

/// The README and every page of the book, in a fixed order.
pub(crate) fn pages() -> Vec<Page> {
    let files = fs::read_dir(root().join("docs")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut paths: Vec<String> = names
        .filter(|name| name.ends_with(".md"))
        .map(|name| format!("docs/{name}"))
        .collect();
    paths.sort();
    paths.insert(0, "README.md".to_owned());
    paths.into_iter().map(Page::read).collect()
}
