//! Turns flags and variables into connections, and waits for a lock on them.

pub(crate) mod backend;
pub(crate) mod direct;
pub(crate) mod enclosing;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod waiting;
