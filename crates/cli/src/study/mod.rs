//! `quorumlock study`: the laboratory, in which the guarantees can be seen, run and broken.
//!
//! Everything that is studied is the laboratory's; here it is asked for and printed.

mod ablate;
mod exhaust;
mod progress;
mod real;
mod run;
mod search;
mod soak;
mod sweep;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use crate::args::study::Study;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::names;
use crate::render::Answer;

/// Runs this process as a client of the laboratory, if its arguments say so.
pub(crate) fn hidden_mode(arguments: &[OsString]) -> Option<ExitCode> {
    quorumlock_lab::real::hidden_mode(arguments)
}

/// Does what is asked of the laboratory.
pub(crate) fn study(asked: &Study) -> Result<Answer, Failure> {
    match asked {
        Study::List => Ok(run::list()),
        Study::Run(args) => run::run(args),
        Study::All { seed } => Ok(run::all(*seed)),
        Study::Real(args) => real::real(args),
        Study::Soak(args) => soak::soak(args),
        Study::Search(args) => search::search(args),
        Study::Exhaust { name } => exhaust::exhaust(name.as_deref()),
        Study::Ablate(args) => ablate::ablate(args),
        Study::Sweep(args) => sweep::sweep(args),
    }
}

/// How many histories are run at a time.
fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// 0 if all is as expected, 1 otherwise.
fn verdict(as_expected: bool) -> Exit {
    if as_expected { Exit::Done } else { Exit::Other }
}

/// Writes a page beside an answer, if one is wanted.
///
/// The answer stands also where that fails: it may have taken hours, and what it tells may never come again.
fn with_page(answer: Answer, file: Option<&Path>, page: impl FnOnce() -> String) -> Answer {
    let Some(file) = file else {
        return answer;
    };
    let Err(error) = std::fs::write(file, page()) else {
        return answer;
    };
    let what = format!("the page cannot be written to {}", names::show_path(file));
    let failure = Failure::system(&what, &error);
    let json = answer.json.map(|mut json| {
        json["error"] = failure.to_json()["error"].take();
        json
    });
    Answer {
        note: format!("quorumlock: {}", failure.message),
        json,
        exit: failure.exit,
        ..answer
    }
}

/// No scenario, rule or sweep has this name: which one is most like it, and what there is.
///
/// A list that is too long to be read is named by the command that prints it, not repeated.
fn unknown<'a>(what: &str, name: &str, names: impl Iterator<Item = &'a str>) -> Failure {
    /// As many names as can be taken in at a glance.
    const FEW: usize = 30;
    let names: Vec<&str> = names.collect();
    let likeness = |other: &str| strsim::normalized_damerau_levenshtein(name, other);
    let likest = names
        .iter()
        .copied()
        .max_by(|one, other| likeness(one).total_cmp(&likeness(other)));
    let meant = likest.filter(|likest| likeness(likest) > 0.6);
    let meant = meant.map_or(String::new(), |meant| format!(" Did you mean '{meant}'?"));
    let there_are = if names.len() > FEW {
        "`quorumlock study list` prints the names".to_owned()
    } else {
        format!("possible values: {}", names.join(", "))
    };
    let name = names::show(name.as_bytes());
    Failure::bad_input(format!("unknown {what} '{name}'; {there_are}.{meant}"))
}
