//! `quorumlock._native`: the library's futures, for the Python package to poll.
//!
//! The public API, its argument checks and the loops that wait are in `python/quorumlock`.
//!
//! Invariants:
//! 1. Rust threads never call Python, so neither the GIL nor interpreter shutdown can block them.
//! 2. No call runs Python code either: arguments, results and errors are built-in types. Python code
//!    can give up the GIL, and at exit that ends a daemon thread by unwinding through our frames.
//! 3. Only the methods named `wait` block or release the GIL, and then hold no mutex. One that only
//!    Python threads take is therefore never locked during a fork. `initialize` keeps this true of PyO3.

mod acquisition;
mod client;
#[cfg(windows)]
mod clock;
mod credentials;
mod error;
mod external;
mod guard;
mod hints;
mod holder;
mod initialize;
mod notifier;
mod operation;
mod process;
mod request;
mod resource;
mod samples;
mod settings;
mod status;

#[pyo3::pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use crate::{
        acquisition::Acquisition,
        client::Client,
        credentials::ProviderCall,
        external::{ExternalLock, Recollection, judge, roll_call_names, should_fail_early},
        guard::{Guard, Tether},
        holder::Observer,
        initialize::initialize,
        notifier::{Notifier, is_asleep},
        operation::{Operation, sleep},
        process::begin_exit,
        samples::{categories_warning, keep_samples, metrics, take_samples},
        settings::{
            check_prefix, parse_duration, parse_masters, parse_path, read_certificates,
            read_masters, unquote,
        },
    };

    #[cfg(windows)]
    #[pymodule_export]
    use crate::clock::monotonic;

    #[pymodule_export]
    const BARRIERS_SQL: &str = quorumlock::postgres::barriers::SQL;
    #[pymodule_export]
    const MAX_KEY_BYTES: usize = quorumlock::config::MAX_KEY_BYTES;
    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
