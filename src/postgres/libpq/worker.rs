//! Computes handshakes away from the thread that sends heartbeats.
//!
//! SCRAM hashes the password thousands of times in a single poll. So each poll of a handshake runs on
//! another thread, while its socket stays with the runtime. Polls run one at a time and the oldest
//! handshake goes first, so that a burst yields its first connection early. Waits for the server overlap.

use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{from_io, with_timeout};
use crate::sys::{blocking, clock, lock};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Called with a fault if no thread could be started for it.
type Job = Box<dyn FnOnce(Result<(), Fault>) + Send>;

#[derive(Default)]
pub(crate) struct Worker(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    /// The next poll of each handshake that can make progress, by ticket.
    jobs: BTreeMap<u64, Job>,
    next_ticket: u64,
    is_running: bool,
}

impl Worker {
    /// Runs `handshake`. Only its waits for the server count against `time_left`.
    pub(in crate::postgres) async fn run<T: Send + 'static>(
        &self,
        mut time_left: Duration,
        handshake: impl Future<Output = Result<T, Fault>> + Send + 'static,
    ) -> Result<T, Fault> {
        let lost = || Fault::new(FaultKind::ConnectionLost);
        // A custom TLS connector that panics must not stop the other handshakes.
        let mut handshake = Box::pin(AssertUnwindSafe(handshake).catch_unwind());
        let (ticket, ready) = (lock(&self.0).ticket(), Arc::new(Ready::default()));
        loop {
            let (sender, polled) = oneshot::channel();
            let waker = Waker::from(Arc::clone(&ready));
            self.submit(ticket, move |started| {
                if !sender.is_closed() {
                    let mut context = Context::from_waker(&waker);
                    let poll = |()| (handshake.poll_unpin(&mut context), handshake);
                    drop(sender.send(started.map(poll)));
                }
            });
            handshake = match polled.await.map_err(|_| lost())?? {
                (Poll::Ready(result), _) => return result.map_err(|_| lost())?,
                (Poll::Pending, handshake) => handshake,
            };
            let began = clock::now();
            with_timeout(time_left, ready.0.notified().map(Ok)).await?;
            time_left = time_left.saturating_sub(clock::now().since(began));
        }
    }

    fn submit(&self, ticket: u64, job: impl FnOnce(Result<(), Fault>) + Send + 'static) {
        let mut queue = lock(&self.0);
        queue.jobs.insert(ticket, Box::new(job));
        if !std::mem::replace(&mut queue.is_running, true) {
            // A task of its own, because the other handshakes depend on it if this one is dropped.
            tokio::spawn(run_jobs(Arc::clone(&self.0)));
        }
    }
}

/// Empties the queue on another thread, or else fails its jobs.
async fn run_jobs(queue: Arc<Mutex<Queue>>) {
    let drain = move |started: Result<(), Fault>| {
        let jobs = std::iter::from_fn(|| lock(&queue).pop());
        jobs.for_each(|job| job(started.clone()));
    };

    let on_thread = drain.clone();
    if let Err(error) = blocking::start("handshakes", move || on_thread(Ok(()))).await {
        drain(Err(from_io(error)));
    }
}

impl Queue {
    fn ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }

    fn pop(&mut self) -> Option<Job> {
        self.is_running = !self.jobs.is_empty();
        Some(self.jobs.pop_first()?.1)
    }
}

/// Notified when a handshake can make progress.
#[derive(Default)]
struct Ready(Notify);

impl Wake for Ready {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
