//! `quorumlock completions`: generates shell completion scripts.

use clap_complete::Shell;

use crate::args;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

/// The script for this shell.
pub(crate) fn completions(shell: Shell) -> Answer {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut args::definition(), "quorumlock", &mut script);
    Answer {
        text: String::from_utf8_lossy(&script).into_owned(),
        ..Answer::only(Exit::Done)
    }
}
