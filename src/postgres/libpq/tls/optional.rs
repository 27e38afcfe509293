//! `sslmode=prefer` and `allow`: unverified TLS or plaintext, and the other if the first one fails.
//!
//! Invariants:
//! 1. Plaintext follows a refusal of TLS, of the handshake or of the authentication, as in libpq. It also
//!    follows an error of the client, such as a missing password, and a second login that an error ends.
//! 2. Plaintext never follows a timeout or a hang-up, which is how a proxy can end a stall.
//! 3. A password that the server has accepted over TLS is not sent again.

use super::authentication::Authentication;
use super::close_notify;
use super::negotiation::{Failure, negotiate, request_tls};
use crate::master::{Fault, FaultKind, Reason};
use crate::postgres::fault::from_postgres;
use crate::postgres::libpq::login::{LoggedIn, Login, Opened, is_refusal, may_require_tls};
use crate::postgres::libpq::transport::{Connection, Handshake, Socket, Target};
use std::future::{Ready, ready};
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::tls::{TlsConnect, TlsStream};
use tokio_postgres::{CancelToken, Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

/// What is tried first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preference {
    Tls,
    Plaintext,
}

pub(crate) struct OptionalTls {
    connector: MakeRustlsConnect,
    preference: Preference,
}

impl OptionalTls {
    #[cfg_attr(
        not(feature = "tls"),
        expect(dead_code, reason = "only that feature has a connector")
    )]
    pub(crate) fn new(connector: MakeRustlsConnect, preference: Preference) -> Self {
        Self {
            connector,
            preference,
        }
    }

    pub(in crate::postgres) async fn log_in(&self, login: &Login<'_>) -> Result<LoggedIn, Fault> {
        match self.preference {
            Preference::Tls => self.tls_first(login).await,
            Preference::Plaintext => self.plaintext_first(login).await,
        }
    }

    async fn tls_first(&self, login: &Login<'_>) -> Result<LoggedIn, Fault> {
        let mut outcome = self.over_tls(login).await;

        // One broken connection is no evidence against TLS, and the server may have accepted the password.
        if matches!(&outcome, Err(Failure::Login(fault)) if is_broken(fault)) {
            outcome = self.over_tls(login).await;
        }

        let failure = match outcome {
            Ok(logged_in) => return Ok(logged_in),
            Err(Failure::NotOffered(opened)) => return login.in_plaintext(opened).await,
            Err(Failure::Unrelated(fault)) => return Err(fault),
            Err(Failure::Login(fault)) if fault.kind() == FaultKind::ConnectionLost => {
                return Err(fault);
            }
            Err(Failure::Stalled) => return Err(stalled(login).because(Reason::StalledTls)),
            Err(failure) => failure,
        };

        let logged_in = login.in_plaintext(login.open().await?).await;
        logged_in.map_err(|in_plaintext| explain(login, failure, in_plaintext))
    }

    async fn plaintext_first(&self, login: &Login<'_>) -> Result<LoggedIn, Fault> {
        let refusal = match login.in_plaintext(login.open().await?).await {
            Err(fault) if is_refusal(&fault) => fault,
            outcome => return outcome,
        };

        let logged_in = self.over_tls(login).await;
        logged_in.map_err(|failure| explain(login, failure, refusal))
    }

    async fn over_tls(&self, login: &Login<'_>) -> Result<LoggedIn, Failure> {
        let opened = login.open().await.map_err(Failure::Unrelated)?;
        let encrypted = negotiate(&self.connector, login, opened).await?;
        log_in_encrypted(login, encrypted).await
    }

    /// Cancels the statement of a session that [`log_in`](Self::log_in) has encrypted.
    pub(in crate::postgres) async fn cancel(
        &self,
        token: CancelToken,
        mut socket: Socket,
        host: &str,
    ) -> Result<(), Fault> {
        if !request_tls(&mut socket).await? {
            return Err(Fault::with_detail(
                FaultKind::Protocol,
                "TLS is no longer offered",
            ));
        }
        self.connector.cancel(token, socket, host).await
    }
}

async fn log_in_encrypted(
    login: &Login<'_>,
    opened: Opened<close_notify::Stream>,
) -> Result<LoggedIn, Failure> {
    let authentication = Authentication::default();
    let start = |config, stream| start_encrypted(config, stream, authentication.clone());

    let logged_in = login.finish(opened, start).await;
    logged_in.map_err(|fault| match authentication.is_accepted() {
        true => Failure::Unrelated(fault),
        false => Failure::classify(fault, Failure::Login),
    })
}

async fn start_encrypted(
    mut config: Config,
    stream: close_notify::Stream,
    authentication: Authentication,
) -> Result<(Client, Connection), Fault> {
    // With these settings the driver sends no request of its own, here or for a cancellation.
    config.ssl_mode(SslMode::Require);
    config.ssl_negotiation(SslNegotiation::Direct);

    let close_notify = stream.close_notify();
    let stream = authentication.watch(stream);
    let started = config.connect_raw(stream, Established).await;
    let (client, connection) = started.map_err(from_postgres)?;

    let mut connection = Connection::new(connection);
    connection.close_notify = Some(close_notify);
    Ok((client, connection))
}

/// Passes an encrypted stream to the driver as such, so that SCRAM can bind to its channel.
struct Established;

impl<S: TlsStream + Unpin> TlsConnect<S> for Established {
    type Stream = S;
    type Error = !;
    type Future = Ready<Result<S, !>>;

    fn connect(self, stream: S) -> Self::Future {
        ready(Ok(stream))
    }
}

/// An alert of TLS has the kind `Unreachable`.
fn is_broken(fault: &Fault) -> bool {
    use FaultKind::{ConnectionLost, Terminated, Unreachable};
    matches!(fault.kind(), ConnectionLost | Terminated | Unreachable)
}

/// It names the host, since the error's address is the whole list.
fn stalled(login: &Login<'_>) -> Fault {
    let Target { name, port, .. } = &login.target;
    let detail = format!("{name}:{port} agreed to TLS, but the handshake stalled");
    Fault::with_detail(FaultKind::Timeout, detail)
}

fn lacks_rule(fault: &Fault) -> bool {
    Reason::of(fault) == Some(Reason::NoHbaRule)
}

/// Of two failed logins, picks the fault that the user has to act on.
///
/// If the server accepts only one kind of connection, that is the fault of this kind.
fn explain(login: &Login<'_>, over_tls: Failure, in_plaintext: Fault) -> Fault {
    if !may_require_tls(&in_plaintext) {
        return in_plaintext;
    }

    match over_tls {
        Failure::NotOffered(_) => in_plaintext,
        Failure::Login(fault) if lacks_rule(&fault) && !lacks_rule(&in_plaintext) => in_plaintext,
        Failure::Login(fault) | Failure::Unrelated(fault) => fault,
        // The server has refused plaintext, so this lacks the reason whose hint is `sslmode=disable`.
        Failure::Stalled => stalled(login),
        Failure::Handshake(fault) => {
            in_plaintext.followed_by(&format!("the TLS handshake failed too: {fault}"))
        }
    }
}
