//! The Redlock client against real servers, one module per subject.
//!
//! Conventions: `R8` is a rule in `VERIFICATION.md`, `A3` an assumption in `docs/guarantees.md`, and
//! `case_08` a regression case in `tests/repository/cases.md`. M1 is the first master, at index 0.
//! A `Fleet` is a set of real servers, and a `Network` puts a fault-injecting `Relay` in front of each; both are
//! in `crates/masters`. `fixture.rs` has the time limits and the ways to connect.

mod acquire;

mod any;
mod api;
mod blocking;
mod commands;
mod config;
mod conformance;
mod deadlines;
mod ergonomics;
mod eviction;
mod examples;
mod fencing;
mod fixture;
mod fork;
mod guide;
mod holders;
mod holding;
mod in_memory;
mod in_memory_shutdown;
mod interrupted;
mod kinds;
mod late_records;
mod lifecycle;
mod owner;
mod packet_loss;
mod readiness;
mod recovery;
mod replicated;
mod restarts;
mod split_votes;

mod runtimes;
mod sets;
mod shards;
mod stats;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod waiting;
