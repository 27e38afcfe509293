//! An in-memory fake of Valkey 9, limited to what the library sends.
//!
//! It has no Lua, ACL or sockets, and speaks only RESP3, over in-process streams.
//!
//! Invariants:
//! 1. Commands run under one mutex, and never after their connection was broken.
//! 2. Keys expire by the same clock as the client's locks.
//! 3. It has no thread: each connection is served by the runtime that opened it.

mod answer;
#[cfg(test)]
mod control;
mod floors;
mod ledger;
mod process;
mod queue;
mod readers;
mod scripts;
mod session;
mod store;
#[cfg(test)]
mod tests;
mod wire;

use crate::config::group::Node;
use crate::quorum::Moment;
use crate::sys::lock;
#[cfg(test)]
pub(crate) use control::{Front, Snapshot, script_name};
use futures_util::future::BoxFuture;
use process::Process;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisResult, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard};
use store::{Answer, Store};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// A connection's buffer size in each direction.
const PIPE: usize = 64 * 1024;

/// One end of a connection.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

/// A way to reach an in-memory master. Its debug form is the master's name in errors.
pub(crate) trait Route: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Opens a stream that the master has [accepted](Memory::accept).
    fn open(self: Arc<Self>) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// The route to another server of the same group, if there is one.
    fn at(&self, _: &Node) -> Option<Arc<dyn Route>> {
        None
    }
}

/// Connects through `route`, in the runtime that this is called in.
pub(super) async fn connect(
    route: Arc<dyn Route>,
    config: AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    let info = RedisConnectionInfo::default().set_protocol(ProtocolVersion::RESP3);
    let (connection, driver) =
        MultiplexedConnection::new_with_config(&info, route.open().await?, config).await?;
    tokio::spawn(driver);
    Ok(connection)
}

/// A master in this process.
pub(crate) struct Memory {
    /// Identifies it in its name and its `run_id`.
    number: usize,
    clock: Box<dyn Fn() -> Moment + Send + Sync + RefUnwindSafe>,
    state: Mutex<State>,
}

struct State {
    process: Process,
    store: Store,
    mode: Mode,
    sessions: BTreeMap<u64, Peer>,
    last_session: u64,
    #[cfg(test)]
    front: Option<Arc<dyn Front>>,
    /// The messages that a group's node has not passed on to its replicas yet.
    #[cfg(test)]
    published: Vec<answer::Message>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Up,
    /// Accepts connections and commands, but does not reply.
    Hung,
    /// Refuses connections.
    Down,
}

/// A connection's reply channel and subscriptions.
struct Peer {
    /// Dropping it ends the connection.
    answers: UnboundedSender<Vec<u8>>,
    channels: BTreeSet<Vec<u8>>,
    /// Notified when the master recovers. A shared `watch` would wake its sessions in random order.
    recovered: Arc<Notify>,
}

/// What a connection does after a request.
enum Next {
    Read,
    Wait,
    Close,
}

impl Memory {
    pub(crate) fn new(
        number: usize,
        clock: impl Fn() -> Moment + Send + Sync + RefUnwindSafe + 'static,
    ) -> Arc<Self> {
        let began = clock();
        Arc::new(Self {
            number,
            clock: Box::new(clock),
            state: Mutex::new(State {
                process: Process::new(number, began),
                store: Store::new(began),
                mode: Mode::Up,
                sessions: BTreeMap::new(),
                last_session: 0,
                #[cfg(test)]
                front: None,
                #[cfg(test)]
                published: Vec::new(),
            }),
        })
    }

    /// Serves a connection in the runtime that this is called in, unless the master is down.
    pub(crate) fn accept(self: &Arc<Self>, stream: impl Stream) -> io::Result<()> {
        let (sender, answers) = unbounded_channel();
        let memory = Arc::downgrade(self);
        let recovered = Arc::new(Notify::new());
        let id = self.lock().admit(sender, Arc::clone(&recovered))?;
        tokio::spawn(session::serve(memory, id, stream, answers, recovered));
        Ok(())
    }

    /// Ends an outage or hang, with all data intact.
    pub(crate) fn recover(&self) {
        let mut state = self.lock();
        state.mode = Mode::Up;
        state
            .sessions
            .values()
            .for_each(|peer| peer.recovered.notify_one());
    }

    /// Closes all connections and refuses new ones, but keeps its data.
    pub(crate) fn fail(&self) {
        let mut state = self.lock();
        state.mode = Mode::Down;
        state.sessions.clear();
    }

    /// Stops replying. Buffered commands run when it recovers.
    pub(crate) fn hang(&self) {
        self.lock().mode = Mode::Hung;
    }

    /// Executes a command directly, even while the master is down or hung.
    pub(crate) fn call(&self, words: &[Vec<u8>]) -> RedisResult<Value> {
        let answer = self.lock().execute(self, words);
        redis::parse_redis_value(&wire::encode(&answer))?.extract_error()
    }

    /// Executes a connection's command and sends the reply.
    fn handle(&self, session: u64, words: &[Vec<u8>]) -> Next {
        let mut state = self.lock();
        if !state.sessions.contains_key(&session) {
            return Next::Close;
        }
        if state.mode == Mode::Hung {
            return Next::Wait;
        }
        #[cfg(test)]
        if state.front.is_some() {
            drop(state);
            return self.handle_behind_front(session, words);
        }

        let bytes = state.reply(self, session, words);
        state.send(session, bytes);
        Next::Read
    }

    fn forget(&self, session: u64) {
        self.lock().sessions.remove(&session);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Route for Memory {
    fn open(self: Arc<Self>) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let (client, server) = tokio::io::duplex(PIPE);
            self.accept(server)?;
            Ok(Box::new(client) as Box<dyn Stream>)
        })
    }
}

impl State {
    fn admit(
        &mut self,
        answers: UnboundedSender<Vec<u8>>,
        recovered: Arc<Notify>,
    ) -> io::Result<u64> {
        if self.mode == Mode::Down {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        self.last_session += 1;
        let channels = BTreeSet::new();
        let peer = Peer {
            answers,
            channels,
            recovered,
        };
        self.sessions.insert(self.last_session, peer);
        Ok(self.last_session)
    }

    /// Executes a connection's command, and returns the encoded reply.
    fn reply(&mut self, memory: &Memory, session: u64, words: &[Vec<u8>]) -> Vec<u8> {
        self.subscribe(session, words)
            .unwrap_or_else(|| wire::encode(&self.execute(memory, words)))
    }

    fn execute(&mut self, memory: &Memory, words: &[Vec<u8>]) -> Answer {
        if let [name, _, channels @ ..] = words
            && name.eq_ignore_ascii_case(b"PUBSUB")
        {
            return Ok(self.count_subscribers(channels));
        }

        let now = (memory.clock)();
        let mut messages = Vec::new();
        self.store.advance(now);
        let store = &mut self.store;
        let mut answer = answer::answer(store, &mut self.process, now, words, &mut messages);
        for (channel, text) in messages {
            let subscribers = self.publish(&channel, &text);
            if words[0].eq_ignore_ascii_case(b"PUBLISH") {
                answer = Ok(Value::Int(subscribers));
            }
            #[cfg(test)]
            if self.front.is_some() {
                self.published.push((channel, text));
            }
        }
        answer
    }

    /// The reply to `PUBSUB NUMSUB`.
    fn count_subscribers(&self, channels: &[Vec<u8>]) -> Value {
        let count = |channel: &Vec<u8>| {
            let peers = self.sessions.values();
            let count = peers
                .map(|peer| i64::from(peer.channels.contains(channel)))
                .sum();
            [Value::BulkString(channel.clone()), Value::Int(count)]
        };
        Value::Array(channels.iter().flat_map(count).collect())
    }

    fn publish(&mut self, channel: &[u8], text: &[u8]) -> i64 {
        let bulk = |bytes: &[u8]| Value::BulkString(bytes.to_vec());
        let bytes = wire::push(&[bulk(b"message"), bulk(channel), bulk(text)]);
        let is_subscribed = |peer: &&Peer| peer.channels.contains(channel);
        let mut subscribers = 0;
        for peer in self.sessions.values().filter(is_subscribed) {
            // The subscriber may have disconnected.
            peer.answers.send(bytes.clone()).unwrap_or_default();
            subscribers += 1;
        }
        subscribers
    }

    /// Handles `SUBSCRIBE` and `UNSUBSCRIBE` and returns the confirmations; `None` for other
    /// commands.
    fn subscribe(&mut self, session: u64, words: &[Vec<u8>]) -> Option<Vec<u8>> {
        let (name, channels) = words.split_first()?;
        let name = name.to_ascii_lowercase();
        let joins = match name.as_slice() {
            b"subscribe" => true,
            b"unsubscribe" => false,
            _ => return None,
        };

        let peer = self.sessions.get_mut(&session)?;
        let mut bytes = Vec::new();
        for channel in channels {
            if joins {
                peer.channels.insert(channel.clone());
            } else {
                peer.channels.remove(channel);
            }
            let count = i64::try_from(peer.channels.len()).unwrap_or(i64::MAX);
            let bulk = |bytes: &Vec<u8>| Value::BulkString(bytes.clone());
            let confirmation = [bulk(&name), bulk(channel), Value::Int(count)];
            bytes.extend(wire::push(&confirmation));
        }
        Some(bytes)
    }

    fn send(&mut self, session: u64, bytes: Vec<u8>) {
        let peer = self.sessions.get(&session);
        if peer.is_some_and(|peer| peer.answers.send(bytes).is_err()) {
            self.sessions.remove(&session);
        }
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "memory:{}", self.number)
    }
}
