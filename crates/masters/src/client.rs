//! Runs a client in its own process, by re-executing one test of the current binary.
//!
//! Such a client can be paused, and shares no state with others. The test defines its
//! behaviour; this module only starts it, exchanges lines with it and stops it.

use std::env;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use crate::fail;
use crate::process::Process;

/// Distinguishes the client's lines from the test runner's output.
const LINE_PREFIX: &str = "> ";
/// A client that is silent for this long is considered hung.
const LINE_TIMEOUT: Duration = Duration::from_secs(60);

/// One test of this binary, run as a child process that is killed on drop.
#[derive(Debug)]
pub struct ClientProcess {
    process: Process,
    received: Receiver<String>,
    stdin: ChildStdin,
}

impl ClientProcess {
    /// Runs only `test`, given by its full module path, with extra environment variables.
    ///
    /// The test should use one of the variables to detect that it is the client.
    ///
    /// # Panics
    /// No process can be started.
    #[must_use]
    #[track_caller]
    pub fn start(test: &str, variables: &[(&str, &str)]) -> Self {
        Self::launch(test, variables)
            .unwrap_or_else(|error| fail(&format!("starting {test} as a process: {error}")))
    }

    fn launch(test: &str, variables: &[(&str, &str)]) -> io::Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        command
            .args([test, "--exact", "--nocapture", "--test-threads=1"])
            .envs(variables.iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = Process::spawn(&mut command, None)?;
        let output = process.take_output().ok_or(io::ErrorKind::BrokenPipe)?;
        let stdin = process.take_input().ok_or(io::ErrorKind::BrokenPipe)?;
        let (sender, received) = channel();
        thread::Builder::new()
            .name("client's output".into())
            .spawn(move || {
                let lines = BufReader::new(output).lines().map_while(Result::ok);
                for line in lines {
                    let Some(line) = line.strip_prefix(LINE_PREFIX) else {
                        continue;
                    };
                    if sender.send(line.to_owned()).is_err() {
                        break;
                    }
                }
            })?;
        Ok(Self {
            process,
            received,
            stdin,
        })
    }

    /// Waits for the next line that the client sends with [`say`]. Returns `None` after it exits.
    ///
    /// # Panics
    /// The client neither sends a line nor exits within a minute.
    #[track_caller]
    pub fn line(&mut self) -> Option<String> {
        match self.received.recv_timeout(LINE_TIMEOUT) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => {
                fail("the client process sent nothing for 60 s and did not exit")
            }
        }
    }

    /// Sends a line for the client to read with [`hear`]. A paused client reads it after resuming.
    ///
    /// Use this to inform a client that it was paused. Looking for a gap on its clock is
    /// unreliable: that misses a pause before the first reading, and mistakes host load for one.
    ///
    /// # Panics
    /// The client has exited.
    #[track_caller]
    pub fn tell(&mut self, line: &str) {
        if let Err(error) = writeln!(self.stdin, "{line}") {
            fail(&format!("writing to the client process: {error}"));
        }
    }

    /// Stops the process (SIGSTOP), and returns once it has stopped.
    ///
    /// # Panics
    /// The process is not running.
    #[track_caller]
    pub fn pause(&mut self) {
        if let Err(error) = self.process.pause() {
            fail(&format!("stopping a client: {error}"));
        }
    }

    /// Resumes a paused process (SIGCONT).
    ///
    /// # Panics
    /// The process is not running.
    #[track_caller]
    pub fn resume(&mut self) {
        if let Err(error) = self.process.signal(Signal::CONT) {
            fail(&format!("resuming the client process: {error}"));
        }
    }
}

/// Sends a line from a [`ClientProcess`] to its parent.
pub fn say(line: &str) {
    let mut out = io::stdout();
    // This fails only if the parent has exited, in which case this process is killed too.
    drop(writeln!(out, "\n{LINE_PREFIX}{line}").and_then(|()| out.flush()));
}

/// Reads the next line that the parent sent with [`ClientProcess::tell`]. Returns `None` once the
/// parent has exited.
#[must_use]
pub fn hear() -> Option<String> {
    io::stdin().lines().next()?.ok()
}
