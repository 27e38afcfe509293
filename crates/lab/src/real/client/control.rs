//! The client's end of the control socket.
//!
//! The coordinator, at the other end, holds the client at breakpoints and hosts the account that
//! jobs read and charge. `protocol.rs` describes the steps and replies.

use super::Failure;
use crate::real::clock::Timestamp;
use crate::real::protocol::{ClientMessage, Line, Reply, Step};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Sends messages to the coordinator and reads its replies.
pub(super) struct Control {
    reporter: Reporter,
    replies: BufReader<UnixStream>,
}

/// The sending half, for threads that expect no reply.
#[derive(Clone)]
pub(super) struct Reporter(Arc<Mutex<UnixStream>>);

impl Reporter {
    /// Sends a message with the current time.
    pub(super) fn send(&self, message: ClientMessage) -> Result<(), Failure> {
        self.send_at(Timestamp::now(), message)
    }

    /// Sends a message with the given timestamp.
    pub(super) fn send_at(&self, at: Timestamp, message: ClientMessage) -> Result<(), Failure> {
        let mut line = serde_json::to_vec(&Line { at, said: message })?;
        line.push(b'\n');
        let mut stream = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stream.write_all(&line)?;
        Ok(())
    }
}

impl Control {
    /// Opens the socket that was passed as stdin.
    pub(super) fn new() -> Result<Self, Failure> {
        let socket = io::stdin().as_fd().try_clone_to_owned()?;
        let stream = UnixStream::from(socket);
        Ok(Self {
            reporter: Reporter(Arc::new(Mutex::new(stream.try_clone()?))),
            replies: BufReader::new(stream),
        })
    }

    /// Reads the masters' addresses, which the coordinator sends first.
    pub(super) fn masters(&mut self) -> Result<Vec<String>, Failure> {
        let mut line = String::new();
        self.replies.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }

    /// Clones the sending half.
    pub(super) fn reporter(&self) -> Reporter {
        self.reporter.clone()
    }

    /// Sends a message without waiting for a reply.
    pub(super) fn send(&self, message: ClientMessage) -> Result<(), Failure> {
        self.reporter.send(message)
    }

    /// Reports a step and blocks until the coordinator replies.
    pub(super) fn wait_at(&mut self, step: Step) -> Result<Reply, Failure> {
        self.ask(ClientMessage::At(step))
    }

    /// Sends a message and blocks until the reply.
    pub(super) fn ask(&mut self, message: ClientMessage) -> Result<Reply, Failure> {
        self.ask_at(Timestamp::now(), message)
    }

    /// Sends a message with the given timestamp and blocks until the reply.
    pub(super) fn ask_at(
        &mut self,
        at: Timestamp,
        message: ClientMessage,
    ) -> Result<Reply, Failure> {
        self.reporter.send_at(at, message)?;
        loop {
            match self.read_reply(None)? {
                // `Failed` asks the client to block, which it does here anyway.
                Some(Reply::Failed) | None => {}
                Some(reply) => return Ok(reply),
            }
        }
    }

    /// Waits at a step, and calls `act` periodically meanwhile.
    ///
    /// [`Reply::Failed`] stands for a blocked thread: it stops the calls, but does not end the wait.
    pub(super) fn wait_at_with_timer(
        &mut self,
        step: Step,
        every: Duration,
        mut act: impl FnMut() -> Result<(), Failure>,
    ) -> Result<Reply, Failure> {
        self.send(ClientMessage::At(step))?;
        let mut every = Some(every);
        loop {
            match self.read_reply(every)? {
                Some(Reply::Failed) => every = None,
                Some(reply) => return Ok(reply),
                None => act()?,
            }
        }
    }

    /// Asks the account whether the job is still pending.
    pub(super) fn is_job_pending(&mut self, job: u8) -> Result<bool, Failure> {
        Ok(self.wait_at(Step::Looks(job))? == Reply::Accepted)
    }

    /// Charges the account. Returns whether the job is now done.
    pub(super) fn charge(&mut self, job: u8) -> Result<bool, Failure> {
        Ok(self.wait_at(Step::Charges(job))? != Reply::Stale)
    }

    /// Reads the next reply, or returns `None` on timeout.
    fn read_reply(&mut self, within: Option<Duration>) -> Result<Option<Reply>, Failure> {
        self.replies.get_ref().set_read_timeout(within)?;
        let mut line = String::new();
        match self.replies.read_line(&mut line) {
            Ok(0) => Err("the coordinator closed the control socket".into()),
            Ok(_) => Ok(Some(serde_json::from_str(&line)?)),
            // A reply is one small write, so a timeout never splits it.
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
