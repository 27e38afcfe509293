//! Builds rustls clients that verify a server by its fingerprint, its chain of trust, or both.
//!
//! Invariants:
//! 1. The server always proves that it has its certificate's private key.
//! 2. With neither a fingerprint nor a chain check, every server is rejected.
//! 3. A rejection by our own verifier names the certificate's fingerprint.

use super::Fingerprint;
use super::INVALID_PEER;
use super::features::crypto_provider;
use super::fingerprint::PARAMETER;
use rustls::client::WantsClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    SupportedProtocolVersion,
};
use std::fmt;
use std::sync::Arc;

/// Precedes the fingerprint in a rejection.
const PRESENTED: &str = "the server presented ";

/// Verifies a certificate against trusted authorities.
pub(crate) trait ChainCheck: fmt::Debug + Send + Sync {
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error>;
}

/// A client that presents `identity`, a certificate chain and its key as PEM.
pub(crate) fn client_config(
    pins: &[Fingerprint],
    chain_check: Option<Box<dyn ChainCheck>>,
    identity: Option<&(Vec<u8>, Vec<u8>)>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ClientConfig, String> {
    with_identity(builder(pins, chain_check, &[], versions)?, identity)
}

/// As [`client_config`], with rustls's own verifier.
pub(crate) fn standard_config(
    roots: Arc<RootCertStore>,
    identity: Option<&(Vec<u8>, Vec<u8>)>,
) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(crypto_provider()?)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    with_identity(builder.with_root_certificates(roots), identity)
}

pub(crate) fn with_identity(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    identity: Option<&(Vec<u8>, Vec<u8>)>,
) -> Result<ClientConfig, String> {
    let Some((chain, key)) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| "the client key is not an unencrypted PEM private key")?;
    builder
        .with_client_auth_cert(certificates("the client certificate", chain)?, key)
        .map_err(|error| format!("the client certificate or key is unusable: {error}"))
}

/// A client that rejects every server, and also offers signature `schemes` that it cannot verify.
pub(crate) fn probe_config(schemes: &[u16]) -> Result<ClientConfig, String> {
    Ok(builder(&[], None, schemes, rustls::DEFAULT_VERSIONS)?.with_no_client_auth())
}

fn builder(
    pins: &[Fingerprint],
    chain_check: Option<Box<dyn ChainCheck>>,
    extra_schemes: &[u16],
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, String> {
    let provider = crypto_provider()?;
    let algorithms = provider.signature_verification_algorithms;
    let mut schemes = algorithms.supported_schemes();
    schemes.extend(extra_schemes.iter().copied().map(SignatureScheme::from));
    let verifier = Verifier {
        pins: pins.to_vec(),
        chain_check,
        algorithms,
        schemes,
    };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

pub(crate) fn certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| format!("{what} is not a PEM certificate"))
}

/// The part of a rejection that names the fingerprint.
pub(crate) fn presented(rejection: &str) -> Option<&str> {
    rejection.find(PRESENTED).map(|at| &rejection[at..])
}

#[derive(Debug)]
struct Verifier {
    pins: Vec<Fingerprint>,
    chain_check: Option<Box<dyn ChainCheck>>,
    algorithms: WebPkiSupportedAlgorithms,
    schemes: Vec<SignatureScheme>,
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
        let fingerprint = Fingerprint::of(leaf);
        let is_pinned = self.pins.contains(&fingerprint);
        let verdict = match &self.chain_check {
            Some(check) if is_pinned || self.pins.is_empty() => check
                .verify(leaf, chain, name, now)
                .map_err(|error| error.to_string()),
            None if is_pinned => Ok(()),
            _ => Err(format!(
                "{INVALID_PEER}: it does not match the URL's {PARAMETER}"
            )),
        };
        match verdict {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(cause) => Err(Error::General(format!("{cause}; {PRESENTED}{fingerprint}"))),
        }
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
        self.schemes.clone()
    }
}
