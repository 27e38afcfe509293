//! One task per master that opens its socket, writes its batches, and replaces a useless socket.
//!
//! A socket is replaced when it breaks, when a reply shows that it leads to the wrong server, and
//! when it stays silent while a new one completes its handshake. That race distinguishes a dead path
//! from a slow server, which would answer the old socket first. Every connect resolves the name, or
//! finds the primary of a group, anew.

use super::admission::AdmissionDriver;
use crate::config::group::Node;
use crate::engine::client::{Encoded, Link, Replay, Status};
use crate::engine::connection::Connection;
use crate::engine::{Engine, until};
use crate::master::{Connected, Fault, FaultKind, NotifyMode, ask, connect};
use crate::quorum::{ErrorClass, Moment, Retry};
use crate::sys::{clock, random};
use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesOrdered;
use redis::{RedisResult, Value};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The reconnect backoff: a master that comes back votes again within a second.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(300);
/// The cap after a permanent error, such as a wrong password, to spare the server's log.
const MAX_PERMANENT_BACKOFF: Duration = Duration::from_secs(5);
/// A socket that ends sooner is short-lived. Also the minimum time between two replacements for a
/// misdirection, since the new socket may get the same error.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// After this many short-lived sockets in a row, each reconnect pauses for up to `FLAP_PAUSE`.
const MAX_FLAPS: u32 = 3;
const FLAP_PAUSE: Duration = Duration::from_millis(20);

/// An open connection that has completed its handshake.
struct Socket {
    connected: Connected,
    closed: Arc<Notify>,
    /// Where discovery led, if the master has any.
    primary: Option<Node>,
}

impl Socket {
    async fn write(&self, batch: Arc<Encoded>) -> RedisResult<Vec<Value>> {
        let mut connection = self.connected.connection.clone();
        connection
            .send_packed_commands(&batch.pipeline, 0, batch.pipeline.len())
            .await
    }
}

pub(super) struct Supervisor {
    pub(super) engine: Rc<Engine>,
    pub(super) admission: Rc<AdmissionDriver>,
}

impl Supervisor {
    /// Keeps `master` connected. Never returns.
    pub(super) async fn run_connection(&self, master: usize) {
        let connection = &self.engine.connections[master];
        let (mut failures, mut flaps) = (0_u32, 0_u32);
        let mut replacement = None;
        let mut retire_from = Moment::ZERO;
        loop {
            let socket = match self.establish(connection, replacement.take()).await {
                Ok(socket) => socket,
                Err(fault) => {
                    failures = failures.saturating_add(1);
                    let pause = backoff(failures, &fault);
                    self.set_status(connection, Status::Down(fault));
                    let duplicate = self.engine.duplicate_of(master);
                    self.engine
                        .wait_until(clock::now().plus(pause), || {
                            duplicate.is_some() && self.engine.duplicate_of(master).is_none()
                        })
                        .await;
                    continue;
                }
            };
            failures = 0;
            let opened = clock::now();
            self.admission.recheck(master);
            self.engine
                .client
                .update(|client| client.handle_connected(master, opened));
            let (fault, next) = self.serve(connection, &socket, &mut retire_from).await;
            replacement = next;
            self.retire(connection, socket);
            self.set_status(connection, Status::Reconnecting(fault));
            flaps = if clock::now().since(opened) < STABLE_AFTER {
                flaps.saturating_add(1)
            } else {
                0
            };
            if flaps > MAX_FLAPS {
                sleep(Retry::new(FLAP_PAUSE, FLAP_PAUSE).pause(1, random::draw())).await;
            }
        }
    }

    /// Records that `connection` has no socket.
    fn set_status(&self, connection: &Connection, status: Status) {
        connection.update(|link| link.set_status(status, clock::now()));
        self.admission.handle_disconnected(connection.index);
    }

    fn poll_batch(&self, master: usize) -> Option<Arc<Encoded>> {
        self.engine
            .client
            .update(|client| client.poll_batch(master, clock::now()))
    }

    /// Closes a replaced socket once its SETs have arrived. A retransmitted SET can arrive after its
    /// delete, which used the new socket, so that delete is then repeated.
    fn retire(&self, connection: &Connection, mut socket: Socket) {
        let master = connection.index;
        let claims = Vec::from_iter(connection.link().unanswered_sets().cloned());
        let Some(ttl) = claims.iter().map(|claim| claim.max_ttl()).max() else {
            return;
        };
        self.engine.spawn(async move |engine| {
            let barrier = ask(&[b"GET", &engine.core.settings.groups[master].marker_key()]);
            let arrived = socket.connected.connection.send_packed_command(&barrier);
            if let Some(Ok(_)) = until(clock::now().plus(ttl), arrived).await {
                for claim in claims
                    .iter()
                    .filter(|claim| claim.deleting.get().contains(master))
                {
                    let delete = |link: &mut Link| {
                        link.delete(claim, NotifyMode::Publish, None, clock::now())
                    };
                    engine.connections[master].update(delete);
                }
            }
        });
    }

    async fn open(&self, connection: &Connection) -> Result<Socket, Fault> {
        let closed = Arc::new(Notify::new());
        let notify = Arc::clone(&closed);
        let timeout = self.engine.core.settings.connect_timeout;
        let group = &self.engine.core.settings.groups[connection.index];
        let endpoint = Box::pin(group.locate(&connection.endpoint, timeout)).await?;
        let primary = group.primary();
        let connected = connect(&endpoint, group, timeout, move || notify.notify_one()).await?;
        Ok(Socket {
            connected,
            closed,
            primary,
        })
    }

    /// Opens a socket unless one is given, and checks that its server may vote.
    async fn establish(
        &self,
        connection: &Connection,
        opened: Option<Socket>,
    ) -> Result<Socket, Fault> {
        let socket = match opened {
            Some(socket) => socket,
            None => self
                .open(connection)
                .await
                .inspect_err(|_| connection.update(|link| link.run_id = None))?,
        };
        let identity = &socket.connected.identity;
        connection.update(|link| {
            link.run_id.clone_from(&identity.run_id);
            link.floors = socket.connected.floors;
            link.delete_command = socket.connected.delete_command;
        });
        if let Some(fault) = identity.objection() {
            return Err(fault);
        }
        let Some(twin) = self.engine.duplicate_of(connection.index) else {
            return Ok(socket);
        };
        let same_as = |master: usize| {
            let detail = format!(
                "master {}, {}",
                master + 1,
                self.engine.core.addresses[master]
            );
            Fault::with_detail(FaultKind::Duplicate, detail)
        };
        if self.engine.connections[twin].is_up() {
            self.set_status(
                &self.engine.connections[twin],
                Status::Down(same_as(connection.index)),
            );
        }
        // This fails everything but deletes, which may never get another socket.
        self.set_status(connection, Status::Down(same_as(twin)));
        while let Some(deletes) = self.poll_batch(connection.index)
            && let Some(Ok(values)) =
                until(self.engine.connect_deadline(), socket.write(deletes)).await
        {
            connection.update(|link| link.handle_replies(values, false, clock::now()));
        }
        Err(same_as(twin))
    }

    /// Uses `socket` for as long as it works. Returns why it ended, and a replacement if one is open.
    async fn serve(
        &self,
        connection: &Connection,
        socket: &Socket,
        retire_from: &mut Moment,
    ) -> (Fault, Option<Socket>) {
        // A batch's future is dropped only when the socket is retired.
        let mut in_flight = FuturesOrdered::new();
        let mut closed = pin!(socket.closed.notified());
        let settings = &self.engine.core.settings;
        let mut failed_over = Box::pin(settings.groups[connection.index].failed_over(
            &connection.endpoint,
            socket.primary.as_ref(),
            settings.connect_timeout,
        ));
        let mut replacement = None;
        loop {
            while let Some(batch) = self.poll_batch(connection.index) {
                in_flight.push_back(socket.write(batch));
            }
            if replacement.is_none() {
                let suspicion = connection.link().suspicion();
                replacement = suspicion.map(|patience| Box::pin(self.reopen(connection, patience)));
            }
            let replies = tokio::select! {
                biased;
                replies = in_flight.next(), if !in_flight.is_empty() => replies,
                () = &mut closed => return (Fault::new(FaultKind::ConnectionLost), None),
                fault = &mut failed_over => return (fault, None),
                Some(next) = OptionFuture::from(replacement.as_mut()), if connection.is_up() => {
                    return (Fault::new(FaultKind::Unresponsive), Some(next));
                }
                () = self.engine.client.socket_woken(connection.index) => None,
            };
            // Another supervisor takes this connection down when it finds the same server.
            if !connection.is_up()
                && let Err(fault) = connection.check(Replay::Never)
            {
                return (fault, None);
            }
            let values = match replies {
                Some(Ok(values)) => values,
                Some(Err(error)) => return (Fault::from_redis(error), None),
                None => continue,
            };
            let now = clock::now();
            let may_retire = now >= *retire_from;
            if let Some(fault) =
                connection.update(|link| link.handle_replies(values, may_retire, now))
            {
                *retire_from = now.plus(STABLE_AFTER);
                return (fault, None);
            }
            replacement = None;
        }
    }

    /// Returns a new socket on which the master answers, while the old one has been silent for `patience`.
    async fn reopen(&self, connection: &Connection, patience: Duration) -> Socket {
        loop {
            match self.open(connection).await {
                Ok(socket) => {
                    // A server that has just resumed serves both sockets in any order.
                    sleep(patience / 2).await;
                    return socket;
                }
                Err(fault) => {
                    let pause = backoff(u32::MAX, &fault);
                    let refusal = Some(fault).filter(Fault::is_server_answer);
                    connection.update(|link| link.reopen_fault = refusal);
                    sleep(pause).await;
                }
            }
        }
    }
}

fn backoff(failures: u32, fault: &Fault) -> Duration {
    let cap = match fault.kind().error_class() {
        ErrorClass::Transient => MAX_BACKOFF,
        ErrorClass::Permanent => MAX_PERMANENT_BACKOFF,
    };
    Retry::new(MIN_BACKOFF, cap).pause(failures, random::draw())
}
