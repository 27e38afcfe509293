//! Detects the features that the application has enabled in rustls and redis-rs.
//!
//! Neither crate can be asked, and each reveals a missing feature only while connecting, rustls by a
//! panic. So a fallback is declared for an item that the feature adds, and name resolution prefers
//! the real item where it exists.

use redis::ConnectionAddr;
#[cfg(feature = "tls")]
use {rustls::crypto::CryptoProvider, std::sync::Arc};

/// The provider that rustls would use: the installed one, or else the only one compiled in.
#[cfg(feature = "tls")]
pub(crate) fn crypto_provider() -> Result<Arc<CryptoProvider>, &'static str> {
    if let Some(installed) = CryptoProvider::get_default() {
        return Ok(Arc::clone(installed));
    }
    match built_in_providers() {
        [Some(only), None] | [None, Some(only)] => Ok(Arc::new(only)),
        [None, None] => Err(
            "TLS needs a crypto provider: run `cargo add rustls@0.23`, or call \
             install_default() on a provider of your own first",
        ),
        [Some(_), Some(_)] => Err("TLS needs a crypto provider, and rustls has two: call \
             rustls::crypto::aws_lc_rs::default_provider().install_default() first"),
    }
}

#[cfg(feature = "tls")]
#[expect(
    clippy::allow_attributes,
    reason = "which lints apply depends on rustls's features"
)]
#[allow(dead_code, deprecated, unused_imports, clippy::useless_conversion)]
fn built_in_providers() -> [Option<CryptoProvider>; 2] {
    mod absent {
        pub(super) fn default_provider() -> Option<super::CryptoProvider> {
            None
        }
    }
    use {absent as ring, absent as aws_lc_rs};
    {
        use rustls::crypto::*;
        [
            ring::default_provider().into(),
            aws_lc_rs::default_provider().into(),
        ]
    }
}

/// Whether redis-rs keeps a copy of the system's authorities, which shows that it trusts those. It has
/// none with its features for webpki-roots or native-tls, or before 1.8.4.
#[cfg(feature = "tls")]
#[expect(clippy::allow_attributes, reason = "only one of the two lints fires")]
#[allow(dead_code, unused_imports)]
pub(crate) fn redis_caches_system_roots() -> bool {
    use std::any::Any;

    fn invalidate_cert_bundle() {}
    let absent = invalidate_cert_bundle.type_id();
    {
        use redis::*;
        invalidate_cert_bundle.type_id() != absent
    }
}

/// Whether redis-rs can skip the verification of certificates, as `#insecure` asks.
#[expect(
    clippy::allow_attributes,
    reason = "which lints apply depends on redis-rs's features"
)]
#[allow(dead_code)]
pub(crate) fn supports_insecure_tls() -> bool {
    trait Absent: Sized {
        fn set_danger_accept_invalid_hostnames(&mut self, _: bool) -> Option<Self> {
            None
        }
    }
    impl Absent for ConnectionAddr {}
    fn is_unit<T: 'static>(_: impl FnOnce(&mut ConnectionAddr, bool) -> T) -> bool {
        std::any::TypeId::of::<T>() == std::any::TypeId::of::<()>()
    }
    // The inherent method returns nothing.
    is_unit(ConnectionAddr::set_danger_accept_invalid_hostnames)
}
