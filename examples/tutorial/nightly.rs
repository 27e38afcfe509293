//! A job that runs once a night, however many hosts start it.

use quorumlock::Redlock;
use std::error::Error;
use std::path::Path;

/// Creates the night's report unless it exists, and returns whether it did.
pub(crate) async fn nightly(
    redlock: &Redlock,
    night: &str,
    done: &Path,
) -> Result<bool, Box<dyn Error>> {
    let mark = done.join(night);
    let lock = redlock.lock("cron:report");
    lock.try_run(|_held| async move {
        if tokio::fs::try_exists(&mark).await? {
            return Ok(false);
        }
        report(night).await?;
        // Mark it last, so that the next host retries if the work fails.
        tokio::fs::write(&mark, "").await?;
        Ok(true)
    })
    .await
}

/// The work itself.
async fn report(_night: &str) -> std::io::Result<()> {
    tokio::task::yield_now().await;
    Ok(())
}
