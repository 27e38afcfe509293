//! The coordinator's view of the client processes, and the breakpoints at which they wait.
//!
//! It also hosts the protected resource, an account. Reads and charges are serialized and
//! timestamped under one mutex.

use super::clock::Timestamp;
use super::protocol::{ClientMessage, Line, Reply, Step};
use crate::history::{Answer, TokenId};
use crate::plan::Barrier;
use crate::simulator::Resource;
use quorumlock::quorum::Fence;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The shared state of all clients.
pub(super) struct Coordinator {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    log: Vec<LogEntry>,
    clients: Vec<ClientState>,
    account: Resource,
    /// The jobs to hand out, or `None` if clients take theirs from the plan.
    queue: Option<Queue>,
    /// The times from assigning a job to acquiring the lock.
    waits: Vec<Duration>,
    /// The highest fencing token issued before the last call to `start_jobs`.
    fence_before: u64,
}

/// An at-least-once queue: jobs are handed out in order, each to [`DELIVERIES`] clients.
#[derive(Debug, Default)]
struct Queue {
    handed_out: u16,
}

/// How many clients are given the same job.
const DELIVERIES: u16 = 2;

impl Queue {
    fn next(&mut self) -> Option<u8> {
        let job = u8::try_from(self.handed_out / DELIVERIES).ok()?;
        self.handed_out += 1;
        Some(job)
    }
}

/// A logged client message or account operation.
#[derive(Clone, Debug)]
pub(super) struct LogEntry {
    pub(super) at: Timestamp,
    pub(super) client: u8,
    pub(super) message: ClientMessage,
    /// The account's reply, for an account operation.
    pub(super) answer: Option<Answer>,
}

/// The coordinator's record of one client.
struct ClientState {
    to: UnixStream,
    /// The message that awaits a reply.
    pending: Option<ClientMessage>,
    /// The client's next breakpoint.
    breakpoint: Option<Step>,
    /// The number of acquisitions and the latest fencing token.
    holds: (u16, Option<Fence>),
    has_finished: bool,
    /// When the current job was assigned; cleared on acquisition.
    assigned_at: Option<Timestamp>,
    /// Its process has ended.
    is_gone: bool,
}

impl Coordinator {
    pub(super) fn new(barrier: Barrier) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                log: Vec::new(),
                clients: Vec::new(),
                account: Resource::new(barrier),
                queue: None,
                waits: Vec::new(),
                fence_before: 0,
            }),
            changed: Condvar::new(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a client, sends it its masters, and starts a thread that reads its messages.
    ///
    /// `client` is either the next index or that of a client that [has exited](Self::is_gone).
    pub(super) fn register(
        self: &Arc<Self>,
        client: u8,
        stream: UnixStream,
        masters: &[String],
    ) -> std::io::Result<()> {
        let mut to = stream.try_clone()?;
        write_line(&mut to, &masters)?;
        let mut client_state = ClientState {
            to,
            pending: None,
            breakpoint: Some(Step::Wants),
            holds: (0, None),
            has_finished: false,
            assigned_at: None,
            is_gone: false,
        };
        let mut state = self.state();
        match state.clients.get_mut(usize::from(client)) {
            Some(previous) => {
                client_state.holds = previous.holds;
                *previous = client_state;
            }
            None => state.clients.push(client_state),
        }
        drop(state);
        let coordinator = Arc::clone(self);
        std::thread::spawn(move || coordinator.listen(client, stream));
        Ok(())
    }

    fn listen(&self, client: u8, stream: UnixStream) {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        for line in lines {
            // A killed client can leave a partial line, which is ignored.
            if let Ok(line) = serde_json::from_str(&line) {
                self.state().receive(client, line);
                self.changed.notify_all();
            }
        }
        self.state().client_state(client).is_gone = true;
        self.changed.notify_all();
    }

    /// Resumes a client until `up_to`, or to the end.
    pub(super) fn resume(&self, client: u8, up_to: Option<Step>) {
        let mut state = self.state();
        state.client_state(client).breakpoint = up_to;
        state.answer(client, None);
    }

    /// Replies to a waiting client without changing its breakpoint.
    pub(super) fn answer(&self, client: u8, reply: Reply) {
        self.state().answer(client, Some(reply));
    }

    /// Starts a part of a soak test: resets the log and the job queue, and resumes all clients.
    pub(super) fn start_jobs(&self) {
        let mut state = self.state();
        state.log.clear();
        state.waits.clear();
        state.account.forget_jobs();
        state.queue = Some(Queue::default());
        let fences = state
            .clients
            .iter()
            .filter_map(|client_state| client_state.holds.1);
        state.fence_before = fences.map(Fence::number).max().unwrap_or(0);
        for client in state.client_ids() {
            state.client_state(client).breakpoint = None;
            state.answer(client, None);
        }
    }

    /// The highest fencing token issued before the last call to `start_jobs`.
    pub(super) fn fence_before(&self) -> u64 {
        self.state().fence_before
    }

    /// Stops handing out jobs. Each client finishes its current one and waits before acquiring.
    pub(super) fn stop_jobs(&self) {
        let mut state = self.state();
        for client in state.client_ids() {
            state.client_state(client).breakpoint = Some(Step::Wants);
        }
    }

    /// The acquisition latencies since the last call to `start_jobs`.
    pub(super) fn waits(&self) -> Vec<Duration> {
        self.state().waits.clone()
    }

    /// Logs that the client has finished its assigned jobs.
    pub(super) fn note_finished(&self, client: u8) {
        self.state().log.push(LogEntry {
            at: Timestamp::now(),
            client,
            message: ClientMessage::Finished,
            answer: None,
        });
    }

    /// Removes the queue, so that clients exit when they ask for a job.
    pub(super) fn end(&self) {
        self.state().queue = None;
    }

    /// Waits for a client message or the timeout.
    pub(super) fn wait(&self, at_most: Duration) {
        let state = self.state();
        drop(self.changed.wait_timeout(state, at_most));
    }

    /// Whether the client is waiting at `step`.
    pub(super) fn is_at(&self, client: u8, step: Step) -> bool {
        let mut state = self.state();
        let pending = state
            .client_state(client)
            .pending
            .as_ref()
            .and_then(ClientMessage::step);
        pending.is_some_and(|pending| pending.is_like(step))
    }

    /// Whether the client's socket has closed.
    pub(super) fn is_gone(&self, client: u8) -> bool {
        self.state().client_state(client).is_gone
    }

    /// Whether a client has done all its jobs.
    pub(super) fn has_finished(&self, client: u8) -> bool {
        self.state().client_state(client).has_finished
    }

    /// Whether a client's process ended before it was done.
    pub(super) fn has_failed(&self, client: u8) -> bool {
        let mut state = self.state();
        let client_state = state.client_state(client);
        client_state.is_gone && !client_state.has_finished
    }

    /// Describes the client's position for an error message.
    pub(super) fn position(&self, client: u8) -> String {
        let mut state = self.state();
        let client_state = state.client_state(client);
        match (&client_state.pending, client_state.has_finished) {
            (_, true) => "has finished".to_owned(),
            (Some(message), _) => format!("waits at {message:?}"),
            (None, _) => "is running".to_owned(),
        }
    }

    /// The log so far.
    pub(super) fn log(&self) -> Vec<LogEntry> {
        self.state().log.clone()
    }
}

impl State {
    fn client_ids(&self) -> std::ops::Range<u8> {
        0..u8::try_from(self.clients.len()).unwrap_or(u8::MAX)
    }

    fn client_state(&mut self, client: u8) -> &mut ClientState {
        &mut self.clients[usize::from(client)]
    }

    fn receive(&mut self, client: u8, Line { at, said: message }: Line) {
        let client_state = &mut self.clients[usize::from(client)];
        if let ClientMessage::Holds { fence, .. } = message {
            client_state.holds = (client_state.holds.0.wrapping_add(1), Fence::new(fence));
            let assigned_at = client_state.assigned_at.take();
            self.waits
                .extend(assigned_at.map(|assigned_at| at.since(assigned_at)));
        }
        client_state.has_finished |= message == ClientMessage::Finished;
        let step = message.step();
        if step.is_some() {
            client_state.pending = Some(message.clone());
        }
        let is_at_breakpoint = match (client_state.breakpoint, step) {
            (Some(stop), Some(step)) => stop.is_like(step),
            _ => false,
        };
        self.log.push(LogEntry {
            at,
            client,
            message,
            answer: None,
        });
        if step.is_some() && !is_at_breakpoint {
            self.answer(client, None);
        }
    }

    /// Replies to the client's pending message. An account operation takes effect at this point.
    ///
    /// Without `reply`, the client gets the account's answer or is told to continue.
    fn answer(&mut self, client: u8, mut reply: Option<Reply>) {
        let client_state = self.client_state(client);
        if reply == Some(Reply::Failed) {
            // This reply only blocks the client's threads, so its message stays pending.
            return send(client_state, Reply::Failed);
        }
        let Some(message) = client_state.pending.take() else {
            return;
        };
        if let (ClientMessage::At(Step::Wants), Some(queue)) = (&message, &mut self.queue) {
            let Some(job) = queue.next() else {
                // The client waits until there are more jobs.
                self.client_state(client).pending = Some(message);
                return;
            };
            self.client_state(client).assigned_at = Some(Timestamp::now());
            reply = Some(Reply::Do(job));
        }
        let answer = match message {
            ClientMessage::At(Step::Looks(job)) => Some(self.ask_account(client, job, false)),
            ClientMessage::At(Step::Charges(job)) => Some(self.ask_account(client, job, true)),
            _ => None,
        };
        // Log the first step again on resuming, because the acquisition only starts now.
        if answer.is_some() || message == ClientMessage::At(Step::Wants) {
            self.log.push(LogEntry {
                at: Timestamp::now(),
                client,
                message,
                answer,
            });
        }
        let default_reply = answer.map_or(Reply::GoOn, |answer| match answer {
            Answer::Accepted => Reply::Accepted,
            Answer::Again => Reply::Again,
            Answer::Stale => Reply::Stale,
        });
        send(self.client_state(client), reply.unwrap_or(default_reply));
    }

    fn ask_account(&mut self, client: u8, job: u8, charges: bool) -> Answer {
        let (attempt, fence) = self.client_state(client).holds;
        self.account
            .handle(TokenId { client, attempt }, fence, job, charges)
    }
}

fn send(client_state: &mut ClientState, reply: Reply) {
    // The client may have exited.
    let _sent = write_line(&mut client_state.to, &reply);
}

fn write_line(to: &mut UnixStream, what: &impl serde::Serialize) -> std::io::Result<()> {
    let mut line = serde_json::to_vec(what)?;
    line.push(b'\n');
    to.write_all(&line)
}
