//! The client engine: one background thread per handle that owns all connections and lease timers.
//!
//! | place | runs on | may touch |
//! |---|---|---|
//! | `client/` | the engine thread | its own state: no I/O, no waiting |
//! | `driver.rs` | the engine thread | the client, and the entry points of the tasks |
//! | `tasks/` | the engine thread | its own state, and the masters through [`Engine`] |
//! | `connection.rs`, `replies.rs` | the engine thread | the client, on behalf of tasks |
//! | the rest | any thread | [`Core`], through which callers send a [`Request`](request::Request) |
//!
//! Invariants:
//! 1. There is one command connection per master, so a delete follows its SET, and a later SET
//!    follows that delete (R9, R21).
//! 2. [`Engine`] never leaves its thread and needs no locks. No `RefCell` borrow spans an await.
//! 3. The thread runs no application code that could block it (R17).
//! 4. If any task panics, every held lock is reported lost and new acquisitions fail.

mod acquire;
mod advisory;
mod claim;
mod client;
mod connection;
mod core;
mod driver;
mod lock_state;
mod mailbox;
mod queue;
mod release;
mod replies;
mod request;
mod subscriptions;
mod tasks;
mod thread;
mod ticket;
mod writer_mark;

pub(crate) use self::core::{Core, Settings};
pub use acquire::Attempts;
pub(crate) use acquire::{AcquireRequest, Refusal};
pub use advisory::DisabledFeature;
use claim::Claim;
pub(crate) use lock_state::LockState;
pub(crate) use mailbox::Mailbox;
pub(crate) use queue::{Ahead, QueueEntry};
pub use release::PendingCleanup;
pub(crate) use release::Report;
pub(crate) use subscriptions::Subscription;
pub use subscriptions::WakeUps;
pub use tasks::{Diagnosis, KeyState, Membership};
pub(crate) use tasks::{Entry, Lookup, Outcomes, period_replies};
pub(crate) use thread::EngineHandle;
pub(crate) use ticket::Ticket;
pub(crate) use writer_mark::WriterMark;

use crate::master::{Endpoint, Fault, FaultKind};
use crate::quorum::{Members, Moment, QuorumConfig};
use crate::sys::clock;
use client::{Command, Replay};
use connection::{Connection, SharedClient};
use futures_util::FutureExt;
use futures_util::future::join_all;
use redis::{Cmd, Value};
use replies::Replies;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// What a task may do: see the state of the masters, wait for it, and query them.
pub(crate) struct Engine {
    core: Arc<Core>,
    terms: QuorumConfig,
    pub(crate) client: Rc<SharedClient>,
    connections: Vec<Connection>,
    /// Notified after each turn of the driver.
    progress: Notify,
}

impl Engine {
    fn new(core: Arc<Core>, endpoints: Vec<Endpoint>) -> Rc<Self> {
        let connections = endpoints.into_iter().enumerate();
        let client = SharedClient::new(&core);
        Rc::new(Self {
            terms: core.settings.terms,
            connections: connections
                .map(|(index, to)| Connection::new(index, to, &client))
                .collect(),
            progress: Notify::new(),
            client,
            core,
        })
    }

    /// Runs `task` on the engine thread.
    pub(crate) fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(&Rc<Self>) + 'static) {
        let engine = Rc::clone(self);
        tokio::task::spawn_local(async move {
            if AssertUnwindSafe(task(&engine))
                .catch_unwind()
                .await
                .is_err()
            {
                engine.handle_panic();
            }
        });
    }

    fn handle_panic(&self) {
        self.core.mark_failed();
        self.client.update(client::Client::handle_panic);
    }

    /// The masters whose connection satisfies `test`.
    fn masters_where(&self, test: impl Fn(&Connection) -> bool) -> Members {
        let matching = self
            .connections
            .iter()
            .filter(|connection| test(connection));
        matching.map(|connection| connection.index).collect()
    }

    /// Whether no master is still on its first try to connect or to be admitted.
    fn is_settled(&self) -> bool {
        self.client.read().links().is_settled()
    }

    /// Waits until `done` holds, at most until `deadline`.
    async fn wait_until(&self, deadline: Moment, done: impl Fn() -> bool) {
        while !done() && clock::now() < deadline {
            Box::pin(until(deadline, self.progress.notified())).await;
        }
    }

    /// When to stop waiting for an advisory request that is sent now.
    fn advisory_deadline(&self) -> Moment {
        self.client.read().advisory_deadline(clock::now())
    }

    fn connect_deadline(&self) -> Moment {
        clock::now().plus(self.core.settings.connect_timeout)
    }

    /// Waits until every master has been tried, at most for `limit`.
    async fn settled(&self, limit: Duration) {
        self.wait_until(clock::now().plus(limit), || self.is_settled())
            .await;
    }

    /// Waits until a quorum is connected, or all masters have been tried.
    async fn reachable(&self) {
        let done = || self.client.read().links().is_reachable();
        self.wait_until(self.connect_deadline(), done).await;
    }

    /// The masters that are connected and admitted.
    fn voters(&self, now: Moment) -> Members {
        self.client.read().links().voters(now)
    }

    /// Returns why `master` cannot vote now, if so.
    fn check_voter(&self, master: usize, now: Moment) -> Result<(), Fault> {
        self.client.read().links().check_voter(master, now)
    }

    /// As [`settled`](Self::settled), and returns the masters that may vote then.
    async fn settled_voters(&self, limit: Duration) -> Members {
        self.settled(limit).await;
        self.voters(clock::now())
    }

    /// Waits until a quorum may vote, and up to `grace` for the other masters. Returns two entries
    /// that reach one server, if there are any.
    async fn connected(&self, grace: Duration) -> Option<(usize, usize)> {
        let deadline = self.connect_deadline();
        self.wait_until(deadline, || {
            self.client.read().links().is_ready(clock::now())
        })
        .await;
        self.settled(grace.min(clock::now().until(deadline))).await;
        (0..self.terms.masters).find_map(|master| Some((master, self.duplicate_of(master)?)))
    }

    /// Sends one request on the master's current socket, and waits up to the connect timeout.
    async fn query(&self, master: usize, command: Command) -> Result<Value, Fault> {
        let mut replies = Replies::new(self.core.settings.connect_timeout);
        self.connections[master].send(command, Replay::Never, replies.responder());
        let reply = replies.next(self.connect_deadline()).await;
        reply.map_or_else(|| Err(Fault::new(FaultKind::Timeout)), |reply| reply.result)
    }

    /// As [`query`](Self::query), for a pipeline. An error reply takes its command's position.
    async fn query_many(&self, master: usize, commands: Vec<Cmd>) -> Result<Vec<Value>, Fault> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self
            .query(master, Command::Many(commands))
            .await?
            .into_sequence()
            .unwrap_or_default())
    }

    /// Runs `work` on each of `masters` concurrently.
    async fn on_each(
        &self,
        masters: Members,
        work: impl AsyncFn(usize) -> Result<(), Fault>,
    ) -> Outcomes {
        let one = async |master| match masters.contains(master) {
            true => Some(work(master).await),
            false => None,
        };
        join_all((0..self.terms.masters).map(one)).await
    }

    /// Another entry of the master list that leads to the same server process (R2).
    fn duplicate_of(&self, master: usize) -> Option<usize> {
        self.client.read().links().duplicate_of(master)
    }

    /// Applies backpressure, so that a burst waits here instead of timing out on the connections.
    async fn capacity(&self, deadline: Moment) {
        if let Some(turn) = self.client.update(|client| client.reserve(deadline)) {
            turn.await.unwrap_or_default();
        }
    }
}

/// Runs `future` at most until `deadline`.
async fn until<F: Future>(deadline: Moment, future: F) -> Option<F::Output> {
    if deadline == Moment::MAX {
        return Some(future.await);
    }
    tokio::time::timeout(clock::now().until(deadline), future)
        .await
        .ok()
}
