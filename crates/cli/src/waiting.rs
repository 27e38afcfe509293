//! The wait of one request: how long it may take in all, and what is said of it meanwhile.
//!
//! The bound that the user gives counts from the start of the verb, the time to connect included. The lock itself is waited
//! for by the library.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorumlock::Error;
use quorumlock::any::{Guard, Lock};

use crate::args::Wait;
use crate::clock::{self, Instant};
use crate::durations::show;
use crate::render;

/// Who waits longer is told what for: soon enough for somebody who watches, …
const FIRST_TOLD: Duration = Duration::from_secs(5);
/// … and seldom enough for a log.
const TOLD_AGAIN: Duration = Duration::from_secs(60);
/// What is left at least for the lock once connecting has used up the bound: time for masters that are near to answer. It is
/// still a wait that was given up, not a single try.
const LEAST: Duration = Duration::from_millis(10);

/// How long a request may wait, since when it does, and what its last attempt was told.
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

    /// The bound on the whole wait, if it is one.
    pub(crate) fn bound(&self) -> Option<Duration> {
        self.at_most.filter(|bound| !bound.is_zero())
    }

    /// When it began.
    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    /// What the last attempt was told.
    pub(crate) fn last(&self) -> Option<Error> {
        self.last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Waits for the lock, and says now and then on standard error what for, unless that is not wanted.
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
                    let left = self.began.after(bound).left().max(LEAST);
                    lock.wait(left).acquire().await
                }
                None => lock.acquire().await,
            }
        };
        tokio::select! {
            // The library knows nothing of the time to connect.
            acquired = acquired => {
                acquired.map_err(|error| error.after_waiting(Instant::now().since(self.began)))
            }
            never = self.tell(), if !self.quiet => match never {},
        }
    }

    async fn tell(&self) -> Infallible {
        let mut due = FIRST_TOLD;
        loop {
            clock::until(self.began.after(due)).await;
            if let Some(error) = self.last() {
                render::complain(&format!("waiting for {} now; {error}", show(due)));
            }
            due = due.saturating_add(TOLD_AGAIN);
        }
    }
}
