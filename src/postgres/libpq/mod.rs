//! Connects to a server as libpq does: its settings, transports and TLS.

pub(super) mod config;
pub(super) mod conninfo;
pub(super) mod credentials;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
pub(super) mod login;
pub(super) mod tls;
pub(super) mod transport;
pub(super) mod worker;
