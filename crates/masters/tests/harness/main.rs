//! The test harness itself: servers, relays and scripted masters.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers fail by panicking"
)]

mod client;
mod local;
mod postgres;
mod relay;
mod replicated;
mod scripted;
mod servers;
mod wallclock;
