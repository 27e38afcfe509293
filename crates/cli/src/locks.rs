//! Locks of either kind, for the verbs that both have: by the URLs, on masters or in one PostgreSQL server.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

#[cfg(feature = "postgres")]
use quorumlock::Restarts;
use quorumlock::any::{Guard, Locks};

#[cfg(feature = "postgres")]
use crate::exit::Exit;
use crate::failure::Failure;
use crate::session;
use crate::settings::Settings;
use crate::waiting::Waiting;

/// Why settings are refused that would change nothing there.
#[cfg(feature = "postgres")]
const ONLY_MASTERS: &str = "is for masters; with postgres:// there is --connect-timeout, and the database has a setting for the \
     longest TTL, quorumlock.longest_ttl, which is also what it waits for after a restart";

/// Why a list with others in it is refused.
pub(crate) const ONLY_ONE: &str =
    "a PostgreSQL server is the only one of its list: its locks have no majority";

/// Connects to what the settings name, within the bound of the wait that it is part of.
pub(crate) async fn connect(settings: &Settings, waiting: &Waiting) -> Result<Locks, Failure> {
    let urls = settings.masters()?;
    match urls.iter().find(|url| Locks::is_postgres(url)) {
        None => {
            let redlock = session::connect(settings, settings.restarts(), Some(waiting));
            redlock.await.map(Locks::Redlock)
        }
        Some(_) if urls.len() > 1 => Err(Failure::bad_input(ONLY_ONE)),
        Some(url) => postgres(url, settings, waiting.bound()).await,
    }
}

/// What keeps the lock for as long as it is open, where a connection does.
pub(crate) fn socket_of(guard: &Guard) -> io::Result<Option<OwnedFd>> {
    match guard {
        #[cfg(feature = "postgres")]
        Guard::Postgres(guard) => guard.socket().map(Some),
        _ => Ok(None),
    }
}

/// What the TTL that was asked for has become: a PostgreSQL server has a longest one.
pub(crate) fn ttl_of(guard: &Guard, asked: Duration) -> Duration {
    match guard {
        #[cfg(feature = "postgres")]
        Guard::Postgres(guard) => guard.ttl(),
        _ => asked,
    }
}

#[cfg(feature = "postgres")]
async fn postgres(
    url: &str,
    settings: &Settings,
    bound: Option<Duration>,
) -> Result<Locks, Failure> {
    // Only this first connection is bounded by the wait: each has its own time, which the URL can set.
    let connecting = server(url, settings)?.connect();
    let locks = match bound {
        None => connecting.await,
        Some(bound) => match tokio::time::timeout(bound, connecting).await {
            Ok(connected) => connected,
            Err(_) => {
                let waited = crate::durations::show(bound);
                let message = format!("the PostgreSQL server could not be reached within {waited}");
                return Err(Failure::new("unreachable", Exit::Unavailable, message));
            }
        },
    };
    Ok(Locks::Postgres(locks?))
}

/// A PostgreSQL server, as the settings say.
#[cfg(feature = "postgres")]
pub(crate) fn server(
    url: &str,
    settings: &Settings,
) -> Result<quorumlock::postgres::Builder, Failure> {
    for (is_given, what) in [
        (
            settings.timeout().is_some(),
            "--timeout (QUORUMLOCK_TIMEOUT)",
        ),
        (
            settings.max_ttl().is_some(),
            "--max-ttl (QUORUMLOCK_MAX_TTL)",
        ),
        (
            settings.restarts() != Restarts::default(),
            "--restarts (QUORUMLOCK_RESTARTS)",
        ),
    ] {
        if is_given {
            return Err(Failure::bad_input(format!("{what} {ONLY_MASTERS}")));
        }
    }
    let builder = quorumlock::postgres::Locks::builder(url);
    let mut builder = builder.prefix(settings.prefix().unwrap_or_default());
    if let Some(timeout) = settings.explicit_connect_timeout() {
        builder = builder.connect_timeout(timeout);
    }
    #[cfg(not(feature = "tls"))]
    settings.certificates()?;
    #[cfg(feature = "tls")]
    {
        let certificates = settings.certificates()?;
        if let Some(authorities) = certificates.authorities {
            builder = builder.tls_authorities(authorities);
        }
        if let Some((certificate, key)) = certificates.identity {
            builder = builder.tls_identity(certificate, key);
        }
    }
    Ok(builder)
}

#[cfg(not(feature = "postgres"))]
async fn postgres(
    _url: &str,
    _settings: &Settings,
    _bound: Option<Duration>,
) -> Result<Locks, Failure> {
    Err(Failure::bad_input(
        "this quorumlock was built without its feature 'postgres'",
    ))
}
