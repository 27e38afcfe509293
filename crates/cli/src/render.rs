//! The only printer: what a verb answers and what went wrong, for people and as JSON.
//!
//! An answer that nobody got is no success: what standard output does not take makes the status 1. A reader that went
//! away (`quorumlock status k | head -0`) knows that already, and is told no more. On standard error, what cannot be
//! printed is dropped.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::mpsc;
use std::thread::Builder;
use std::time::Duration;

use serde_json::Value;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::sanitize::{self, redact};

/// What a verb has to say when it succeeded.
#[derive(Debug)]
pub(crate) struct Answer {
    /// For people, on standard output.
    pub(crate) text: String,
    /// For people, on standard error: what should not end up in `$(…)`.
    pub(crate) note: String,
    /// With `--json`, alone on standard output; `None` where the verb's output is not ours to shape.
    pub(crate) json: Option<Value>,
    /// The exit status.
    pub(crate) exit: Exit,
    /// The resource and the token of a lock that nobody could use if this cannot be printed; it is then released.
    pub(crate) leaves: Option<(Vec<u8>, String)>,
}

impl Answer {
    /// Nothing to say but how it ended: the verb has said the rest itself.
    pub(crate) fn only(exit: Exit) -> Self {
        Answer {
            text: String::new(),
            note: String::new(),
            json: None,
            exit,
            leaves: None,
        }
    }
}

/// Prints what a verb answered.
pub(crate) fn answer(answer: &Answer, json: bool) -> Result<Exit, Failure> {
    let printed = match &answer.json {
        Some(value) if json => out(&sanitize::json(value)),
        Some(_) | None => {
            let printed = out(&answer.text);
            err(&answer.note);
            printed
        }
    };
    printed.map(|()| answer.exit).or_else(unprinted)
}

pub(crate) fn unprinted(error: io::Error) -> Result<Exit, Failure> {
    match error.kind() {
        ErrorKind::BrokenPipe => Ok(Exit::Other),
        _ => Err(Failure::system(
            "the answer cannot be written to standard output",
            &error,
        )),
    }
}

/// Prints what went wrong: a paragraph on standard error, and with `--json` its value on standard output.
pub(crate) fn failure(failure: &Failure, json: bool) -> Exit {
    tell_programs(failure, json, failure.evaluated);
    // Who says that it is fine if another has the lock is told of no failure: cron sends mail for that.
    if failure.exit != Exit::Status(0) {
        complain(&failure.message);
    }
    failure.exit
}

/// What standard output says of a failure. If it cannot, the status says the same, and is not 0.
pub(crate) fn tell_programs(failure: &Failure, json: bool, evaluated: bool) {
    if json {
        drop(out(&sanitize::json(&failure.to_json())));
    } else if evaluated {
        // Nothing at all would be evaluated with success, and a script would go on.
        drop(out("false"));
    }
}

/// Prints a paragraph on standard error, after our name.
pub(crate) fn complain(message: &str) {
    err(&format!("quorumlock: {}", redact(message)));
}

/// Prints what was accepted but may be a mistake.
pub(crate) fn warn(message: &str) {
    complain(&format!("warning: {message}"));
}

/// Prints a line on standard error, and waits for that no longer than somebody who reads would need.
pub(crate) fn err(text: &str) {
    if !text.is_empty() {
        let line = sanitize::escape_controls(text);
        drop(if_read(move || write(io::stderr(), &line)));
    }
}

/// Writes what may have to wait for a reader; `None` if nobody has read it in the time that one would need.
pub(crate) fn if_read<T: Send + 'static>(
    tell: impl FnOnce() -> T + Clone + Send + 'static,
) -> Option<T> {
    /// A pipe that nobody empties must not keep a lock, or a wait, from ending.
    const READERS_TIME: Duration = Duration::from_secs(1);
    let (told, done) = mpsc::sync_channel(1);
    let telling = tell.clone();
    let apart = Builder::new().spawn(move || told.try_send(telling()).unwrap_or_default());
    match apart {
        Ok(_) => done.recv_timeout(READERS_TIME).ok(),
        Err(_) => Some(tell()),
    }
}

pub(crate) fn out(text: &str) -> io::Result<()> {
    if text.contains('\x1b') {
        // Colours, if somebody sees them and wants them (NO_COLOR, TERM).
        write(anstream::AutoStream::auto(io::stdout()), text)
    } else {
        write(io::stdout(), text)
    }
}

/// Begins a new picture in the place of the last one, where standard output is a terminal.
pub(crate) fn clear() {
    let mut stdout = io::stdout();
    if stdout.is_terminal() {
        // To the upper left corner, and nothing below it; who cannot be written to hears of it with the picture.
        drop(stdout.write_all(b"\x1b[H\x1b[J"));
    }
}

fn write(mut stream: impl Write, text: &str) -> io::Result<()> {
    if text.is_empty() {
        return Ok(());
    }
    stream.write_all(format!("{}\n", text.trim_end()).as_bytes())?;
    stream.flush()
}
