//! `quorumlock study`: the command-line front end of the `quorumlock-lab` crate.

mod ablate;
mod client;
mod examine;
mod exhaust;
mod history;
mod kinds;
mod options;
mod playground;
mod portable;
mod progress;
mod real;
mod run;
mod search;
mod soak;
mod sweep;
mod variations;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use crate::args::Globals;
use crate::args::study::Study;
use crate::client::settings::json_requested;
use crate::output::failure::Failure;
use crate::output::names;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

/// Runs this process as a client of the laboratory, if its arguments say so.
pub(crate) fn hidden_mode(arguments: &[OsString]) -> Option<ExitCode> {
    quorumlock_lab::real::hidden_mode(arguments)
}

/// Runs a `study` subcommand.
pub(crate) fn study(asked: &Study, globals: &Globals) -> Result<Answer, Failure> {
    let changes = options::overrides(asked, globals)?;
    match asked {
        Study::Serve { port } => playground::serve(*port, globals.json || json_requested()),
        Study::Client(args) => client::client(args),
        Study::List => Ok(run::list()),
        Study::Run(args) => run::run(args, &changes),
        Study::Export(args) => run::export(args, &changes),
        Study::All { seed } => Ok(run::all(*seed)),
        Study::Real(args) => real::real(args),
        Study::Soak(args) => soak::soak(args),
        Study::Search(args) => match &args.scenario {
            Some(name) if args.is_narrow() => variations::search(name, args, &changes),
            Some(name) => examine::search(name, args, &changes),
            None => search::search(args, &changes),
        },
        Study::Exhaust { name } => exhaust::exhaust(name.as_deref()),
        Study::Kinds(args) => kinds::kinds(args),
        Study::Ablate(args) => ablate::ablate(args),
        Study::Sweep(args) => match args.scenario() {
            Some(name) => variations::sweep(name, args, &changes),
            None => sweep::sweep(args),
        },
    }
}

/// The number of histories to simulate in parallel.
fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// 0 if all is as expected, 1 otherwise.
fn verdict(as_expected: bool) -> Exit {
    if as_expected { Exit::Done } else { Exit::Other }
}

/// The line that keeps a search without a violation from being read as safety.
fn not_tried_line(faults: &[&str]) -> String {
    format!("Not tried: {}.", faults.join(", "))
}

/// Writes the HTML page, if requested.
fn with_page(answer: Answer, file: Option<&Path>, page: impl FnOnce() -> String) -> Answer {
    with_file(answer, "page", file, page)
}

/// Writes a file, if requested.
///
/// A failed write keeps the result, which may have taken hours and may not be reproducible.
fn with_file(
    answer: Answer,
    what: &str,
    file: Option<&Path>,
    content: impl FnOnce() -> String,
) -> Answer {
    let Some(file) = file else {
        return answer;
    };
    let Err(error) = std::fs::write(file, content()) else {
        return answer;
    };
    let what = format!("the {what} cannot be written to {}", names::show_path(file));
    let failure = Failure::system(&what, &error);
    let json = answer.json.map(|mut json| {
        json["error"] = failure.to_json()["error"].take();
        json
    });
    Answer {
        note: format!("{}quorumlock: {}\n", answer.note, failure.message),
        json,
        exit: failure.exit,
        ..answer
    }
}

/// The error for an unknown name.
fn unknown<'a>(what: &str, name: &str, names: impl Iterator<Item = &'a str>) -> Failure {
    Failure::bad_input(portable::text::unknown(
        what,
        &names::show(name.as_bytes()),
        names,
    ))
}
