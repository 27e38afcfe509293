//! How a master is reached: its address, transport and handshake.

pub(super) mod address;
pub(super) mod connect;
pub(super) mod endpoint;
pub(super) mod open;
pub(super) mod secret;
pub(super) mod subscriber;
#[cfg(feature = "tls")]
pub(super) mod system_roots;
#[cfg(feature = "tls")]
mod tls;
#[cfg(feature = "tls")]
mod tls_probe;
pub(super) mod transport;
