//! The plan of one history: its clients, the operator's procedure and the faults.

use super::group::OTHERS;
use crate::config::Topology;

/// Virtual time since the start of the history, or a span of it.
pub(super) type Millis = u64;
pub(super) const FOREVER: Millis = Millis::MAX;

/// The TTL of every lock, and the deployment's first maximum TTL.
pub(super) const TTL: Millis = 2_000;
/// The maximum TTL to which [`Procedure::ChangeMaxTtl`] changes.
pub(super) const NEXT_MAX_TTL: Millis = 3_000;
/// The per-master timeout that follows from the TTL.
pub(super) const TIMEOUT: Millis = TTL / 10;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Plan {
    /// Decides jitter, tokens, and the length of each hold and pause.
    pub(super) seed: u64,
    /// The number of masters at the start.
    pub(super) masters: usize,
    /// The replicated group that serves as the first master; `None` for a plain server.
    pub(super) group: Option<Replicated>,
    /// Whether the masters' ACL allows the shared counters that bounded fencing storage uses.
    pub(super) floors: bool,
    /// How many resources the locks choose from.
    pub(super) names: u64,
    /// How long the clients work, unless the procedure takes longer.
    pub(super) duration: Millis,
    pub(super) clients: Vec<Client>,
    pub(super) procedure: Option<Procedure>,
    pub(super) faults: Vec<Fault>,
}

/// A primary with two replicas.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Replicated {
    pub(super) topology: Topology,
    /// The URL's parameter `replicas`.
    pub(super) replicas: u8,
}

/// A process with one handle.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Client {
    pub(super) job: Job,
    /// Without tasks, the process does not start.
    pub(super) tasks: usize,
    /// The wait limit of each request. Zero tries once.
    pub(super) wait: Millis,
    /// The longest hold.
    pub(super) hold: Millis,
    /// The longest pause between two holds of a task.
    pub(super) pause: Millis,
    /// Tasks start at multiples of the pause, as under cron.
    pub(super) aligned: bool,
    /// Some requests and releases are dropped at a random moment.
    pub(super) cancels: bool,
    /// The handle is closed and built again after at most this time.
    pub(super) lifetime: Millis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    Exclusive,
    Fenced,
    /// Two resources at once, with fencing tokens.
    Set,
    /// An owner that takes its lock twice.
    Reentrant,
    Leader,
    Reader,
    /// One of this many permits.
    Permit(usize),
    Periodic,
    AtMostOnce,
}

/// What the operator does, exactly as the manual says.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Procedure {
    RollingRestart(Data),
    /// Runs `masters repair` every few seconds.
    Repair,
    /// Each master is added if it is not in the list, and otherwise removed.
    ChangeList(Vec<usize>),
    ChangeMaxTtl,
    BoundFences,
}

/// What a master has after a restart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Data {
    Empty,
    Kept,
    /// A snapshot from the start of the history.
    Backup,
}

/// A fault from one moment until another, which may be [`FOREVER`].
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Fault(pub(super) Kind, pub(super) Millis, pub(super) Millis);

/// A kind of fault. Each `usize` is the index of the master, client or group member affected.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    /// Adds this time in each direction.
    Delay(Link, Millis),
    /// Holds bytes back until the fault ends, as TCP's retransmissions do.
    Cut(Link, Direction),
    /// Breaks the open sockets.
    Reset(Link),
    /// The open sockets deliver nothing any more, while new ones work.
    Silence(Link),
    /// The master is down, and then starts again.
    Restart(usize, Data),
    /// The master is stopped, and then continued.
    Hang(usize),
    /// The client's host disappears.
    Death(usize),
    /// A client with this wrong maximum TTL is connected.
    Misconfigured(Millis),
    /// The replica receives nothing.
    Lag(usize),
    /// The replica is promoted, and the other one follows it after this time. The old primary is
    /// demoted at the fault's end.
    Failover(usize, Millis),
    /// The Sentinel, or node of the other shard, names a wrong primary.
    Mislead(usize),
    /// The slot moves to the other shard.
    Migration,
}

/// A client and a master; `None` stands for all. The operator's index follows the last client's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Link(pub(super) Option<usize>, pub(super) Option<usize>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Direction {
    Requests,
    Replies,
    Both,
}

impl Plan {
    /// The number of servers, including those that are added later.
    pub(super) fn servers(&self) -> usize {
        match &self.procedure {
            // A group's nodes, Sentinels and second shard have the highest indexes.
            _ if self.group.is_some() => OTHERS.end,
            Some(Procedure::ChangeList(steps)) => steps
                .iter()
                .map(|master| master + 1)
                .fold(self.masters, usize::max),
            _ => self.masters,
        }
    }

    /// The plan as a Rust expression, for a regression test.
    pub(super) fn to_source(&self) -> String {
        let text = format!("{self:?}").replace('[', "vec![");
        text.replace(&FOREVER.to_string(), "FOREVER")
    }
}

impl Link {
    pub(super) fn covers(self, client: usize, master: usize) -> bool {
        self.0.is_none_or(|own| own == client) && self.1.is_none_or(|own| own == master)
    }
}

impl Job {
    pub(super) fn is_fenced(self) -> bool {
        matches!(self, Self::Fenced | Self::Set | Self::Leader)
    }
}
