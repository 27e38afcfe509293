//! TLS: `verified` if the URL requires it, and otherwise `optional`, with an `unverified` connector.

mod authentication;
pub(in crate::postgres) mod close_notify;
mod negotiation;
pub(in crate::postgres) mod optional;
#[cfg(feature = "tls")]
mod revocation;
#[cfg(feature = "tls")]
pub(in crate::postgres) mod unverified;
#[cfg(feature = "tls")]
pub(in crate::postgres) mod verified;
