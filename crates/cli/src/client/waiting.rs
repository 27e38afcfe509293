//! The time limit and progress messages of a wait for a lock.
//!
//! `--wait` counts from the start of the subcommand, so it includes connecting.

use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorumlock::__private::without_early_failure;
use quorumlock::Error;
use quorumlock::any::{Guard, Lock};

use crate::args::{Resource, Wait};
use crate::client::enclosing;
use crate::client::settings::Settings;
use crate::output::durations::show;
use crate::output::render;
use crate::sys::clock::{self, Instant};

/// Delay of the first progress message; short enough for interactive use.
const FIRST_PROGRESS: Duration = Duration::from_secs(5);
/// Interval of later ones; long enough not to flood a log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum wait if connecting used up the limit. Nearby masters can still reply, and a failure is
/// reported as a timeout rather than a single try.
const MIN_WAIT: Duration = Duration::from_millis(10);

const WAITS_FOR_PARENT: &str = "waiting for its own parent: an enclosing `quorumlock run` holds this lock until its \
    COMMAND ends, and locks are not reentrant";

/// A wait in progress.
#[derive(Debug)]
pub(crate) struct Waiting {
    began: Instant,
    at_most: Option<Duration>,
    quiet: bool,
    /// An enclosing `run` holds the lock.
    enclosed: bool,
    last: Arc<Mutex<Option<Error>>>,
}

impl Waiting {
    /// Begins now; a bound of zero is a single try.
    pub(crate) fn begin(wait: Wait) -> Self {
        Waiting {
            began: Instant::now(),
            at_most: if wait.once {
                Some(Duration::ZERO)
            } else {
                wait.at_most.or(wait.seconds)
            },
            quiet: wait.quiet,
            enclosed: false,
            last: Arc::default(),
        }
    }

    /// The time limit; `None` for an unbounded wait or a single try.
    pub(crate) fn bound(&self) -> Option<Duration> {
        self.at_most.filter(|bound| !bound.is_zero())
    }

    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    /// The last attempt's error.
    pub(crate) fn last(&self) -> Option<Error> {
        self.last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Names the lock, so that a wait for an enclosing `run` is reported.
    pub(crate) fn for_lock(
        mut self,
        settings: &Settings,
        resource: &Resource,
        permits: Option<usize>,
    ) -> Self {
        // A single try does not wait, and another permit may become free.
        self.enclosed = self.at_most != Some(Duration::ZERO)
            && permits.is_none_or(|permits| permits == 1)
            && enclosing::holds(settings, resource.name().as_bytes());
        self
    }

    /// Waits for the lock, printing progress on standard error unless `--quiet` is set.
    ///
    /// # Cancel safety
    /// A dropped future gives up the wait, and rolls back what was sent.
    pub(crate) async fn acquire(&self, lock: Lock) -> Result<Guard, Error> {
        self.perform(lock, Lock::acquire).await
    }

    /// As [`acquire`](Self::acquire), for any `operation` that starts by acquiring the lock.
    pub(crate) async fn perform<T>(
        &self,
        lock: Lock,
        operation: impl AsyncFnOnce(Lock) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (last, should_warn) = (Arc::clone(&self.last), AtomicBool::new(self.enclosed));
        let lock = lock.on_refusal(move |error| {
            // Despite `--quiet`, because this is a deadlock.
            if error.is_held() && should_warn.swap(false, Ordering::Relaxed) {
                render::complain(WAITS_FOR_PARENT);
            }
            *last.lock().unwrap_or_else(PoisonError::into_inner) = Some(error.clone());
        });

        // A command occupies no thread that others need, and scripts time their retries by `--wait`.
        let lock = without_early_failure(lock);
        let acquired = operation(match self.at_most {
            Some(bound) if bound.is_zero() => lock.wait(bound),
            Some(bound) => lock.wait(self.began.after(bound).left().max(MIN_WAIT)),
            None => lock,
        });
        tokio::select! {
            // Include the time spent connecting.
            acquired = acquired => {
                acquired.map_err(|error| error.after_waiting(Instant::now().since(self.began)))
            }
            never = self.print_progress(), if !self.quiet => match never {},
        }
    }

    async fn print_progress(&self) -> ! {
        let mut due = FIRST_PROGRESS;
        loop {
            clock::until(self.began.after(due)).await;
            if let Some(error) = self.last() {
                render::complain(&format!("waiting for {} now; {error}", show(due)));
            }
            due = due.saturating_add(PROGRESS_INTERVAL);
        }
    }
}
