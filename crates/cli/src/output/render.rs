//! Prints all results and errors, as text or JSON.
//!
//! A failed write to standard output gives exit status 1, without a message if the pipe is broken.
//! Failed writes to standard error are ignored.

use std::fmt::Display;
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::sync::mpsc;
use std::thread::Builder;
use std::time::Duration;

use anstream::{AutoStream, ColorChoice};
use serde_json::Value;

use crate::output::failure::Failure;
use crate::output::sanitize::{self, redact};
use crate::sys::exit::Exit;

/// A subcommand's result.
#[derive(Debug)]
pub(crate) struct Answer {
    /// Text for standard output.
    pub(crate) text: String,
    /// Text for standard error, so that `$(…)` does not capture it.
    pub(crate) note: String,
    /// Replaces the text under `--json`; `None` if the output has no JSON form.
    pub(crate) json: Option<Value>,
    /// The exit status.
    pub(crate) exit: Exit,
    /// Resource and token of a lock to release if printing fails, since the token would be lost.
    pub(crate) new_lock: Option<(Vec<u8>, String)>,
}

impl Answer {
    /// A result without output.
    pub(crate) fn only(exit: Exit) -> Self {
        Answer {
            text: String::new(),
            note: String::new(),
            json: None,
            exit,
            new_lock: None,
        }
    }
}

/// Prints a result.
pub(crate) fn answer(answer: &Answer, json: bool) -> Result<Exit, Failure> {
    let printed = match &answer.json {
        Some(value) if json => out_json(value),
        Some(_) | None => {
            let printed = out(&answer.text);
            err(&answer.note);
            printed
        }
    };
    printed.map(|()| answer.exit).or_else(stdout_failed)
}

pub(crate) fn stdout_failed(error: io::Error) -> Result<Exit, Failure> {
    match error.kind() {
        ErrorKind::BrokenPipe => Ok(Exit::Other),
        _ => Err(Failure::system("cannot write to standard output", &error)),
    }
}

/// Prints an error on standard error and, with `--json`, on standard output.
pub(crate) fn failure(failure: &Failure, json: bool) -> Exit {
    machine_readable(failure, json, failure.is_for_eval);
    // `--conflict-exit 0` is silent, because cron mails any output.
    if failure.exit != Exit::Status(0) {
        complain(&failure.message);
    }
    failure.exit
}

/// Prints an error's machine-readable form. If that fails, the exit status still reports it.
pub(crate) fn machine_readable(failure: &Failure, json: bool, is_for_eval: bool) {
    if json {
        drop(out_json(&failure.to_json()));
    } else if is_for_eval {
        // `eval` of empty output would succeed, and the script would continue.
        drop(out("false"));
    }
}

/// Prints a message on standard error, prefixed with the program name.
pub(crate) fn complain(message: &str) {
    err(&format!("quorumlock: {}", redact(message)));
}

pub(crate) fn warn(message: &str) {
    complain(&format!("warning: {message}"));
}

/// Prints a line on standard error, without blocking indefinitely.
pub(crate) fn err(text: &str) {
    if !text.is_empty() {
        let line = sanitize::escape_controls(text);
        let line = format!("{}\n", line.trim_end());
        drop(with_write_timeout(move || {
            io::stderr().write_all(line.as_bytes())
        }));
    }
}

/// Runs a blocking write on another thread; `None` if it times out.
pub(crate) fn with_write_timeout<T: Send + 'static>(
    operation: impl FnOnce() -> T + Clone + Send + 'static,
) -> Option<T> {
    /// A full pipe must not prevent a release or the end of a wait.
    const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
    let (sender, done) = mpsc::sync_channel(1);
    let copy = operation.clone();
    let thread = Builder::new().spawn(move || sender.try_send(copy()).unwrap_or_default());
    match thread {
        Ok(_) => done.recv_timeout(WRITE_TIMEOUT).ok(),
        Err(_) => Some(operation()),
    }
}

/// Prints a line on standard output, however long its reader takes.
pub(crate) fn out(text: &str) -> io::Result<()> {
    if text.is_empty() {
        return Ok(());
    }
    let (stdout, line) = (io::stdout().lock(), text.trim_end());

    // Colours stay only if the terminal supports them and NO_COLOR is unset.
    if line.contains('\x1b') && AutoStream::choice(&stdout) == ColorChoice::Never {
        write_line(stdout, anstream::adapter::strip_str(line))
    } else {
        write_line(stdout, line)
    }
}

fn out_json(value: &Value) -> io::Result<()> {
    let mut stdout = BufWriter::new(io::stdout().lock());
    sanitize::write_json(&mut stdout, value)?;
    writeln!(stdout)?;
    stdout.flush()
}

/// Clears the screen if standard output is a terminal.
pub(crate) fn clear() {
    let mut stdout = io::stdout();
    if stdout.is_terminal() {
        // Cursor home, then erase. A write error will surface with the next output.
        drop(stdout.write_all(b"\x1b[H\x1b[J"));
    }
}

fn write_line(stream: impl Write, text: impl Display) -> io::Result<()> {
    let mut stream = BufWriter::new(stream);
    writeln!(stream, "{text}")?;
    stream.flush()
}
