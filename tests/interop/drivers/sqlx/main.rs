//! A driver for sqlx's advisory locks. `tests/interop/driver.rs` defines its line protocol.
//!
//! Advisory locks have no TTL, so each command's milliseconds are ignored.

use sqlx::postgres::{PgAdvisoryLock, PgAdvisoryLockGuard};
use sqlx::{Connection, Error, PgConnection};
use std::io::stdin;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("which database?")?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut held = None;
    println!("ready");
    for line in stdin().lines() {
        let line = line?;
        let mut words = line.split(' ');
        let (verb, name) = (words.next(), words.next().ok_or("which lock?")?);
        let done = match verb {
            Some("try") => {
                held = runtime.block_on(try_acquire(&url, name))?;
                held.is_some()
            }
            Some("wait") => {
                held = Some(runtime.block_on(acquire(&url, name))?);
                true
            }
            Some("release") => {
                let guard = held.take().ok_or("nothing is held")?;
                runtime.block_on(guard.release_now())?;
                true
            }
            _ => return Err(format!("what is `{line}`?").into()),
        };
        println!("{}", if done { "yes" } else { "no" });
    }
    Ok(())
}

type Guard = PgAdvisoryLockGuard<PgConnection>;

async fn acquire(url: &str, name: &str) -> Result<Guard, Error> {
    let session = PgConnection::connect(url).await?;
    PgAdvisoryLock::new(name).acquire(session).await
}

async fn try_acquire(url: &str, name: &str) -> Result<Option<Guard>, Error> {
    let session = PgConnection::connect(url).await?;
    let tried = PgAdvisoryLock::new(name).try_acquire(session).await?;
    Ok(tried.left())
}
