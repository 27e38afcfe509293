//! A `[[fault]]` table: one kind of fault, with one trigger and any number of targets.

use super::keys::{Key, key};
use super::values::{
    Choice, ClientName, Codec, Flag, HOUR, Integer, MasterName, Percent, SPAN, Several, Size, Span,
    Step, quote, text,
};
use crate::history::{self, History, RequestKind};
use crate::narrative::sentence::list;
use crate::narrative::{Who, is_alike, targets_of};
use crate::plan::{Direction, Fault, FaultKind, Trigger};
use crate::time::Time;
use std::time::Duration;
use toml_edit::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Pause,
    Suspend,
    Freeze,
    Block,
    Crash,
    DelayWrite,
    Restart,
    Failover,
    FailoverAndBack,
    Flush,
    Evict,
    ClockJump,
    OutOfMemory,
    Cut,
    Partition,
    Disconnect,
    Strand,
}

pub(super) const KINDS: Choice<'_, Kind> = Choice(&[
    ("pause", Kind::Pause),
    ("suspend", Kind::Suspend),
    ("freeze", Kind::Freeze),
    ("block", Kind::Block),
    ("crash", Kind::Crash),
    ("delay-write", Kind::DelayWrite),
    ("restart", Kind::Restart),
    ("failover", Kind::Failover),
    ("failover-and-back", Kind::FailoverAndBack),
    ("flush", Kind::Flush),
    ("evict", Kind::Evict),
    ("clock-jump", Kind::ClockJump),
    ("out-of-memory", Kind::OutOfMemory),
    ("cut", Kind::Cut),
    ("partition", Kind::Partition),
    ("disconnect", Kind::Disconnect),
    ("strand", Kind::Strand),
]);

impl Kind {
    /// The keys that a fault of this kind must have.
    pub(super) fn required(self) -> &'static [&'static str] {
        match self {
            Self::Pause | Self::Suspend | Self::Freeze | Self::Block | Self::DelayWrite => {
                &["client", "for"]
            }
            Self::Crash => &["client"],
            Self::Restart | Self::OutOfMemory => &["master", "for"],
            Self::Failover | Self::FailoverAndBack => &["master", "lag"],
            Self::Flush | Self::Evict => &["master"],
            Self::ClockJump => &["master", "by"],
            Self::Cut | Self::Strand => &["client", "master", "for"],
            Self::Partition => &["for"],
            Self::Disconnect => &["client", "master"],
        }
    }

    /// The keys that it may have, besides `kind`.
    pub(super) fn keys(self) -> impl Iterator<Item = &'static Key<FaultSpec>> + Clone {
        let optional: &[&str] = match self {
            Self::Cut => &["direction"],
            Self::Partition => &["client", "master", "disconnect"],
            _ => &[],
        };
        let applies = move |name| self.required().contains(name) || optional.contains(name);
        PARAMETERS
            .iter()
            .filter(move |key| applies(&key.name))
            .chain(TRIGGER)
    }

    /// Whether it stops a client for a while.
    pub(super) fn is_pause(self) -> bool {
        matches!(
            self,
            Self::Pause | Self::Suspend | Self::Freeze | Self::Block
        )
    }
}

/// A parsed `[[fault]]` table. The fields that its kind does not use keep their defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FaultSpec {
    pub(super) kind: Kind,
    pub(super) when: Trigger,
    pub(super) clients: Vec<u8>,
    pub(super) masters: Vec<u8>,
    /// The duration, or a replica's lag.
    pub(super) span: Duration,
    step_ms: i64,
    way: Direction,
    breaks: bool,
}

/// A `[[fault]]` table, for display.
#[derive(Clone, Debug)]
pub struct FaultSummary {
    /// Its kind, its targets and any event that triggers it.
    pub label: String,
    /// When it began, if it did.
    pub at: Option<Time>,
    /// The key and value of its duration, lag or clock step.
    pub length: Option<(&'static str, String)>,
}

/// A moment at which a fault can begin. In the playground, a dragged fault snaps to these.
#[derive(Clone, Debug)]
pub struct SnapPoint {
    /// When the fault would begin.
    pub at: Time,
    /// The value of its `when` key, or `None` for a fixed time that the scenario names.
    pub when: Option<String>,
    /// The value of its `after` key, if it needs one.
    pub after: Option<String>,
    /// Whether it is the fault's present trigger.
    pub is_current: bool,
}

impl FaultSpec {
    pub(super) fn new(kind: Kind) -> Self {
        Self {
            kind,
            when: Trigger::At(Time::ZERO),
            clients: Vec::new(),
            masters: Vec::new(),
            span: Duration::ZERO,
            step_ms: 0,
            way: Direction::Both,
            breaks: false,
        }
    }

    pub(super) fn summary(&self, at: Option<Time>, size: Size) -> FaultSummary {
        let clients = self.clients.iter().copied().map(Who::Client);
        let targets = list(clients.chain(self.masters.iter().copied().map(Who::Master)));
        let mut label = format!("{} {targets}", KINDS.name(self.kind));
        label.extend(write_event(self.when).map(|event| format!(", after {}", text(&event))));
        let length = self
            .kind
            .keys()
            .find(|key| ["for", "lag", "by"].contains(&key.name));
        let length = length.and_then(|key| Some((key.name, text(&(key.write)(self, size)?))));
        FaultSummary { label, at, length }
    }

    /// The triggers that fire in `history`: the `known` ones, and its clients' main steps.
    pub(super) fn snap_points(
        &self,
        known: impl Iterator<Item = Trigger>,
        history: &History,
        size: Size,
    ) -> Vec<SnapPoint> {
        let clients = (0..size.clients)
            .filter(|client| self.clients.is_empty() || self.clients.contains(client));
        let steps = clients.flat_map(|client| {
            [
                Trigger::Tries(client, Duration::ZERO),
                Trigger::Holds(client, Duration::ZERO),
                Trigger::Sends(client, RequestKind::Extend),
                Trigger::Checks(client),
                Trigger::Loses(client),
                Trigger::Sends(client, RequestKind::Release),
            ]
        });
        let mut triggers = Vec::new();
        for when in known.chain([self.when]).chain(steps) {
            if !triggers.contains(&when) {
                triggers.push(when);
            }
        }
        let point = |when: Trigger| {
            Some(SnapPoint {
                when: write_event(when).as_ref().map(text),
                at: match when {
                    Trigger::At(time) => time,
                    _ => when.time_in(history)?,
                },
                after: write_delay(when, size).as_ref().map(text),
                is_current: when == self.when,
            })
        };
        let mut points: Vec<SnapPoint> = triggers.into_iter().filter_map(point).collect();
        points.sort_by_key(|point| point.at);
        points
    }

    /// The plan's faults, one per target.
    pub(super) fn expand(&self) -> Vec<Fault> {
        let Self {
            when,
            span,
            way,
            breaks,
            ..
        } = *self;
        let (clients, masters) = (self.clients.iter().copied(), self.masters.iter().copied());
        let links = clients
            .clone()
            .flat_map(|c| self.masters.iter().map(move |m| (c, *m)));
        let bits = |set: &[u8]| set.iter().fold(0, |bits, member| bits | 1 << member);
        let kinds: Vec<FaultKind> = match self.kind {
            Kind::Pause => clients.map(|c| FaultKind::Pause(c, span)).collect(),
            Kind::Suspend => clients.map(|c| FaultKind::Suspend(c, span)).collect(),
            Kind::Freeze => clients.map(|c| FaultKind::Freeze(c, span)).collect(),
            Kind::Block => clients.map(|c| FaultKind::Block(c, span)).collect(),
            Kind::Crash => clients.map(FaultKind::Crash).collect(),
            Kind::DelayWrite => clients.map(|c| FaultKind::DelayWrites(c, span)).collect(),
            Kind::Restart => masters.map(|m| FaultKind::Restart(m, span)).collect(),
            Kind::Failover => masters.map(|m| FaultKind::Failover(m, span)).collect(),
            Kind::FailoverAndBack => masters
                .flat_map(|m| [FaultKind::Failover(m, span); 2])
                .collect(),
            Kind::Flush => masters.map(FaultKind::Flush).collect(),
            Kind::Evict => masters.map(FaultKind::Evict).collect(),
            Kind::ClockJump => masters
                .map(|m| FaultKind::SetClock(m, self.step_ms))
                .collect(),
            Kind::OutOfMemory => masters.map(|m| FaultKind::Full(m, span)).collect(),
            Kind::Cut => links
                .map(|(client, master)| FaultKind::Cut {
                    client,
                    master,
                    way,
                    span,
                })
                .collect(),
            Kind::Disconnect => links.map(|(c, m)| FaultKind::Break(c, m)).collect(),
            Kind::Strand => links.map(|(c, m)| FaultKind::Strand(c, m, span)).collect(),
            Kind::Partition => vec![FaultKind::Part {
                clients: bits(&self.clients),
                masters: bits(&self.masters),
                breaks,
                span,
            }],
        };
        kinds
            .into_iter()
            .map(|fault_kind| Fault {
                when,
                kind: fault_kind,
            })
            .collect()
    }

    /// The inverse of [`expand`](Self::expand). Neighbours that differ only in the master merge.
    pub(super) fn group(faults: &[Fault], size: Size) -> Vec<Self> {
        let merges = |one: &Fault, next: &Fault| {
            let ((clients, masters), (next_clients, next_masters)) =
                (targets_of(one.kind), targets_of(next.kind));
            one.when == next.when
                && is_alike(one.kind, next.kind)
                && clients == next_clients
                && masters < next_masters
        };
        let spec = |group: &[Fault]| {
            let clients = targets_of(group[0].kind).0.into_iter();
            let masters = group.iter().flat_map(|fault| targets_of(fault.kind).1);
            Self {
                when: group[0].when,
                // A random partition can name participants that do not exist.
                clients: clients.filter(|client| *client < size.clients).collect(),
                masters: masters.filter(|master| *master < size.masters).collect(),
                ..Self::without_targets(group[0].kind)
            }
        };
        faults.chunk_by(merges).map(spec).collect()
    }

    fn without_targets(fault_kind: FaultKind) -> Self {
        let lasting = |kind, span| Self {
            span,
            ..Self::new(kind)
        };
        match fault_kind {
            FaultKind::Pause(_, span) => lasting(Kind::Pause, span),
            FaultKind::Suspend(_, span) => lasting(Kind::Suspend, span),
            FaultKind::Freeze(_, span) => lasting(Kind::Freeze, span),
            FaultKind::Block(_, span) => lasting(Kind::Block, span),
            FaultKind::Crash(_) => Self::new(Kind::Crash),
            FaultKind::DelayWrites(_, span) => lasting(Kind::DelayWrite, span),
            FaultKind::Restart(_, span) => lasting(Kind::Restart, span),
            FaultKind::Failover(_, lag) => lasting(Kind::Failover, lag),
            FaultKind::ReplicaReturns(_) => unreachable!("a random plan has no group"),
            FaultKind::Flush(_) => Self::new(Kind::Flush),
            FaultKind::Evict(_) => Self::new(Kind::Evict),
            FaultKind::SetClock(_, step_ms) => Self {
                step_ms,
                ..Self::new(Kind::ClockJump)
            },
            FaultKind::Full(_, span) => lasting(Kind::OutOfMemory, span),
            FaultKind::Cut { way, span, .. } => Self {
                way,
                ..lasting(Kind::Cut, span)
            },
            FaultKind::Part { breaks, span, .. } => Self {
                breaks,
                ..lasting(Kind::Partition, span)
            },
            FaultKind::Break(..) => Self::new(Kind::Disconnect),
            FaultKind::Strand(_, _, span) => lasting(Kind::Strand, span),
        }
    }
}

/// The range of `for`. It excludes zero, because a fault without a duration would never end.
pub(super) const LENGTH: Span = Span(Duration::from_micros(1), HOUR);

const PARAMETERS: &[Key<FaultSpec>] = &[
    key!("client", clients, Several(ClientName)),
    key!("master", masters, Several(MasterName)),
    key!("for", span, LENGTH),
    key!("lag", span, SPAN),
    key!("by", step_ms, Step),
    key!("direction", way, DIRECTIONS),
    key!("disconnect", breaks, Flag),
];

const DIRECTIONS: Choice<'_, Direction> = Choice(&[
    ("both", Direction::Both),
    ("requests", Direction::Requests),
    ("replies", Direction::Answers),
]);

const CHANCE: Percent = Percent(0.0, 100.0);

const TRIGGER: &[Key<FaultSpec>] = &[
    Key {
        name: "at",
        read: |fault, value, size| {
            fault.when = Trigger::At(Time::ZERO.plus(SPAN.read(value, size)?));
            Ok(())
        },
        write: |fault, size| match fault.when {
            Trigger::At(time) => Some(SPAN.write(&time.since(Time::ZERO), size)),
            _ => None,
        },
    },
    Key {
        name: "chance",
        read: |fault, value, size| {
            fault.when = Trigger::Chance(CHANCE.read(value, size)?.unsigned_abs() / 1_000);
            Ok(())
        },
        write: |fault, _| match fault.when {
            Trigger::Chance(per_mille) => Some(format!("{}%", f64::from(per_mille) / 10.0).into()),
            _ => None,
        },
    },
    Key {
        name: "when",
        read: |fault, value, size| read_event(&text(value), size).map(|when| fault.when = when),
        write: |fault, _| write_event(fault.when),
    },
    Key {
        name: "after",
        read: |fault, value, size| match &mut fault.when {
            Trigger::Holds(_, after) | Trigger::Tries(_, after) => {
                SPAN.read(value, size).map(|span| *after = span)
            }
            _ => Err("needs when = \"CLIENT holds\" or when = \"CLIENT tries\"".to_owned()),
        },
        write: |fault, size| write_delay(fault.when, size),
    },
];

fn write_delay(when: Trigger, size: Size) -> Option<Value> {
    match when {
        Trigger::Holds(_, after) | Trigger::Tries(_, after) if !after.is_zero() => {
            Some(SPAN.write(&after, size))
        }
        _ => None,
    }
}

const REQUESTS: Choice<'_, RequestKind> = Choice(&[
    ("set", RequestKind::Set),
    ("extend", RequestKind::Extend),
    ("release", RequestKind::Release),
    ("rollback", RequestKind::Undo),
    ("repair", RequestKind::Heal),
    ("raise-fence", RequestKind::Raise),
    ("spread-fence", RequestKind::Spread),
    ("read-fence", RequestKind::Count),
    ("marker", RequestKind::Admit),
    ("check-key", RequestKind::Inspect),
    ("subscribe", RequestKind::Listen),
    ("expire", RequestKind::Expire),
]);

/// Reads `CLIENT EVENT [ARGUMENT]`.
fn read_event(event: &str, size: Size) -> Result<Trigger, String> {
    let malformed = || {
        let examples = "\"a holds\", \"a granted 2\" or \"a sends extend\"";
        format!(
            "expected an event such as {examples}, found {}",
            quote(event)
        )
    };
    let words: Vec<&str> = event.split_whitespace().collect();
    let [client, verb, argument @ ..] = words.as_slice() else {
        return Err(malformed());
    };
    let client = ClientName.read(&(*client).into(), size)?;
    let events = [
        ("tries", Trigger::Tries(client, Duration::ZERO)),
        ("granted", Trigger::Granted(client, 0)),
        ("wins", Trigger::Wins(client)),
        ("holds", Trigger::Holds(client, Duration::ZERO)),
        ("checks", Trigger::Checks(client)),
        ("loses", Trigger::Loses(client)),
        ("sends", Trigger::Sends(client, RequestKind::Set)),
    ];
    match (Choice(&events).find("event", verb)?, argument) {
        (Trigger::Granted(..), [count]) => Ok(Trigger::Granted(
            client,
            Integer(1, 8).read(&(*count).into(), size)?,
        )),
        (Trigger::Sends(..), [request]) => {
            Ok(Trigger::Sends(client, REQUESTS.find("request", request)?))
        }
        (Trigger::Granted(..) | Trigger::Sends(..), _) | (_, [_, ..]) => Err(malformed()),
        (when, []) => Ok(when),
    }
}

fn write_event(when: Trigger) -> Option<Value> {
    let (client, event) = match when {
        Trigger::At(_) | Trigger::Chance(_) => return None,
        Trigger::Tries(client, _) => (client, "tries"),
        Trigger::Granted(client, count) => (client, &*format!("granted {count}")),
        Trigger::Wins(client) => (client, "wins"),
        Trigger::Holds(client, _) => (client, "holds"),
        Trigger::Checks(client) => (client, "checks"),
        Trigger::Loses(client) => (client, "loses"),
        Trigger::Sends(client, request) => (client, &*format!("sends {}", REQUESTS.name(request))),
    };
    Some(format!("{} {event}", history::name(client)).into())
}
