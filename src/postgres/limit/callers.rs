//! Counts the locks of each task, so that a request can tell how deeply it is nested.
//!
//! That decides only who gets a connection first, never who gets a lock.
//!
//! Nesting is not seen if the inner lock is requested by another task or thread, or by a task that has
//! other requests in progress. A lock counts for the task that requested it, even after it was handed
//! on. So a task that takes locks for others passes the queue. In Python, each call in a
//! `ThreadPoolExecutor` counts as a thread of its own, and a function under `run_in_thread` as the task
//! that started it.

use crate::sys::{lock, process};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::replace;
use std::sync::Mutex;
use std::task::{Poll, Waker};

/// The task or thread that requests a lock.
#[derive(Clone, Debug)]
pub(in crate::postgres) enum Caller {
    /// Unlike a task's ID, a waker also tells apart the futures of a `FuturesUnordered`, and
    /// exists under any executor. While it is kept, no other task gets its address.
    Polled(Waker),
    /// A binding has named it, because its futures are not polled by its users' tasks.
    Named(usize),
}

impl Caller {
    pub(in crate::postgres) fn current() -> impl Future<Output = Self> {
        poll_fn(|context| Poll::Ready(Self::Polled(context.waker().clone())))
    }

    fn id(&self) -> usize {
        match self {
            Self::Polled(waker) => waker.data().addr(),
            Self::Named(id) => *id,
        }
    }
}

/// How a request is nested. By default it is not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::postgres) struct Nesting {
    /// How many locks its caller is known to hold.
    pub(in crate::postgres) depth: usize,
    /// Whether it may pass the queue for connections, as the first request under each lock does.
    pub(in crate::postgres) goes_first: bool,
}

pub(in crate::postgres) struct Callers {
    state: Mutex<State>,
    process: u32,
}

#[derive(Default)]
struct State {
    /// Each held lock, by its caller and its number within the handle: whether it has had no
    /// nested request yet.
    held: BTreeMap<(usize, u64), bool>,
    /// How many requests each caller has in progress.
    requests: BTreeMap<usize, usize>,
}

/// A request in progress.
pub(in crate::postgres) struct Pending<'a> {
    callers: &'a Callers,
    pub(in crate::postgres) caller: Caller,
    pub(in crate::postgres) nesting: Nesting,
}

impl Callers {
    pub(in crate::postgres) fn new() -> Self {
        Self {
            state: Mutex::default(),
            process: process::id(),
        }
    }

    pub(in crate::postgres) fn begin_request(&self, caller: Caller) -> Pending<'_> {
        let id = caller.id();
        let mut state = lock(&self.state);
        let requests = state.requests.entry(id).or_default();
        *requests += 1;

        // A caller with several requests runs several jobs, as under `join!`. Its locks may all
        // belong to the other jobs.
        let mut nesting = Nesting::default();
        if *requests == 1 {
            let mut held = state.held.range_mut((id, 0)..=(id, u64::MAX));
            if let Some((_, is_unused)) = held.next_back() {
                nesting.goes_first = replace(is_unused, false);
                nesting.depth = 1 + held.count();
            }
        }
        Pending {
            callers: self,
            caller,
            nesting,
        }
    }

    pub(in crate::postgres) fn add_lock(&self, caller: &Caller, number: u64) {
        lock(&self.state).held.insert((caller.id(), number), true);
    }

    /// Idempotent.
    pub(in crate::postgres) fn remove_lock(&self, caller: &Caller, number: u64) {
        lock(&self.state).held.remove(&(caller.id(), number));
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        // In a forked child the mutex may be locked for ever.
        if self.callers.process != process::id() {
            return;
        }

        let id = self.caller.id();
        let requests = &mut lock(&self.callers.state).requests;
        match requests.get_mut(&id) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(requests.remove(&id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_callers_sole_request_is_nested_in_its_locks() {
        let callers = Callers::new();
        let begin = |id| callers.begin_request(Caller::Named(id));
        callers.add_lock(&Caller::Named(1), 10);
        callers.add_lock(&Caller::Named(1), 11);
        assert_eq!(begin(2).nesting.depth, 0);

        let first = begin(1);
        assert_eq!((first.nesting.depth, first.nesting.goes_first), (2, true));
        assert_eq!(begin(1).nesting, Nesting::default());
        drop(first);
        assert!(!begin(1).nesting.goes_first);

        callers.remove_lock(&Caller::Named(1), 10);
        assert_eq!(begin(1).nesting.depth, 1);
        assert!(lock(&callers.state).requests.is_empty());
    }
}
