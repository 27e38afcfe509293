//! SHA-256 fingerprints, by which a URL pins its server's certificate.

use data_encoding::HEXLOWER;
use std::fmt;
use std::str::FromStr;

/// The URL parameter, for Redis and PostgreSQL alike.
pub(crate) const PARAMETER: &str = "tls_fingerprint";

/// The SHA-256 digest of a certificate in DER form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint([u8; 32]);

impl Fingerprint {
    #[cfg(feature = "tls")]
    pub(crate) fn of(certificate: &[u8]) -> Self {
        use sha2::Digest;
        Self(sha2::Sha256::digest(certificate).into())
    }
}

/// Reads hexadecimal digits, with or without the colons that OpenSSL prints.
impl FromStr for Fingerprint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.to_ascii_lowercase();
        let digits = text.strip_prefix("sha256:").unwrap_or(&text);
        let bytes = HEXLOWER.decode(digits.replace(':', "").as_bytes()).ok();

        let digest = bytes.and_then(|bytes| bytes.try_into().ok());
        digest.map(Self).ok_or_else(|| {
            format!(
                "{PARAMETER} must be the 64 hexadecimal digits that `openssl x509 -noout \
                 -fingerprint -sha256` prints; repeat the parameter for several certificates"
            )
        })
    }
}

/// Shows it as the URL parameter.
impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PARAMETER}={}", HEXLOWER.encode(&self.0))
    }
}
