//! Three clients queue for a lock, see who holds it, and are served in their order of arrival.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example turns`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorumlock::Redlock;
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let redlock = Redlock::connect(masters.split(',')).await?;
    let guard = redlock.lock("database").label("backup").acquire().await?;

    let mut jobs = Vec::new();
    for name in ["migration", "report", "vacuum"] {
        // A handle of its own competes as another process would.
        let lock = Redlock::connect(masters.split(','))
            .await?
            .lock("database")
            .label(name);
        jobs.push(tokio::spawn(
            lock.while_held(async move |_| println!("{name} runs")),
        ));
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    if let Some(holder) = redlock.status("database").await?.holder() {
        println!("waiting for {holder}");
    }
    guard.release().await?;
    for job in jobs {
        job.await??;
    }
    Ok(())
}
