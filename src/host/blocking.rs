//! Runs blocking work, such as a name lookup, away from the threads that extend locks.
//!
//! Tokio's `spawn_blocking` and `lookup_host` panic if they cannot start a thread, which would end a
//! handle with all its locks. Here that is an error of the one job.
//!
//! Invariants:
//! 1. A handle runs at most [`MAX_THREADS`] jobs for one *subject*, such as a host name. Further ones
//!    wait, so jobs that hang delay only those of their own subject.
//! 2. No lock is process-wide, so a forked child inherits none.

use super::limit::NoThread;
use super::thread;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

/// Each reconnect abandons a lookup that hangs until the resolver gives up, which can take half a
/// minute. This leaves room for the one that succeeds.
const MAX_THREADS: usize = 32;

/// A process with room for only one more thread still connects, since its jobs take turns.
const START_TRIES: u32 = 50;
const START_PAUSE: Duration = Duration::from_millis(5);

type Job = Box<dyn FnOnce() + Send>;

/// The permits of each subject that has jobs.
type Limits = Arc<Mutex<BTreeMap<String, Weak<Semaphore>>>>;

thread_local! {
    /// Each handle has its own thread, and so its own limits. Its jobs' threads share them.
    static LIMITS: RefCell<Limits> = RefCell::default();
}

/// The addresses of a host. A numeric one needs no thread.
///
/// # Cancel safety
/// As [`run`].
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }

    let name = (host.to_owned(), port);
    run(host, move || name.to_socket_addrs().map(Vec::from_iter)).await?
}

/// Returns the result of `job`. Fails if no thread can be started, or if the job panics.
///
/// # Cancel safety
/// A job that has started goes on, and counts against the limit until it ends.
pub(crate) async fn run<T: Send + 'static>(
    subject: &str,
    job: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    start(subject, move || drop(sender.send(job()))).await?;

    let panicked = |_| io::Error::other("a background job has panicked");
    result.await.map_err(panicked)
}

/// Starts `job` on a thread of its own, in the context of the current runtime.
///
/// # Cancel safety
/// Cancel safe: the job starts only as the future completes.
pub(crate) async fn start(subject: &str, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let limits = LIMITS.with_borrow(Arc::clone);
    let permit = permits(&limits, subject).acquire_owned().await;

    let runtime = Handle::current();
    let job = move || {
        let _permit = permit;
        let _context = runtime.enter();
        LIMITS.set(limits);
        job();
    };

    // The thread waits for this message, so it cannot have ended.
    drop(start_thread().await?.send(Box::new(job)));
    Ok(())
}

fn permits(limits: &Limits, subject: &str) -> Arc<Semaphore> {
    let mut limits = limits.lock().unwrap_or_else(PoisonError::into_inner);
    limits.retain(|_, permits| permits.strong_count() > 0);

    let known = limits.get(subject).and_then(Weak::upgrade);
    known.unwrap_or_else(|| {
        let permits = Arc::new(Semaphore::new(MAX_THREADS));
        limits.insert(subject.to_owned(), Arc::downgrade(&permits));
        permits
    })
}

/// The thread gets its job afterwards, because a failed start would drop it.
async fn start_thread() -> io::Result<mpsc::Sender<Job>> {
    let mut tries = 1;
    loop {
        let (sender, jobs) = mpsc::channel::<Job>();
        let serve = move || jobs.into_iter().for_each(|job| job());
        match thread::spawn("quorumlock-job", serve) {
            Ok(_detached) => return Ok(sender),
            Err(cause) if tries == START_TRIES => return Err(io::Error::other(NoThread(cause))),
            Err(_) => tokio::time::sleep(START_PAUSE).await,
        }
        tries += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;

    /// Starts as many jobs as one subject may have. Each ends when its sender is dropped.
    async fn hang(subject: &str) -> Vec<mpsc::Sender<()>> {
        let mut ends = Vec::new();
        for _ in 0..MAX_THREADS {
            let (end, ended) = mpsc::channel();
            let job = move || ended.recv().unwrap_or_default();
            start(subject, job).await.unwrap();
            ends.push(end);
        }
        ends
    }

    #[tokio::test]
    async fn hung_jobs_delay_only_their_own_subject() {
        let mut ends = hang("hung.example").await;
        let mut further = pin!(start("hung.example", || ()));
        assert!(further.as_mut().now_or_never().is_none());

        let found = resolve("localhost", 7).await.unwrap();
        assert!(found.iter().any(|address| address.ip().is_loopback()));
        assert!(further.as_mut().now_or_never().is_none());

        ends.pop();
        further.await.unwrap();
    }

    #[tokio::test]
    async fn a_job_shares_the_limits_of_its_caller() {
        let _ends = hang("hung").await;
        let can_start = || start("hung", || ()).now_or_never().is_some();
        assert!(!run("other", can_start).await.unwrap());
    }

    #[tokio::test]
    async fn a_thousand_jobs_of_one_subject_all_finish() {
        let jobs = (0..1_000_u32).map(|number| run("busy", move || number));
        let results = futures_util::future::try_join_all(jobs).await.unwrap();
        assert_eq!(results, Vec::from_iter(0..1_000));
    }

    #[tokio::test]
    async fn a_panic_is_an_error_and_frees_its_place() {
        for _ in 0..=MAX_THREADS {
            let job = || std::panic::resume_unwind(Box::new(()));
            run::<()>("panics", job).await.unwrap_err();
        }
    }
}
