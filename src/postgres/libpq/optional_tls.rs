//! `sslmode=prefer` and `allow`: unverified TLS or plaintext, and the other if the first one fails.
//!
//! Invariants:
//! 1. Plaintext follows a refusal of TLS, of the handshake or of the authentication, as in libpq. It also
//!    follows an error of the client, such as a missing password, a second broken login, and a
//!    [test of the path](super::stall).
//! 2. A password that the server has accepted over TLS is not sent again.
//! 3. The time spent on TLS counts against no timeout. It is excused only once the server has
//!    answered, so a silent server fails as early as without TLS.
//! 4. Logins begin in plaintext while a path stalls TLS or hangs up on it.

use super::authentication::Authentication;
use super::close_notify;
use super::greeting::Greeting;
use super::login::{Login, Opened, is_refusal, may_require_tls};
use super::negotiation::{Failure, negotiate, request_tls};
use super::paths::Paths;
use super::stall::negotiate_or_test;
use super::transport::{Connection, Handshake, Socket};
use crate::master::{Fault, FaultKind, Reason};
use crate::postgres::fault::from_postgres;
use crate::postgres::session::Session;
use crate::quorum::Moment;
use crate::sys::{clock, lock};
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Mutex;
use std::time::Duration;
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
    pub(super) connector: MakeRustlsConnect,
    preference: Preference,
    /// When a login last reported the time that TLS has cost it, and that time.
    delay: Mutex<(Moment, Duration)>,
    pub(super) paths: Paths,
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
            delay: Mutex::new((Moment::ZERO, Duration::ZERO)),
            paths: Paths::default(),
        }
    }

    /// How much TLS has delayed the logins that made progress since `began`.
    pub(super) fn delay_since(&self, began: Moment) -> Duration {
        match *lock(&self.delay) {
            (reported, delay) if reported >= began => delay,
            _ => Duration::ZERO,
        }
    }

    /// Excuses the time since `began`. Of overlapping logins, the slowest counts.
    pub(super) fn excuse(&self, began: Moment) {
        let now = clock::now();
        let mut latest = lock(&self.delay);
        let (reported, delay) = *latest;
        let overlapping = (reported >= began).then_some(delay);
        *latest = (now, now.since(began).max(overlapping.unwrap_or_default()));
    }

    pub(super) async fn log_in(&self, login: &Login<'_>) -> Result<Session, Fault> {
        match self.preference {
            Preference::Tls if !self.paths.stalls(&login.target) => self.tls_first(login).await,
            Preference::Tls | Preference::Plaintext => self.plaintext_first(login).await,
        }
    }

    async fn tls_first(&self, login: &Login<'_>) -> Result<Session, Fault> {
        let began = clock::now();
        let mut outcome = self.over_tls(login).await;

        // One broken connection is no evidence against TLS, and the server may have accepted the password.
        if matches!(&outcome, Err(Failure::Login(fault)) if is_broken(fault)) {
            outcome = self.over_tls(login).await;
            self.excuse(began);
        }

        let failure = match outcome {
            Ok(session) => return Ok(session),
            Err(Failure::NotOffered(opened)) => return login.in_plaintext(opened).await,
            Err(Failure::Unrelated(fault)) => return Err(fault),
            Err(Failure::Silent) => return Err(Fault::new(FaultKind::Timeout)),
            Err(failure) => failure,
        };

        self.excuse(began);
        let session = login.in_plaintext(login.open().await?).await;
        let session = match session {
            Ok(session) => session,
            Err(in_plaintext) => return Err(explain(failure, in_plaintext)),
        };

        match failure {
            // On a distant server, a short wait needs all of its time to prepare the session.
            Failure::Stalled => self.excuse(began),
            // Only now is it a verdict, since a proxy also hangs up while its server restarts.
            Failure::Broken(_) => {
                self.paths
                    .handle_stall(&login.target, login.timeout, clock::now())
            }
            _ => {}
        }
        Ok(session)
    }

    async fn plaintext_first(&self, login: &Login<'_>) -> Result<Session, Fault> {
        let refusal = match login.in_plaintext(login.open().await?).await {
            Err(fault) if is_refusal(&fault) => fault,
            outcome => return outcome,
        };

        let session = self.over_tls(login).await;
        session.map_err(|failure| explain(failure, refusal))
    }

    /// Logs in over TLS, or completes the greeting if the server turns out to have none.
    async fn over_tls(&self, login: &Login<'_>) -> Result<Session, Failure> {
        let opened = login.open().await.map_err(Failure::Unrelated)?;
        let began = clock::now();
        let mut greeting = Greeting::new(login);

        let outcome = negotiate_or_test(self, login, opened, &mut greeting).await;
        if matches!(outcome, Err(Failure::NotOffered(_))) && greeting.is_open() {
            // A proxy may have only one place for both connections.
            drop(outcome);
            let session = greeting.finish().await;
            self.excuse(began);
            return session.map_err(Failure::Unrelated);
        }
        greeting.close().await;

        let encrypted = outcome?;
        self.excuse(began);
        log_in_encrypted(login, encrypted).await
    }

    /// Negotiates and hangs up, to see whether a path still stalls.
    pub(super) async fn retest(&self, login: &Login<'_>, limit: Duration) {
        if let Ok(opened) = login.open().await {
            let outcome = negotiate(&self.connector, login, opened, limit, drop).await;
            self.paths.handle_outcome(&login.target, &outcome);
        }
    }

    /// Cancels the statement of a session that [`log_in`](Self::log_in) has encrypted.
    pub(super) async fn cancel(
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
) -> Result<Session, Failure> {
    let authentication = Authentication::default();
    let start = |config, stream| start_encrypted(config, stream, authentication.clone());

    let session = login.finish(opened, start).await;
    session.map_err(|fault| match authentication.is_accepted() {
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
    type Error = Infallible;
    type Future = Ready<Result<S, Infallible>>;

    fn connect(self, stream: S) -> Self::Future {
        ready(Ok(stream))
    }
}

/// An alert of TLS has the kind `Unreachable`.
fn is_broken(fault: &Fault) -> bool {
    use FaultKind::{ConnectionLost, Terminated, Unreachable};
    matches!(fault.kind(), ConnectionLost | Terminated | Unreachable)
}

fn lacks_rule(fault: &Fault) -> bool {
    Reason::of(fault) == Some(Reason::NoHbaRule)
}

/// Of two failed logins, picks the fault that the user has to act on.
///
/// If the server accepts only one kind of connection, that is the fault of this kind.
fn explain(over_tls: Failure, in_plaintext: Fault) -> Fault {
    if !may_require_tls(&in_plaintext) {
        return in_plaintext;
    }

    match over_tls {
        Failure::NotOffered(_) | Failure::Stalled => in_plaintext,
        Failure::Login(fault) if lacks_rule(&fault) && !lacks_rule(&in_plaintext) => in_plaintext,
        Failure::Login(fault) | Failure::Unrelated(fault) => fault,
        // A refusal would end every wait, which a broken connection must not.
        Failure::Broken(fault) => fault,
        Failure::Silent => Fault::new(FaultKind::Timeout),
        Failure::Handshake(fault) => {
            in_plaintext.followed_by(&format!("the TLS handshake failed too: {fault}"))
        }
    }
}
