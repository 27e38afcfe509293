//! Helpers that run the command against real masters and detect surviving processes.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use quorumlock_masters::{Flavour, Fleet, Server, ServerBuilder};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The limit for any event that a test waits for; generous enough for a busy machine.
pub(crate) const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// How soon a released key must be gone. Far below the default TTL, so expiry cannot explain it.
pub(crate) const SOON: Duration = Duration::from_secs(2);
/// The timeout for a request or a connect, where it is not the test's subject.
pub(crate) const PATIENCE: &str = "20s";

/// The command, without masters, and without any variable that would change what it does.
pub(crate) fn bare() -> Command {
    program(env!("CARGO_BIN_EXE_quorumlock"))
}

/// As [`bare`], for another build of the command, or a shell that runs it.
pub(crate) fn program(path: &str) -> Command {
    // A test may be started with signals ignored (`./check &`); what is ignored would not be forwarded.
    let mut command = Command::new("env");
    command.arg("--default-signal").arg(path);
    for name in [
        "MASTERS",
        "MASTERS_FILE",
        "PREFIX",
        "MAX_TTL",
        "RESTARTS",
        "FENCE_JUMP",
        "TIMEOUT",
        "CONNECT_TIMEOUT",
        "TLS_CA",
        "TLS_CERT",
        "TLS_KEY",
        "JSON",
    ] {
        command.env_remove(format!("QUORUMLOCK_{name}"));
    }
    command
}

/// The command on these masters.
pub(crate) fn on(fleet: &Fleet) -> Command {
    on_urls(&fleet.urls())
}

/// A program with these masters and no controlling terminal, even if the tests have one.
pub(crate) fn without_terminal(fleet: &Fleet, path: &str) -> Command {
    let mut command = program("setsid");
    command
        .arg(path)
        .env("QUORUMLOCK_MASTERS", fleet.urls().join(","))
        .env("QUORUMLOCK_TIMEOUT", PATIENCE);
    command
}

/// Writes an executable file.
pub(crate) fn write_program(path: &Path, text: impl AsRef<[u8]>) {
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
}

/// The command on these URLs, with timeouts that a busy host does not reach.
pub(crate) fn on_urls(urls: &[String]) -> Command {
    let mut command = default_timeouts::on_urls(urls);
    // PostgreSQL has no such setting.
    if !urls.iter().any(|url| url.starts_with("postgres")) {
        command.env("QUORUMLOCK_TIMEOUT", PATIENCE);
    }
    command
}

/// The command with its own timeouts, for tests in which a master hangs or is late.
pub(crate) mod default_timeouts {
    use quorumlock_masters::Fleet;
    use std::process::Command;

    pub(crate) fn on(fleet: &Fleet) -> Command {
        on_urls(&fleet.urls())
    }

    pub(crate) fn on_urls(urls: &[String]) -> Command {
        let mut command = super::bare();
        command.env("QUORUMLOCK_MASTERS", urls.join(","));
        command
    }
}

/// A command that runs for longer is considered hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the command with these arguments until it exits, and kills it if it hangs.
pub(crate) fn output<A: AsRef<OsStr>>(
    mut command: Command,
    args: impl IntoIterator<Item = A>,
) -> Said {
    command.args(args).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().unwrap();
    let pid = Pid::from_child(&child);
    let (ended, end) = channel::<()>();
    thread::spawn(move || {
        if end.recv_timeout(HANG_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            kill_process(pid, Signal::KILL).unwrap();
        }
    });
    let output = child.wait_with_output().unwrap();
    drop(ended);
    Said::from(output)
}

/// Servers as a user starts them: nobody has said that they are new.
pub(crate) fn undeclared(count: usize) -> Fleet {
    Fleet::with(count, |_| Server::builder().undeclared()).unwrap()
}

/// The result of a finished command.
#[derive(Debug)]
pub(crate) struct Said {
    pub(crate) status: ExitStatus,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl From<Output> for Said {
    fn from(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        Said {
            status: output.status,
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }
}

impl Said {
    /// The exit status as a shell reports it: 128 + N for signal N.
    pub(crate) fn code(&self) -> i32 {
        let signal = self.status.signal().map(|number| 128 + number);
        let code = self.status.code().or(signal);
        code.unwrap_or_else(|| panic!("no exit status: {self:?}"))
    }

    /// Standard output as one JSON value.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The last line of standard error as one JSON value.
    pub(crate) fn report(&self) -> Value {
        let last = self.err.lines().last().unwrap_or_default();
        serde_json::from_str(last).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Asserts the exit status.
    #[track_caller]
    pub(crate) fn expect(&self, code: i32) -> &Self {
        assert_eq!(self.code(), code, "{self:?}");
        self
    }
}

/// A command that runs in the background; killed when the test ends before it.
#[derive(Debug)]
pub(crate) struct Running {
    child: Option<Child>,
}

impl Running {
    pub(crate) fn start<A: AsRef<OsStr>>(
        mut command: Command,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        command
            .args(args)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Running {
            child: Some(command.stdin(Stdio::null()).spawn().unwrap()),
        }
    }

    fn child(&self) -> &Child {
        self.child.as_ref().unwrap()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(self.child())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.as_mut().unwrap().try_wait().unwrap().is_none()
    }

    /// Waits for its end.
    pub(crate) fn end(mut self) -> Said {
        Said::from(self.child.take().unwrap().wait_with_output().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = kill_process(Pid::from_child(&child), Signal::CONT);
            drop(child.kill());
            drop(child.wait());
        }
    }
}

/// The child processes that the main thread of a process has started.
pub(crate) fn children(of: Pid) -> Vec<Pid> {
    let raw = of.as_raw_nonzero();
    let listed = std::fs::read_to_string(format!("/proc/{raw}/task/{raw}/children"));
    let numbers = listed.unwrap_or_default();
    let numbers = numbers.split_whitespace();
    numbers
        .filter_map(|number| Pid::from_raw(number.parse().ok()?))
        .collect()
}

/// A named pipe for the standard output of COMMAND and its descendants.
///
/// Its end of file proves that all of them have exited.
#[derive(Debug)]
pub(crate) struct JobOutput {
    path: PathBuf,
    lines: Receiver<String>,
}

impl JobOutput {
    pub(crate) fn new(folder: &Path, name: &str) -> Self {
        let path = folder.join(name);
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &path,
            rustix::fs::FileType::Fifo,
            0o600.into(),
            0,
        )
        .unwrap();
        let (sender, lines) = channel();
        let read_from = path.clone();
        thread::spawn(move || {
            for line in BufReader::new(File::open(read_from).unwrap()).lines() {
                drop(sender.send(line.unwrap()));
            }
        });
        JobOutput { path, lines }
    }

    /// The COMMAND that runs a shell script with the pipe as its standard output.
    pub(crate) fn script(&self, script: &str) -> Vec<String> {
        let path = self.path.to_str().unwrap().to_owned();
        ["sh", "-c"]
            .map(str::to_owned)
            .into_iter()
            .chain([format!("exec >\"$0\"; {script}"), path])
            .collect()
    }

    /// Waits for this line.
    #[track_caller]
    pub(crate) fn expect(&self, expected: &str) {
        match self.lines.recv_timeout(WAIT_LIMIT) {
            Ok(line) => assert_eq!(line, expected),
            Err(error) => panic!("'{expected}' was not printed: {error}"),
        }
    }

    /// Waits until all processes have exited, and returns their output lines.
    #[track_caller]
    pub(crate) fn ended(&self, within: Duration) -> Vec<String> {
        let watch = quorumlock_masters::Stopwatch::start();
        let mut lines = Vec::new();
        loop {
            match self
                .lines
                .recv_timeout(within.saturating_sub(watch.elapsed()))
            {
                Ok(line) => lines.push(line),
                Err(RecvTimeoutError::Disconnected) => return lines,
                Err(RecvTimeoutError::Timeout) => {
                    panic!("a process still runs after {within:?}; output: {lines:?}")
                }
            }
        }
    }
}

/// Arguments for `run`: the options, `--`, and COMMAND.
pub(crate) fn run(options: &str, command: &[impl AsRef<str>]) -> Vec<String> {
    let options = ["run"].into_iter().chain(options.split_whitespace());
    options
        .chain(["--"])
        .map(str::to_owned)
        .chain(command.iter().map(|word| word.as_ref().to_owned()))
        .collect()
}

/// Splits a command line at whitespace.
pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Takes the lock away: a foreign value on a quorum, with at least the victim's remaining TTL.
pub(crate) fn steal(fleet: &Fleet, key: &str, ttl: Duration) {
    let ms = ttl.as_millis().to_string();
    for server in fleet.iter().take(fleet.len() / 2 + 1) {
        server.command(&["SET", key, "a-thief", "PX", &ms]).unwrap();
    }
}

/// A Sentinel. A wrapper script starts it, since its first argument must be a writable config file.
pub(crate) fn sentinel(folder: &Path) -> ServerBuilder {
    let server = Flavour::Redis.available().unwrap();
    let (script, file) = (folder.join("sentinel"), folder.join("sentinel.conf"));
    let text = format!(
        "#!/bin/sh\n: >{0}\nexec {1} {0} --sentinel \"$@\"\n",
        file.display(),
        server.display()
    );
    write_program(&script, text);
    Server::builder().flavour(Flavour::Path(script))
}

/// Copies a lock to the masters that lack it, since `acquire` exits without waiting for a slow one.
pub(crate) fn copy_to_all(fleet: &Fleet, key: &str) {
    let holder = &fleet[fleet.holders(key)[0]];
    let value = String::from_utf8(holder.get(key).unwrap()).unwrap();
    let ttl = holder.pttl(key).unwrap().as_millis().to_string();
    for server in fleet.iter() {
        let set = ["SET", key, &value, "NX", "PX", &ttl];
        server.command(&set).unwrap();
    }
}
