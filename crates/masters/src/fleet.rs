//! A group of independent servers, started in parallel.

use std::ops::Deref;
use std::thread;
use std::time::Duration;

use crate::clock::eventually;
use crate::fail;
use crate::relay::Relay;
use crate::server::Server;
use crate::start::{ServerBuilder, StartError};

/// N servers, used as a slice of [`Server`].
///
/// With `QUORUMLOCK_TEST_DELAY_MS` set, requests reach the last of three or more servers that much later. This
/// exposes tests that expect a command on every master when a call has returned at the quorum.
#[derive(Debug)]
pub struct Fleet {
    servers: Vec<Server>,
}

impl Fleet {
    /// Starts this many default servers in parallel.
    ///
    /// # Panics
    /// Start-up fails; [`Fleet::with`] returns the error instead.
    #[must_use]
    #[track_caller]
    pub fn start(count: usize) -> Self {
        Self::with(count, |_| Server::builder()).unwrap_or_else(|error| fail(&error.to_string()))
    }

    /// Starts this many servers in parallel, each with the settings given for its index.
    ///
    /// # Errors
    /// The first error of [`ServerBuilder::start`]; the other servers are killed.
    pub fn with(
        count: usize,
        settings: impl Fn(usize) -> ServerBuilder,
    ) -> Result<Self, StartError> {
        let mut servers = start_all((0..count).map(settings))?;
        if let ([_, _, .., last], Some(delay)) = (&mut servers[..], configured_delay()?) {
            let relay = Relay::try_to(last.address())?;
            relay.replace_lag(delay);
            last.delay = Some(std::panic::AssertUnwindSafe(relay));
        }
        Ok(Self { servers })
    }

    /// The URL of each, in order.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.servers.iter().map(Server::url).collect()
    }

    /// How many keys there are on all running servers together.
    ///
    /// # Panics
    /// A running server does not answer.
    #[must_use]
    #[track_caller]
    pub fn total_keys(&self) -> usize {
        self.servers
            .iter()
            .filter(|server| server.is_running())
            .map(|server| server.keys().len())
            .sum()
    }

    /// The indices of the running servers that have the key.
    ///
    /// # Panics
    /// A running server does not answer.
    #[must_use]
    #[track_caller]
    pub fn holders(&self, key: impl AsRef<[u8]>) -> Vec<usize> {
        let key = key.as_ref();
        let found = self
            .servers
            .iter()
            .enumerate()
            .filter(|(_, server)| server.is_running() && server.exists(key));
        found.map(|(index, _)| index).collect()
    }

    /// Waits until every running server has the key; an acquisition returns as soon as a quorum has it.
    ///
    /// # Panics
    /// One lacks it after that time, or does not answer.
    #[track_caller]
    pub fn assert_key_on_all(&self, key: impl AsRef<[u8]>, within: Duration) {
        let key = key.as_ref();
        let on_all = || {
            self.iter()
                .all(|server| !server.is_running() || server.exists(key))
        };
        if !eventually(within, on_all) {
            fail(&format!(
                "after {within:?} the key {} is only on {:?}",
                key.escape_ascii(),
                self.holders(key)
            ));
        }
    }

    /// Waits until no running server has the key.
    ///
    /// # Panics
    /// * one still has it after that time; the message says which, its value and its time left;
    /// * a running server does not answer.
    #[track_caller]
    pub fn assert_no_key(&self, key: impl AsRef<[u8]>, within: Duration) {
        let key = key.as_ref();
        if !eventually(within, || self.holders(key).is_empty()) {
            let left: Vec<_> = self
                .holders(key)
                .into_iter()
                .map(|index| self.describe(index, key))
                .collect();
            fail(&format!(
                "after {within:?} the key {} is still on: {}",
                key.escape_ascii(),
                left.join("; ")
            ));
        }
    }

    #[track_caller]
    fn describe(&self, index: usize, key: &[u8]) -> String {
        let server = &self.servers[index];
        let value = server
            .command(&[b"GET".as_slice(), key])
            .map_or_else(|error| error.to_string(), |reply| reply.text());
        format!(
            "server {index} at {} ({value}, {:?} left)",
            server.address(),
            server.pttl(key)
        )
    }
}

impl Deref for Fleet {
    type Target = [Server];

    fn deref(&self) -> &[Server] {
        &self.servers
    }
}

/// Starts the servers in parallel. If one fails, the others are killed.
pub(crate) fn start_all(
    builders: impl IntoIterator<Item = ServerBuilder>,
) -> Result<Vec<Server>, StartError> {
    thread::scope(|scope| {
        let threads: Vec<_> = builders
            .into_iter()
            .map(|builder| scope.spawn(|| builder.start()))
            .collect();
        threads
            .into_iter()
            .map(|thread| {
                thread
                    .join()
                    .unwrap_or_else(|_| fail("a server's start-up thread panicked"))
            })
            .collect()
    })
}

fn configured_delay() -> std::io::Result<Option<Duration>> {
    const NAME: &str = "QUORUMLOCK_TEST_DELAY_MS";
    let Ok(text) = std::env::var(NAME) else {
        return Ok(None);
    };
    let millis = text
        .parse()
        .map_err(|error| std::io::Error::other(format!("{NAME}={text}: {error}")))?;
    Ok(Some(Duration::from_millis(millis)))
}
