//! The TLS handshake with a master, and which certificates it trusts.
//!
//! redis-rs knows no pins. It also loads the system's authorities when they are not needed, fails on
//! one broken file among them, and holds a global mutex meanwhile, which a forked child inherits
//! locked. So it makes only the handshakes whose settings we cannot see.

use super::system_roots::SystemRoots;
use super::transport::{Connection, connect_with};
use crate::config::features::redis_caches_system_roots;
use crate::config::{Fingerprint, Tls, verifier};
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, RedisResult, TlsCertificates,
};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// How a server is verified: by the pins if there are any, else by the given authorities, else by
/// the system's.
#[derive(Clone, Default)]
pub(super) struct TlsSettings {
    pub(super) pins: Vec<Fingerprint>,
    authorities: Option<Arc<RootCertStore>>,
    pub(super) system_roots: SystemRoots,
    /// The client's certificate chain and key, as PEM.
    identity: Option<(Vec<u8>, Vec<u8>)>,
    /// A caller's own `ConnectionInfo` may have further settings, which only redis-rs can read.
    pub(super) is_from_url: bool,
}

impl TlsSettings {
    /// Replaces the certificates by those of `tls`, which must have been validated.
    pub(super) fn set_certificates(&mut self, tls: &Tls) {
        // Authorities mean nothing beside pins, so they alone do not replace an identity there.
        let has_authorities = tls.authorities.is_some() && self.pins.is_empty();
        if !has_authorities && tls.identity.is_none() {
            return;
        }

        self.identity.clone_from(&tls.identity);
        self.authorities = tls.authorities.as_ref().map(|pem| {
            let mut roots = RootCertStore::empty();
            let certificates = verifier::certificates("the certificate authority", pem);
            roots.add_parsable_certificates(certificates.unwrap_or_default());
            Arc::new(roots)
        });
    }

    /// Whether [`dial`](Self::dial) serves this address. Otherwise redis-rs connects.
    pub(super) fn can_dial(&self, info: &ConnectionInfo) -> bool {
        let ConnectionAddr::TcpTls { insecure, .. } = info.addr() else {
            return false;
        };

        // The application may have compiled other authorities into redis-rs.
        let knows_authorities = self.authorities.is_some() || redis_caches_system_roots();
        !self.pins.is_empty() || self.is_from_url && !insecure && knows_authorities
    }

    /// Opens a connection. The caller enforces `connect_timeout`.
    pub(super) async fn dial(
        &self,
        info: &ConnectionInfo,
        config: AsyncConnectionConfig,
        connect_timeout: Duration,
    ) -> RedisResult<Connection> {
        // The socket comes first, so that a dead master costs no read of the system's authorities.
        let secure = |socket, host| self.secure(socket, host, connect_timeout);
        let stream = connect_with(info, secure).await?;

        let (inner, driver) =
            MultiplexedConnection::new_with_config(info.redis_settings(), stream, config).await?;
        Ok(Connection::with_driver(inner, driver))
    }

    /// Lets a connection that redis-rs makes notice a change of the system's authorities.
    pub(super) async fn refresh_redis_roots(&self, connect_timeout: Duration) -> io::Result<()> {
        if self.authorities.is_some() || !redis_caches_system_roots() {
            return Ok(());
        }
        self.system_roots.refresh_redis(connect_timeout).await
    }

    async fn secure(
        &self,
        socket: TcpStream,
        host: &str,
        connect_timeout: Duration,
    ) -> io::Result<TlsStream<TcpStream>> {
        let identity = self.identity.as_ref();
        let mut system = None;
        let config = if !self.pins.is_empty() {
            verifier::client_config(&self.pins, None, identity, rustls::DEFAULT_VERSIONS)
        } else if let Some(roots) = &self.authorities {
            verifier::standard_config(Arc::clone(roots), identity)
        } else {
            let system = system.insert(self.system_roots.load(connect_timeout).await?);
            verifier::standard_config(Arc::clone(&system.roots), identity)
        };

        let secured = handshake(socket, host, config.map_err(io::Error::other)?).await;
        if let (Err(error), Some(system)) = (&secured, system)
            && let Some(error) = system.blame_skipped_files(error)
        {
            self.system_roots.expire();
            return Err(error);
        }
        secured
    }
}

pub(super) async fn handshake(
    socket: TcpStream,
    host: &str,
    config: ClientConfig,
) -> io::Result<TlsStream<TcpStream>> {
    let name = host.to_owned().try_into().map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, socket).await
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
