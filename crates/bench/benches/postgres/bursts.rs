//! Bursts of locks with idle time between them. The driver for sqlx includes this file too.

use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

pub(crate) const BURST_SIZE: u8 = 32;
const BURSTS: usize = 9;
/// Long enough that each lock of a burst needs a connection of its own.
const HOLD: Duration = Duration::from_millis(200);
/// Long enough that surplus connections close.
const PAUSE: Duration = Duration::from_secs(1);

/// The median wait in milliseconds. `acquire` locks a name, and returns the future that releases it.
pub(crate) async fn median_wait<A, R>(acquire: impl Fn(String) -> A) -> f64
where
    A: Future<Output = R> + Send + 'static,
    R: Future<Output = ()> + Send,
{
    let mut waits = Vec::new();
    for burst in 0..=BURSTS {
        #[expect(clippy::disallowed_methods, reason = "the driver has no `Stopwatch`")]
        let began = Instant::now();
        let job = |number| {
            let acquiring = acquire(format!("job:{number}"));
            async move {
                let release = acquiring.await;
                let waited = began.elapsed();
                sleep(HOLD).await;
                release.await;
                waited
            }
        };
        let waited = JoinSet::from_iter((0..BURST_SIZE).map(job))
            .join_all()
            .await;

        // The first burst finds every pool empty.
        if burst > 0 {
            waits.extend(waited);
        }
        sleep(PAUSE).await;
    }

    waits.sort_unstable();
    waits[waits.len() / 2].as_secs_f64() * 1e3
}
