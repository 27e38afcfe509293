//! Reports a command line that could not be parsed, in the format that its caller expects.

use std::ffi::OsStr;
use std::io::ErrorKind;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::render::{self, err, out, tell_programs, unprinted};
use crate::{run, settings};

/// Prints clap's answer: help and version are what was asked for, anything else is a failure.
pub(crate) fn report(error: &clap::Error, arguments: &[impl AsRef<OsStr>]) -> Exit {
    let text = error.render().to_string().trim_end().to_owned();
    if !error.use_stderr() {
        return match out(&text) {
            // Whoever reads the first lines of a help has what was wanted.
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                unprinted(error).unwrap_or_else(|failure| render::failure(&failure, false))
            }
            Ok(()) | Err(_) => Exit::Done,
        };
    }
    let ours = arguments
        .iter()
        .map(AsRef::as_ref)
        .take_while(|argument| *argument != "--");
    let ours: Vec<&OsStr> = ours.collect();
    let json = settings::json_requested() || ours.contains(&OsStr::new("--json"));
    err(&text);
    let failure = Failure::usage(&text);
    if let Some(report) = run::report_of_unread(arguments, json) {
        run::write(report, &failure.to_json());
    } else {
        let evaluated = ["masters", "start"].map(OsStr::new);
        let evaluated = evaluated.iter().all(|word| ours.contains(word));
        tell_programs(&failure, json, evaluated);
    }
    failure.exit
}
