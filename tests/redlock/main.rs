//! The Redlock client against real servers, one module per subject.
#![cfg(feature = "client")]
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "test helpers fail by panicking"
)]

mod acquire;

mod any;
mod api;
mod blocking;
mod commands;
mod config;
mod conformance;
mod deadlines;
mod examples;
mod fencing;
mod fork;
mod holders;
mod holding;
mod in_memory;
mod in_memory_shutdown;
mod kinds;
mod lifecycle;
mod owner;
mod recovery;
mod replicated;
mod restarts;
mod split_votes;

mod runtimes;
mod sets;
mod stats;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod waiting;
