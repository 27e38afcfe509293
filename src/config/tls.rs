//! Certificates for `rediss://` masters, and remedies for the errors of rustls.

use super::ConfigError;
use redis::ConnectionInfo;
use std::fmt;

/// Certificates for `rediss://` masters; see [`Builder::tls`](crate::Builder::tls).
///
/// By default the system's authorities are trusted and no client certificate is presented. A master
/// whose URL has `?tls_fingerprint=SHA256` is verified by that instead of by an authority.
#[derive(Clone, Default)]
#[must_use]
pub struct Tls {
    pub(crate) authorities: Option<Vec<u8>>,
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl Tls {
    /// Trusts these certificate authorities (PEM) instead of the system's.
    pub fn authorities(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.authorities = Some(pem.into());
        self
    }

    /// Presents this certificate chain and its unencrypted private key (both PEM).
    ///
    /// Redis requires a client certificate unless `tls-auth-clients` is turned off.
    pub fn identity(mut self, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.identity = Some((certificate.into(), key.into()));
        self
    }

    /// Adds the certificates to a TLS address; other addresses are left as they are.
    pub(crate) fn apply(&self, info: ConnectionInfo) -> Result<ConnectionInfo, ConfigError> {
        let is_tls = matches!(info.addr(), redis::ConnectionAddr::TcpTls { .. });
        if !is_tls || self.authorities.is_none() && self.identity.is_none() {
            return Ok(info);
        }
        self.attach(info).map_err(ConfigError::new)
    }

    #[cfg(not(feature = "tls"))]
    fn attach(&self, _info: ConnectionInfo) -> Result<ConnectionInfo, String> {
        Err(super::url::NO_TLS.to_owned())
    }

    /// redis-rs accepts a file without certificates, or a mismatched key, and fails at each connect.
    #[cfg(feature = "tls")]
    fn attach(&self, info: ConnectionInfo) -> Result<ConnectionInfo, String> {
        use super::verifier::certificates;
        use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
        use rustls::sign::CertifiedKey;

        if let Some(pem) = &self.authorities {
            certificates("the certificate authority", pem)?;
        }
        if let Some((certificate, key)) = &self.identity {
            let chain = certificates("the client certificate", certificate)?;
            let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| {
                "the client key is not an unencrypted PEM private key (`openssl pkey` decrypts one)"
            })?;
            if let Ok(provider) = super::features::crypto_provider() {
                CertifiedKey::from_der(chain, key, &provider).map_err(|error| {
                    let error = error.to_string();
                    let cause = explain_tls_error(&error).unwrap_or(&error);
                    format!("the client certificate cannot be used: {cause}")
                })?;
            }
        }
        let client_tls =
            self.identity
                .clone()
                .map(|(client_cert, client_key)| redis::ClientTlsConfig {
                    client_cert,
                    client_key,
                });
        let root_cert = self.authorities.clone();
        redis::Client::build_with_tls(
            info,
            redis::TlsCertificates {
                client_tls,
                root_cert,
            },
        )
        .map(|client| client.get_connection_info().clone())
        .map_err(|error| format!("the certificates cannot be used: {error}"))
    }
}

/// Shows what is set, never the key.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("authorities", &self.authorities.is_some())
            .field("identity", &self.identity.is_some())
            .finish()
    }
}

/// rustls's words for a rejected server. `Fault` recognizes an untrusted one by them, so our own
/// rejections use them too.
pub(crate) const INVALID_PEER: &str = "invalid peer certificate";

/// The cause and remedy of a rustls error, which reaches us as text.
///
/// Other crates read these words; see the header of `master/fault.rs` before you change them.
pub(crate) fn explain_tls_error(error: &str) -> Option<&'static str> {
    let has = |names: &[&str]| names.iter().any(|name| error.contains(name));
    Some(if has(&["CaUsedAsEndEntity"]) {
        "the server presents a CA certificate, which is what `openssl req -x509` makes by default; \
         create it again with `-addext basicConstraints=critical,CA:FALSE -addext \
         subjectAltName=DNS:HOST`, or with IP:ADDRESS in place of DNS:HOST"
    } else if has(&["UnsupportedCertVersion"]) {
        "the certificate is X.509 version 1; issue it again with an extension such as \
         subjectAltName, which makes it version 3"
    } else if has(&["UnknownIssuer", "certificate: BadSignature"]) {
        "the server's certificate was issued by an unknown authority; trust that authority's \
         certificate, as with `Tls::authorities`, or pin the server's in the URL. Given authorities \
         replace the system's, so include those of your other servers"
    } else if has(&["not valid for any names"]) {
        "the server's certificate has no subjectAltName, and its common name does not count; issue \
         it again with subjectAltName=DNS:HOST or IP:ADDRESS"
    } else if has(&["KeyMismatch"]) {
        "the private key belongs to another certificate"
    } else {
        return explain_tls_alert(error);
    })
}

/// The same for the alerts with which a server refuses the client's certificate, or its lack of one.
pub(crate) fn explain_tls_alert(error: &str) -> Option<&'static str> {
    let has = |names: &[&str]| names.iter().any(|name| error.contains(name));
    Some(if has(&["alert: CertificateRequired"]) {
        "the server requires a client certificate; give one, as with `Tls::identity`"
    } else if has(&["alert: HandshakeFailure"]) {
        "the server refused the TLS handshake; under TLS 1.2 that usually means that it requires a \
         client certificate, as with `Tls::identity`"
    } else if has(&[
        "alert: UnknownCA",
        "alert: BadCertificate",
        "alert: Certificate",
        "alert: UnsupportedCertificate",
        "alert: DecryptError",
    ]) {
        "the server rejected the client certificate; it must be current, and issued for clients \
         by an authority that the server trusts"
    } else {
        return None;
    })
}

/// Whether rustls has rejected a server's certificate for its dates.
pub(crate) fn is_out_of_date(error: &str) -> bool {
    let causes = ["certificate expired", "certificate not valid yet"];
    causes.iter().any(|cause| error.contains(cause))
}

/// Removes the words that rustls puts before a rejection by our own verifier.
pub(crate) fn without_verifier_prefix(error: &str) -> String {
    error.replace("unexpected error: invalid peer", "invalid peer")
}
