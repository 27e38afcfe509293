//! How a master is reached: its address, transport and handshake.

pub(super) mod address;
pub(super) mod connect;
pub(super) mod endpoint;
pub(super) mod open;
#[cfg(feature = "tls")]
pub(super) mod pinned;
pub(super) mod secret;
pub(super) mod subscriber;
#[cfg(feature = "tls")]
mod system_roots;
pub(super) mod transport;
