//! Builds the rustls connector, using the `CryptoProvider` that the application installed.

use super::config::TlsSettings;
use crate::config::read_file;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::path::Path;
use std::sync::Arc;
use tokio_postgres_rustls::MakeRustlsConnect;

/// PEM given to the builder. It takes precedence over the files in [`TlsSettings`].
#[derive(Default)]
pub(super) struct Pem {
    pub(super) authorities: Option<Vec<u8>>,
    pub(super) identity: Option<(Vec<u8>, Vec<u8>)>,
}

pub(super) fn connector(settings: &TlsSettings, mut pem: Pem) -> Result<MakeRustlsConnect, String> {
    if let (None, Some(path)) = (&pem.authorities, &settings.root_cert) {
        pem.authorities = Some(read("sslrootcert", path)?);
    }
    if let (None, Some((cert, key))) = (&pem.identity, &settings.identity) {
        pem.identity = Some((read("sslcert", cert)?, read("sslkey", key)?));
    }
    let trusted = match &pem.authorities {
        Some(pem) => certificates("the root certificate", pem)?,
        // Anyone can obtain a certificate for some name from a public authority.
        None if settings.skip_hostname => return Err("sslmode=verify-ca needs sslrootcert".into()),
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    if roots.is_empty() {
        return Err("no usable root certificate: name one with sslrootcert".into());
    }
    let provider = CryptoProvider::get_default().ok_or("install a rustls CryptoProvider first")?;
    let versions = if settings.only_tls13 {
        &[&rustls::version::TLS13]
    } else {
        rustls::DEFAULT_VERSIONS
    };
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(versions)
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier {
            roots,
            trusted,
            skip_hostname: settings.skip_hostname,
            algorithms: provider.signature_verification_algorithms,
        }));
    let mut config = match &pem.identity {
        Some((cert, key)) => {
            let key = PrivateKeyDer::from_pem_slice(key)
                .map_err(|_| "the client key is not an unencrypted PEM private key")?;
            builder
                .with_client_auth_cert(certificates("the client certificate", cert)?, key)
                .map_err(|error| format!("the client certificate or key is unusable: {error}"))?
        }
        None => builder.with_no_client_auth(),
    };
    config.enable_sni = !settings.skip_sni;
    // Required for sslnegotiation=direct.
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(MakeRustlsConnect::new(config))
}

/// The error omits the path: a variable such as PGSSLKEY may hold the key itself by mistake.
fn read(key: &str, path: &Path) -> Result<Vec<u8>, String> {
    let variable = key.to_uppercase();
    read_file(path)
        .map(Vec::from)
        .map_err(|error| format!("cannot read {key} (PG{variable}): {error}"))
}

fn certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| format!("{what} is not a PEM certificate"))
}

/// rustls's own checks, with two things that libpq allows: `verify-ca`, and a server that presents
/// the trusted root certificate itself, as made by `openssl req -x509`.
#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    trusted: Vec<CertificateDer<'static>>,
    skip_hostname: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (cert, algorithms) = (ParsedCertificate::try_from(leaf)?, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&cert, &self.roots, chain, now, algorithms)
        {
            // rustls has no variant for this error. The validity period is checked before it.
            Err(error) if error.to_string().contains("CaUsedAsEndEntity") => {
                if !self.trusted.contains(leaf) {
                    return Err(rustls::CertificateError::UnknownIssuer.into());
                }
            }
            other => other?,
        }
        if !self.skip_hostname {
            verify_server_name(&cert, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, cert, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, cert, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
