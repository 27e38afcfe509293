//! A deterministic simulation of the shipped client.
//!
//! Real handles, with their engines and redis-rs, run against in-memory masters on one thread in
//! virtual time. A [plan](plan::Plan) decides everything, and a seed decides the plan.
//! `docs/verification.md` says what this covers and how to replay a failure.
#![expect(clippy::unwrap_used, clippy::expect_used, reason = "test code")]

mod checks;
mod clearances;
mod coincidences;
mod draw;
mod exemptions;
mod failovers;
mod faults;
mod group;
mod health;
mod history;
mod logins;
mod network;
mod operator;
mod plan;
mod procedures;
mod races;
mod recoveries;
mod refusals;
mod regressions;
mod rivals;
mod scripted;
mod search;
mod shrink;
mod sickness;
mod time;
mod workload;
mod world;
