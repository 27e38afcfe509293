//! The `quorumlock` command, run as a subprocess against real servers.
//!
//! A test named `case_39_…` covers regression case 39 of the manual's Verification page, and one
//! named `r25_…` covers rule R25 of its Guarantees page.
//!
//! The expected exit statuses are 2 for bad input, 69 for no quorum, 75 for not acquired, 76 for a
//! lost lock, and 128 + N for signal N. `support.rs` has the helpers.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers fail by panicking"
)]

mod acquire_release;
mod boundaries;
mod causes;
mod compatibility;
mod config;
mod documents;
mod eviction;
mod flock;
mod force;
mod groups;
mod help;
mod holders;
mod kill_deadline;
mod kill_fallbacks;
mod kinds;
mod leftovers;
mod maintenance;
mod masters;
mod messages;
mod operating;
mod outcomes;
mod periods;
mod playground;
mod postgres;
mod postgres_env;
mod postgres_list;
mod postgres_periods;
mod process_groups;
mod process_list;
mod processes;
mod published;
mod recovery;
mod reporting;
mod restarts;
mod run;
mod scenario_files;
mod scenario_runs;
mod scenario_search;
mod service_signals;
mod services;
mod snapshots;
mod starting;
mod study_client;
mod studying;
mod support;
mod terminal;
mod tls;
mod waiting;
mod warden;
