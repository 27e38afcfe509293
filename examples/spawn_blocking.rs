//! Blocking work in an async program. Its thread owns the guard, so the lock outlasts a timeout or TERM.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example spawn_blocking --features durations`.
//! Type some lines, and end with Ctrl-D. An argument replaces the timeout of `10s`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorumlock::config::parse_duration;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

async fn import(redlock: &quorumlock::Redlock) -> anyhow::Result<()> {
    let guard = redlock.lock("import").acquire().await?;
    let thread = tokio::task::spawn_blocking(move || {
        for line in std::io::stdin().lines() {
            anyhow::ensure!(guard.is_held(), "lock lost");
            println!("importing {}", line?);
        }
        Ok(guard)
    });
    let released = thread.await??.release().await?;
    anyhow::ensure!(released == quorumlock::Released::WasOurs, "lock lost");
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let limit = parse_duration(std::env::args().nth(1).as_deref().unwrap_or("10s"))?;
    let redlock = quorumlock::Redlock::builder().with_env()?.connect().await?;
    let mut term = signal(SignalKind::terminate())?;

    tokio::select! {
        imported = import(&redlock) => imported?,
        () = tokio::time::sleep(limit) => {}
        _ = term.recv() => {}
    }
    redlock.close(Duration::from_secs(1)).await;

    // Tokio waits for the thread when `main` returns, and the lock is still extended meanwhile.
    println!("shutting down");
    Ok(())
}
