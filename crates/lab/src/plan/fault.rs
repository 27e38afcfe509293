//! The faults of a plan and their triggers.

use crate::history::{Effect, Event, EventKind, History, RequestKind};
use crate::time::Time;
use std::time::Duration;

/// A scheduled fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The trigger.
    pub(crate) when: Trigger,
    /// The kind of fault.
    pub kind: FaultKind,
}

/// A fault's trigger: a time, or the first occurrence of an event. The first `u8` is a client's
/// index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// At this time.
    At(Time),
    /// At the start, with this probability per thousand; otherwise never.
    Chance(u32),
    /// This long after the client's first acquisition.
    Holds(u8, Duration),
    /// This long after the start of the client's first attempt.
    Tries(u8, Duration),
    /// Right after the client's last lock check before a write.
    Checks(u8),
    /// Right after the client first wins a quorum, before the application receives the lock.
    Wins(u8),
    /// Right after the client detects the loss of its lock.
    Loses(u8),
    /// Once this many masters have granted one of the client's attempts, even if it has no reply
    /// yet.
    Granted(u8, u8),
    /// Right after the client first sends requests of this kind, before any arrives.
    Sends(u8, RequestKind),
}

impl Trigger {
    /// The fault's delay, if the last of `events` matches this trigger.
    pub(crate) fn delay_after(self, events: &[Event]) -> Option<Duration> {
        let (client, token, delay) = match (self, events.last()?.what) {
            (Self::Holds(client, after), EventKind::Holds { token, .. })
            | (Self::Tries(client, after), EventKind::Tries(token)) => (client, token, after),
            (Self::Checks(client), EventKind::Checks(token))
            | (Self::Wins(client), EventKind::Wins(token))
            | (Self::Loses(client), EventKind::Lost(token, _)) => (client, token, Duration::ZERO),
            (
                Self::Granted(client, count),
                EventKind::Done(last, Effect::Yes | Effect::Unmarked),
            ) if last.token.client == client && last.kind == RequestKind::Set => {
                let attempt = events
                    .iter()
                    .rev()
                    .take_while(|event| event.what != EventKind::Tries(last.token));
                let grants = attempt.filter(|event| {
                    matches!(event.what, EventKind::Done(message, Effect::Yes | Effect::Unmarked)
                        if message.token == last.token && message.kind == RequestKind::Set)
                });
                return (grants.count() >= count.into()).then_some(Duration::ZERO);
            }
            (Self::Sends(client, kind), EventKind::Sent(message)) if message.kind == kind => {
                (client, message.token, Duration::ZERO)
            }
            _ => return None,
        };
        (token.client == client).then_some(delay)
    }

    /// When the events of `history` fire this trigger, if they do.
    pub(crate) fn time_in(self, history: &History) -> Option<Time> {
        let mut events = history.events.iter().enumerate();
        events.find_map(|(index, event)| {
            Some(event.at.plus(self.delay_after(&history.events[..=index])?))
        })
    }
}

/// The kinds of fault. A `u8` field is the index of the affected client or master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A client process is paused, as by SIGSTOP, swapping or garbage collection.
    Pause(u8, Duration),
    /// A client's host is suspended, which only some clocks count.
    Suspend(u8, Duration),
    /// A client's virtual machine is frozen, and none of its clocks counts the gap.
    Freeze(u8, Duration),
    /// A client's application threads block while the rest of its process runs.
    Block(u8, Duration),
    /// A client dies.
    Crash(u8),
    /// A master crashes, and restarts after this time with its persisted data.
    Restart(u8, Duration),
    /// A master fails over to a replica with this replication lag.
    ///
    /// A second failover at the same instant goes back to the former primary, which keeps its run
    /// ID but has the replica's data.
    Failover(u8, Duration),
    /// The third node of a replicated group follows this node again, which was its first primary.
    ReplicaReturns(u8),
    /// A master loses all its data to `FLUSHALL`, and keeps its connections.
    Flush(u8),
    /// A master evicts the lock's key, and keeps its connections.
    ///
    /// It has a `volatile-*` policy throughout the run, so it keeps the keys without an expiry.
    Evict(u8),
    /// A master's wall clock is stepped by this many milliseconds.
    SetClock(u8, i64),
    /// A master's memory is full.
    Full(u8, Duration),
    /// Traffic between a client and a master is blocked in one or both directions.
    Cut {
        /// The client.
        client: u8,
        /// The master.
        master: u8,
        /// The blocked direction.
        way: Direction,
        /// The duration.
        span: Duration,
    },
    /// A network partition between these clients and masters, given as bit sets, and all others.
    Part {
        /// The clients on this side.
        clients: u8,
        /// The masters on this side.
        masters: u8,
        /// Whether connections across the partition break, rather than stall.
        breaks: bool,
        /// The duration.
        span: Duration,
    },
    /// The connection between a client and a master breaks. In-flight messages may still arrive.
    Break(u8, u8),
    /// Like `Break`, but in-flight replies are lost and in-flight requests arrive after this delay.
    ///
    /// They therefore arrive after those sent meanwhile on the next connection or, with
    /// `FOREVER`, never.
    Strand(u8, u8, Duration),
    /// The client's next write to the resource is delayed by this time.
    DelayWrites(u8, Duration),
}

impl FaultKind {
    /// The fault's duration; zero if it is instantaneous.
    pub(crate) fn lasts(&self) -> Duration {
        match *self {
            Self::Pause(_, span)
            | Self::Suspend(_, span)
            | Self::Freeze(_, span)
            | Self::Block(_, span)
            | Self::Restart(_, span)
            | Self::Full(_, span)
            | Self::Cut { span, .. }
            | Self::Part { span, .. }
            | Self::Strand(_, _, span) => span,
            Self::Crash(_)
            | Self::Failover(..)
            | Self::ReplicaReturns(_)
            | Self::Flush(_)
            | Self::Evict(_)
            | Self::SetClock(..)
            | Self::Break(..)
            | Self::DelayWrites(..) => Duration::ZERO,
        }
    }
}

/// The direction in which traffic is blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the master.
    Requests,
    /// From the master to the client.
    Answers,
    /// Both directions.
    Both,
}
