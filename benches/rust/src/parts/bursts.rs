//! Bursts of PostgreSQL locks with idle time between them, against a pool of sqlx.
//!
//! The server is 1 ms away and asks for a password, as one on another host would.

use crate::clients::Client;
use crate::numbers::percentile;
use crate::report::Report;
use quorumlock::postgres::Locks;
use quorumlock_masters::{Postgres, Relay, Rule, Stopwatch};
use sqlx::postgres::PgPoolOptions;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const SIZE: u8 = 32;
const BURSTS: usize = 9;
/// Long enough that each lock of a burst needs a connection of its own.
const HOLD: Duration = Duration::from_millis(200);
/// Long enough that surplus connections close.
const PAUSE: Duration = Duration::from_secs(1);

async fn job(client: impl Client, number: u8, burst: Stopwatch) -> Duration {
    let mut waited = Duration::ZERO;
    let work = async {
        waited = burst.elapsed();
        sleep(HOLD).await;
    };
    client.cycle(&format!("job:{number}"), work).await;
    waited
}

/// In milliseconds.
async fn median_wait(client: impl Client) -> f64 {
    let mut waits = Vec::new();
    for burst in 0..=BURSTS {
        let watch = Stopwatch::start();
        let jobs = (0..SIZE).map(|number| job(client.clone(), number, watch));
        let waited = JoinSet::from_iter(jobs).join_all().await;

        // The first burst finds every pool empty.
        if burst > 0 {
            waits.extend(waited);
        }
        sleep(PAUSE).await;
    }
    percentile(&mut waits, 50) / 1e3
}

#[tokio::main(flavor = "current_thread")]
pub(super) async fn run(report: &mut Report) {
    let server = Postgres::start();
    let user = "SET password_encryption = 'scram-sha-256'; CREATE USER app PASSWORD 'secret'";
    server.sql(user).unwrap();
    let rules = "host all app all scram-sha-256\nhost all postgres all trust\n";
    std::fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();
    server.sql("SELECT pg_reload_conf()").unwrap();

    let relay = Relay::to(server.address());
    relay.answers(Rule::Delay(Duration::from_millis(1)));
    let url = format!("postgres://app:secret@{}/postgres", relay.address());

    let pool = PgPoolOptions::new().max_connections(SIZE.into());
    let sqlx = median_wait(pool.connect(&url).await.unwrap()).await;
    let keeping = Locks::builder(&url).idle_connections(SIZE.into());
    let kept = median_wait(keeping.connect().await.unwrap()).await;
    let by_default = median_wait(Locks::connect(&url).await.unwrap()).await;

    println!(
        "bursts of {SIZE} locks, median wait: {by_default:.1} ms by default, {kept:.1} ms with \
         idle_connections({SIZE}); sqlx {sqlx:.1} ms"
    );
    report.at_most("with idle_connections, ratio to sqlx", kept / sqlx, 2.0);
}
