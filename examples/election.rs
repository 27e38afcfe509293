//! Leader election: two candidates lead in turn, while an observer follows who leads.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example election`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorumlock::{Error, Observer, Redlock};
use std::time::Duration;

async fn report_next_leader(observer: &mut Observer) -> Result<(), Error> {
    while let Some(change) = observer.next().await {
        if let Some(leader) = change? {
            println!("{:?} leads in term {}", leader.label(), leader.term());
            break;
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let redlock = Redlock::connect(masters.split(',')).await?;
    let election = redlock
        .election("leader:mailer")
        .ttl(Duration::from_secs(10));
    let mut observer = election.observe();

    for address in ["web-1:8080", "web-2:8080"] {
        let leadership = election.campaign(address).await?;
        tokio::select! {
            biased;
            loss = leadership.lost() => println!("deposed: {loss}"),
            // This stands for the leader's work.
            done = report_next_leader(&mut observer) => done?,
        }
        leadership.resign().await?;
    }
    Ok(())
}
