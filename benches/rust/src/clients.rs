//! Our clients and those of other libraries, behind one interface.

use quorumlock::{Lock, Redlock, Released, postgres};
use rslock::LockManager;
use sqlx::postgres::{PgAdvisoryLock, PgPool};
use std::time::Duration;

/// Our default.
pub(crate) const TTL: Duration = Duration::from_secs(30);

pub(crate) trait Client: Clone + Send + Sync + 'static {
    /// Acquires the lock, awaits `work`, and releases the lock.
    fn cycle(&self, name: &str, work: impl Work) -> impl Future<Output = ()> + Send;
}

pub(crate) trait Work: Future<Output = ()> + Send {}

impl<F: Future<Output = ()> + Send> Work for F {}

/// Makes the request for a name.
pub(crate) type Request = fn(&Redlock, &str) -> Lock;

/// A handle that takes one kind of lock.
#[derive(Clone)]
pub(crate) struct Kind(pub(crate) Redlock, pub(crate) Request);

async fn hold(lock: Lock, work: impl Work) {
    let guard = lock.acquire().await.unwrap();
    work.await;
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

impl Client for Redlock {
    async fn cycle(&self, name: &str, work: impl Work) {
        hold(self.lock(name), work).await;
    }
}

impl Client for Kind {
    async fn cycle(&self, name: &str, work: impl Work) {
        let Self(redlock, request) = self;
        hold(request(redlock, name), work).await;
    }
}

impl Client for LockManager {
    async fn cycle(&self, name: &str, work: impl Work) {
        let lock = self.lock(name.as_bytes(), TTL).await.unwrap();
        work.await;
        self.unlock(&lock).await;
    }
}

impl Client for postgres::Locks {
    async fn cycle(&self, name: &str, work: impl Work) {
        let guard = self.lock(name).acquire().await.unwrap();
        work.await;
        guard.release().await.unwrap();
    }
}

impl Client for PgPool {
    async fn cycle(&self, name: &str, work: impl Work) {
        let lock = PgAdvisoryLock::new(name);
        let guard = lock.acquire(self.acquire().await.unwrap()).await.unwrap();
        work.await;
        guard.release_now().await.unwrap();
    }
}
