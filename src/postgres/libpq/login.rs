//! One login to one host: the socket, the handshake and their share of the connect timeout.

use super::transport::{Connection, Handshake, Socket, Target};
use super::worker::Worker;
use crate::master::{Fault, FaultKind, Reason};
use crate::postgres::fault::{from_io, with_timeout};
use crate::sys::clock;
use redis::io::tcp::socket2;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::{Client, Config, NoTls};

pub(in crate::postgres) struct Login<'a> {
    pub(in crate::postgres) target: Target,
    pub(in crate::postgres) config: Config,
    pub(in crate::postgres) worker: &'a Worker,
    /// The limit for each socket, from opening it to the end of its handshake.
    pub(in crate::postgres) timeout: Duration,
}

/// A connection on which the login has not begun.
pub(in crate::postgres) struct Opened<S = Socket> {
    pub(super) stream: S,
    pub(super) duplicate: socket2::Socket,
    pub(super) time_left: Duration,
}

/// A connection whose login has succeeded, and whose I/O has not been started.
pub(crate) struct LoggedIn {
    pub(crate) client: Client,
    pub(crate) connection: Connection,
    /// A duplicate of the connection's socket.
    pub(crate) socket: socket2::Socket,
    pub(crate) target: Target,
}

impl Login<'_> {
    pub(in crate::postgres) async fn open(&self) -> Result<Opened, Fault> {
        let began = clock::now();
        let socket = with_timeout(self.timeout, self.target.open(&self.config)).await?;
        Ok(Opened {
            duplicate: socket.duplicate().map_err(from_io)?,
            stream: socket,
            time_left: self.timeout.saturating_sub(clock::now().since(began)),
        })
    }

    /// Logs in, and leaves the negotiation of TLS to the driver.
    pub(in crate::postgres) async fn start(
        &self,
        opened: Opened,
        tls: Arc<dyn Handshake>,
    ) -> Result<LoggedIn, Fault> {
        let host = self.target.name.clone();
        let handshake = |config, socket| async move { tls.start(config, socket, &host).await };
        self.finish(opened, handshake).await
    }

    pub(super) async fn in_plaintext(&self, opened: Opened) -> Result<LoggedIn, Fault> {
        self.start(opened, Arc::new(NoTls)).await
    }

    /// Runs `handshake` on the worker, within the rest of the timeout.
    pub(super) async fn finish<S, F>(
        &self,
        opened: Opened<S>,
        handshake: impl FnOnce(Config, S) -> F,
    ) -> Result<LoggedIn, Fault>
    where
        F: Future<Output = Result<(Client, Connection), Fault>> + Send + 'static,
    {
        let handshake = handshake(self.config.clone(), opened.stream);
        let (client, connection) = self.worker.run(opened.time_left, handshake).await?;
        Ok(LoggedIn {
            client,
            connection,
            socket: opened.duplicate,
            target: self.target.clone(),
        })
    }
}

/// Whether the login was refused. Poolers and proxies do that with codes of their own.
pub(super) fn is_refusal(fault: &Fault) -> bool {
    matches!(fault.kind(), FaultKind::Auth | FaultKind::Server) && !fault.is_server_full
}

/// Whether a plaintext login may have failed for its lack of TLS.
pub(super) fn may_require_tls(fault: &Fault) -> bool {
    let is_unauthorized = matches!(
        Reason::of(fault),
        Some(Reason::NoHbaRule | Reason::NotAuthorized)
    );
    is_refusal(fault) && (fault.kind() == FaultKind::Server || is_unauthorized)
}
