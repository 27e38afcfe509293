//! Negotiates optional TLS on one connection: the request, and then the handshake.
//!
//! The request is sent here, because the driver reveals neither its answer nor its duration.

use super::close_notify;
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{from_io, from_postgres, with_timeout};
use crate::postgres::libpq::login::{Login, Opened};
use crate::postgres::libpq::transport::Socket;
use crate::sys::clock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

/// The protocol's `SSLRequest`: its length, and the code 1234.5679.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// Why there is no session over TLS.
pub(super) enum Failure {
    /// The connection can still be used in plaintext.
    NotOffered(Opened),
    /// The server agreed to TLS, but the handshake timed out.
    Stalled,
    Handshake(Fault),
    Login(Fault),
    /// It is no reason to try plaintext.
    Unrelated(Fault),
}

impl Failure {
    /// Wraps the fault of a `step`, unless it cannot be due to TLS.
    pub(super) fn classify(fault: Fault, step: fn(Fault) -> Self) -> Self {
        use FaultKind::{Loading, Pooled, Timeout, WrongPlace};
        match fault.is_server_full
            || matches!(fault.kind(), Loading | Pooled | Timeout | WrongPlace)
        {
            true => Self::Unrelated(fault),
            false => step(fault),
        }
    }

    /// A hang-up is no refusal: a proxy also hangs up while its server restarts, or to end a stall.
    fn of_negotiation(fault: Fault) -> Self {
        match fault.kind() {
            FaultKind::ConnectionLost => {
                Self::Unrelated(fault.explained("the peer hung up during the TLS negotiation"))
            }
            _ => Self::classify(fault, Self::Handshake),
        }
    }
}

/// Each step has the time that is left in `opened`, and the handshake two round trips more.
pub(super) async fn negotiate(
    connector: &MakeRustlsConnect,
    login: &Login<'_>,
    mut opened: Opened,
) -> Result<Opened<close_notify::Stream>, Failure> {
    // A timeout here says nothing about TLS: a paused server or a full proxy is just as silent.
    let limit = opened.time_left;
    let began = clock::now();
    let reply = with_timeout(limit, request_tls(&mut opened.stream)).await;
    if !reply.map_err(Failure::of_negotiation)? {
        return Err(Failure::NotOffered(opened));
    }

    // The limit may allow for only one round trip, and a handshake takes up to two.
    let round_trips = clock::now().since(began).saturating_mul(2);
    let host = &login.target.name;
    let Ok(tls) = MakeTlsConnect::<Socket>::make_tls_connect(&mut connector.clone(), host);
    let socket = opened.stream;
    let handshake = async move { tls.connect(socket).await.map_err(from_io) };
    let handshake = login
        .worker
        .run(limit.saturating_add(round_trips), handshake);
    match handshake.await {
        Ok(stream) => Ok(Opened {
            stream: close_notify::Stream::new(stream),
            duplicate: opened.duplicate,
            time_left: opened.time_left,
        }),
        Err(fault) if fault.kind() == FaultKind::Timeout => Err(Failure::Stalled),
        Err(fault) => Err(Failure::of_negotiation(fault)),
    }
}

/// Returns whether the server offers TLS. It reads one byte, so no plaintext can enter the session.
pub(super) async fn request_tls(socket: &mut Socket) -> Result<bool, Fault> {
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
