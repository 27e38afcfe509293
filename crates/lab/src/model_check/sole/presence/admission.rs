//! A client's marker operations, after `AdmissionDriver::apply`: read, count, then compare-and-set.

use super::super::process::Process;
use super::super::time::{TICK, editor, moment, server_time};
use super::client::{Client, Version};
use super::server::Server;
use quorumlock::quorum::{
    Admission, Attendance, Channel, Known, Marker, Moment, Observation, Order, Presence, Rules,
    Verdict, Write,
};
use std::hash::{Hash, Hasher};
use std::time::Duration;

/// How far into a tick an order may become due. That lets a client count again within one.
const LATE_IN_TICK: Duration = Duration::from_millis(900);

/// The shipped machine. Its view and the client's latest reading determine all that it does.
#[derive(Clone, Debug)]
pub(super) struct Machine<R: Rules>(pub(super) Admission<R>);

impl<R: Rules> PartialEq for Machine<R> {
    fn eq(&self, other: &Self) -> bool {
        self.0.view(0) == other.0.view(0)
    }
}

impl<R: Rules> Eq for Machine<R> {}

impl<R: Rules> Hash for Machine<R> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.view(0).hash(state);
    }
}

/// One reading of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Snapshot {
    process: Process,
    at: u8,
    millis: u8,
    pub(super) marker: Option<Marker>,
    attendance: Attendance,
    are_holders_subscribed: bool,
}

/// The ledger whose age a client has judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct JudgedLedger {
    pub(super) id: u8,
    created: u8,
    /// The latest count, while its roll call goes on.
    attendance: Option<Attendance>,
}

/// An order that is being carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Operation {
    write: Write,
    read: Snapshot,
    ledger: Option<JudgedLedger>,
    next: Request,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    Count,
    Swap(Marker),
    /// The order was cancelled after its compare-and-set had been sent.
    CancelledSwap(Marker),
    /// The compare-and-set has failed.
    ReadBack,
}

impl<R: Rules> Client<R> {
    pub(super) fn votes(&self, server: &Server) -> bool {
        self.machine.0.verdict(0, moment(server.now)) == Verdict::Counts
    }

    pub(super) fn finds_another_marker(&self, server: &Server) -> bool {
        self.latest.is_some_and(|read| read.marker != server.marker)
    }

    /// Whether admission has begun a roll call or a quarantine, or found none needed.
    pub(super) fn is_judged(&self) -> bool {
        !matches!(self.machine.0.view(0).known, Known::Unread | Known::Missing)
    }

    /// Suspends the server's vote until its marker has been read again.
    pub(super) fn recheck(&mut self) {
        self.machine.0.handle_connected(0);
        (self.latest, self.ledger) = (None, None);
        self.operation = self.operation.and_then(|operation| match operation.next {
            Request::Swap(marker) | Request::CancelledSwap(marker) => Some(Operation {
                next: Request::CancelledSwap(marker),
                ..operation
            }),
            Request::Count | Request::ReadBack => None,
        });
    }

    pub(super) fn must_admit(&self, server: &Server) -> bool {
        self.has_request_at(moment(server.now))
    }

    pub(super) fn may_admit(&self, server: &Server) -> bool {
        self.has_request_at(moment(server.now).plus(LATE_IN_TICK))
    }

    fn has_request_at(&self, now: Moment) -> bool {
        self.operation.is_some() || self.machine.0.clone().poll(0, now).is_some()
    }

    /// Makes admission's next round trip. `roll` has the subscriptions of all clients.
    pub(super) fn admit(&mut self, server: &mut Server, roll: &[Presence]) -> &'static str {
        let Some(mut operation) = self.operation.take() else {
            self.begin(server);
            return "reads";
        };

        match operation.next {
            Request::Count => {
                self.count(&mut operation, server, roll);
                self.decide(operation, server);
                "counts"
            }
            Request::ReadBack => {
                (operation.write, operation.read) = (Write::Look, Snapshot::of(server, false));
                self.handle_read(operation, server);
                "reads back"
            }
            Request::Swap(_) if server.marker != operation.read.marker => {
                operation.next = Request::ReadBack;
                self.operation = Some(operation);
                "fails to write"
            }
            Request::CancelledSwap(_) if server.marker != operation.read.marker => "fails to write",
            Request::Swap(marker) | Request::CancelledSwap(marker) => {
                (server.marker, operation.read.marker) = (Some(marker), Some(marker));
                if operation.next == Request::Swap(marker) {
                    self.finish(operation, server);
                }
                match (marker.is_roll_call(), marker.by_roll_call) {
                    (true, _) => "claims",
                    (_, true) => "commits",
                    _ => "quarantines",
                }
            }
        }
    }

    /// Reads the marker and the ledger for the machine's next order.
    fn begin(&mut self, server: &mut Server) {
        let now = moment(server.now).plus(LATE_IN_TICK);
        let order = self.machine.0.poll(0, now).expect("an order");

        let (oldest, may_count) = (
            server.now.checked_sub(server.lifetime),
            self.may_subscribe(),
        );
        let ledger = match self.ledger.filter(|known| known.attendance.is_none()) {
            Some(known) => Some(known),
            None => server.open_ledger().map(|ledger| {
                let is_open = may_count && !ledger.has_ended && Some(ledger.created) > oldest;
                JudgedLedger {
                    id: ledger.id,
                    created: ledger.created,
                    attendance: is_open.then(Attendance::default),
                }
            }),
        };

        let operation = Operation {
            write: order.write,
            read: Snapshot::of(server, order.write != Write::Look),
            ledger,
            next: Request::Count,
        };
        let is_claiming = order.write == Write::Claim && server.marker.is_none();
        server.millis += u8::from(is_claiming && server.has_distinct_claims);
        self.handle_read(operation, server);
    }

    fn handle_read(&mut self, mut operation: Operation, server: &Server) {
        // No count matters to a roll call that is younger than its fixed time.
        let read = &operation.read;
        let has_evidence = (read.roll_call()).is_some_and(|it| it.since < server_time(read.at))
            || operation.ledger.is_some_and(|it| it.attendance.is_some())
            || self.seeks_trace(read, server);
        if has_evidence && self.may_subscribe() {
            operation.next = Request::Count;
            self.operation = Some(operation);
        } else {
            self.decide(operation, server);
        }
    }

    /// Whether the trace of an unsubscribed holder decides if it objects to a loss beside a replica.
    fn seeks_trace(&self, read: &Snapshot, server: &Server) -> bool {
        let membership = self.remembered.membership;
        membership.is_some_and(|known| Some(known) != read.marker)
            && read.process.has_replica
            && !self.remembered.has_lost_lock(moment(server.now))
    }

    /// After `with_attendance` and `count_for_ledger`.
    fn count(&self, operation: &mut Operation, server: &mut Server, roll: &[Presence]) {
        let has_detached_lock = server.has_detached_trace;
        let subscribers = |channel| {
            let channels = roll.iter().flat_map(Presence::channels);
            channels.filter(|it| *it == channel).count() as u64
        };
        let attendance = |answers| Attendance {
            present: subscribers(Channel::Roll),
            answered: subscribers(answers),
            has_detached_lock,
        };

        let read = &mut operation.read;
        read.are_holders_subscribed =
            self.seeks_trace(read, server) && !server.has_unsubscribed_trace;
        if let Some(marker) = read.roll_call() {
            read.attendance = attendance(Channel::Marker(marker.since));
        }

        if let Some(ledger) = &mut operation.ledger
            && ledger.attendance.is_some()
        {
            let count = attendance(Channel::Ledger(ledger.id.into()));
            let age = TICK * u32::from(read.at - ledger.created);
            let has_ended = count.is_complete::<R>(age, &editor::<R>(server.lifetime).config());
            ledger.attendance = (!has_ended).then_some(count);
            if let Some(stored) = server.ledger.as_mut().filter(|it| it.id == ledger.id) {
                stored.has_ended |= has_ended;
            }
        }
    }

    /// Sends the compare-and-set, if the order changes the marker.
    fn decide(&mut self, mut operation: Operation, server: &Server) {
        let editor = editor::<R>(server.lifetime);
        let seen = self.observe(&operation.read);

        // No connection outlives its process, so the order need not name that.
        let order = Order::new(operation.write, None, &editor.config());
        match editor.edit(0, order, &seen, &[self.remembered], moment(server.now)) {
            Some(marker) => {
                operation.next = Request::Swap(marker);
                self.operation = Some(operation);
            }
            None => self.finish(operation, server),
        }
    }

    /// Reports the result to the machine.
    fn finish(&mut self, operation: Operation, server: &Server) {
        let (editor, now) = (editor::<R>(server.lifetime), moment(server.now));
        let Operation { read, ledger, .. } = operation;
        let mut seen = self.observe(&read);
        seen.ledger_age = ledger.map(|it| TICK * u32::from(server.now - it.created));
        seen.ledger_attendance = ledger.and_then(|it| it.attendance);

        if editor.membership(&seen, &self.remembered, now).is_some() {
            self.known_process = Some(read.process.id);
        }
        let reading = editor.read(&seen, &mut self.remembered, now);
        self.machine.0.handle_answer(0, &reading);
        (self.latest, self.ledger) = (Some(read.reduced()), ledger);

        // The count would grow with each reading. The contact matters only where an address moves.
        self.remembered.unexamined_losses = self.remembered.unexamined_losses.min(1);
        self.remembered.contact = Moment::ZERO;
    }

    pub(super) fn observe(&self, read: &Snapshot) -> Observation {
        let mut seen = read.process.observation(read.marker, true, read.at);
        seen.server.time = (seen.server.time).plus(Duration::from_millis(read.millis.into()));
        seen.attendance = read.attendance;
        seen.are_holders_subscribed = read.are_holders_subscribed;
        seen.is_known_term = self.profile.version != Version::Previous
            && self.known_process == Some(read.process.id);
        seen
    }
}

impl Snapshot {
    /// Without `statistics`, nothing shows that the server was never flushed.
    fn of(server: &Server, statistics: bool) -> Self {
        let mut process = server.process;
        process.was_flushed |= !statistics;
        Self {
            process,
            at: server.now,
            millis: server.millis,
            marker: server.marker,
            attendance: Attendance::default(),
            are_holders_subscribed: false,
        }
    }

    fn roll_call(&self) -> Option<Marker> {
        self.marker.filter(Marker::is_roll_call)
    }

    /// Forgets what no check uses, so that more states are equal.
    fn reduced(mut self) -> Self {
        self.attendance = Attendance::default();
        if self.roll_call().is_none() {
            (self.at, self.millis) = (self.process.started, 0);
            (self.process.was_flushed, self.are_holders_subscribed) = (true, false);
        }
        self
    }
}
