//! The first program of the manual: work under a lock, with a bounded wait.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example first_lock --features durations`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorumlock::Redlock;
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), quorumlock::Error> {
    // Without `with_env`, a program ignores the variables QUORUMLOCK_*.
    let redlock = Redlock::builder().with_env()?.connect().await?;

    let lock = redlock.lock("invoice:7").wait(Duration::from_secs(5));
    lock.while_held(async |_held| println!("sending")).await
}
