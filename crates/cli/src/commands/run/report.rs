//! The JSON report of `run`, written to a file or as the last line of standard error.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::CommandFactory;
use rustix::fs::{Access, access, fstat, stat};
use rustix::process::Signal;
use serde_json::{Map, Value, json};

use super::period::PeriodReport;
use super::warden::Leftover;
use crate::args::Cli;
use crate::output::failure::Failure;
use crate::output::{names, render, sanitize};
use crate::sys::exit::Exit;

/// A run that acquired its lock or skipped its period. `run --help` documents the fields.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) resource: Vec<u8>,
    pub(super) token: Option<String>,
    pub(super) fence: Option<u64>,
    pub(super) fence_may_repeat: bool,
    pub(super) loss_may_be_late: bool,
    pub(super) slot: Option<usize>,
    pub(super) job: Option<PeriodReport>,
    pub(super) grants: usize,
    pub(super) waited: Duration,
    pub(super) held: Duration,
    pub(super) released: bool,
    pub(super) outcome: Outcome,
    pub(super) lost: Option<String>,
    pub(super) last_answers: Vec<quorumlock::MasterAnswer>,
    /// The keyboard signal that interrupted COMMAND without reaching this process group.
    pub(super) keyboard_signal: Option<Signal>,
    /// What outlived COMMAND and was terminated.
    pub(super) leftovers: Option<Vec<Leftover>>,
    pub(super) exit: Exit,
    /// For standard error.
    pub(super) messages: Vec<String>,
}

/// How COMMAND ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    NotStarted,
    /// This period or a later one is recorded.
    Skipped,
    Exited(u8),
    Signaled(i32),
}

impl Report {
    /// The report of a run that has held no lock so far.
    pub(super) fn new(resource: &[u8], job: Option<PeriodReport>, waited: Duration) -> Self {
        Self {
            resource: resource.to_vec(),
            token: None,
            fence: None,
            fence_may_repeat: false,
            loss_may_be_late: false,
            slot: None,
            job,
            grants: 0,
            waited,
            held: Duration::ZERO,
            released: false,
            outcome: Outcome::NotStarted,
            lost: None,
            last_answers: Vec::new(),
            keyboard_signal: None,
            leftovers: None,
            exit: Exit::Other,
            messages: Vec::new(),
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let (outcome, status, signal) = match self.outcome {
            Outcome::NotStarted => ("not_started", None, None),
            Outcome::Skipped => ("skipped", None, None),
            Outcome::Exited(status) => ("exited", Some(status), None),
            Outcome::Signaled(number) => ("signaled", None, Some(number)),
        };
        let outcome = if self.lost.is_some() { "lost" } else { outcome };
        let mut json = Map::new();
        names::put(&mut json, "resource", &self.resource);
        for (field, value) in [
            ("exit", json!(self.exit.code())),
            ("outcome", json!(outcome)),
            ("status", json!(status)),
            ("signal", json!(signal)),
            ("lost", json!(self.lost)),
            (
                "masters",
                self.last_answers
                    .iter()
                    .map(crate::output::failure::master)
                    .collect(),
            ),
            ("released", json!(self.released)),
            ("token", json!(self.token)),
            ("fence", json!(self.fence)),
            ("fence_may_repeat", json!(self.fence_may_repeat)),
            ("loss_may_be_late", json!(self.loss_may_be_late)),
            ("grants", json!(self.grants)),
            ("waited_ms", json!(self.waited.as_millis())),
            ("held_ms", json!(self.held.as_millis())),
        ] {
            json.insert(field.to_owned(), value);
        }
        json.extend(self.slot.map(|slot| ("slot".to_owned(), json!(slot))));
        json.extend(self.job.map(|job| ("period".to_owned(), job.to_json())));
        if let Some(leftovers) = &self.leftovers {
            let entry =
                |it: &Leftover| json!({"pid": it.pid, "name": String::from_utf8_lossy(&it.name)});
            json.insert(
                "terminated".to_owned(),
                leftovers.iter().map(entry).collect(),
            );
        }
        Value::Object(json)
    }
}

/// The message about terminated processes. It names the first few, and the report has all.
pub(super) fn describe_leftovers(leftovers: &[Leftover]) -> String {
    const NAMED: usize = 10;
    let name = |it: &Leftover| format!("{} (pid {})", names::show(&it.name), it.pid);
    let named = Vec::from_iter(leftovers.iter().take(NAMED).map(name)).join(", ");
    let list = match leftovers.len() {
        0 => "unknown processes".to_owned(),
        1..=NAMED => named,
        all => format!("{named} and {} more", all - NAMED),
    };
    format!(
        "terminated what COMMAND left running: {list}; to let such work finish, wait for it in COMMAND or raise --grace"
    )
}

/// Where the report goes: a path, or standard error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Nowhere,
    StandardError,
    File(PathBuf),
}

impl Target {
    /// Refuses a file that cannot be written, before COMMAND has done work that could not be reported.
    /// Empties an earlier report, which would pass for that of this run if it is killed.
    pub(super) fn prepare(&self) -> Result<(), Failure> {
        let Self::File(path) = self else {
            return Ok(());
        };
        let ready = if own_stream(path).is_some() {
            Ok(())
        } else if path.is_file() {
            std::fs::write(path, "")
        } else {
            check_writable(path)
        };
        ready.map_err(|error| {
            let path = names::show_path(path);
            Failure::bad_input(format!(
                "cannot write the report to {path}: {error}; nothing was locked"
            ))
        })
    }
}

/// Standard output or error, if that is the file at `path`.
fn own_stream(path: &Path) -> Option<File> {
    let (file, out, err) = (stat(path).ok()?, io::stdout(), io::stderr());
    let stream = [out.as_fd(), err.as_fd()].into_iter().find(|stream| {
        fstat(stream).is_ok_and(|it| (it.st_dev, it.st_ino) == (file.st_dev, file.st_ino))
    })?;
    stream.try_clone_to_owned().ok().map(File::from)
}

/// Appends to standard output or error, and replaces any other file.
fn write_file(path: &Path, line: &str) -> io::Result<()> {
    let Some(mut stream) = own_stream(path) else {
        return std::fs::write(path, line);
    };
    // This moves the offset that the caller shares. A pipe or a terminal has none.
    drop(stream.seek(SeekFrom::End(0)));
    stream.write_all(line.as_bytes())
}

/// Never opens the file itself: a reader may be waiting for it to appear, or for the end of a FIFO.
fn check_writable(path: &Path) -> io::Result<()> {
    if path.is_dir() || path.as_os_str().as_bytes().ends_with(b"/") {
        return Err(ErrorKind::IsADirectory.into());
    }
    if path.try_exists()? {
        return Ok(access(path, Access::WRITE_OK)?);
    }
    if let (Ok(target), Some(folder)) = (path.read_link(), path.parent()) {
        return check_writable(&folder.join(target));
    }
    let probe = path.with_file_name(format!(".quorumlock-{}", uuid::Uuid::new_v4()));
    File::create_new(&probe)?;
    drop(std::fs::remove_file(probe));
    Ok(())
}

/// Chooses the destination. `--json` alone means standard error, since COMMAND owns standard
/// output.
pub(crate) fn report_to(report: Option<&Path>, json: bool) -> Target {
    match report {
        Some(path) if path.as_os_str() == "-" => Target::StandardError,
        Some(path) => Target::File(path.to_owned()),
        None if json => Target::StandardError,
        None => Target::Nowhere,
    }
}

/// Finds the destination in a command line that failed to parse; `None` for other subcommands.
pub(crate) fn report_of_unparsed(arguments: &[impl AsRef<OsStr>], json: bool) -> Option<Target> {
    // What follows `--` is COMMAND's.
    let ours = arguments.iter().map(AsRef::as_ref).skip(1);
    let ours: Vec<&OsStr> = ours.take_while(|word| *word != "--").collect();
    if subcommand(&ours)? != "run" {
        return None;
    }
    let mut pairs = ours.iter().zip(ours.iter().skip(1));
    let separate = pairs.find(|(option, _)| **option == "--report");
    let mut words = ours.iter().map(|word| word.as_bytes());
    let joined = words.find_map(|word| word.strip_prefix(b"--report="));
    let path = separate.map(|(_, path)| *path);
    let path = path.or_else(|| joined.map(OsStr::from_bytes));
    Some(report_to(path.map(Path::new), json))
}

/// The first word that is neither an option nor the value of one.
fn subcommand<'a>(words: &[&'a OsStr]) -> Option<&'a OsStr> {
    let command = Cli::command();
    let takes_value = |word: &OsStr| {
        let name = word.to_str().and_then(|word| word.strip_prefix("--"));
        command.get_arguments().any(|option| {
            name.is_some() && option.get_long() == name && option.get_action().takes_values()
        })
    };
    let mut before: Option<&OsStr> = None;
    words.iter().copied().find(|word| {
        let is_value = before.replace(*word).is_some_and(takes_value);
        !is_value && !word.as_bytes().starts_with(b"-")
    })
}

/// Writes the report. A failure does not change the exit status, because COMMAND has already run.
pub(crate) fn write(to: Target, json: &Value) {
    let json = sanitize::json(json);
    match to {
        Target::Nowhere => {}
        // Start a new line, since COMMAND's output may not end with one.
        Target::StandardError => render::err(&format!("\n{json}")),
        Target::File(path) => {
            let line = format!("{json}\n");
            let to = path.clone();
            let error = match render::with_write_timeout(move || write_file(&to, &line)) {
                Some(Ok(())) => return,
                Some(Err(error)) => error.to_string(),
                // A FIFO, most likely.
                None => "timed out waiting for a reader".to_owned(),
            };
            let path = names::show_path(&path);
            render::complain(&format!("cannot write the report to {path}: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_a_command_line_that_cannot_be_read_is_found() {
        let check = |line: &str, expected: Option<Target>| {
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(report_of_unparsed(&words, false), expected, "{line}");
        };
        let file = || Some(Target::File(PathBuf::from("f")));
        check("q run k --nonsense --report f -- true", file());
        check("q --masters run run k --report=f --no", file());
        check("q --json run --report - --ttl", Some(Target::StandardError));
        check("q run k -- true --report f", Some(Target::Nowhere));
        check("q run --report", Some(Target::Nowhere));
        check("q status run --report f", None);
        check("q --masters run --report f", None);
        check("q", None);
    }
}
