//! The client's end of the control socket.

use super::Failure;
use crate::real::clock::Stamp;
use crate::real::talk::{Line, Reply, Said, Step};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Sends messages to the coordinator and reads its replies.
pub(super) struct Voice {
    news: News,
    answers: BufReader<UnixStream>,
}

/// The sending half, for threads that expect no reply.
#[derive(Clone)]
pub(super) struct News(Arc<Mutex<UnixStream>>);

impl News {
    /// Sends a message with the current time.
    pub(super) fn tell(&self, said: Said) -> Result<(), Failure> {
        self.tell_of(Stamp::now(), said)
    }

    /// Sends a message with the given timestamp.
    pub(super) fn tell_of(&self, at: Stamp, said: Said) -> Result<(), Failure> {
        let mut line = serde_json::to_vec(&Line { at, said })?;
        line.push(b'\n');
        let mut stream = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stream.write_all(&line)?;
        Ok(())
    }
}

impl Voice {
    /// Opens the socket that was passed as stdin.
    pub(super) fn new() -> Result<Self, Failure> {
        let socket = io::stdin().as_fd().try_clone_to_owned()?;
        let stream = UnixStream::from(socket);
        Ok(Self {
            news: News(Arc::new(Mutex::new(stream.try_clone()?))),
            answers: BufReader::new(stream),
        })
    }

    /// Reads the masters' addresses, which the coordinator sends first.
    pub(super) fn masters(&mut self) -> Result<Vec<String>, Failure> {
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }

    /// Clones the sending half.
    pub(super) fn news(&self) -> News {
        self.news.clone()
    }

    /// Sends a message without waiting for a reply.
    pub(super) fn tell(&self, said: Said) -> Result<(), Failure> {
        self.news.tell(said)
    }

    /// Reports a step and blocks until the coordinator replies.
    pub(super) fn stand(&mut self, step: Step) -> Result<Reply, Failure> {
        self.ask(Said::At(step))
    }

    /// Sends a message and blocks until the reply.
    pub(super) fn ask(&mut self, said: Said) -> Result<Reply, Failure> {
        self.ask_of(Stamp::now(), said)
    }

    /// Sends a message with the given timestamp and blocks until the reply.
    pub(super) fn ask_of(&mut self, at: Stamp, said: Said) -> Result<Reply, Failure> {
        self.news.tell_of(at, said)?;
        loop {
            match self.answer(None)? {
                Some(Reply::Stuck) | None => {}
                Some(reply) => return Ok(reply),
            }
        }
    }

    /// Waits at a step, calling `act` periodically until the coordinator sends [`Reply::Stuck`].
    pub(super) fn stand_and(
        &mut self,
        step: Step,
        every: Duration,
        mut act: impl FnMut() -> Result<(), Failure>,
    ) -> Result<Reply, Failure> {
        self.tell(Said::At(step))?;
        let mut every = Some(every);
        loop {
            match self.answer(every)? {
                Some(Reply::Stuck) => every = None,
                Some(reply) => return Ok(reply),
                None => act()?,
            }
        }
    }

    /// Asks the account whether the job is still pending.
    pub(super) fn is_to_be_done(&mut self, job: u8) -> Result<bool, Failure> {
        Ok(self.stand(Step::Looks(job))? == Reply::Accepted)
    }

    /// Charges the account. Returns whether the job is now done.
    pub(super) fn charge(&mut self, job: u8) -> Result<bool, Failure> {
        Ok(self.stand(Step::Charges(job))? != Reply::Stale)
    }

    /// Reads the next reply, or returns `None` on timeout.
    fn answer(&mut self, within: Option<Duration>) -> Result<Option<Reply>, Failure> {
        self.answers.get_ref().set_read_timeout(within)?;
        let mut line = String::new();
        match self.answers.read_line(&mut line) {
            Ok(0) => Err("the coordinator closed the control socket".into()),
            Ok(_) => Ok(Some(serde_json::from_str(&line)?)),
            // A reply is one small write, so a timeout never splits it.
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
