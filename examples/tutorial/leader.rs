//! Leader election: one instance leads, and a standby takes over when it stops.

use quorumlock::{Error, Held, Redlock};
use std::time::Duration;

/// Competes for leadership until the work is done.
pub(crate) async fn lead(redlock: &Redlock, rounds: u32) -> Result<(), Error> {
    loop {
        let leading = redlock
            .lock("leader:mailer")
            .ttl(Duration::from_secs(10))
            .fenced();
        match leading.while_held(|held| mail(held, rounds)).await {
            Ok(()) => return Ok(()),
            // The work was cancelled; go back to standby.
            Err(error) if error.is_lost() => {}
            Err(other) => return Err(other),
        }
    }
}

async fn mail(held: Held, rounds: u32) {
    let term = held.fence().map_or(0, |fence| fence.number());
    println!("leader, number {term}");
    for _ in 0..rounds {
        // Present the fencing token when you read what is unsent, and with each write. A stale
        // leader is rejected only once the receiver has seen the new token.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
