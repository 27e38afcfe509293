//! The handle, whose backend is selected by the URLs.

use super::request::Lock;
use crate::error::Error;
use crate::telemetry::samples::Buffer;
use crate::{Election, PendingCleanup, Redlock, Stats};
use std::sync::Arc;
use std::time::Duration;

/// A handle on locks of either backend; cheap to clone.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Locks {
    /// N independent Redis or Valkey masters, or one.
    Redlock(Redlock),
    /// One PostgreSQL database.
    #[cfg(feature = "postgres")]
    Postgres(crate::postgres::Locks),
}

impl Locks {
    /// Whether a URL names a PostgreSQL server.
    pub fn is_postgres(url: &str) -> bool {
        crate::config::url::strip_postgres_scheme(url.trim_start()).is_some()
    }

    /// Connects by URL, with default settings.
    ///
    /// # Errors
    /// As [`Redlock::connect`] or `postgres::Locks::connect`;
    /// [`ErrorKind::BadConfiguration`](crate::ErrorKind::BadConfiguration) also for a PostgreSQL
    /// URL that is combined with other URLs, or used without the feature `postgres`.
    ///
    /// # Cancel safety
    /// Dropping the future drops the handle.
    pub async fn connect<I>(urls: I) -> Result<Self, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<str>,
    {
        let urls = urls.into_iter().map(|url| url.as_ref().to_owned());
        let urls: Vec<String> = urls.collect();
        if !urls.iter().any(|url| Self::is_postgres(url)) {
            return Redlock::connect(urls).await.map(Self::Redlock);
        }
        match &*urls {
            [url] => Self::postgres(url).await,
            _ => Err(Error::configuration(
                "a PostgreSQL URL must be the only entry in the list: advisory locks use no quorum",
            )),
        }
    }

    #[cfg(feature = "postgres")]
    async fn postgres(url: &str) -> Result<Self, Error> {
        let locks = crate::postgres::Locks::connect(url).await;
        locks.map(Self::Postgres)
    }

    #[cfg(not(feature = "postgres"))]
    async fn postgres(_url: &str) -> Result<Self, Error> {
        Err(Error::configuration(
            "a PostgreSQL URL requires quorumlock's feature 'postgres'",
        ))
    }

    /// Creates a request to lock a resource; nothing is sent until it is run or acquired.
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        match self {
            Self::Redlock(redlock) => Lock::Redlock(redlock.lock(resource)),
            #[cfg(feature = "postgres")]
            Self::Postgres(locks) => Lock::Postgres(locks.lock(resource.as_ref())),
        }
    }

    /// As [`Redlock::election`].
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind::BadInput) on PostgreSQL, which stores no labels.
    pub fn election(&self, name: impl AsRef<[u8]>) -> Result<Election, Error> {
        match self {
            Self::Redlock(redlock) => Ok(redlock.election(name)),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => Err(Error::bad_input(crate::postgres::unsupported(
                "an election",
            ))),
        }
    }

    /// Returns the counters of this handle and its clones.
    pub fn stats(&self) -> Stats {
        either!(self, locks => locks.stats())
    }

    /// Adds this handle's metrics to `buffer` from now on, for Python. Only the first call counts.
    #[doc(hidden)]
    pub fn keep_samples_in(&self, buffer: Arc<Buffer>) {
        either!(self, locks => locks.telemetry().keep_samples_in(buffer));
    }

    /// Rejects new acquisitions and waits for pending cleanup; see [`Redlock::close`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the handle stays closed and cleanup continues in the background.
    pub async fn close(&self, at_most: Duration) -> PendingCleanup {
        either!(self, locks => locks.close(at_most).await)
    }
}

impl From<Redlock> for Locks {
    fn from(redlock: Redlock) -> Self {
        Self::Redlock(redlock)
    }
}

#[cfg(feature = "postgres")]
impl From<crate::postgres::Locks> for Locks {
    fn from(locks: crate::postgres::Locks) -> Self {
        Self::Postgres(locks)
    }
}
