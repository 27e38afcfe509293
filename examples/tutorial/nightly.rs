//! A job that runs once a night, however many hosts start it.

use quorumlock::{Held, Redlock, Schedule};
use std::error::Error;
use std::time::Duration;

/// Creates the night's report unless another host has, and returns whether it did.
pub(crate) async fn nightly(redlock: &Redlock) -> Result<bool, Box<dyn Error>> {
    let from_three = Schedule::daily().offset(Duration::from_secs(3 * 3_600));
    let night = from_three.time_zone("Europe/London").current()?;
    let lock = redlock.lock("cron:report");
    let run = lock.while_held_once(night, report).await??; // the lock's error, then the work's
    Ok(run.is_some())
}

/// The work itself.
async fn report(_held: Held) -> std::io::Result<()> {
    tokio::task::yield_now().await;
    Ok(())
}
