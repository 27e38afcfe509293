//! A leader that releases its lock at TERM or Ctrl-C, so that a standby takes over at once.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example shutdown --features durations`.

use quorumlock::Redlock;
use tokio::signal::unix::{SignalKind, signal};

async fn serve(redlock: &Redlock) -> anyhow::Result<()> {
    let mut term = signal(SignalKind::terminate())?;
    let mut tasks = tokio::task::JoinSet::new();
    let lead = |_held| std::future::pending::<()>();
    tasks.spawn(redlock.lock("leader:mailer").while_held(lead));

    let ended = tokio::select! {
        Some(ended) = tasks.join_next() => ended,
        _ = term.recv() => Ok(Ok(())),
        _ = tokio::signal::ctrl_c() => Ok(Ok(())),
    };
    tasks.shutdown().await; // aborts and awaits them
    redlock.close(std::time::Duration::from_secs(1)).await;
    Ok(ended??)
}

/// A static is never dropped, so only `close` waits for its releases.
static REDLOCK: std::sync::OnceLock<Redlock> = std::sync::OnceLock::new();

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let redlock = Redlock::builder().with_env()?.connect().await?;
    serve(REDLOCK.get_or_init(|| redlock)).await
}
