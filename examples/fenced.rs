//! Fencing: the resource rejects a write from a holder that was paused past its lock's expiry.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example fenced`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorumlock::{Guard, Redlock, guarded, redis};
use std::error::Error;
use std::time::Duration;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let masters: Vec<&str> = masters.split(',').collect();
    let redlock = Redlock::connect(masters.clone()).await?;
    // In production the data has its own server; here one of the masters stands in.
    let server = redis::Client::open(masters[0])?;
    let mut server = server.get_multiplexed_async_connection().await?;

    // Disabling the watchdog simulates a process that is paused right after checking the lock.
    let lock = redlock.lock("account:7").ttl(Duration::from_millis(200));
    let paused = lock.without_watchdog().fenced().acquire().await?;
    let late = paused.proof().ok_or("it was not fenced")?;
    println!(
        "number {} is paused: {}",
        late.fence().number(),
        paused.lost().await
    );

    let newer = redlock.lock("account:7").fenced().acquire().await?;
    write(&newer, &mut server, "90").await?;

    match guarded::set(&mut server, &late, "account:7:balance", "100").await {
        Ok(()) => println!("it wakes up, and what the newer holder wrote is lost"),
        Err(refused) => println!("it wakes up and writes 100: {refused}"),
    }
    newer.release().await?;
    Ok(())
}

async fn write(
    guard: &Guard,
    server: &mut redis::aio::MultiplexedConnection,
    balance: &str,
) -> Result<(), Box<dyn Error>> {
    let proof = guard.proof().ok_or("it was not fenced")?;
    guarded::set(server, &proof, "account:7:balance", balance).await?;
    println!("number {} writes {balance}", proof.fence().number());
    Ok(())
}
