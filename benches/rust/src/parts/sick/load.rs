//! Clients that contend for the same names, each with one task per name.

use crate::clients::TTL;
use quorumlock::Redlock;
use rslock::LockManager;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

const HOLD: Duration = Duration::from_millis(40);
/// The first two stalls cost a wait each, since only the second shows that the master is sick.
const WARM_UP: Duration = Duration::from_secs(5);
pub(crate) const MEASURED: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Plain,
    Fenced,
    /// Single tries, with the length of a hold between them.
    Tries,
    Rslock,
}

#[derive(Clone)]
pub(crate) enum Client {
    Quorumlock(Redlock, Kind),
    Rslock(LockManager),
}

#[derive(Default)]
pub(crate) struct Times {
    /// One for each request, including those that were still waiting at the end.
    pub(crate) waits: Vec<Duration>,
    pub(crate) holds: u32,
}

impl Client {
    pub(crate) async fn connect(kind: Kind, urls: Vec<String>) -> Self {
        match kind {
            Kind::Rslock => Self::Rslock(LockManager::new(urls)),
            _ => Self::Quorumlock(Redlock::connect(urls).await.unwrap(), kind),
        }
    }

    /// Makes one request. Returns when it was answered, and whether it got the lock.
    async fn cycle(&self, name: &str, end: Instant) -> (Instant, bool) {
        match self {
            Self::Quorumlock(redlock, kind) => {
                let lock = redlock.lock(name).ttl(TTL);
                let lock = match kind {
                    Kind::Fenced => lock.fenced(),
                    Kind::Tries => lock.wait(Duration::ZERO),
                    Kind::Plain | Kind::Rslock => lock,
                };
                match timeout_at(end, lock.acquire()).await {
                    Ok(Ok(guard)) => return hold(async { guard.release().await }).await,
                    Ok(Err(error)) => assert!(*kind == Kind::Tries, "{error}"),
                    Err(_) => {}
                }
            }
            Self::Rslock(manager) => {
                let request = manager.acquire_no_guard(name.as_bytes(), TTL);
                if let Ok(lock) = timeout_at(end, request).await {
                    return hold(manager.unlock(&lock.unwrap())).await;
                }
            }
        }

        let refused = Instant::now();
        sleep(HOLD).await;
        (refused, false)
    }

    async fn contend(self, name: String, from: Instant) -> Times {
        let end = from + MEASURED;
        let mut times = Times::default();
        while Instant::now() < end {
            let asked = Instant::now();
            let (answered, was_held) = self.cycle(&name, end).await;
            if answered >= from {
                times.waits.push(answered - asked);
                times.holds += u32::from(was_held);
            }
        }
        times
    }
}

async fn hold(release: impl Future) -> (Instant, bool) {
    let granted = Instant::now();
    sleep(HOLD).await;
    release.await;
    (granted, true)
}

pub(crate) async fn run(clients: &[Client], names: &[String]) -> Times {
    let from = Instant::now() + WARM_UP;
    let mut tasks = JoinSet::new();
    for client in clients {
        for name in names {
            tasks.spawn(client.clone().contend(name.clone(), from));
        }
    }

    let mut all = Times::default();
    for times in tasks.join_all().await {
        all.waits.extend(times.waits);
        all.holds += times.holds;
    }
    all
}
