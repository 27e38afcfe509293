//! sqlx's side of the bursts in `crates/bench/benches/postgres/main.rs`. Prints the median wait in milliseconds.

#[path = "../../../../crates/bench/benches/postgres/bursts.rs"]
mod bursts;

use sqlx::postgres::{PgAdvisoryLock, PgPoolOptions};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("which database?")?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    runtime.block_on(async {
        let options = PgPoolOptions::new().max_connections(bursts::BURST_SIZE.into());
        let pool = options.connect(&url).await?;
        let acquire = |name| {
            let pool = pool.clone();
            async move {
                let session = pool.acquire().await.unwrap();
                let guard = PgAdvisoryLock::new(name).acquire(session).await.unwrap();
                async move { drop(guard.release_now().await.unwrap()) }
            }
        };
        println!("{}", bursts::median_wait(acquire).await);
        Ok(())
    })
}
