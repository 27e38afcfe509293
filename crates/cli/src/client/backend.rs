//! Selects the Redis or PostgreSQL backend from the URLs.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

#[cfg(feature = "postgres")]
use quorumlock::Restarts;
use quorumlock::any::{Guard, Locks};

use crate::client::session;
use crate::client::settings::Settings;
use crate::client::waiting::Waiting;
use crate::output::failure::Failure;
#[cfg(feature = "postgres")]
use crate::sys::exit::Exit;

#[cfg(feature = "postgres")]
const REDIS_ONLY: &str = "applies only to Redis masters; with postgres://, use --connect-timeout or the database setting \
    quorumlock.longest_ttl, which is both the maximum TTL and the quarantine after a restart";

pub(crate) const ONLY_ONE: &str =
    "a PostgreSQL URL must be the only entry in the list: advisory locks use no quorum";

/// How long an unfenced `run` waits for the other masters once a quorum is connected. It can be short,
/// because the watchdog's extensions add the key to them later. Commands that leave a lock or a
/// fencing counter behind keep the library's longer default, to reach distant masters too.
const CONNECT_GRACE: Duration = Duration::from_millis(3);

/// Connects to the configured backend, within the wait's time limit.
pub(crate) async fn connect(
    settings: &Settings,
    waiting: &Waiting,
    fenced: bool,
) -> Result<Locks, Failure> {
    let urls = settings.masters()?;
    match urls.iter().find(|url| Locks::is_postgres(url)) {
        None => {
            let mut builder = quorumlock::Redlock::builder()
                .identify()
                .masters(settings.addresses()?);
            if !fenced {
                builder = builder.connect_grace(CONNECT_GRACE);
            }
            let redlock =
                session::connect_to(builder, settings, settings.restarts(), Some(waiting));
            redlock.await.map(Locks::Redlock)
        }
        Some(_) if urls.len() > 1 => Err(Failure::bad_input(ONLY_ONE)),
        Some(url) => postgres(url, settings, waiting).await,
    }
}

/// Refuses an option that PostgreSQL does not support, before connecting.
pub(crate) fn check_redis_only(
    settings: &Settings,
    option: &str,
    is_given: bool,
) -> Result<(), Failure> {
    if is_given
        && settings
            .masters()?
            .iter()
            .any(|url| Locks::is_postgres(url))
    {
        return Err(Failure::bad_input(format!(
            "{option} cannot be used with PostgreSQL; it needs Redis or Valkey masters"
        )));
    }
    Ok(())
}

/// Duplicates the socket of the session that holds a PostgreSQL lock.
pub(crate) fn socket_of(guard: &Guard) -> io::Result<Option<OwnedFd>> {
    match guard {
        #[cfg(feature = "postgres")]
        Guard::Postgres(guard) => guard.socket().map(Some),
        _ => Ok(None),
    }
}

/// The effective TTL, which a PostgreSQL server may have capped.
pub(crate) fn ttl_of(guard: &Guard, asked: Duration) -> Duration {
    match guard {
        #[cfg(feature = "postgres")]
        Guard::Postgres(guard) => guard.ttl(),
        _ => asked,
    }
}

#[cfg(feature = "postgres")]
async fn postgres(url: &str, settings: &Settings, waiting: &Waiting) -> Result<Locks, Failure> {
    // The wait bounds only this first connection; later ones use the connect timeout.
    let bound = waiting.bound().unwrap_or(Duration::MAX);
    let connecting = tokio::time::timeout(bound, server(url, settings)?.connect());
    let Ok(connected) = connecting.await else {
        let waited = crate::output::durations::show(bound);
        let message = format!("the PostgreSQL server could not be reached within {waited}");
        return Err(Failure::new("unreachable", Exit::Unavailable, message));
    };

    let locks = Locks::Postgres(connected?);
    session::print_early_notices(&locks);
    Ok(locks)
}

/// Configures a PostgreSQL client, rejecting Redis-only options.
#[cfg(feature = "postgres")]
pub(crate) fn server(
    url: &str,
    settings: &Settings,
) -> Result<quorumlock::postgres::Builder, Failure> {
    for (is_given, what) in [
        (
            settings.max_ttls().1.is_some(),
            "--next-max-ttl (QUORUMLOCK_NEXT_MAX_TTL)",
        ),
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
            return Err(Failure::bad_input(format!("{what} {REDIS_ONLY}")));
        }
    }
    let builder = quorumlock::postgres::Locks::builder(url);
    let mut builder = builder.prefix(settings.prefix().unwrap_or_default());
    if let Some(timeout) = settings.explicit_connect_timeout() {
        builder = builder.connect_timeout(timeout);
    }
    if let Some(file) = settings.credentials_file() {
        builder = quorumlock::__private::reread_masters_file(builder, file.to_owned());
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
async fn postgres(_url: &str, _settings: &Settings, _waiting: &Waiting) -> Result<Locks, Failure> {
    Err(Failure::bad_input(
        "this quorumlock was built without its feature 'postgres'",
    ))
}
