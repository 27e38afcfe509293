//! One task per master that opens its socket, writes its batches, and replaces a useless socket.
//!
//! A socket is replaced when it breaks, when a reply shows that it leads to the wrong server, and
//! when it stays silent while a new one completes its handshake. That race distinguishes a dead path
//! from a slow server, which would answer the old socket first. Every connect resolves the name, or
//! finds the primary of a group, anew. That is also how a client leaves a primary that was replaced,
//! but still answers.
//!
//! A replaced socket usually stays silent, so neither `close` nor dropping the handle waits for it.
//! The thread does, for a few seconds after the last handle.

use super::admission::AdmissionDriver;
use super::{TaskContext, ledger};
use crate::config::group::Node;
use crate::engine::client::{Command, Encoded, Replay, Status};
use crate::engine::shared::until;
use crate::master::commands::parse;
use crate::master::restart::marker::info;
use crate::master::{
    Connected, Extras, Fault, FaultKind, NotifyMode, ask, links, probe_delete_command, send_all,
};
use crate::quorum::{ErrorClass, Moment, Retry, Succession};
use crate::sys::{clock, random};
use futures_util::future::{LocalBoxFuture, OptionFuture};
use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use redis::{Cmd, Pipeline, RedisResult, Value};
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
    /// Signals that its server has failed to confirm, and so may have been replaced.
    doubted: Notify,
    /// Where discovery led, if the master has any.
    primary: Option<Node>,
}

/// Why a socket is given up, and a replacement if one is open.
type End = (Fault, Option<Socket>);

impl Socket {
    async fn write(&self, batch: Arc<Encoded>) -> RedisResult<Vec<Value>> {
        self.send(&batch.pipeline).await
    }

    async fn send(&self, pipeline: &Pipeline) -> RedisResult<Vec<Value>> {
        let mut connection = self.connected.connection.clone();
        connection
            .send_packed_commands(pipeline, 0, pipeline.len())
            .await
    }
}

pub(super) struct Supervisor {
    pub(super) engine: Rc<TaskContext>,
    pub(super) admission: Rc<AdmissionDriver>,
    pub(super) master: usize,
}

impl Supervisor {
    /// Keeps the master connected. Never returns.
    pub(super) async fn run_connection(&self) {
        let engine = &self.engine;
        let master = self.master;
        let mut failures = 0_u32;
        let mut flaps = 0_u32;
        let mut replacement = None;
        let mut is_first = true;
        // Before this moment, an error that suggests the wrong server does not replace the socket.
        let mut retire_from = Moment::ZERO;

        loop {
            let mut socket = match self.establish(replacement.take()).await {
                Ok(socket) => socket,
                Err(fault) => {
                    failures = failures.saturating_add(1);
                    let pause = backoff(failures, &fault);
                    self.set_status(master, Status::Down(fault));

                    // If it was refused as a duplicate of another master, retry as soon as that
                    // ends.
                    let has_twin = || engine.links().duplicate_of(master).is_some();
                    let had_twin = has_twin();
                    // `InMemory::recover` ends the pause too.
                    let is_woken = || engine.links()[master].is_connecting();
                    let done = || had_twin && !has_twin() || is_woken();
                    engine.wait_until(clock::now().plus(pause), done).await;
                    continue;
                }
            };

            failures = 0;
            let opened = clock::now();
            // The new socket may lead to a restarted server, so its vote is suspended before it
            // takes any request.
            let reading = std::mem::take(&mut socket.connected.replies);
            self.admission.handle_connected(master, reading);
            let ledger = &socket.connected.ledger;
            self.admission
                .handle_ledger(master, ledger, std::mem::take(&mut is_first));
            engine.handle_connected(master, opened);

            let (fault, next) = self.serve(&socket, &mut retire_from).await;
            replacement = next;
            self.retire(socket);
            self.set_status(master, Status::Reconnecting(fault));

            flaps = match clock::now().since(opened) < STABLE_AFTER {
                true => flaps.saturating_add(1),
                false => 0,
            };
            if flaps > MAX_FLAPS {
                sleep(Retry::new(FLAP_PAUSE, FLAP_PAUSE).pause(1, random::draw())).await;
            }
        }
    }

    /// Records that `master` has no socket.
    fn set_status(&self, master: usize, status: Status) {
        self.engine.set_status(master, status);
        self.admission.handle_disconnected(master);
    }

    /// Closes a replaced socket once its SETs have arrived. A retransmitted SET can arrive after its
    /// delete, which used the new socket, so that delete is then repeated.
    fn retire(&self, mut socket: Socket) {
        let master = self.master;
        let claims = Vec::from_iter(self.engine.links()[master].unanswered_sets().cloned());
        let Some(ttl) = claims.iter().map(|claim| claim.max_ttl()).max() else {
            return;
        };

        self.engine.retired_sockets.update(|count| count + 1);
        self.engine.spawn(async move |engine| {
            // Any command will do: its reply proves that the SETs before it have run.
            let barrier = ask(&[b"GET", &engine.group(master).marker_key()]);
            let arrived = socket.connected.connection.send_packed_command(&barrier);
            if let Some(Ok(_)) = until(clock::now().plus(ttl), arrived).await {
                for claim in claims {
                    if claim.deleting.get().contains(master) {
                        engine.delete(master, &claim, NotifyMode::Publish);
                    }
                }
            }

            engine.retired_sockets.update(|count| count - 1);
            engine.changed.notify();
        });
    }

    /// `commands` share the round trip of the handshake.
    async fn open(&self, commands: &[Cmd]) -> Result<Socket, Fault> {
        let closed = Arc::new(Notify::new());
        let notify = Arc::clone(&closed);
        let timeout = self.engine.core.settings.connect_timeout;
        let group = self.engine.group(self.master);
        let endpoint = &self.engine.endpoints[self.master];
        let on_end = move || notify.notify_one();
        let extras = Extras {
            commands,
            takes_roll_calls: self.engine.core.settings.takes_roll_calls(),
            subscribes: self.engine.core.settings.takes_locks,
            seeks_marker: self.engine.core.settings.starts_counters_at_clock(),
        };
        let (mut connected, primary) = group.connect(endpoint, extras, timeout, on_end).await?;

        let send = async |commands: Vec<_>| send_all(connected.connection.clone(), &commands).await;
        let server = (&connected.identity, connected.policy);
        let negotiated = ledger::negotiate(&self.engine, self.master, server, send);
        let negotiated = until(self.engine.connect_deadline(), negotiated).await;
        connected.ledger = negotiated.ok_or_else(|| Fault::new(FaultKind::Timeout))??;
        Ok(Socket {
            connected,
            closed,
            doubted: Notify::new(),
            primary,
        })
    }

    /// Opens a socket unless one is given, and checks that its server may vote.
    async fn establish(&self, opened: Option<Socket>) -> Result<Socket, Fault> {
        let engine = &self.engine;
        let master = self.master;
        let forget = |_: &Fault| engine.handle_handshake(master, None);
        let socket = match opened {
            Some(socket) => socket,
            // Only this socket is used at once, so only its reading of the marker is recent.
            None => {
                let reading = self.admission.first_reading(master);
                self.open(&reading).await.inspect_err(forget)?
            }
        };
        engine.handle_handshake(master, Some(&socket.connected));
        if let Some(fault) = &socket.connected.objection {
            return Err(fault.clone());
        }

        // One server must not vote twice (R2), so both of its entries are taken down.
        let Some(twin) = engine.links().duplicate_of(master) else {
            return Ok(socket);
        };
        let same_as = |master: usize| {
            let detail = format!("master {}, {}", master + 1, engine.core.addresses[master]);
            Fault::with_detail(FaultKind::Duplicate, detail)
        };
        if engine.links()[twin].is_up() {
            self.set_status(twin, Status::Down(same_as(master)));
        }

        // This fails all requests but deletes. Send those now, as there may never be another
        // socket.
        self.set_status(master, Status::Down(same_as(twin)));
        while let Some(deletes) = engine.poll_batch(master)
            && let Some(Ok(values)) = until(engine.connect_deadline(), socket.write(deletes)).await
        {
            engine.handle_replies(master, values, false, clock::now());
        }
        Err(same_as(twin))
    }

    /// Uses `socket` for as long as it works.
    async fn serve(&self, socket: &Socket, retire_from: &mut Moment) -> End {
        let engine = &self.engine;
        let master = self.master;
        // A batch's future is dropped only when the socket is retired.
        let mut in_flight = FuturesOrdered::new();
        let mut watchers = self.watchers(socket);
        let mut replacement = None;

        loop {
            while let Some(batch) = engine.poll_batch(master) {
                in_flight.push_back(socket.write(batch));
            }
            if replacement.is_none() {
                let suspicion = engine.links()[master].suspicion();
                replacement = suspicion.map(|silence| Box::pin(self.reopen(silence)));
            }

            // Replies come first, so that a socket that answers is not replaced.
            let replies = tokio::select! {
                biased;
                replies = in_flight.next(), if !in_flight.is_empty() => replies,
                Some(end) = watchers.next() => return end,
                Some(next) = OptionFuture::from(replacement.as_mut()), if engine.links()[master].is_up() => {
                    return (Fault::new(FaultKind::Unresponsive), Some(next));
                }
                () = engine.sockets[master].notified() => None,
            };

            // Another supervisor takes this connection down when it finds the same server.
            if !engine.links()[master].is_up()
                && let Err(fault) = engine.links()[master].check(Replay::Never)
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
            if let Some(fault) = engine.handle_replies(master, values, may_retire, now) {
                *retire_from = now.plus(STABLE_AFTER);
                return (fault, None);
            }

            // A request reports its own error before a failed confirmation. So a replaced primary that
            // rejects every request, as while it is full or loads a snapshot, misdirects none.
            if may_retire && engine.links()[master].unconfirmed.is_some() {
                socket.doubted.notify_one();
            }

            // The socket has answered, so it needs no replacement.
            replacement = None;
        }
    }

    /// What runs beside the requests on `socket`, and may end it. In this set each is polled only after
    /// its own wake-up, and not with every batch.
    fn watchers<'a>(&'a self, socket: &'a Socket) -> FuturesUnordered<LocalBoxFuture<'a, End>> {
        let group = self.engine.group(self.master);
        let endpoint = &self.engine.endpoints[self.master];
        let timeout = self.engine.core.settings.connect_timeout;
        let connected = &socket.connected;

        let closed = socket.closed.notified();
        let closed = closed.map(|()| (Fault::new(FaultKind::ConnectionLost), None));
        let failed_over = group.failed_over(endpoint, socket.primary.as_ref(), timeout);
        let moved = group.follow_cluster(connected.connection.clone());
        let succeeded = self.find_successor(socket).map(|next| {
            let detail = "its name now leads to another server";
            (
                Fault::with_detail(FaultKind::Redirected, detail),
                Some(next),
            )
        });
        let replaced = self.find_new_primary(socket).map(|next| {
            let detail = "it has failed to confirm, and may have been replaced";
            (
                Fault::with_detail(FaultKind::Redirected, detail),
                Some(next),
            )
        });
        let maintained = ledger::maintain(&self.admission, self.master, &connected.identity);

        // The script deletes on any server, so no lock waits for this probe.
        let probed = async move {
            let command = probe_delete_command(connected, &group.marker_key()).await;
            self.engine.handle_delete_command(self.master, command);
            std::future::pending().await
        };

        FuturesUnordered::from_iter([
            closed.boxed_local(),
            failed_over.map(|fault| (fault, None)).boxed_local(),
            moved.map(|fault| (fault, None)).boxed_local(),
            succeeded.boxed_local(),
            replaced.boxed_local(),
            maintained.map(|Err(fault)| (fault, None)).boxed_local(),
            probed.boxed_local(),
        ])
    }

    /// Returns a socket to another process, once a replica is missing and the master's name leads there.
    async fn find_successor(&self, socket: &Socket) -> Socket {
        let engine = &self.engine;
        let own = &socket.connected.identity;
        if !engine.links()[self.master].follows_successor {
            return std::future::pending().await;
        }

        let mut succession = Succession::default();
        succession.calls_for_search(own.replicas, false);
        loop {
            let was_idle = || engine.links()[self.master].doubts.successor;
            let interval = succession.interval(engine.core.settings.admission.max_ttl);
            engine.until_next_poll(interval, was_idle).await;
            let was_idle = was_idle();

            // The statistics show a replica that has been replaced by one with the same address.
            let mut sections = vec![info("replication")];
            sections.extend(succession.has_seen_replica().then(|| info("stats")));
            let replies = engine.observe(self.master, Command::Many(sections)).await;
            let replies = Vec::from_iter(replies.into_iter().flat_map(parse::values));
            let count = links::count(&String::from_iter(replies.iter().filter_map(parse::text)));

            if succession.calls_for_search(count, was_idle)
                && let Some(next) = self.open_by_name(was_idle).await
                && next.connected.objection.is_none()
                && next.connected.identity.run_id != own.run_id
            {
                return next;
            }
            if was_idle {
                engine.handle_no_successor(self.master);
            }
        }
    }

    /// Opens a second socket. If a grant `waits` for that, it tries until a server has answered.
    ///
    /// A refusal, as after a change of password, ends the search: it could last for this socket's life.
    async fn open_by_name(&self, waits: bool) -> Option<Socket> {
        loop {
            match self.open(&[]).await {
                Err(fault)
                    if waits && !fault.is_server_answer() && fault.kind() != FaultKind::Auth =>
                {
                    sleep(backoff(u32::MAX, &fault)).await;
                }
                opened => return opened.ok(),
            }
        }
    }

    /// Returns a socket whose server confirms, while that of this one fails to.
    ///
    /// The true primary can reject requests too, and may then accept no new connection. So its socket
    /// stays in use meanwhile.
    async fn find_new_primary(&self, socket: &Socket) -> Socket {
        let own = &socket.connected.identity.run_id;
        loop {
            sleep(STABLE_AFTER).await;
            socket.doubted.notified().await;

            // If the same process confirms, it has recovered, and the doubt is over.
            if let Some(next) = self.open_confirmed().await
                && self.engine.handle_confirmed_elsewhere(self.master)
                && (own.is_none() || next.connected.identity.run_id != *own)
            {
                return next;
            }
        }
    }

    /// Opens a socket, and returns it if a majority of the group follows its server.
    async fn open_confirmed(&self) -> Option<Socket> {
        let timeout = self.engine.core.settings.connect_timeout;
        let confirmation = self.engine.group(self.master).confirmation(timeout)?;
        let opened = self.open(&[]).await.ok();
        let socket = opened.filter(|socket| socket.connected.objection.is_none())?;

        let mut pipeline = Pipeline::new();
        for command in confirmation.commands() {
            pipeline.add_command(command);
        }

        let sent = until(self.engine.connect_deadline(), socket.send(&pipeline));
        let mut replies = sent.await?.ok()?;
        confirmation.verify(&mut replies).is_ok().then_some(socket)
    }

    /// Returns a new socket on which the master answers, while the old one has been silent for `silence`.
    async fn reopen(&self, silence: Duration) -> Socket {
        loop {
            match self.open(&[]).await {
                Ok(socket) => {
                    // A server that has just resumed serves both sockets in any order.
                    sleep(silence / 2).await;
                    return socket;
                }
                Err(fault) => {
                    let pause = backoff(u32::MAX, &fault);
                    self.engine.handle_reopen_failure(self.master, fault);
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
