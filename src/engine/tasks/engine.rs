//! The tasks' only access to the client.

use super::replies::Replies;
use crate::answer::Answer;
use crate::engine::client::{Client, Command, Link, Links, Replay, ReplyTo};
use crate::engine::shared::{Core, until};
use crate::master::{Endpoint, Fault, FaultKind, Group};
use crate::quorum::{Members, Moment, QuorumConfig};
use crate::sys::clock;
use futures_util::FutureExt;
use futures_util::future::join_all;
use redis::{Cmd, Value};
use std::cell::{Ref, RefCell};
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// What a task may do: see the state of the masters, wait for it, and query them.
pub(crate) struct Engine {
    pub(super) core: Arc<Core>,
    pub(super) quorum_config: QuorumConfig,
    pub(super) endpoints: Vec<Endpoint>,
    pub(crate) client: RefCell<Client>,
    /// Wakes the driver.
    pub(crate) changed: Notify,
    /// Wakes each master's supervisor.
    pub(crate) sockets: Vec<Notify>,
    /// Notified after each turn of the driver.
    pub(crate) progress: Notify,
}

impl Engine {
    pub(crate) fn new(core: Arc<Core>, endpoints: Vec<Endpoint>) -> Rc<Self> {
        Rc::new(Self {
            quorum_config: core.settings.quorum_config,
            client: RefCell::new(Client::new(&core)),
            changed: Notify::new(),
            sockets: endpoints.iter().map(|_| Notify::new()).collect(),
            progress: Notify::new(),
            endpoints,
            core,
        })
    }

    /// Runs `task` on the engine thread.
    pub(crate) fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(&Rc<Self>) + 'static) {
        let engine = Rc::clone(self);
        tokio::task::spawn_local(async move {
            let task = AssertUnwindSafe(task(&engine)).catch_unwind();
            if task.await.is_err() {
                engine.handle_panic();
            }
        });
    }

    pub(crate) fn handle_panic(&self) {
        self.core.mark_failed();
        self.update(Client::handle_panic);
    }

    /// Changes the client, and has the driver act on that.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Client) -> T) -> T {
        self.changed.notify_one();
        change(&mut self.client.borrow_mut())
    }

    pub(super) fn update_link<T>(&self, master: usize, change: impl FnOnce(&mut Link) -> T) -> T {
        self.update(|client| change(client.link_mut(master)))
    }

    pub(super) fn links(&self) -> Ref<'_, Links> {
        Ref::map(self.client.borrow(), Client::links)
    }

    /// Waits until `done` holds, at most until `deadline`.
    pub(super) async fn wait_until(&self, deadline: Moment, done: impl Fn() -> bool) {
        while !done() && clock::now() < deadline {
            Box::pin(until(deadline, self.progress.notified())).await;
        }
    }

    /// When to stop waiting for an advisory request (one whose failure fails no lock) sent now.
    pub(super) fn advisory_deadline(&self) -> Moment {
        self.client.borrow().advisory_deadline(clock::now())
    }

    /// How `master` is replicated.
    pub(super) fn group(&self, master: usize) -> &Group {
        &self.core.settings.groups[master]
    }

    pub(super) fn connect_deadline(&self) -> Moment {
        clock::now().plus(self.core.settings.connect_timeout)
    }

    /// Waits until every master has been tried, at most for `limit`. Returns those that may vote.
    pub(super) async fn settled(&self, limit: Duration) -> Members {
        let done = || self.links().is_settled();
        self.wait_until(clock::now().plus(limit), done).await;
        self.voters()
    }

    /// Waits until a quorum is connected, or all masters have been tried.
    pub(super) async fn reachable(&self) {
        let done = || self.links().is_reachable();
        self.wait_until(self.connect_deadline(), done).await;
    }

    /// The masters that are connected and admitted.
    pub(super) fn voters(&self) -> Members {
        self.links().voters(clock::now())
    }

    /// Waits until a quorum may vote, and up to `grace` for the other masters. Returns the indexes
    /// of two masters that turn out to be the same server, if there are any.
    pub(super) async fn connected(&self, grace: Duration) -> Option<(usize, usize)> {
        let deadline = self.connect_deadline();
        let done = || self.links().is_ready(clock::now());
        self.wait_until(deadline, done).await;
        self.settled(grace.min(clock::now().until(deadline))).await;
        let links = self.links();
        (0..links.len()).find_map(|master| Some((master, links.duplicate_of(master)?)))
    }

    /// Queues a request for each of `masters`. `timeout` does not end the wait; it only decides
    /// when a silent socket is suspected of being dead.
    pub(super) fn send(
        &self,
        masters: Members,
        replay: Replay,
        timeout: Duration,
        command: impl Fn(usize) -> Command,
    ) -> Replies {
        let (responder, replies) = Replies::channel();
        for master in masters.iter() {
            let (command, to) = (command(master), ReplyTo::Task(responder.clone()));
            self.update_link(master, |link| link.send(command, replay, to, Some(timeout)));
        }
        replies
    }

    /// Sends one request on the master's current socket, and waits up to the connect timeout.
    pub(super) async fn request(&self, master: usize, command: Command) -> Result<Value, Fault> {
        let (responder, mut replies) = Replies::channel();
        let (to, timeout) = (ReplyTo::Task(responder), self.core.settings.connect_timeout);
        let send = |link: &mut Link| link.send(command, Replay::Never, to, Some(timeout));
        self.update_link(master, send);
        let reply = replies.next(self.connect_deadline()).await;
        reply.ok_or_else(|| Fault::new(FaultKind::Timeout))?.1
    }

    /// A [`request`](Self::request) of one command.
    pub(super) async fn query(&self, master: usize, cmd: Cmd) -> Result<Value, Fault> {
        self.request(master, Command::one(cmd)).await
    }

    /// As [`query`](Self::query), for a pipeline. An error reply takes its command's position.
    pub(super) async fn query_many(
        &self,
        master: usize,
        commands: Vec<Cmd>,
    ) -> Result<Vec<Value>, Fault> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let replies = self.request(master, Command::Many(commands)).await?;
        Ok(replies.into_sequence().unwrap_or_default())
    }

    /// Runs `work` on each of `masters` concurrently.
    pub(super) async fn on_each(
        &self,
        masters: Members,
        work: impl AsyncFn(usize) -> Result<(), Fault>,
    ) -> Vec<Answer> {
        let one = async |master| match masters.contains(master) {
            true => Answer::of(work(master).await),
            false => Answer::Unanswered,
        };
        join_all((0..self.quorum_config.masters).map(one)).await
    }

    /// Applies backpressure, so that a burst waits here instead of timing out on the connections.
    pub(super) async fn capacity(&self, deadline: Moment) {
        if let Some(turn) = self.update(|client| client.reserve(deadline)) {
            turn.await.unwrap_or_default();
        }
    }
}
