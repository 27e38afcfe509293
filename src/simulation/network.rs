//! Sockets between clients and in-memory masters, which follow the link faults.
//!
//! As in TCP, bytes arrive in order or the socket breaks, and closing it does not recall them.

use super::faults::Faults;
use super::group::Group;
use super::plan::{Direction, FOREVER, Fault, Kind, Link, Millis};
use super::presence::Log;
use super::time::{now, sleep_until, span};
use crate::config::group::Node;
use crate::master::{Memory, Route, Stream};
use crate::quorum::{MARKER_KEY, Marker};
use crate::sys::{lock, random};
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// The client's `TCP_USER_TIMEOUT`.
const USER_TIMEOUT: Millis = 5_000;
/// When keepalive probes end an idle socket that has gone silent.
pub(super) const KEEPALIVE_TIMEOUT: Millis = 10_000;

pub(super) struct Network {
    faults: Arc<Faults>,
    connections: Mutex<Vec<Weak<Mutex<Connection>>>>,
    traffic: Mutex<Vec<Segment>>,
    pub(super) silences: Arc<Mutex<Vec<Silence>>>,
    /// The ID under which each client's current handle joins queues.
    pub(super) queue_ids: Mutex<BTreeMap<usize, String>>,
    pub(super) queued: Mutex<Vec<Queued>>,
    pub(super) markers: Arc<Mutex<Vec<MarkerChange>>>,
    pub(super) presence: Arc<Mutex<Log>>,
    has_ledgers: bool,
}

/// When a server first replied with this marker in its store.
#[derive(Clone, Copy, Debug)]
pub(super) struct MarkerChange {
    pub(super) at: Millis,
    pub(super) server: usize,
    pub(super) marker: Option<Marker>,
}

/// When a master replied to `client`, its stored queue for `key` had another handle further ahead.
pub(super) struct Queued {
    pub(super) at: Millis,
    pub(super) client: usize,
    pub(super) key: Vec<u8>,
}

/// From when a silent socket lost bytes until it ended.
pub(super) struct Silence {
    pub(super) link: Link,
    opened: Millis,
    pub(super) from: Millis,
    pub(super) until: Millis,
}

/// One write to a socket.
pub(super) struct Segment {
    pub(super) sent: Millis,
    pub(super) client: usize,
    pub(super) master: usize,
    pub(super) direction: Direction,
    pub(super) bytes: Arc<[u8]>,
}

/// One client's route to one master.
pub(super) struct Path {
    pub(super) network: Arc<Network>,
    pub(super) client: usize,
    pub(super) master: usize,
    pub(super) server: Arc<Memory>,
    pub(super) group: Option<Arc<Group>>,
}

impl Network {
    pub(super) fn new(faults: Arc<Faults>, has_ledgers: bool) -> Arc<Self> {
        Arc::new(Self {
            faults,
            connections: Mutex::default(),
            traffic: Mutex::default(),
            silences: Arc::default(),
            queue_ids: Mutex::default(),
            queued: Mutex::default(),
            markers: Arc::default(),
            presence: Arc::default(),
            has_ledgers,
        })
    }

    /// The client that last sent `text`.
    pub(super) fn sender_of(&self, text: &str) -> Option<usize> {
        let contains = |segment: &&Segment| {
            segment.direction == Direction::Requests
                && String::from_utf8_lossy(&segment.bytes).contains(text)
        };
        let traffic = lock(&self.traffic);
        traffic.iter().rfind(contains).map(|segment| segment.client)
    }

    /// Has the sockets that are now open on `link` break at `moment`, even if they are idle.
    pub(super) fn break_sockets(&self, link: Link, moment: Millis) {
        for connection in lock(&self.connections).iter().filter_map(Weak::upgrade) {
            let connection = &mut *lock(&connection);
            if link.covers(connection.client, connection.master) {
                connection.break_at(moment);
            }
        }
    }

    pub(super) fn take_traffic(&self) -> Vec<Segment> {
        std::mem::take(&mut lock(&self.traffic))
    }
}

impl Path {
    fn to(&self, group: &Arc<Group>, master: usize) -> Arc<Self> {
        Arc::new(Self {
            network: Arc::clone(&self.network),
            client: self.client,
            master,
            server: Arc::clone(group.server_at(master)),
            group: Some(Arc::clone(group)),
        })
    }

    fn record_queues(&self) {
        let (at, client) = (now(), self.client);
        if let Some(handle) = lock(&self.network.queue_ids).get(&client) {
            let keys = self.server.queues_with_others_before(handle).into_iter();
            lock(&self.network.queued).extend(keys.map(|key| Queued { at, client, key }));
        }
    }

    fn record_marker(&self) {
        let stored = self.server.string(MARKER_KEY.as_bytes());
        let marker = stored.and_then(|(text, _)| Marker::parse(&text).ok());
        let (at, server) = (now(), self.master);

        let changes = &mut *lock(&self.network.markers);
        let latest = changes.iter().rfind(|change| change.server == server);
        if latest.and_then(|change| change.marker) != marker {
            changes.push(MarkerChange { at, server, marker });
            lock(&self.network.presence).handle_marker(server, self.client, marker);
        }
        if self.network.has_ledgers {
            lock(&self.network.presence).note_ledger(server, &self.server, self.client);
        }
    }

    /// The arrival time of bytes that are sent now. `opened` is when their socket was opened.
    fn arrival(&self, direction: Direction, opened: Millis) -> Millis {
        let sent = now();
        let (mut leaves, mut latency) = (sent, 1 + random::draw() % 2);
        for Fault(kind, from, until) in self
            .network
            .faults
            .all()
            .iter()
            .filter(|fault| fault.1 <= sent)
        {
            match *kind {
                Kind::Delay(link, delay)
                    if link.covers(self.client, self.master) && sent < *until =>
                {
                    latency += delay
                }
                Kind::Cut(link, cut)
                    if link.covers(self.client, self.master)
                        && [direction, Direction::Both].contains(&cut) =>
                {
                    leaves = leaves.max(*until);
                }
                Kind::Silence(link) if link.covers(self.client, self.master) && opened < *from => {
                    let link = Link(Some(self.client), Some(self.master));
                    lock(&self.network.silences).push(Silence {
                        link,
                        opened,
                        from: sent,
                        until: sent + USER_TIMEOUT,
                    });
                    leaves = FOREVER;
                }
                Kind::Death(client) if client == self.client && opened < *until => leaves = FOREVER,
                _ => {}
            }
        }
        leaves.saturating_add(latency)
    }
}

impl Route for Path {
    fn at(&self, node: &Node) -> Option<Arc<dyn Route>> {
        Some(self.to(self.group.as_ref()?, node.port.into()))
    }

    fn open(self: Arc<Self>) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        // The first master's name resolves to the group's primary.
        if let (0, Some(group)) = (self.master, &self.group) {
            return self.to(group, group.primary()).open();
        }
        Box::pin(async move {
            let opened = now();
            let connection = Arc::new(Mutex::new(Connection {
                client: self.client,
                master: self.master,
                opened,
                breaks: FOREVER,
                pipes: Default::default(),
            }));
            lock(&self.network.connections).push(Arc::downgrade(&connection));
            let index = lock(&self.network.presence).handle_open(self.client, self.master);
            let end = |sends| Socket {
                index,
                path: Arc::clone(&self),
                connection: Arc::clone(&connection),
                sends,
                timer: Box::pin(tokio::time::sleep(span(0))),
            };
            sleep_until(self.arrival(Direction::Requests, opened)).await;
            let (client, accepted) = (
                end(Direction::Requests),
                self.server.accept(end(Direction::Replies)),
            );
            if accepted.is_ok() {
                let session = self.server.last_session();
                (self.network.faults).handle_session(self.master, session, self.client);
            }
            sleep_until(self.arrival(Direction::Replies, opened)).await;
            accepted.map(|()| Box::new(client) as Box<dyn Stream>)
        })
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.master)
    }
}

struct Connection {
    client: usize,
    master: usize,
    opened: Millis,
    breaks: Millis,
    /// Requests, then replies.
    pipes: [Pipe; 2],
}

impl Connection {
    fn break_at(&mut self, moment: Millis) {
        self.breaks = self.breaks.min(moment);
        let readers = self.pipes.iter_mut().filter_map(|pipe| pipe.reader.take());
        readers.for_each(Waker::wake);
    }
}

#[derive(Default)]
struct Pipe {
    /// Each with its arrival. An empty one ends the stream.
    segments: VecDeque<(Millis, Arc<[u8]>)>,
    /// How much of the first has been read.
    read: usize,
    reader: Option<Waker>,
}

/// One end of a connection.
struct Socket {
    /// Its connection's place in the [`Log`].
    index: usize,
    path: Arc<Path>,
    connection: Arc<Mutex<Connection>>,
    sends: Direction,
    timer: Pin<Box<Sleep>>,
}

impl Socket {
    fn send(&self, bytes: Arc<[u8]>) {
        let connection = &mut *lock(&self.connection);
        let arrival = self.path.arrival(self.sends, connection.opened);
        if self.sends == Direction::Requests {
            lock(&self.path.network.presence).handle_request(self.index, &bytes, arrival);
        }
        let outgoing = &mut connection.pipes[usize::from(self.sends == Direction::Replies)];
        outgoing.segments.push_back((arrival, bytes));
        outgoing.reader.take().into_iter().for_each(Waker::wake);
        let limit = now() + USER_TIMEOUT;
        if self.sends == Direction::Requests && limit < arrival {
            connection.break_at(limit);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let (connection, now) = (&mut *lock(&this.connection), now());
        if now >= connection.breaks {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let pipe = &mut connection.pipes[usize::from(this.sends == Direction::Requests)];
        let due = match pipe.segments.front() {
            Some((arrival, bytes)) if *arrival <= now => {
                let end = bytes.len().min(pipe.read + buffer.remaining());
                buffer.put_slice(&bytes[pipe.read..end]);
                pipe.read = end;
                if end == bytes.len() && end > 0 {
                    pipe.segments.pop_front();
                    pipe.read = 0;
                }
                return Poll::Ready(Ok(()));
            }
            Some((arrival, _)) => connection.breaks.min(*arrival),
            None => connection.breaks,
        };
        pipe.reader = Some(cx.waker().clone());
        if due != FOREVER {
            this.timer.set(tokio::time::sleep(span(due - now)));
            assert!(this.timer.as_mut().poll(cx).is_pending());
        }
        Poll::Pending
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if now() >= lock(&self.connection).breaks {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let segment = Segment {
            sent: now(),
            client: self.path.client,
            master: self.path.master,
            direction: self.sends,
            bytes: bytes.into(),
        };
        if self.sends == Direction::Replies {
            self.path.record_queues();
            self.path.record_marker();
        }
        self.send(Arc::clone(&segment.bytes));
        self.path.network.faults.handle_segment(&segment);
        lock(&self.path.network.traffic).push(segment);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.send(Arc::default());
        let (path, opened) = (&self.path, lock(&self.connection).opened);
        if self.sends == Direction::Replies {
            lock(&path.network.presence).sockets[self.index].closed = now();
        }
        for silence in lock(&path.network.silences).iter_mut() {
            if self.sends == Direction::Requests
                && silence.link.covers(path.client, path.master)
                && silence.opened == opened
            {
                silence.until = silence.until.min(now());
            }
        }
    }
}
