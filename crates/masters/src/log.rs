//! The log of requests to a master.

use std::time::Duration;

use crate::clock::Stopwatch;

/// One request, as the relay or the scripted master received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// A sequence number across all connections.
    pub seq: u64,
    /// Which connection it came on, counted from 1.
    pub connection: u64,
    /// When its last byte arrived, since the relay or the master started.
    pub at: Duration,
    /// The command name and its arguments.
    pub args: Vec<Vec<u8>>,
}

impl Request {
    /// The command name in upper case.
    #[must_use]
    pub fn name(&self) -> String {
        self.args
            .first()
            .map(|name| String::from_utf8_lossy(name).to_ascii_uppercase())
            .unwrap_or_default()
    }

    /// Whether any argument contains these bytes.
    #[must_use]
    pub fn mentions(&self, bytes: impl AsRef<[u8]>) -> bool {
        let wanted = bytes.as_ref();
        self.args
            .iter()
            .any(|arg| arg.windows(wanted.len().max(1)).any(|part| part == wanted))
    }

    /// The arguments as readable text, for messages.
    #[must_use]
    pub fn text(&self) -> String {
        self.args
            .iter()
            .map(|arg| arg.escape_ascii().to_string())
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// A request log that assigns sequence numbers.
#[derive(Debug)]
pub(crate) struct RequestLog {
    watch: Stopwatch,
    next: u64,
    pub(crate) requests: Vec<Request>,
}

impl RequestLog {
    pub(crate) fn start() -> Self {
        Self {
            watch: Stopwatch::start(),
            next: 0,
            requests: Vec::new(),
        }
    }

    pub(crate) fn note(&mut self, connection: u64, args: Vec<Vec<u8>>) -> &Request {
        let (seq, at) = (self.next, self.elapsed());
        self.next += 1;
        self.requests.push_mut(Request {
            seq,
            connection,
            at,
            args,
        })
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.watch.elapsed()
    }
}
