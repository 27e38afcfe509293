//! Makes redis-rs notice a change of the system's certificate authorities.
//!
//! From 1.8.4 on, it parses them once per process. A running client would then reject a server whose
//! authority was added later, and go on trusting one that was removed.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};

/// The hash of the certificates that were last seen.
static SEEN: AtomicU64 = AtomicU64::new(0);

/// Reads the system's certificates, which blocks, and clears redis-rs's copy if they have changed.
///
/// Clearing it every time would be simpler. But redis-rs reloads under a global mutex, for which
/// other connections wait, and which stays locked in a child that is forked meanwhile.
pub(super) fn refresh() {
    let mut hasher = DefaultHasher::new();
    let certificates = rustls_native_certs::load_native_certs().certs;
    certificates.hash(&mut hasher);

    // The hash is stored last, so that a parallel connect cannot use the old copy meanwhile.
    let hash = hasher.finish();
    if SEEN.load(Ordering::Acquire) != hash {
        clear_cache();
        SEEN.store(hash, Ordering::Release);
    }
}

/// redis-rs has neither the cache nor its function before 1.8.4, or if the application enables its
/// feature for native-tls or webpki-roots. Where it has, the glob import shadows the empty function.
#[expect(clippy::allow_attributes, reason = "only one of the two lints fires")]
#[allow(dead_code, unused_imports)]
fn clear_cache() {
    fn invalidate_cert_bundle() {}
    {
        use redis::*;
        invalidate_cert_bundle();
    }
}
