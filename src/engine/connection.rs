//! The request queue of one master. It outlives sockets, which `supervisor.rs` opens and replaces.
//!
//! Invariants:
//! 1. A batch starts with the deletes that are due; other requests keep their order. A delete never
//!    overtakes its own SET, because ending a claim withdraws its unwritten SETs.
//! 2. Deletes are always accepted for keys that may exist. Other requests fail at once when the
//!    master is down or too far behind, which bounds the memory that it costs.
//! 3. A delete that could have been reordered with its SET below this layer, and found nothing, is
//!    sent again. No key is left behind if redis-rs reorders concurrent pipelines.

use super::batch::{Batch, Command, Delete, Replay, Request};
use super::replies::Responder;
use super::ticket::Contended;
use super::{Claim, HIGH_WATER_MARK};
use crate::master::parse::{self, Acquired};
use crate::master::{DeleteCommand, Endpoint, Fault, FaultKind, NotifyMode};
use crate::quorum::{CleanupQueue, Deletion, Moment};
use redis::{Pipeline, Value};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;

/// Only a lagging minority gets this far behind; backpressure keeps a quorum well below it.
const MAX_BACKLOG: usize = 4 * HIGH_WATER_MARK;
/// A stalled master still takes a few requests, since it may resume at any moment.
const MAX_STALLED_BACKLOG: usize = 64;
/// Replies are delivered per batch, so a huge one would delay its first requests.
const MAX_BATCH: usize = HIGH_WATER_MARK / 2;

pub(super) struct Connection {
    pub(super) index: usize,
    pub(super) endpoint: Endpoint,
    /// The server process that the latest handshake found.
    pub(super) run_id: RefCell<Option<String>>,
    /// Whether the latest handshake found the floors of fencing counters accessible.
    pub(super) floors: Cell<bool>,
    /// The error with which the server refused to replace the socket, while that stays silent.
    pub(super) reopen_fault: RefCell<Option<Fault>>,
    /// Wakes the supervisor.
    pub(super) wake: Notify,
    state: RefCell<State>,
}

#[derive(Clone)]
pub(super) enum Status {
    /// The first try to connect is running.
    Starting,
    Up,
    /// Connected, but no replies have come for a while.
    Stalled,
    /// The socket was lost or retired, and the first try to replace it is running.
    Reconnecting(Fault),
    Down(Fault),
}

struct State {
    index: usize,
    status: Status,
    queued: VecDeque<Request>,
    in_flight: VecDeque<InFlight>,
    /// The total weight of `queued` and `in_flight`.
    backlog: usize,
    cleanup: CleanupQueue<u64, Rc<Delete>>,
    next_delete: u64,
    disconnected_at: Moment,
    contended: Arc<Contended>,
}

struct InFlight {
    batch: Batch,
    sent_at: Moment,
    /// Whether an earlier batch was unanswered when this one was sent.
    overlaps: bool,
}

impl Connection {
    pub(super) fn new(index: usize, endpoint: Endpoint, contended: Arc<Contended>) -> Self {
        Self {
            index,
            endpoint,
            run_id: RefCell::default(),
            floors: Cell::new(false),
            reopen_fault: RefCell::default(),
            wake: Notify::new(),
            state: RefCell::new(State {
                index,
                status: Status::Starting,
                queued: VecDeque::new(),
                in_flight: VecDeque::new(),
                backlog: 0,
                cleanup: CleanupQueue::default(),
                next_delete: 0,
                disconnected_at: Moment::ZERO,
                contended,
            }),
        }
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(self.state.borrow().status, Status::Up | Status::Stalled)
    }

    pub(super) fn is_responsive(&self) -> bool {
        matches!(self.state.borrow().status, Status::Up)
    }

    pub(super) fn is_starting(&self) -> bool {
        matches!(self.state.borrow().status, Status::Starting)
    }

    pub(super) fn is_connecting(&self) -> bool {
        matches!(
            self.state.borrow().status,
            Status::Starting | Status::Reconnecting(_)
        )
    }

    /// Whether a socket was lost or retired at or after `moment`.
    pub(super) fn disconnected_since(&self, moment: Moment) -> bool {
        self.state.borrow().disconnected_at >= moment
    }

    pub(super) fn backlog(&self) -> usize {
        let state = self.state.borrow();
        state.backlog + state.cleanup.due()
    }

    /// Returns why a request would fail at once, if it would.
    pub(super) fn check(&self, replay: Replay) -> Result<(), Fault> {
        let state = self.state.borrow();
        match &state.status {
            Status::Down(fault) => Err(fault.clone()),
            Status::Reconnecting(fault) if replay == Replay::Never => Err(fault.clone()),
            Status::Starting if replay == Replay::Never => Err(Fault::new(FaultKind::NotConnected)),
            Status::Stalled if state.backlog >= MAX_STALLED_BACKLOG => {
                Err(Fault::new(FaultKind::Unresponsive))
            }
            _ if state.backlog >= MAX_BACKLOG => Err(Fault::new(FaultKind::Unresponsive)),
            _ => Ok(()),
        }
    }

    /// Queues a request. A failure to do so is reported as its reply.
    pub(super) fn send(&self, command: Command, replay: Replay, responder: Responder) {
        if let Err(fault) = self.check(replay) {
            return responder.respond(self.index, Err(fault));
        }
        let mut state = self.state.borrow_mut();
        if let Command::Acquire { claim, .. } = &command {
            state
                .cleanup
                .expedite(|delete| delete.claim.shares_a_key_with(claim));
        }
        state.enqueue(Request {
            command,
            responder: Some(responder),
            replay,
            alone: false,
        });
        self.wake.notify_one();
    }

    /// Queues a delete, which is repeated until it is acknowledged.
    pub(super) fn delete(
        &self,
        claim: &Arc<Claim>,
        notify: NotifyMode,
        responder: Option<Responder>,
        now: Moment,
    ) {
        let state = &mut *self.state.borrow_mut();
        let delete = Rc::new(Delete {
            claim: Arc::clone(claim),
            notify,
            responder: RefCell::new(responder),
            fault: RefCell::default(),
            repeated: Cell::new(false),
        });
        if let Status::Down(fault) = &state.status {
            respond(delete.responder.take(), self.index, Err(fault.clone()));
        }
        claim.deleting.insert(self.index);
        state.next_delete += 1;
        state
            .cleanup
            .push(state.next_delete, delete, claim.max_ttl(), now);
        self.wake.notify_one();
    }

    /// Counts what `close` waits for: deletes, and the in-flight SETs of detached locks.
    pub(super) fn pending_cleanup(&self, now: Moment) -> usize {
        let detached = self
            .unanswered_sets()
            .into_iter()
            .filter(|claim| claim.detached.load(Ordering::Relaxed));
        self.state.borrow().cleanup.pending(now).count() + detached.count()
    }

    /// The claims that have a SET in flight.
    pub(super) fn unanswered_sets(&self) -> Vec<Arc<Claim>> {
        let state = self.state.borrow();
        let in_flight = state.in_flight.iter().flat_map(|sent| &sent.batch.requests);
        in_flight.filter_map(Request::creates).cloned().collect()
    }

    /// When a rejected delete is due again.
    pub(super) fn next_retry(&self) -> Moment {
        self.state
            .borrow()
            .cleanup
            .next_retry()
            .unwrap_or(Moment::MAX)
    }

    /// When the oldest unanswered batch was sent, and how long its senders wait.
    pub(super) fn oldest_batch(&self) -> Option<(Moment, Option<Duration>)> {
        let state = self.state.borrow();
        state
            .in_flight
            .front()
            .map(|sent| (sent.sent_at, sent.batch.timeout()))
    }

    /// Takes the next pipeline to write, and records it as in flight.
    pub(super) fn poll_batch(&self, server: DeleteCommand, now: Moment) -> Option<Pipeline> {
        let mut state = self.state.borrow_mut();
        state.cleanup.handle_time(now);
        let mut requests =
            Vec::with_capacity(MAX_BATCH.min(state.queued.len() + state.cleanup.due()));
        requests.extend(std::iter::from_fn(|| state.next_request()).take(MAX_BATCH));
        if requests.is_empty() {
            return None;
        }
        let (batch, pipeline) = Batch::encode(requests, server);
        let overlaps = !state.in_flight.is_empty();
        state.in_flight.push_back(InFlight {
            batch,
            sent_at: now,
            overlaps,
        });
        Some(pipeline)
    }

    /// Delivers the replies to the oldest batch.
    ///
    /// If `may_retire` and a reply shows that the socket leads to the wrong server, that fault is
    /// returned, and the requests that got it are kept for the next socket.
    pub(super) fn handle_replies(
        &self,
        values: Vec<Value>,
        may_retire: bool,
        now: Moment,
    ) -> Option<Fault> {
        let state = &mut *self.state.borrow_mut();
        let sent = state.in_flight.pop_front()?;
        let mut misdirected = None;
        sent.batch.decode(values, |request, result| {
            state.backlog -= request.weight();
            match (result, &request.command) {
                (Some(Err(fault)), _) if may_retire && is_misdirected(&request, &fault) => {
                    state.replay(request, &fault, false);
                    misdirected = Some(fault);
                }
                (result, Command::Delete(id, delete)) => {
                    state.complete_delete(*id, delete, result, sent.overlaps, now)
                }
                (Some(result), _) => state.complete(request, result),
                (None, _) => state.enqueue(Request {
                    alone: true,
                    ..request
                }),
            }
        });
        misdirected
    }

    /// Records a change of the socket's state. Without a socket, requests fail or wait for the next.
    pub(super) fn set_status(&self, status: Status, now: Moment) {
        if !matches!(status, Status::Stalled) {
            self.reopen_fault.take();
        }
        let was_up = self.is_up();
        let state = &mut *self.state.borrow_mut();
        state.status = status.clone();
        let (Status::Reconnecting(fault) | Status::Down(fault)) = &status else {
            return;
        };
        if was_up {
            state.disconnected_at = now;
        }
        state.backlog = 0;
        let queued = mem::take(&mut state.queued);
        // Another request's error reply must not read as proof that these did not run.
        let lost = match fault.is_server_answer() {
            true => Fault::with_detail(FaultKind::ConnectionLost, fault.to_string()),
            false => fault.clone(),
        };
        for request in mem::take(&mut state.in_flight)
            .into_iter()
            .flat_map(|sent| sent.batch.requests)
        {
            state.replay(request, &lost, true);
        }
        for request in queued {
            state.replay(request, fault, false);
        }
        if let Status::Down(_) = status {
            for delete in state.cleanup.pending(now) {
                respond(delete.responder.take(), self.index, Err(fault.clone()));
            }
        }
        state.cleanup.handle_disconnected();
    }
}

impl State {
    fn enqueue(&mut self, request: Request) {
        self.backlog += request.weight();
        self.queued.push_back(request);
    }

    fn next_request(&mut self) -> Option<Request> {
        if let Some((id, delete)) = self.cleanup.poll_transmit() {
            let request = Request {
                command: Command::Delete(id, Rc::clone(delete)),
                responder: None,
                // The cleanup queue repeats it.
                replay: Replay::Never,
                alone: delete.repeated.get(),
            };
            self.backlog += request.weight();
            return Some(request);
        }
        loop {
            let request = self.queued.pop_front()?;
            let abandoned = request
                .responder
                .as_ref()
                .is_some_and(Responder::is_abandoned);
            if !abandoned && !request.claim().is_some_and(|claim| claim.is_ended()) {
                request
                    .creates()
                    .inspect(|claim| claim.written.insert(self.index));
                return Some(request);
            }
            self.backlog -= request.weight();
            respond(
                request.responder,
                self.index,
                Err(Fault::new(FaultKind::Timeout)),
            );
        }
    }

    /// Keeps a request for the next socket if that is safe, and fails it otherwise.
    fn replay(&mut self, request: Request, fault: &Fault, may_have_run: bool) {
        if may_have_run && let Command::Delete(_, delete) = &request.command {
            delete.fault.replace(Some(fault.clone()));
        }
        let safe =
            request.replay == Replay::Always || request.replay == Replay::IfNotRun && !may_have_run;
        if !safe || matches!(self.status, Status::Down(_)) {
            return respond(request.responder, self.index, Err(fault.clone()));
        }
        // A request that itself makes the server close the connection is repeated only once.
        let replay = if may_have_run {
            Replay::IfNotRun
        } else {
            request.replay
        };
        self.enqueue(Request { replay, ..request });
    }

    fn complete(&self, request: Request, mut result: Result<Value, Fault>) {
        if let Some(claim) = request.creates() {
            let acquired = match request.command {
                Command::Acquire { .. } => claim.primitive.parse(&result, &claim.keys),
                _ => parse::acquired(&result, &claim.keys),
            };
            match acquired {
                Ok(Acquired::Granted | Acquired::Counted(_)) => claim.granted.insert(self.index),
                // A key of our own that the master refuses to delete is not another holder.
                Ok(Acquired::Denied { .. }) => {
                    let own = self
                        .cleanup
                        .rejected()
                        .find(|delete| delete.claim.shares_a_key_with(claim));
                    result = own
                        .and_then(|delete| delete.fault.borrow().clone())
                        .map_or(result, Err);
                }
                Err(_) => {}
            }
        }
        respond(request.responder, self.index, result);
    }

    fn complete_delete(
        &mut self,
        id: u64,
        delete: &Delete,
        result: Option<Result<Value, Fault>>,
        overlaps: bool,
        now: Moment,
    ) {
        let Some(mut result) = result else {
            delete.repeated.set(true);
            return self.cleanup.handle_inconclusive(id);
        };
        let claim = &delete.claim;
        match parse::delete(&result) {
            Ok(Deletion::Deleted) => {
                if let Ok(Value::Int(2..)) = result {
                    self.contended.insert(claim.keys.first());
                }
                claim.deleted.insert(self.index);
                self.cleanup.handle_acknowledged(id);
            }
            Ok(_) => {
                let expected = claim
                    .granted
                    .get()
                    .without(claim.deleted.get())
                    .contains(self.index);
                if expected && overlaps && !delete.repeated.replace(true) {
                    self.cleanup.handle_inconclusive(id);
                } else {
                    self.cleanup.handle_acknowledged(id);
                }
                // A transmission whose reply was lost may be why nothing was found.
                result = delete.fault.take().map_or(result, Err);
            }
            Err(fault) => {
                self.cleanup
                    .handle_rejected(id, fault.kind().mending(), now);
                delete.fault.replace(Some(fault));
            }
        }
        respond(delete.responder.take(), self.index, result);
    }
}

fn respond(responder: Option<Responder>, master: usize, result: Result<Value, Fault>) {
    if let Some(responder) = responder {
        responder.respond(master, result);
    }
}

/// Whether a new connection, with a fresh name lookup and login, might not get this error.
fn is_misdirected(request: &Request, fault: &Fault) -> bool {
    // The ACL may have changed since the handshake found the floors accessible.
    let floored = matches!(request.command, Command::Acquire { floored: true, .. });
    floored && fault.kind() == FaultKind::NoPermission
        || matches!(
            fault.kind(),
            FaultKind::ReadOnly | FaultKind::WrongPlace | FaultKind::Auth
        )
        || fault.has_code("MASTERDOWN")
        || fault.has_code("NOREPLICAS")
}

#[cfg(test)]
mod tests {
    use super::super::replies::Replies;
    use super::*;
    use crate::master::{Key, Keys, MasterAddress, primitive_for};
    use crate::quorum::{Members, Token};

    const NOW: Moment = Moment::ZERO;

    /// A connection without a socket, with one SET queued.
    fn with_queued_set() -> (Connection, Arc<Claim>, Replies) {
        let connection = Connection::new(
            0,
            MasterAddress::from("redis://unused.invalid")
                .resolve()
                .unwrap()
                .0,
            Arc::default(),
        );
        connection.set_status(Status::Up, NOW);
        let keys = Keys::One(Key::from(*b"a"));
        let token = Token::from_text("t");
        let claim = Claim::new(
            primitive_for(&keys, &token, false),
            keys,
            token,
            9_000,
            Members::NONE,
        );
        let mut replies = Replies::new(Duration::MAX);
        let set = Command::Acquire {
            claim: Arc::clone(&claim),
            ttl_ms: 9_000,
            check: None,
            floored: false,
        };
        connection.send(set, Replay::Never, replies.responder());
        (connection, claim, replies)
    }

    fn written(connection: &Connection) -> usize {
        connection
            .poll_batch(DeleteCommand::DelIfEq, NOW)
            .map_or(0, |pipeline| pipeline.len())
    }

    #[test]
    fn r25_a_verdict_is_worth_nothing_on_the_next_connection() {
        let (connection, _, _replies) = with_queued_set();
        connection.set_status(
            Status::Reconnecting(Fault::new(FaultKind::ConnectionLost)),
            NOW,
        );
        connection.set_status(Status::Up, NOW);
        assert_eq!((written(&connection), connection.backlog()), (0, 0));
    }

    #[test]
    fn ending_a_claim_withdraws_its_unwritten_set() {
        let (connection, claim, _replies) = with_queued_set();
        claim.end();
        assert_eq!((written(&connection), connection.backlog()), (0, 0));
    }

    #[test]
    fn a_delete_that_overtook_its_set_is_sent_again() {
        for (deleted, repeats) in [(0, 1), (1, 0)] {
            let (connection, claim, _replies) = with_queued_set();
            assert_eq!(written(&connection), 1);
            connection.delete(&claim, NotifyMode::Silent, None, NOW);
            assert_eq!(written(&connection), 1);
            connection.handle_replies(vec![Value::Okay], true, NOW);
            connection.handle_replies(vec![Value::Int(deleted)], true, NOW);
            assert_eq!(written(&connection), repeats);
        }
    }
}
