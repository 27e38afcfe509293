//! A deterministic simulation of the shipped client.
//!
//! Real handles, with their engines and redis-rs, run against in-memory masters on one thread in
//! virtual time. A [plan](plan::Plan) decides everything, and a seed decides the plan.
//! `VERIFICATION.md` says what this covers and how to replay a failure.
#![expect(clippy::unwrap_used, clippy::expect_used, reason = "test code")]

mod cases;
mod checks;
mod draw;
mod faults;
mod group;
mod health;
mod history;
mod network;
mod operator;
mod plan;
mod presence;
mod search;
mod shrink;
mod time;
mod without_info;
mod workload;
mod world;
