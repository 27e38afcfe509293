//! Fencing: a holder is paused past its lock's expiry, and resumes between its successor's read and
//! write. The customer pays once, because that read has already presented the newer token.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example fenced`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorumlock::Redlock;
use quorumlock::guarded::{self, Proof, Refused};
use quorumlock::redis::{self, Cmd, Value, aio::MultiplexedConnection as Server};
use std::error::Error;
use std::time::Duration;

const PAYMENT: &str = "payment:4821";
/// The amount that the customer has paid; absent until the first charge.
const CHARGED: &str = "payment:4821:charged";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let masters: Vec<&str> = masters.split(',').collect();
    let redlock = Redlock::connect(masters.clone()).await?;
    // In production the data has its own server; here one of the masters stands in.
    let server = redis::Client::open(masters[0])?;
    let mut server = server.get_multiplexed_async_connection().await?;
    Cmd::del(CHARGED).exec_async(&mut server).await?;

    // Disabling the watchdog simulates a process that is paused right after it has decided to charge.
    let lock = redlock.lock(PAYMENT).ttl(Duration::from_millis(200));
    let paused = lock.without_watchdog().fenced().acquire().await?;
    let stale = paused.proof().ok_or("it was not fenced")?;
    let paused_will_charge = is_unpaid(&mut server, &stale).await?;
    let (number, loss) = (stale.fence().number(), paused.lost().await);
    println!("number {number} reads unpaid, and is paused: {loss}");

    let newer = redlock.lock(PAYMENT).fenced().acquire().await?;
    let fresh = newer.proof().ok_or("it was not fenced")?;
    let newer_will_charge = is_unpaid(&mut server, &fresh).await?;
    println!("number {} reads unpaid", fresh.fence().number());

    if paused_will_charge {
        match charge(&mut server, &stale).await {
            Ok(()) => println!("the paused holder resumes, and charges"),
            Err(refused) => println!("the paused holder resumes, and is rejected: {refused}"),
        }
    }

    if newer_will_charge {
        charge(&mut server, &fresh).await?;
        let total: u64 = Cmd::get(CHARGED).query_async(&mut server).await?;
        println!("the newer holder charges; the customer has paid {total}");
    }
    newer.release().await?;
    Ok(())
}

/// The read presents the token, so no earlier holder can change the answer afterwards. Replace it
/// with a plain `GET`, and the customer pays twice.
async fn is_unpaid(server: &mut Server, proof: &Proof) -> Result<bool, Refused> {
    let record = guarded::record_of(CHARGED);
    let charged = guarded::apply(server, proof, record, &Cmd::get(CHARGED)).await?;
    Ok(charged == Value::Nil)
}

/// The write uses the same record as the read.
async fn charge(server: &mut Server, proof: &Proof) -> Result<(), Refused> {
    let record = guarded::record_of(CHARGED);
    guarded::apply(server, proof, record, &Cmd::incr(CHARGED, 100)).await?;
    Ok(())
}
