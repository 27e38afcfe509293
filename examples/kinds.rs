//! A job that runs once a day, a semaphore and a read-write lock.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example kinds`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorumlock::{Held, Period, Redlock};
use std::error::Error;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

async fn backup(_held: Held) -> std::io::Result<usize> {
    Ok(12)
}

async fn once_a_day(redlock: &Redlock) -> Result<(), Box<dyn Error>> {
    let today = Period::current(DAY, Duration::ZERO)?;
    let lock = redlock.lock("nightly");
    match lock.while_held_once(today, backup).await?? {
        Some(run) => println!("saved {} files", run.output),
        None => println!("already done today"),
    }
    Ok(())
}

async fn semaphore(redlock: &Redlock) -> Result<(), Box<dyn Error>> {
    let (mut permits, mut slots) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let permit = redlock.lock("gpu").permits(3).acquire().await?;
        slots.extend(permit.slot());
        permits.push(permit);
    }
    slots.sort_unstable();
    let fourth = redlock.lock("gpu").permits(3).try_acquire().await;
    println!("slots {slots:?}; a fourth fits: {}", fourth.is_ok());
    Ok(())
}

async fn read_write(redlock: &Redlock) -> Result<(), Box<dyn Error>> {
    let read = || redlock.lock("catalog").shared().acquire();
    let readers = tokio::try_join!(read(), read())?;
    let writer = redlock.lock("catalog").try_acquire().await;
    println!("two readers; a writer fits: {}", writer.is_ok());
    drop(readers);
    redlock
        .lock("catalog")
        .while_held(async |_held| println!("one writer"))
        .await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let redlock = Redlock::connect(masters.split(',')).await?;
    once_a_day(&redlock).await?;
    once_a_day(&redlock).await?;
    semaphore(&redlock).await?;
    read_write(&redlock).await?;
    let _pending = redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
