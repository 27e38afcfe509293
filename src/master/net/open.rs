//! Opens a connection in the best protocol that the server has, or finds out why that fails.
//!
//! Invariant: a probe sends credentials only as the URL's own scheme would.

use super::connect::send;
use super::endpoint::{Announcer, Server};
use super::transport::{Connection, Framing, probe_framing};
use crate::master::{Endpoint, Fault, FaultKind};
use redis::{AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, PushInfo, PushKind};
use std::time::Duration;

/// The longest that a TLS handshake runs before the port is probed for plaintext.
const PROBE_AFTER: Duration = Duration::from_secs(1);

pub(crate) fn config(timeout: Duration) -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(Some(timeout))
        .set_response_timeout(None)
}

/// Connects and logs in. `on_end` is called on disconnect.
///
/// # Cancel safety
/// Dropping the future closes what was opened.
pub(crate) async fn open(
    endpoint: &Endpoint,
    timeout: Duration,
    on_end: impl Fn() + Send + Sync + 'static,
) -> Result<Connection, Fault> {
    let negotiating = negotiate(endpoint, timeout, on_end);
    let Some(server) = endpoint.server() else {
        return negotiating.await;
    };

    let info = &server.info;
    let opened = if is_tls(info) {
        // A plaintext Redis never answers a TLS handshake.
        let stalled = async {
            tokio::time::sleep(PROBE_AFTER.min(timeout / 2)).await;
            wrong_scheme(server).await
        };
        tokio::select! {
            biased;
            opened = negotiating => opened,
            Some(fault) = stalled => return Err(fault),
        }
    } else {
        negotiating.await
    };

    let fault = match opened {
        Ok(connection) => return Ok(connection),
        Err(fault) => fault,
    };

    // These faults have several possible causes, which a further probe may tell apart.
    Err(match fault.kind() {
        FaultKind::ConnectionLost => explain_disconnect(endpoint, server, timeout, fault).await,
        #[cfg(feature = "tls")]
        FaultKind::Untrusted if server.tls.pins.is_empty() => {
            explain_untrusted(server, timeout / 4, fault).await
        }
        #[cfg(feature = "tls")]
        FaultKind::Auth if fault.is_handshake_failure() => {
            let cause = tokio::time::timeout(timeout / 2, super::tls_probe::incompatibility(info));
            cause.await.ok().flatten().unwrap_or(fault)
        }
        // rustls has received something other than TLS.
        _ if fault.to_string().contains("corrupt message") => {
            wrong_scheme(server).await.unwrap_or(fault)
        }
        _ => fault,
    })
}

async fn negotiate(
    endpoint: &Endpoint,
    timeout: Duration,
    on_end: impl Fn() + Send + Sync + 'static,
) -> Result<Connection, Fault> {
    let resp3 = config(timeout).set_push_sender(move |push: PushInfo| {
        if push.kind == PushKind::Disconnection {
            on_end();
        }
        Ok::<(), ()>(())
    });

    match endpoint.dial(&resp3, timeout).await {
        // Fall back to RESP2, where the end of an idle connection is only noticed at the next request.
        // NOAUTH despite a password comes from a Valkey whose HELLO is disabled: a working HELLO
        // would have checked the password.
        Err(error)
            if lacks_resp3(&error)
                || endpoint.password().is_some() && error.code() == Some("NOAUTH") =>
        {
            let mut connection = endpoint
                .with_resp2()
                .dial(&config(timeout), timeout)
                .await?;
            connection.is_resp2 = true;
            Ok(connection)
        }
        opened => Ok(opened?),
    }
}

/// Adds the fingerprint of the server's certificate.
#[cfg(feature = "tls")]
async fn explain_untrusted(server: &Server, limit: Duration, fault: Fault) -> Fault {
    server.tls.system_roots.expire();

    match tokio::time::timeout(limit, super::tls_probe::presented(&server.info)).await {
        Ok(Some(presented)) => fault.followed_by(&presented),
        _ => fault,
    }
}

/// Finds out why the peer closed the connection during the handshake.
async fn explain_disconnect(
    endpoint: &Endpoint,
    server: &Server,
    timeout: Duration,
    fault: Fault,
) -> Fault {
    // A server that refuses a client says why and closes. redis-rs drops that reply if it also awaits
    // one to SELECT. The second try also keeps a single broken connection from ending a wait.
    match negotiate(&endpoint.without_database(), timeout, || ()).await {
        Err(again) if again.kind() == FaultKind::ConnectionLost => {}
        Err(again) if again.is_server_answer() => return again,
        _ => return fault,
    }

    if closes_on_hello(endpoint, timeout).await {
        return Fault::with_detail(
            FaultKind::WrongPlace,
            "it is a proxy that closes the connection on HELLO, as twemproxy does; list the \
             servers behind it instead",
        );
    }

    wrong_scheme(server).await.unwrap_or_else(|| {
        fault.explained(if is_tls(&server.info) {
            "during the handshake; the server may require a client certificate, or have reached maxclients"
        } else {
            "during the handshake"
        })
    })
}

fn is_tls(info: &ConnectionInfo) -> bool {
    matches!(info.addr(), ConnectionAddr::TcpTls { .. })
}

/// The fault of a URL whose scheme is not the one that its port answers to.
async fn wrong_scheme(server: &Server) -> Option<Fault> {
    let info = &server.info;
    let remedy = match (probe_framing(info).await?, is_tls(info)) {
        (Framing::Tls, false) => "a TLS port needs rediss://",
        (Framing::Plaintext, true) => match server.announcer {
            None => {
                "this port does not use TLS; give the server's TLS port, or write redis:// for plaintext"
            }
            Some(Announcer::Sentinel(_)) => {
                "that port does not use TLS; let the Sentinels monitor the TLS port, with tls-replication yes"
            }
            Some(Announcer::ClusterNode(_)) => {
                "that port does not use TLS; before Redis 7.2, nodes announce their TLS ports only with tls-cluster yes"
            }
        },
        (Framing::Tls, true) | (Framing::Plaintext, false) => return None,
    };
    Some(Fault::with_detail(FaultKind::WrongPlace, remedy))
}

/// Whether the peer closes working connections on `HELLO`, and leaves an older one open. A link that
/// breaks would end that one too.
async fn closes_on_hello(endpoint: &Endpoint, timeout: Duration) -> bool {
    let minimal = endpoint.with_resp2();
    let config = config(timeout);
    let Ok(mut control) = minimal.dial(&config, timeout).await else {
        return false;
    };

    for _ in 0..2 {
        let Ok(mut probe) = minimal.dial(&config, timeout).await else {
            return false;
        };
        let closes = answers_ping(&mut probe).await
            && send(&mut probe, &[b"HELLO", b"3"])
                .await
                .is_err_and(|fault| fault.kind() == FaultKind::ConnectionLost);
        if !closes {
            return false;
        }
    }

    answers_ping(&mut control).await
}

async fn answers_ping(connection: &mut Connection) -> bool {
    let reply = send(connection, &[b"PING"]).await;
    let reply = reply.map_err(|fault| fault.kind());
    matches!(
        reply,
        Ok(_) | Err(FaultKind::Auth | FaultKind::NoPermission)
    )
}

fn lacks_resp3(error: &redis::RedisError) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    error.kind() == redis::ErrorKind::RESP3NotSupported
        || text.contains("unknown command") && text.contains("hello")
        || text.contains("noproto")
}
