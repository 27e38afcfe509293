//! Builds the rustls connector from libpq's TLS settings.

use super::close_notify::{self, CloseNotify};
use super::revocation::RevocationLists;
use crate::config::features::crypto_provider;
use crate::config::read_file;
use crate::config::verifier::{ChainCheck, certificates, client_config};
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{from_io, from_postgres};
use crate::postgres::libpq::config::TlsSettings;
use crate::postgres::libpq::transport::{Connection, Handshake, Pending, Socket};
use crate::sys::{blocking, limit};
use futures_util::future::BoxFuture;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, Error, RootCertStore, SupportedProtocolVersion};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{CancelToken, Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

/// PEM given to the builder. It takes precedence over the files in [`TlsSettings`].
#[derive(Clone, Default)]
pub(crate) struct Pem {
    pub(crate) authorities: Option<Vec<u8>>,
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
}

pub(crate) fn handshake(settings: &TlsSettings, pem: Pem) -> Result<Box<dyn Handshake>, String> {
    let (connector, has_revocation_lists) = connector(settings, pem.clone())?;
    // The default list may be created later.
    let own_roots = pem.authorities.is_some() || settings.root_cert.is_some();
    Ok(
        if has_revocation_lists || own_roots && settings.default_crl.is_some() {
            Box::new(Reloading(Arc::new((settings.clone(), pem))))
        } else {
            Box::new(connector)
        },
    )
}

/// Also returns whether it checks revocation lists.
fn connector(settings: &TlsSettings, mut pem: Pem) -> Result<(Verified, bool), String> {
    if let (None, Some((cert, key))) = (&pem.identity, &settings.identity) {
        pem.identity = Some((read("sslcert", cert)?, read("sslkey", key)?));
    }
    let authorities = match settings.skip_chain && pem.authorities.is_none() {
        true => None,
        false => Some(Authorities::load(settings, pem.authorities)?),
    };
    let has_lists = authorities
        .as_ref()
        .is_some_and(|of| of.revocation.is_some());
    let chain_check = authorities.map(|check| Box::new(check) as _);
    let identity = pem.identity.as_ref();
    let config = client_config(&settings.pins, chain_check, identity, versions(settings))?;
    Ok((Verified(finish(config, settings)), has_lists))
}

pub(super) fn versions(settings: &TlsSettings) -> &'static [&'static SupportedProtocolVersion] {
    static ONLY_TLS13: [&SupportedProtocolVersion; 1] = [&rustls::version::TLS13];
    match settings.only_tls13 {
        true => &ONLY_TLS13,
        false => rustls::DEFAULT_VERSIONS,
    }
}

/// Applies the settings that do not concern certificates.
pub(super) fn finish(mut config: ClientConfig, settings: &TlsSettings) -> MakeRustlsConnect {
    config.enable_sni = !settings.skip_sni;
    // Required for sslnegotiation=direct.
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    MakeRustlsConnect::new(config)
}

/// The error omits the path: a variable such as PGSSLKEY may hold the key itself by mistake.
pub(crate) fn read(key: &str, path: &Path) -> Result<Vec<u8>, String> {
    let variable = key.to_uppercase();
    read_file(path)
        .map(Vec::from)
        .map_err(|error| format!("cannot read {key} (PG{variable}): {error}"))
}

/// Leaves the negotiation to the driver, but keeps the means to close the stream properly.
struct Verified(MakeRustlsConnect);

impl Handshake for Verified {
    fn start<'a>(
        &'a self,
        config: Config,
        socket: Socket,
        host: &'a str,
    ) -> Pending<'a, (Client, Connection)> {
        Box::pin(async move {
            let Ok(tls) = MakeTlsConnect::<Socket>::make_tls_connect(&mut self.0.clone(), host);
            let (sender, mut receiver) = oneshot::channel();
            let started = config.connect_raw(socket, Sharing { tls, sender }).await;
            let (client, connection) = started.map_err(from_postgres)?;

            let mut connection = Connection::new(connection);
            connection.close_notify = receiver.try_recv().ok();
            Ok((client, connection))
        })
    }

    fn cancel<'a>(&'a self, token: CancelToken, socket: Socket, host: &'a str) -> Pending<'a, ()> {
        self.0.cancel(token, socket, host)
    }
}

/// One handshake, which sends back the session's side of its stream.
struct Sharing {
    tls: <MakeRustlsConnect as MakeTlsConnect<Socket>>::TlsConnect,
    sender: oneshot::Sender<CloseNotify>,
}

impl TlsConnect<Socket> for Sharing {
    type Stream = close_notify::Stream;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Stream>>;

    fn connect(self, socket: Socket) -> Self::Future {
        Box::pin(async move {
            let stream = close_notify::Stream::new(self.tls.connect(socket).await?);
            drop(self.sender.send(stream.close_notify()));
            Ok(stream)
        })
    }
}

/// Reads the files for each connection, as libpq does, because revocation lists expire.
struct Reloading(Arc<(TlsSettings, Pem)>);

impl Reloading {
    async fn load(&self) -> Result<Verified, Fault> {
        let inputs = Arc::clone(&self.0);
        let load = move || match connector(&inputs.0, inputs.1.clone()) {
            Ok((connector, _)) => Ok(connector),
            // An untrusted server ends every wait, which a shortage must not.
            Err(cause) => Err(limit::lack_of_descriptors()
                .map_or_else(|| Fault::with_detail(FaultKind::Untrusted, cause), from_io)),
        };
        blocking::run("TLS files", load).await.map_err(from_io)?
    }
}

impl Handshake for Reloading {
    fn start<'a>(
        &'a self,
        config: Config,
        socket: Socket,
        host: &'a str,
    ) -> Pending<'a, (Client, Connection)> {
        Box::pin(async move { self.load().await?.start(config, socket, host).await })
    }

    fn cancel<'a>(&'a self, token: CancelToken, socket: Socket, host: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.load().await?.cancel(token, socket, host).await })
    }
}

/// rustls's own checks, with two things that libpq allows: `verify-ca`, and a server that presents
/// the trusted root certificate itself, as made by `openssl req -x509`.
#[derive(Debug)]
struct Authorities {
    roots: RootCertStore,
    trusted: Vec<CertificateDer<'static>>,
    revocation: Option<RevocationLists>,
    skip_hostname: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Authorities {
    fn load(settings: &TlsSettings, mut pem: Option<Vec<u8>>) -> Result<Self, String> {
        if let (None, Some(path)) = (&pem, &settings.root_cert) {
            pem = Some(read("sslrootcert", path)?);
        }
        let trusted = match &pem {
            Some(pem) => certificates("the root certificate", pem)?,
            // Anyone can obtain a certificate for some name from a public authority.
            None if settings.skip_hostname => {
                return Err("sslmode=verify-ca needs sslrootcert".into());
            }
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        if roots.is_empty() {
            return Err("no usable root certificate: name one with sslrootcert, or pin the server's with tls_fingerprint".into());
        }
        Ok(Self {
            roots,
            revocation: RevocationLists::load(settings, &trusted, pem.is_some())?,
            trusted,
            skip_hostname: settings.skip_hostname,
            algorithms: crypto_provider()?.signature_verification_algorithms,
        })
    }
}

impl ChainCheck for Authorities {
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let (cert, algorithms) = (ParsedCertificate::try_from(leaf)?, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&cert, &self.roots, chain, now, algorithms)
        {
            // The validity period is checked before this.
            Err(error) if is_ca_used_as_leaf(&error) => {
                if !self.trusted.contains(leaf) {
                    return Err(rustls::CertificateError::UnknownIssuer.into());
                }
            }
            other => other?,
        }
        if let Some(lists) = &self.revocation {
            lists.verify(leaf, chain, name, now)?;
        }
        if !self.skip_hostname {
            verify_server_name(&cert, name)?;
        }
        Ok(())
    }
}

/// Whether the server has presented an authority's certificate. rustls has no variant for that.
pub(super) fn is_ca_used_as_leaf(error: &Error) -> bool {
    let Error::InvalidCertificate(rustls::CertificateError::Other(other)) = error else {
        return false;
    };
    matches!(
        other.0.downcast_ref(),
        Some(webpki::Error::CaUsedAsEndEntity)
    )
}
