//! Further handshakes, which explain why one has failed.

use super::tls::handshake;
use super::transport::connect_tcp;
use crate::config::verifier;
use crate::master::{Fault, FaultKind};
use redis::ConnectionInfo;

/// The types of key that rustls's providers may lack, with their signature schemes (RFC 8446, 4.2.3).
const RARE_KEYS: [(&str, &[u16]); 2] =
    [("P-521", &[0x0603]), ("RSA-PSS", &[0x0809, 0x080a, 0x080b])];
const REISSUE: &str = "issue its certificate with a plain RSA, P-256, P-384 or Ed25519 key";

/// The error of a handshake that also offers `schemes`, and rejects any certificate.
async fn probe(info: &ConnectionInfo, schemes: &[u16]) -> Option<String> {
    let config = verifier::probe_config(schemes).ok()?;
    let (socket, host) = connect_tcp(info).await.ok()?;
    Some(handshake(socket, host, config).await.err()?.to_string())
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
