//! A job that runs once a night, however many hosts start it.

use quorumlock::{Redlock, Schedule};
use std::error::Error;
use std::time::Duration;
use tokio::time::timeout;

/// Creates the night's report unless another host has, and returns whether it did.
pub(crate) async fn nightly(
    redlock: &Redlock,
    report: impl AsyncFnOnce() -> std::io::Result<()>,
) -> Result<bool, Box<dyn Error>> {
    let from_three = Schedule::daily().offset(Duration::from_secs(3 * 3_600));
    let night = from_three.time_zone("Europe/London").current()?;
    let lock = redlock.lock("cron:report");

    // Without this `?`, a failure would be `Ok(Err(_))`, and be recorded as done.
    let job = async |_held| timeout(Duration::from_secs(600), report()).await?;
    let run = lock.while_held_once(night, job).await??; // the lock's error, then the work's
    Ok(run.is_some())
}
