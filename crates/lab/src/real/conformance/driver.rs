//! A driver process and its pipes. Whatever it prints, memory use and waiting are bounded.
//!
//! A driver wraps the client under test in the line protocol of `docs/clients.md`.

use quorumlock_masters::Process;
use rustix::process::{Pid, Signal, kill_process_group};
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, PipeReader, PipeWriter, Read, Write};
use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

/// How much is kept of a line, and of the end of standard error.
const MAX_BYTES: usize = 4_096;

pub(super) struct Driver {
    pub(super) name: char,
    process: Process,
    input: PipeWriter,
    lines: Receiver<String>,
    /// Receives one message, when standard error closes.
    errors: Receiver<String>,
}

impl Driver {
    pub(super) fn spawn(name: char, command: &[OsString], urls: &str) -> io::Result<Self> {
        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let ((stdin, input), (output, stdout), (log, stderr)) =
            (io::pipe()?, io::pipe()?, io::pipe()?);
        let mut command = Command::new(program);
        command
            .args(arguments)
            .arg(urls)
            .stdin(stdin)
            .stdout(stdout)
            .stderr(stderr);
        let process = Process::spawn(&mut command, None)?;
        let (sender, lines) = sync_channel(1);
        std::thread::spawn(move || read_lines(output).try_for_each(|line| sender.send(line)));
        let (sender, errors) = sync_channel(1);
        std::thread::spawn(move || sender.send(read_tail(log)));
        Ok(Self {
            name,
            process,
            input,
            lines,
            errors,
        })
    }

    pub(super) fn send(&mut self, line: &str) {
        // If the driver has exited, `receive` reports it.
        drop(self.input.write_all(format!("{line}\n").as_bytes()));
    }

    pub(super) fn receive(&self, timeout: Duration) -> Result<String, RecvTimeoutError> {
        self.lines.recv_timeout(timeout)
    }

    /// Ends the driver and describes its misbehaviour, with the end of its standard error.
    pub(super) fn abort(&self, what: &str) -> String {
        self.kill();
        let errors = self.errors.recv_timeout(Duration::from_secs(2));
        match errors.unwrap_or_default().trim() {
            "" => format!("the driver {what}"),
            errors => format!("the driver {what}. Its standard error ends with:\n{errors}"),
        }
    }

    /// Kills the whole group, since the command may be a wrapper. Its leader is not reaped yet.
    fn kill(&self) {
        if let Some(group) = self.process.id().try_into().ok().and_then(Pid::from_raw) {
            let _already_gone = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.kill();
    }
}

fn read_lines(pipe: PipeReader) -> impl Iterator<Item = String> {
    let mut pipe = BufReader::new(pipe);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let length = pipe
            .by_ref()
            .take(MAX_BYTES as u64)
            .read_until(b'\n', &mut line)
            .ok()?;
        (length > 0).then(|| {
            String::from_utf8_lossy(&line)
                .trim_start_matches('\u{feff}')
                .trim()
                .to_owned()
        })
    })
}

fn read_tail(mut pipe: PipeReader) -> String {
    let (mut tail, mut buffer) = (Vec::new(), [0; MAX_BYTES]);
    while let Ok(length @ 1..) = pipe.read(&mut buffer) {
        tail.extend(&buffer[..length]);
        tail.drain(..tail.len().saturating_sub(MAX_BYTES));
    }
    String::from_utf8_lossy(&tail).into_owned()
}
