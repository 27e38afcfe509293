//! The threads behind [`blocking`](super::blocking), which one handle owns.
//!
//! Invariants:
//! 1. A job never waits for another if a thread can be started for it.
//! 2. If none can, it waits for the pool's threads, and fails only if there are none. Since idle threads
//!    stay for a while, a process at its limit keeps connecting with those that it has.
//! 3. No lock is process-wide, so a forked child inherits none.

use super::limit::NoThread;
use super::{lock, thread};
use std::cell::OnceCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;

/// How long an idle thread waits for a job.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct Pool {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The threads that are running a job.
    busy: usize,
    /// The permits of each subject that has jobs.
    permits: BTreeMap<String, Weak<Semaphore>>,
    is_closed: bool,
}

/// A thread's reference to its pool.
struct Member {
    pool: Arc<Pool>,
    /// The pool's idle threads end with its owner.
    is_owner: bool,
}

impl Drop for Member {
    fn drop(&mut self) {
        if self.is_owner {
            self.pool.lock().is_closed = true;
            self.pool.changed.notify_all();
        }
    }
}

thread_local! {
    static MEMBER: OnceCell<Member> = const { OnceCell::new() };
}

impl Pool {
    /// The pool that this thread owns or works for. Each handle has its own thread, and so its own pool.
    pub(super) fn current() -> Arc<Self> {
        let new = || Member {
            pool: Arc::default(),
            is_owner: true,
        };
        MEMBER.with(|member| Arc::clone(&member.get_or_init(new).pool))
    }

    /// The semaphore that the jobs of one subject share.
    pub(super) fn permits(&self, subject: &str, count: usize) -> Arc<Semaphore> {
        let all = &mut self.lock().permits;
        all.retain(|_, permits| permits.strong_count() > 0);

        all.get(subject).and_then(Weak::upgrade).unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(count));
            all.insert(subject.to_owned(), Arc::downgrade(&permits));
            permits
        })
    }

    pub(super) fn submit(self: &Arc<Self>, job: Job) -> io::Result<()> {
        let mut state = self.lock();
        if state.busy + state.jobs.len() >= state.threads {
            let pool = Arc::clone(self);
            match thread::spawn("quorumlock-job", move || pool.work()) {
                Ok(_detached) => state.threads += 1,
                Err(cause) if state.threads == 0 => return Err(io::Error::other(NoThread(cause))),
                Err(_) => {}
            }
        }

        state.jobs.push_back(job);
        self.changed.notify_one();
        Ok(())
    }

    fn work(self: Arc<Self>) {
        let pool = Arc::clone(&self);
        let is_owner = false;
        drop(MEMBER.with(|member| member.set(Member { pool, is_owner })));

        let mut state = self.lock();
        loop {
            let is_idle = |state: &mut State| state.jobs.is_empty() && !state.is_closed;
            let waited = self.changed.wait_timeout_while(state, KEEP_ALIVE, is_idle);
            (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            let Some(job) = state.jobs.pop_front() else {
                state.threads -= 1;
                return;
            };

            state.busy += 1;
            drop(state);
            catch_unwind(AssertUnwindSafe(job)).unwrap_or_default();
            state = self.lock();
            state.busy -= 1;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn an_idle_thread_takes_the_next_job_and_ends_with_the_owner() {
        let owner = std::thread::spawn(|| {
            let (pool, (sender, threads)) = (Pool::current(), mpsc::channel());
            let ids = [(); 2].map(|()| {
                let sender = sender.clone();
                let job = move || sender.send(std::thread::current().id()).unwrap();
                pool.submit(Box::new(job)).unwrap();

                let id = threads.recv().unwrap();
                while pool.lock().busy > 0 {
                    std::thread::yield_now();
                }
                id
            });
            assert_eq!(ids[0], ids[1]);
            pool
        });

        let pool = owner.join().unwrap();
        assert!(pool.lock().is_closed);
        while pool.lock().threads > 0 {
            std::thread::yield_now();
        }
    }
}
