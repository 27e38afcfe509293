//! The programs of `docs/tutorial.md` and `docs/periodic.md`: a nightly job, a pool of workers, a leader.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example tutorial`. Hosts are tasks here, each with a handle
//! of its own.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

mod leader;
mod nightly;
mod workers;

use quorumlock::Redlock;
use std::error::Error;
use std::time::Duration;

/// The nightly job's work.
async fn report() -> std::io::Result<()> {
    tokio::task::yield_now().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let (one, other) = tokio::try_join!(
        Redlock::connect(masters.split(',')),
        Redlock::connect(masters.split(',')),
    )?;

    let (first, second) = tokio::try_join!(
        nightly::nightly(&one, report),
        nightly::nightly(&other, report),
    )?;
    println!(
        "{} of 2 hosts made the report",
        u8::from(first) + u8::from(second)
    );

    let queue = workers::Queue::of(["4821", "4822", "4821", "4823", "4821", "4822"]);
    tokio::try_join!(
        workers::work(&one, &queue),
        workers::work(&other, &queue),
        workers::work(&other, &queue),
    )?;
    println!("sent {}", queue.sent().join(", "));

    tokio::try_join!(leader::lead(&one, 3), leader::lead(&other, 3))?;

    for redlock in [one, other] {
        let left = redlock.close(Duration::from_secs(1)).await;
        assert!(left.is_empty(), "{left:?}");
    }
    Ok(())
}
