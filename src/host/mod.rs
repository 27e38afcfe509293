//! Threads, and the limits that the host sets for this process. Unlike `sys`, every layer with I/O may use it.

pub(crate) mod blocking;
pub(crate) mod limit;
mod pool;
pub(crate) mod thread;
