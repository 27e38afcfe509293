//! The `quorumlock` command, run as a subprocess against real servers.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers fail by panicking"
)]

mod acquire_release;
mod compatibility;
mod config;
mod documents;
mod groups;
mod help;
mod holders;
mod kill_deadline;
mod kinds;
mod maintenance;
mod masters;
mod messages;
mod operating;
mod outcomes;
mod periods;
mod playground;
mod postgres;
mod postgres_env;
mod published;
mod reporting;
mod restarts;
mod run;
mod scenario_files;
mod services;
mod snapshots;
mod study_client;
mod studying;
mod support;
mod terminal;
mod tls;
mod waiting;
mod warden;
