//! A subcommand's connection lifecycle: connect, work, close. A signal cancels and rolls back.

use std::time::Duration;

use quorumlock::__private::settings::with_credentials_from;
use quorumlock::any::Locks;
use quorumlock::{Builder, Redlock, Restarts};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::client::settings::Settings;
use crate::client::waiting::Waiting;
use crate::output::failure::Failure;
use crate::output::render::{self, Answer};
use crate::sys::exit::Exit;
use crate::sys::signals::Signals;

/// Time for in-flight rollbacks and releases before the process exits.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
/// Further time if a restarted master's fencing counters are being restored. If that takes longer,
/// the next command continues it.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects, runs `work`, prints its result and closes.
pub(crate) async fn run(
    settings: &Settings,
    waiting: Option<&Waiting>,
    work: impl AsyncFnOnce(&Redlock) -> Result<Answer, Failure>,
) -> Result<Exit, Failure> {
    run_on(
        Redlock::builder().identify(),
        settings,
        settings.restarts(),
        waiting,
        work,
    )
    .await
}

/// Like [`run`], but never writes restart markers. For subcommands that acquire nothing.
pub(crate) async fn run_read_only(
    settings: &Settings,
    work: impl AsyncFnOnce(&Redlock) -> Result<Answer, Failure>,
) -> Result<Exit, Failure> {
    run_on(
        Redlock::builder().identify(),
        settings,
        read_only(settings),
        None,
        work,
    )
    .await
}

/// The restart policy that reads restart markers if the configured one does, but never writes them.
pub(crate) fn read_only(settings: &Settings) -> Restarts {
    match settings.restarts() {
        Restarts::Off => Restarts::Off,
        _ => Restarts::ReadOnly,
    }
}

/// Like [`run`], with an explicit `builder` and restart policy.
pub(crate) async fn run_on(
    builder: Builder,
    settings: &Settings,
    restarts: Restarts,
    waiting: Option<&Waiting>,
    work: impl AsyncFnOnce(&Redlock) -> Result<Answer, Failure>,
) -> Result<Exit, Failure> {
    let builder = builder.masters(settings.addresses()?);
    let connecting = connect_to(builder, settings, restarts, waiting);
    run_after(connecting, settings, waiting, work).await
}

/// Like [`run`], with the handle that `connecting` returns.
async fn run_after(
    connecting: impl Future<Output = Result<Redlock, Failure>>,
    settings: &Settings,
    waiting: Option<&Waiting>,
    work: impl AsyncFnOnce(&Redlock) -> Result<Answer, Failure>,
) -> Result<Exit, Failure> {
    let signals = Signals::ending();
    let mut signals =
        signals.map_err(|error| Failure::system("cannot install signal handlers", &error))?;
    let redlock = tokio::select! {
        connected = connecting => connected?,
        number = signals.next_ending() => return Err(interrupted(number, waiting)),
    };
    let result = tokio::select! {
        result = work(&redlock) => result,
        number = signals.next_ending() => Err(interrupted(number, waiting)),
    };
    let result = match result {
        Ok(answer) => print(&redlock, &answer, settings.json()).await,
        Err(failure) => Err(failure),
    };
    close(&redlock).await;
    result
}

/// An interrupted wait is rolled back; any other request has an unknown outcome.
fn interrupted(number: i32, waiting: Option<&Waiting>) -> Failure {
    match waiting {
        Some(waiting) => Failure::wait_ended(number, waiting.last().as_ref()),
        None => Failure::signal(number),
    }
}

/// Like [`run`], for a subcommand that opens its own connections.
pub(crate) async fn run_unconnected(
    settings: &Settings,
    work: impl AsyncFnOnce() -> Result<Answer, Failure>,
) -> Result<Exit, Failure> {
    let signals = Signals::ending();
    let mut signals =
        signals.map_err(|error| Failure::system("cannot install signal handlers", &error))?;
    tokio::select! {
        answer = work() => render::answer(&answer?, settings.json()),
        number = signals.next_ending() => Err(Failure::signal(number)),
    }
}

/// Prints the result, and releases a new lock if its token could not be printed.
async fn print(redlock: &Redlock, answer: &Answer, json: bool) -> Result<Exit, Failure> {
    let printed = render::answer(answer, json);
    let Some((resource, token)) = &answer.new_lock else {
        return printed;
    };
    let why = match printed {
        Ok(exit) if exit == answer.exit => return Ok(exit),
        Ok(_) => "standard output was closed".to_owned(),
        Err(failure) => failure.message,
    };
    let then = match redlock.release(resource, token).await {
        Ok(_) => "the lock was released again".to_owned(),
        Err(error) => format!("the lock may remain until its TTL expires: {error}"),
    };
    Err(Failure::new(
        "system",
        Exit::Other,
        format!("{why}; {then}"),
    ))
}

/// Connects to the configured masters, within the wait's time limit.
pub(crate) async fn connect(
    settings: &Settings,
    restarts: Restarts,
    waiting: Option<&Waiting>,
) -> Result<Redlock, Failure> {
    connect_to(
        Redlock::builder().masters(settings.addresses()?),
        settings,
        restarts,
        waiting,
    )
    .await
}

/// Like [`connect`], with a builder that already has its masters.
pub(crate) async fn connect_to(
    builder: Builder,
    settings: &Settings,
    restarts: Restarts,
    waiting: Option<&Waiting>,
) -> Result<Redlock, Failure> {
    let mut builder = with_max_ttls(builder, settings).restarts(restarts);
    if let Some(prefix) = settings.prefix() {
        builder = builder.prefix(prefix);
    }
    if let Some(timeout) = settings.timeout() {
        builder = builder.attempt_timeout(timeout);
    }
    if let Some(file) = settings.credentials_file() {
        builder = with_credentials_from(builder, file.to_owned(), |error| {
            format!("the masters file: {error}")
        });
    }
    let bound = waiting.and_then(Waiting::bound).unwrap_or(Duration::MAX);
    let connected = builder
        .connect_timeout(settings.connect_timeout().min(bound))
        .connect()
        .await;
    if let Ok(redlock) = &connected {
        print_early_notices(&Locks::Redlock(redlock.clone()));
    }
    connected.map_err(|error| {
        let lines = settings.lines_of_masters(&error.to_string());
        Failure::from(error).adding(&lines)
    })
}

/// Refuses a TTL before connecting, which would record the maximum TTL on new masters.
pub(crate) fn check_ttl(settings: &Settings, ttl: Duration) -> Result<(), Failure> {
    if settings
        .masters()?
        .iter()
        .any(|url| Locks::is_postgres(url))
    {
        return Ok(());
    }
    Ok(with_max_ttls(Redlock::builder(), settings).check_ttl(ttl)?)
}

fn with_max_ttls(mut builder: Builder, settings: &Settings) -> Builder {
    let (current, next) = settings.max_ttls();
    if let Some(ttl) = current {
        builder = builder.max_ttl(ttl);
    }
    if let Some(ttl) = next {
        builder = builder.next_max_ttl(ttl);
    }
    builder
}

/// Waits briefly for pending cleanup. Any remaining keys expire with their TTL.
pub(crate) async fn close(redlock: &Redlock) {
    close_any(&Locks::Redlock(redlock.clone())).await;
}

/// Like [`close`], for either backend.
pub(crate) async fn close_any(locks: &Locks) {
    if locks.close(DRAIN_TIMEOUT).await.is_repairing() {
        let _remaining = locks.close(REPAIR_TIMEOUT).await;
    }
    print_notices(locks);
}

/// A blocked standard error must not use up the wait. The notices then come at the end.
pub(crate) fn print_early_notices(locks: &Locks) {
    if is_stderr_ready() {
        print_notices(locks);
    }
}

fn is_stderr_ready() -> bool {
    let stderr = std::io::stderr();
    poll(
        &mut [PollFd::new(&stderr, PollFlags::OUT)],
        Some(&Timespec::default()),
    ) == Ok(1)
}

fn print_notices(locks: &Locks) {
    let notices = match locks {
        Locks::Redlock(redlock) => redlock.take_notices(),
        #[cfg(feature = "postgres")]
        Locks::Postgres(postgres) => postgres.take_notices(),
        _ => Vec::new(),
    };
    for notice in notices {
        render::complain(&notice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Wait;

    #[test]
    fn only_an_ended_wait_is_known_to_have_left_nothing() {
        let says_so = |waiting: Option<&Waiting>| {
            let failure = interrupted(15, waiting);
            assert_eq!(failure.exit, Exit::Signal(15));
            failure.message.contains("nothing is held")
        };
        assert!(says_so(Some(&Waiting::begin(Wait::default()))));
        assert!(
            !says_so(None),
            "`extend` and `release` may have taken effect"
        );
    }
}
