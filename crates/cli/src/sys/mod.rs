//! The operating system: clocks, threads, processes, signals and exit statuses.

pub(crate) mod clock;
pub(crate) mod exit;
pub(crate) mod process;
pub(crate) mod signals;
pub(crate) mod thread;
