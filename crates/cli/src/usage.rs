//! Reports a command line that could not be parsed, in the format that its caller expects.

use std::ffi::OsStr;
use std::io::ErrorKind;

use crate::client::settings;
use crate::commands::run;
use crate::output::failure::Failure;
use crate::output::render::{self, err, machine_readable, out, stdout_failed};
use crate::sys::exit::Exit;

/// Prints clap's output. Help and version succeed; anything else is a usage error.
pub(crate) fn report(error: &clap::Error, arguments: &[impl AsRef<OsStr>]) -> Exit {
    let text = error.render().to_string().trim_end().to_owned();
    if !error.use_stderr() {
        return match out(&text) {
            // A broken pipe, as in `--help | head`, is not an error.
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                stdout_failed(error).unwrap_or_else(|failure| render::failure(&failure, false))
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
    if let Some(report) = run::report_of_unparsed(arguments, json) {
        run::write(report, &failure.to_json());
    } else {
        let masters_start = ["masters", "start"].map(OsStr::new);
        let is_for_eval = masters_start.iter().all(|word| ours.contains(word));
        machine_readable(&failure, json, is_for_eval);
    }
    failure.exit
}
