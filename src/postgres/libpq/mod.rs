//! Connects to a server as libpq does: its settings, transports and TLS.

mod authentication;
pub(super) mod close_notify;
pub(super) mod config;
pub(super) mod connect;
pub(super) mod conninfo;
pub(super) mod credentials;
pub(super) mod login;
mod negotiation;
pub(super) mod optional_tls;
mod pooler;
pub(super) mod recovery;
#[cfg(feature = "tls")]
pub(super) mod revocation;
#[cfg(feature = "tls")]
pub(super) mod tls;
pub(super) mod transport;
#[cfg(feature = "tls")]
pub(super) mod unverified;
pub(super) mod worker;
