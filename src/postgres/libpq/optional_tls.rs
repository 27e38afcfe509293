//! `sslmode=prefer` and `allow`: unverified TLS or plaintext, and the other if the first one fails.
//!
//! Invariants:
//! 1. If a plaintext login would succeed, so does the login here. libpq falls back after a failed
//!    handshake or a refusal; this also falls back after an error of the client, such as a missing password.
//! 2. The time spent on TLS counts against no timeout. It is excused only once the server has
//!    answered, so a silent server fails as early as without TLS.
//! 3. Logins begin in plaintext once a path has [stalled](super::stall) TLS.
//!
//! The request for TLS is sent here, because the driver reveals neither its answer nor its duration.

use super::close_notify;
use super::login::{Login, Opened, is_refusal, may_require_tls};
use super::stall::{HEAD_START, Paths};
use super::transport::{Connection, Handshake, Socket, into_stream};
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{from_io, from_postgres, with_timeout};
use crate::postgres::session::Session;
use crate::quorum::Moment;
use crate::sys::{clock, lock};
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::ops::ControlFlow;
use std::sync::Mutex;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect, TlsStream};
use tokio_postgres::{CancelToken, Client, Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

/// The protocol's `SSLRequest`: its length, and the code 1234.5679.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// What is tried first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preference {
    Tls,
    Plaintext,
}

pub(crate) struct OptionalTls {
    connector: MakeRustlsConnect,
    preference: Preference,
    /// When a login last reported the time that TLS has cost it, and that time.
    delay: Mutex<(Moment, Duration)>,
    paths: Paths,
}

/// Why there is no session over TLS.
enum Failure {
    /// The connection can still be used in plaintext.
    NotOffered(Opened),
    Handshake(Fault),
    Login(Fault),
    /// Plaintext would fail in the same way.
    Unrelated(Fault),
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
    fn excuse(&self, began: Moment) {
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
        let failure = match self.over_tls(login).await {
            Ok(session) => return Ok(session),
            Err(Failure::NotOffered(opened)) => return login.in_plaintext(opened).await,
            Err(Failure::Unrelated(fault)) => return Err(fault),
            Err(failure @ (Failure::Handshake(_) | Failure::Login(_))) => failure,
        };

        self.excuse(began);
        let session = login.in_plaintext(login.open().await?).await;
        session.map_err(|in_plaintext| explain(failure, in_plaintext))
    }

    async fn plaintext_first(&self, login: &Login<'_>) -> Result<Session, Fault> {
        let refusal = match login.in_plaintext(login.open().await?).await {
            Err(fault) if is_refusal(&fault) => fault,
            outcome => return outcome,
        };

        let session = self.over_tls(login).await;
        session.map_err(|failure| explain(failure, refusal))
    }

    /// Logs in over TLS, or in plaintext if the path stalls that.
    async fn over_tls(&self, login: &Login<'_>) -> Result<Session, Failure> {
        let mut opened = login.open().await.map_err(Failure::Unrelated)?;
        let head_start = HEAD_START.min(opened.time_left / 2);

        let began = clock::now();
        let in_its_place = |plaintext: Result<Session, Fault>| {
            self.excuse(began);
            plaintext.map_err(Failure::Unrelated)
        };

        let request = async move {
            let request = request_tls(&mut opened.stream);
            let is_offered = with_timeout(opened.time_left, request).await?;
            self.excuse(began);
            if !is_offered {
                self.paths.handle_negotiated(&login.target);
            }
            Ok((opened, is_offered))
        };
        let is_refused = |reply: &Result<(Opened, bool), Fault>| matches!(reply, Ok((_, false)));
        let reply = match self
            .paths
            .race(login, head_start, request, is_refused)
            .await
        {
            ControlFlow::Continue(reply) => reply,
            ControlFlow::Break(outcome) => return in_its_place(outcome),
        };
        let (opened, is_offered) = reply.map_err(|fault| classify(fault, Failure::Handshake))?;
        if !is_offered {
            return Err(Failure::NotOffered(opened));
        }

        // The rest of the timeout may allow for only one round trip, and a handshake takes up to two.
        let round_trips = clock::now().since(began).saturating_mul(2);
        let limit = opened.time_left.saturating_add(round_trips);
        let head_start = head_start.saturating_add(round_trips);

        let Ok(tls) = MakeTlsConnect::<Socket>::make_tls_connect(
            &mut self.connector.clone(),
            &login.target.name,
        );
        let socket = opened.stream;
        let handshake = async move { tls.connect(socket).await.map_err(from_io) };
        let handshake = login.worker.run(limit, handshake);
        let stream = match self
            .paths
            .race(login, head_start, handshake, |_| false)
            .await
        {
            ControlFlow::Continue(stream) => stream,
            ControlFlow::Break(outcome) => return in_its_place(outcome),
        };
        if matches!(&stream, Err(fault) if fault.kind() == FaultKind::Timeout) {
            self.paths.handle_timeout(&login.target);
        }
        let (stream, close_notify) = close_notify::share(stream.map_err(Failure::Handshake)?);
        self.paths.handle_negotiated(&login.target);

        let encrypted = Opened {
            stream,
            duplicate: opened.duplicate,
            time_left: opened.time_left,
        };
        self.excuse(began);

        let mut session = login
            .finish(encrypted, start_encrypted)
            .await
            .map_err(|fault| classify(fault, Failure::Login))?;
        session.optional_tls = Some(close_notify);
        Ok(session)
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

/// Returns whether the server offers TLS. It reads one byte, so no plaintext can enter the session.
async fn request_tls(socket: &mut Socket) -> Result<bool, Fault> {
    socket.write_all(&TLS_REQUEST).await.map_err(from_io)?;
    match socket.read_u8().await.map_err(from_io)? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        b'E' => Err(read_error(socket).await),
        _ => Err(Fault::with_detail(
            FaultKind::Protocol,
            "invalid reply to the request for TLS",
        )),
    }
}

/// Reads the rest of an `ErrorResponse`. The driver parses one only in a login, so this begins one
/// that sends nothing.
async fn read_error(socket: &mut Socket) -> Fault {
    let stream = tokio::io::join(b"E".as_slice().chain(socket), tokio::io::sink());
    let login = Config::new().user("none").connect_raw(stream, NoTls).await;
    login.map_or_else(from_postgres, |_| Fault::new(FaultKind::Protocol))
}

async fn start_encrypted(
    mut config: Config,
    stream: impl TlsStream + Unpin + Send + 'static,
) -> Result<(Client, Connection), Fault> {
    // With these settings the driver sends no request of its own, here or for a cancellation.
    config.ssl_mode(SslMode::Require);
    config.ssl_negotiation(SslNegotiation::Direct);

    let started = config.connect_raw(stream, Established).await;
    let (client, connection) = started.map_err(from_postgres)?;
    Ok((client, into_stream(connection)))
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

/// Wraps the fault of a `step`, unless it cannot be due to TLS.
fn classify(fault: Fault, step: fn(Fault) -> Failure) -> Failure {
    use FaultKind::{Loading, Pooled, Timeout, WrongPlace};
    match fault.is_server_full || matches!(fault.kind(), Loading | Pooled | Timeout | WrongPlace) {
        true => Failure::Unrelated(fault),
        false => step(fault),
    }
}

/// Whether no rule admits this kind of connection. The file's name is in every translation.
fn lacks_rule(fault: &Fault) -> bool {
    fault.to_string().contains("pg_hba.conf")
}

/// Of two failed logins, picks the fault that the user has to act on.
///
/// If the server accepts only one kind of connection, that is the fault of this kind.
fn explain(over_tls: Failure, in_plaintext: Fault) -> Fault {
    use FaultKind::{ConnectionLost, Timeout};

    if !may_require_tls(&in_plaintext) {
        return in_plaintext;
    }

    match over_tls {
        Failure::NotOffered(_) => in_plaintext,
        Failure::Login(fault) if lacks_rule(&fault) && !lacks_rule(&in_plaintext) => in_plaintext,
        Failure::Login(fault) | Failure::Unrelated(fault) => fault,
        // A refusal would end every wait, which a broken connection must not.
        Failure::Handshake(fault) if matches!(fault.kind(), ConnectionLost | Timeout) => fault,
        Failure::Handshake(fault) => {
            in_plaintext.followed_by(&format!("the TLS handshake failed too: {fault}"))
        }
    }
}
