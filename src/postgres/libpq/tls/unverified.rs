//! The rustls connector for `sslmode=prefer` and `allow`, which accepts any certificate.
//!
//! It protects against eavesdropping, but not against an impostor. No mode that requires TLS uses it.

use super::verified::{finish, read, versions};
use crate::config::features::crypto_provider;
use crate::config::verifier::with_identity;
use crate::postgres::libpq::config::TlsSettings;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, NamedGroup, SignatureScheme};
use std::sync::Arc;
use tokio_postgres_rustls::MakeRustlsConnect;
use x509_cert::der::{Decode, Encode};

/// Returns `None` without a usable crypto provider.
pub(crate) fn connector(settings: &TlsSettings) -> Option<MakeRustlsConnect> {
    let mut provider = Arc::unwrap_or_clone(crypto_provider().ok()?);
    // Before version 18, a server by default accepts only this group. Another would cost a round trip.
    let groups = &mut provider.kx_groups;
    groups.sort_by_key(|group| group.name() != NamedGroup::secp256r1);

    let verifier = AnyCertificate(provider.signature_verification_algorithms);
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(versions(settings))
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    // The server may not ask for a certificate, so an unusable one is no error.
    let identified = settings.identity.as_ref().and_then(|(cert, key)| {
        let pem = (read("sslcert", cert).ok()?, read("sslkey", key).ok()?);
        with_identity(builder.clone(), Some(&pem)).ok()
    });
    let config = identified.unwrap_or_else(|| builder.with_no_client_auth());
    Some(finish(config, settings))
}

/// The server must still prove that it has the certificate's key, which channel binding relies on.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, cert, signature, &self.0)
    }

    /// Takes the key out first, since rustls rejects a certificate of version 1, which
    /// `openssl x509 -req` has long issued by default.
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = x509_cert::Certificate::from_der(cert)
            .and_then(|cert| cert.tbs_certificate().subject_public_key_info().to_der());
        match key {
            Ok(key) => crypto::verify_tls13_signature_with_raw_key(
                message,
                &key.into(),
                signature,
                &self.0,
            ),
            Err(_) => crypto::verify_tls13_signature(message, cert, signature, &self.0),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
