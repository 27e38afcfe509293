//! TLS handshakes without redis-rs: those that trust fingerprints, and those that explain a failure.

use super::transport::{Connection, connect_tcp};
use crate::config::{Fingerprint, verifier};
use crate::master::{Fault, FaultKind};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, ConnectionInfo, RedisResult, TlsCertificates};
use rustls::ClientConfig;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The types of key that rustls's providers may lack, with their signature schemes (RFC 8446, 4.2.3).
const RARE_KEYS: [(&str, &[u16]); 2] =
    [("P-521", &[0x0603]), ("RSA-PSS", &[0x0809, 0x080a, 0x080b])];
const REISSUE: &str = "issue its certificate with a plain RSA, P-256, P-384 or Ed25519 key";

/// The certificates that a server may present, and the client's own.
#[derive(Clone)]
pub(super) struct Pins {
    pub(super) fingerprints: Vec<Fingerprint>,
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl Pins {
    pub(super) async fn dial(
        &self,
        info: &ConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> RedisResult<Connection> {
        let stream = self.handshake(info).await?;
        let (inner, driver) =
            MultiplexedConnection::new_with_config(info.redis_settings(), stream, config).await?;
        Ok(Connection::with_driver(inner, driver))
    }

    async fn handshake(&self, info: &ConnectionInfo) -> io::Result<TlsStream<TcpStream>> {
        let identity = self.identity.as_ref();
        let versions = rustls::DEFAULT_VERSIONS;
        let config = verifier::client_config(&self.fingerprints, None, identity, versions);
        handshake(info, config.map_err(io::Error::other)?).await
    }
}

async fn handshake(
    info: &ConnectionInfo,
    config: ClientConfig,
) -> io::Result<TlsStream<TcpStream>> {
    let (stream, host) = connect_tcp(info).await?;
    let name = host.to_owned().try_into().map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, stream).await
}

/// The error of a handshake that also offers `schemes`, and rejects any certificate.
async fn probe(info: &ConnectionInfo, schemes: &[u16]) -> Option<String> {
    let config = verifier::probe_config(schemes).ok()?;
    Some(handshake(info, config).await.err()?.to_string())
}

/// Names the fingerprint of the server's certificate, from a handshake that rejects it.
pub(super) async fn presented(info: &ConnectionInfo) -> Option<String> {
    let rejection = probe(info, &[]).await?;
    verifier::presented(&rejection).map(str::to_owned)
}

/// Why the server refuses the handshake, if it does so before it presents its certificate. A later
/// refusal is about the client's.
pub(super) async fn incompatibility(info: &ConnectionInfo) -> Option<Fault> {
    if !probe(info, &[]).await?.contains("alert: HandshakeFailure") {
        return None;
    }

    // A server that presents its certificate once a rare signature scheme is offered has a key of
    // that type.
    let is_presented = async |(key, schemes): (&'static str, &'static [u16])| {
        verifier::presented(&probe(info, schemes).await?).map(|_| key)
    };
    let keys = futures_util::future::join_all(RARE_KEYS.map(is_presented)).await;

    Some(match keys.into_iter().flatten().next() {
        Some(key) => Fault::with_detail(
            FaultKind::Untrusted,
            format!(
                "the server's key is of type {key}, which this client cannot verify; {REISSUE}"
            ),
        ),
        None => Fault::with_detail(
            FaultKind::WrongPlace,
            format!(
                "it has no TLS cipher suite, curve or key type in common with this client; allow \
                 TLS 1.3, and if its key is of another type, {REISSUE}"
            ),
        ),
    })
}

/// Removes all authorities, so that redis-rs, which knows nothing of pins, cannot connect.
pub(super) fn without_authorities(info: ConnectionInfo) -> RedisResult<ConnectionInfo> {
    let none = TlsCertificates {
        client_tls: None,
        root_cert: Some(Vec::new()),
    };
    Ok(Client::build_with_tls(info, none)?
        .get_connection_info()
        .clone())
}
