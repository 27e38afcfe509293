//! The time limit and progress messages of a wait for a lock.
//!
//! `--wait` counts from the start of the subcommand, so it includes connecting.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorumlock::Error;
use quorumlock::any::{Guard, Lock};

use crate::args::Wait;
use crate::clock::{self, Instant};
use crate::durations::show;
use crate::render;

/// Delay of the first progress message; short enough for interactive use.
const FIRST_PROGRESS: Duration = Duration::from_secs(5);
/// Interval of later ones; long enough not to flood a log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum wait if connecting used up the limit. Nearby masters can still reply, and a failure is
/// reported as a timeout rather than a single try.
const MIN_WAIT: Duration = Duration::from_millis(10);

/// A wait in progress.
#[derive(Debug)]
pub(crate) struct Waiting {
    began: Instant,
    at_most: Option<Duration>,
    quiet: bool,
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

    /// Waits for the lock, printing progress on standard error unless `--quiet` is set.
    ///
    /// # Cancel safety
    /// A dropped future gives up the wait, and rolls back what was sent.
    pub(crate) async fn acquire(&self, lock: Lock) -> Result<Guard, Error> {
        let last = Arc::clone(&self.last);
        let lock = lock.on_refusal(move |error| {
            *last.lock().unwrap_or_else(PoisonError::into_inner) = Some(error.clone());
        });
        let acquired = async {
            match self.at_most {
                Some(bound) if bound.is_zero() => lock.try_acquire().await,
                Some(bound) => {
                    let left = self.began.after(bound).left().max(MIN_WAIT);
                    lock.wait(left).acquire().await
                }
                None => lock.acquire().await,
            }
        };
        tokio::select! {
            // Include the time spent connecting.
            acquired = acquired => {
                acquired.map_err(|error| error.after_waiting(Instant::now().since(self.began)))
            }
            never = self.print_progress(), if !self.quiet => match never {},
        }
    }

    async fn print_progress(&self) -> Infallible {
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
