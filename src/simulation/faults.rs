//! The faults of a running history: those of the plan, and those that its triggers have added.

use super::group::NODES;
use super::network::Segment;
use super::plan::{Direction, Fault, Kind, Link, Millis, Plan, Step, TTL, Trigger};
use super::time::now;
use crate::master::{Front, script_name};
use crate::quorum::Moment;
use crate::sys::{clock, lock};
use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// What the channels of presence begin with.
pub(super) const ROLL: &str = "quorumlock:roll:";

pub(super) struct Faults {
    all: Mutex<Vec<Fault>>,
    /// The triggers that have not fired.
    triggers: Mutex<Vec<Trigger>>,
    /// Announces each fault, with the step that triggered it.
    added: Mutex<UnboundedSender<(Fault, Option<Step>)>>,
    /// The client of each session, by its server and its ID.
    sessions: Mutex<BTreeMap<(usize, u64), usize>>,
    clients: usize,
    masters: usize,
    has_group: bool,
}

impl Faults {
    pub(super) fn new(plan: &Plan) -> (Arc<Self>, UnboundedReceiver<(Fault, Option<Step>)>) {
        let (added, receiver) = unbounded();
        let faults = Self {
            all: Mutex::default(),
            triggers: Mutex::new(plan.triggers.clone()),
            added: Mutex::new(added),
            sessions: Mutex::default(),
            clients: plan.clients.len(),
            masters: plan.masters,
            has_group: plan.group.is_some(),
        };
        for fault in &plan.faults {
            faults.add(fault.clone(), None);
        }
        (Arc::new(faults), receiver)
    }

    pub(super) fn all(&self) -> MutexGuard<'_, Vec<Fault>> {
        lock(&self.all)
    }

    pub(super) fn unfired_triggers(&self) -> Vec<Trigger> {
        lock(&self.triggers).clone()
    }

    pub(super) fn is_active(&self, kind: Kind) -> bool {
        self.all()
            .iter()
            .any(|fault| fault.0 == kind && fault.is_active())
    }

    pub(super) fn add(&self, fault: Fault, cause: Option<Step>) {
        self.all().push(fault.clone());
        // The receiver is gone once the history is over.
        drop(lock(&self.added).unbounded_send((fault, cause)));
    }

    /// Fires the triggers that wait for this request.
    pub(super) fn handle_segment(&self, segment: &Segment) {
        lock(&self.triggers).retain_mut(|trigger| {
            let matches = segment.direction == Direction::Requests
                && segment.sent >= trigger.from
                && segment.client != super::plan::INSPECTOR
                && trigger.client.is_none_or(|client| client == segment.client)
                && steps(&segment.bytes).contains(&trigger.step);
            if !matches || trigger.skip > 0 {
                trigger.skip -= u64::from(matches);
                return true;
            }
            for Fault(kind, from, until) in &trigger.faults {
                let (from, until) = (segment.sent + from, segment.sent.saturating_add(*until));
                let kind = self.relative_to(*kind, segment);
                self.add(Fault(kind, from, until), Some(trigger.step));
            }
            false
        });
    }

    /// Resolves indexes that count from the sender and the receiver of `segment`.
    fn relative_to(&self, kind: Kind, segment: &Segment) -> Kind {
        let client = |offset| match offset {
            0 => segment.client,
            _ => (segment.client + offset) % self.clients,
        };
        let master = |offset| match offset {
            0 => segment.master,
            _ if offset < self.masters => (self.master_of(segment.master) + offset) % self.masters,
            _ => offset,
        };
        let link = |Link(from, to)| Link(from.map(client), to.map(master));
        match kind {
            Kind::Delay(on, delay) => Kind::Delay(link(on), delay),
            Kind::Cut(on, direction) => Kind::Cut(link(on), direction),
            Kind::Reset(on) => Kind::Reset(link(on)),
            Kind::Silence(on) => Kind::Silence(link(on)),
            Kind::Restart(offset, data) => Kind::Restart(master(offset), data),
            Kind::Hang(offset) => Kind::Hang(master(offset)),
            Kind::Reject(offset, code) => Kind::Reject(master(offset), code),
            Kind::Flush(offset) => Kind::Flush(master(offset)),
            Kind::Evict(offset) => Kind::Evict(master(offset)),
            Kind::Fill(offset, victims) => Kind::Fill(self.master_of(master(offset)), victims),
            Kind::Jump(offset, by) => Kind::Jump(master(offset), by),
            Kind::Death(offset) => Kind::Death(client(offset)),
            Kind::Pause(offset, threads) => Kind::Pause(client(offset), threads),
            _ => kind,
        }
    }

    /// The master that `server` belongs to.
    pub(super) fn master_of(&self, server: usize) -> usize {
        match self.has_group && server >= NODES.start {
            true => 0,
            false => server,
        }
    }

    /// The time on the clock of `server`. The nodes of a group share one.
    pub(super) fn clock_of(&self, server: usize) -> Moment {
        let (real, master) = (clock::now(), self.master_of(server));
        let offset = |Fault(kind, from, _): &Fault| match *kind {
            Kind::Drift(other, ppm) if self.master_of(other) == master => {
                ppm * i64::try_from(now().saturating_sub(*from)).unwrap()
            }
            Kind::Jump(other, by) if self.master_of(other) == master && *from <= now() => {
                by * 1_000_000
            }
            _ => 0,
        };
        let nanos = self.all().iter().map(offset).sum();
        Moment::from_nanos(real.as_nanos().saturating_add_signed(nanos))
    }

    /// Whether the clock of `master` has jumped ahead since `moment`. A triggered jump takes effect
    /// before the history has its outage.
    pub(super) fn has_jumped(&self, master: usize, moment: Millis) -> bool {
        self.all().iter().any(|Fault(kind, from, _)| {
            matches!(*kind, Kind::Jump(server, 1..) if self.master_of(server) == master)
                && (moment..=now()).contains(from)
        })
    }

    /// Whether jumps and drift may have put two clocks the maximum TTL apart.
    pub(super) fn clocks_disagree(&self) -> bool {
        let shift = |Fault(kind, from, _): &Fault| match *kind {
            Kind::Jump(_, by) if *from <= now() => by.unsigned_abs(),
            _ => 0,
        };
        self.all().iter().map(shift).sum::<Millis>() + now() / 50 >= TTL
    }

    /// How many parts per million the clock of `server` runs fast, now or later.
    pub(super) fn drift_of(&self, server: usize) -> i64 {
        let drift = |fault: &Fault| match fault.0 {
            Kind::Drift(other, ppm) if self.master_of(other) == self.master_of(server) => ppm,
            _ => 0,
        };
        self.all().iter().map(drift).sum()
    }

    /// `server` has accepted this connection of `client`.
    pub(super) fn handle_session(&self, server: usize, session: u64, client: usize) {
        lock(&self.sessions).insert((server, session), client);
    }

    /// The encoded error with which `server` now answers a command of `session`, if any.
    pub(super) fn rejection(
        &self,
        server: usize,
        session: u64,
        words: &[Vec<u8>],
    ) -> Option<Vec<u8>> {
        let rejects = |Fault(kind, ..): &Fault| match *kind {
            Kind::Reject(other, code) if other == server && is_rejected(words, code) => {
                Some(format!("-{code} try again later\r\n"))
            }
            Kind::NoPresence(client)
                if (words[0] == b"PUBSUB"
                    || words[0] == b"SUBSCRIBE" && words[1].starts_with(ROLL.as_bytes()))
                    && lock(&self.sessions).get(&(server, session)) == Some(&client) =>
            {
                Some("-NOPERM no permissions to run this command\r\n".to_owned())
            }
            _ => None,
        };
        let faults = self.all();
        let mut active = faults.iter().filter(|fault| fault.is_active());
        active.find_map(rejects).map(String::into_bytes)
    }
}

/// Whether a server in the state with this error `code` rejects the command.
fn is_rejected(words: &[Vec<u8>], code: &str) -> bool {
    match &words[0][..] {
        _ if code == "OOM" => false,
        b"EVAL" if words[1].starts_with(b"return redis.call('TIME')") => {
            matches!(code, "BUSY" | "LOADING")
        }
        b"SET" | b"EVAL" | b"DEL" | b"DELIFEQ" | b"PEXPIRE" | b"HDEL" | b"HSET" => true,
        b"GET" | b"HGET" | b"PTTL" | b"SCAN" => code == "LOADING",
        b"SUBSCRIBE" | b"UNSUBSCRIBE" | b"PUBSUB" | b"SCRIPT" => code == "BUSY",
        _ => false,
    }
}

impl Fault {
    pub(super) fn is_active(&self) -> bool {
        (self.1..self.2).contains(&now())
    }
}

/// Applies [`Kind::Reject`] and [`Kind::NoPresence`] to the independent master with this index.
pub(super) struct Rejecting(pub(super) Arc<Faults>, pub(super) usize);

impl Front for Rejecting {
    fn answer(
        &self,
        session: u64,
        words: &[Vec<u8>],
        run: &dyn Fn() -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        Some(self.0.rejection(self.1, session, words).unwrap_or_else(run))
    }
}

/// What the requests in `bytes` do.
pub(super) fn steps(bytes: &[u8]) -> Vec<Step> {
    let step = |word: &str| {
        let script = word
            .contains("redis.")
            .then(|| script_name(word.as_bytes()));
        Some(match script.as_deref().unwrap_or(word) {
            "HELLO" => Step::Connect,
            "Swap" => Step::Admit,
            "NX" | "join" | "Acquire" | "AcquireFenced" | "AcquireAllFenced" | "AcquireFloored"
            | "AcquireAllFloored" => Step::Acquire,
            "Raise" | "Spread" => Step::Raise,
            "extend" | "Extend" | "ExtendAll" => Step::Extend,
            "leave" | "DELIFEQ" | "Delete" | "Release" | "DeleteAll" => Step::Delete,
            "Queue" => Step::Queue,
            "Period" => Step::Period,
            "SCAN" | "Restore" | "Bound" => Step::Restore,
            _ => return None,
        })
    };
    String::from_utf8_lossy(bytes)
        .split("\r\n")
        .filter_map(step)
        .collect()
}
