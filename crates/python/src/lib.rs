//! `quorumlock._native`: the library's futures, for the Python package to poll.
//!
//! The public API, its argument checks and all waiting are in `python/quorumlock`.
//!
//! Invariants:
//! 1. Rust threads never call Python, so neither the GIL nor interpreter shutdown can block them.
//! 2. No call releases the GIL or waits for a server. A mutex that only Python threads take is
//!    therefore never locked during a fork.
#![cfg(unix)]

mod client;
mod error;
mod guard;
mod holder;
mod operation;
mod process;
mod request;
mod settings;

#[pyo3::pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use crate::{
        client::Client,
        guard::Guard,
        holder::Observer,
        operation::{Notifier, Operation, notifier},
        process::begin_exit,
        settings::{check_prefix, parse_duration, parse_masters, read_file, read_masters, unquote},
    };

    #[pymodule_export]
    const BARRIERS_SQL: &str = quorumlock::postgres::barriers::SQL;
    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
