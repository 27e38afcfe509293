//! Runs blocking work, such as a name lookup, away from the threads that extend locks.
//!
//! Tokio's `spawn_blocking` and `lookup_host` panic if they cannot start a thread, which would end a
//! handle with all its locks. Here that is an error of the one job.
//!
//! Invariant: a handle runs at most [`MAX_JOBS`] jobs for one *subject*, such as a master's address.
//! Further ones wait, so jobs that hang delay only those of their own subject.

use super::limit;
use super::pool::Pool;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Enough for a burst of PostgreSQL logins, and for reconnects that each abandon a lookup which hangs
/// for minutes.
const MAX_JOBS: usize = 256;

/// The addresses of a host. A numeric one needs no thread.
///
/// # Cancel safety
/// As [`run`].
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }

    let name = (host.to_owned(), port);
    let look_up = move || match name.to_socket_addrs() {
        Ok(addresses) => Ok(Vec::from_iter(addresses)),
        // If glibc cannot open its configuration at the first lookup, it calls the name unknown.
        Err(error) => Err(limit::lack_of_descriptors().unwrap_or(error)),
    };
    run(&format!("lookup of {host}:{port}"), look_up).await?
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
    let answer = move || {
        if !sender.is_closed() {
            drop(sender.send(job()));
        }
    };
    start(subject, answer).await?;

    let panicked = |_| io::Error::other("a background job has panicked");
    result.await.map_err(panicked)
}

/// Hands `job` to another thread, which runs it in the context of the current runtime.
///
/// # Cancel safety
/// Cancel safe: that happens only as the future completes.
pub(crate) async fn start(subject: &str, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let pool = Pool::current();
    let permit = pool.permits(subject, MAX_JOBS).acquire_owned().await;

    let runtime = Handle::current();
    pool.submit(Box::new(move || {
        let _permit = permit;
        let _context = runtime.enter();
        job();
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;
    use std::sync::mpsc;
    use tokio::task::coop::unconstrained;

    /// Starts as many jobs as one subject may have. Each ends when its sender is dropped.
    async fn hang(subject: &str) -> Vec<mpsc::Sender<()>> {
        let mut ends = Vec::new();
        for _ in 0..MAX_JOBS {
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
        let mut further = pin!(unconstrained(start("hung.example", || ())));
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
        for _ in 0..=MAX_JOBS {
            let job = || std::panic::resume_unwind(Box::new(()));
            run::<()>("panics", job).await.unwrap_err();
        }
    }
}
