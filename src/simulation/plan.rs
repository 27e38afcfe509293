//! The plan of one history: its clients, the operator's procedure and the faults.

use super::group::OTHERS;
use super::health::RECOVERY;
use crate::config::Topology;
use crate::lock::Restarts;

/// Virtual time since the start of the history, or a span of it.
pub(super) type Millis = u64;
pub(super) const FOREVER: Millis = Millis::MAX;

/// The client index of `status` commands. No fault names it, and its requests fire no trigger.
pub(super) const INSPECTOR: usize = 999;

/// The usual [`Plan::ttl`]. Such a lock expires within a roll call.
pub(super) const TTL: Millis = 2_000;
/// A [`Plan::ttl`] under which a lock outlasts a roll call, as does the time between two extensions.
pub(super) const LONG_TTL: Millis = 9_000;
/// How often a holder looks for a loss.
pub(super) const HOLD_CHECK: Millis = 1_000;
/// How long masters without markers wait for their holders at least.
pub(super) const ROLL_CALL: Millis = 2_000;
pub(super) const CONNECT_TIMEOUT: Millis = 1_000;
/// How long roll calls prolong a request at most.
pub(super) const ROLL_CALL_LIMIT: Millis = 2 * (ROLL_CALL + CONNECT_TIMEOUT);
/// The age up to which a hold is short, and causes no objection.
pub(super) const SHORT_HOLD: Millis = 1_000;
/// The maximum TTL to which [`Procedure::ChangeMaxTtl`] changes.
pub(super) const NEXT_MAX_TTL: Millis = 3_000;
/// The first maximum TTL in a plan with [`Procedure::EndQuarantine`]: 96 hours.
pub(super) const MISTAKEN_MAX_TTL: Millis = 96 * 3_600_000;
/// The maximum hold time and the minimum validity of [`Usage::Bounded`].
pub(super) const MAX_HOLD: Millis = 1_000;
pub(super) const MIN_VALIDITY: Millis = 1_500;
/// The per-master timeout, which follows from the usual TTL.
pub(super) const TIMEOUT: Millis = TTL / 10;
/// When a master falls sick. The clients have connected by then.
pub(super) const SICK_FROM: Millis = 300;
/// When the clients have seen two of its stalls. One alone may be harmless.
pub(super) const SICKNESS_NOTICED: Millis = 4_500;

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
    /// Whether the independent masters' ACL allows `INFO`.
    pub(super) info: bool,
    /// The `maxmemory-policy` of all servers, if they have a memory limit.
    pub(super) eviction: Option<&'static str>,
    /// Whether `masters start` has declared them new. Otherwise the history begins with a roll call.
    pub(super) declared_new: bool,
    /// The TTL of every lock, and the deployment's first maximum TTL. Procedures, groups and jumps of
    /// a clock need [`TTL`].
    pub(super) ttl: Millis,
    pub(super) restarts: Restarts,
    /// Whether fencing tokens may jump to the clock.
    pub(super) fence_jump: bool,
    /// The period of periodic jobs.
    pub(super) period: Millis,
    /// How many resources the locks choose from.
    pub(super) names: u64,
    /// How long the clients work, unless the procedure takes longer.
    pub(super) duration: Millis,
    pub(super) clients: Vec<Client>,
    pub(super) procedure: Option<Procedure>,
    pub(super) faults: Vec<Fault>,
    pub(super) triggers: Vec<Trigger>,
}

/// A primary with its replicas.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Replicated {
    pub(super) topology: Topology,
    /// One to four.
    pub(super) replicas: u8,
    /// Whether the URL states them. Otherwise it says `replicas=0`.
    pub(super) confirms: bool,
    /// Whether the ACL lets clients list and record the replication links.
    pub(super) lists_links: bool,
}

/// A process with one handle.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Client {
    pub(super) job: Job,
    pub(super) usage: Usage,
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

/// How a task holds its lock and ends the hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    Release,
    DropGuard,
    /// The work runs under `Lock::run`.
    Run,
    /// The task extends the lock itself, without the watchdog.
    Manual,
    /// With a maximum hold time and a minimum validity.
    Bounded,
    /// The guard is turned into its parts, which are adopted.
    Adopt,
    /// The guard is turned into its parts, which are released by their token.
    ByToken,
    /// The same, but the task first works under those parts while they are valid.
    Detach,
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
    /// Restarts all masters under [`MISTAKEN_MAX_TTL`], stops the clients, runs `masters admit` with
    /// the usual maximum, and starts the clients with that.
    EndQuarantine(Data),
    BoundFences,
    /// Runs `masters admit` on a new group that is the only master, after clients have met it.
    Admit,
    /// Restarts all masters together, and runs `forget` for the at-most-once job.
    Forget,
    /// Tells all clients of the group's last replica, which a fault keeps down until then.
    AddReplica,
    /// Adds `replicas` to the URL of a group with old links, and runs `masters admit`.
    StateReplicas,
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
    /// The master answers writes with this error, for `LOADING` reads too, and for `BUSY` the commands
    /// of presence. `OOM` is for a node of a group, and spares what needs no memory.
    Reject(usize, &'static str),
    /// The master loses its keys, but no connection.
    Flush(usize),
    /// The independent master loses only its restart marker.
    Evict(usize),
    /// The master is full for a moment, and evicts these keys.
    Fill(usize, Victims),
    /// The master's clock runs faster by this many parts per million.
    Drift(usize, i64),
    /// The master's clock jumps by this many milliseconds.
    Jump(usize, i64),
    /// The client's host disappears, and a new process starts at the fault's end.
    Death(usize),
    /// These threads of the client do not run.
    Pause(usize, Threads),
    /// The ACL forbids the client to subscribe for roll calls, and to count the subscribers.
    NoPresence(usize),
    /// The operator runs `release --force` on the first resource.
    ForceRelease,
    /// A client with this wrong maximum TTL is connected.
    Misconfigured(Millis),
    /// The replica receives nothing.
    Lag(usize),
    /// As on Redis 8, a new link of the replica is listed, but its synchronization is not counted.
    Stall(usize),
    /// The replica is promoted, and the others follow it after this time. The old primary is
    /// demoted at the fault's end. Until then it keeps as many replicas as leave it a minority.
    Failover(usize, Millis),
    /// The first primary, which was never demoted, gets its replicas back with too few full
    /// synchronizations to tell. Its rival follows it at the fault's end at the latest.
    Failback(Return),
    /// The replica connects anew, again and again. With `Lag` it never gets any data.
    Flap(usize),
    /// A backup is attached to the primary, as by `redis-cli --rdb`.
    Dump,
    /// The primary's links date from the start of the history. After a restart of all nodes from a
    /// backup, that is a move of the address to a copy of the group that has been running.
    OldLinks,
    /// The primary runs `CONFIG RESETSTAT`.
    ResetStatistics,
    /// The Sentinel, or node of the other shard, names a wrong primary.
    Mislead(usize),
    /// The slot moves to the other shard.
    Migration,
    /// Another slot leaves the shard, over two connections that only `CLIENT LIST` shows.
    Resharding,
    /// For clients, the node's address leads to the primary of another Cluster or group.
    Outsider(usize),
}

/// What a full master evicts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Victims {
    /// Every key with an expiry.
    Locks,
    Ledger,
    /// Both.
    All,
}

/// How replicas return to a former primary without a full synchronization.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Return {
    /// They restart from the snapshots that they took there.
    Snapshot,
    /// Their primary becomes its replica first, and passes the data on.
    Chain,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Threads {
    All,
    Application,
    Engine,
}

/// Faults that begin when a request is sent, which random times would rarely hit.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Trigger {
    pub(super) step: Step,
    /// The sender; `None` for any.
    pub(super) client: Option<usize>,
    /// Earlier requests are ignored.
    pub(super) from: Millis,
    /// How many more are ignored.
    pub(super) skip: u64,
    /// Their times count from the request, client indexes from its sender, and the indexes of
    /// masters from its receiver.
    pub(super) faults: Vec<Fault>,
}

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Connect,
    /// Reads or changes a restart marker.
    Admit,
    Acquire,
    /// Raises a fencing counter to a new token.
    Raise,
    Extend,
    Delete,
    Queue,
    Period,
    /// Copies fencing counters to a master that lost them.
    Restore,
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

    /// The maximum TTL with which the clients start.
    pub(super) fn first_max_ttl(&self) -> Millis {
        match self.procedure {
            Some(Procedure::EndQuarantine(_)) => MISTAKEN_MAX_TTL,
            _ => self.ttl,
        }
    }

    /// A bound for the length of a quarantine.
    pub(super) fn quarantine(&self) -> Millis {
        self.ttl + (NEXT_MAX_TTL - TTL)
    }

    /// When undisturbed clients have connected, and their masters vote.
    pub(super) fn warm_up(&self) -> Millis {
        RECOVERY + if self.declared_new { 0 } else { ROLL_CALL }
    }

    /// The operator's index as a client.
    pub(super) fn operator(&self) -> usize {
        self.clients.len()
    }

    /// Whether nothing disturbs the clients but constant delays.
    pub(super) fn is_steady(&self) -> bool {
        let is_constant =
            |fault: &Fault| matches!(fault, Fault(Kind::Delay(Link(None, _), ..=40), 0, FOREVER));
        self.has_steady_clients() && self.faults.len() <= 1 && self.faults.iter().all(is_constant)
    }

    /// Whether nothing disturbs the clients but one master that is [sick](super::draw::sick).
    pub(super) fn has_one_sick_master(&self) -> bool {
        let strikes = |fault: &Fault, master| match fault.0 {
            Kind::Cut(link, _) | Kind::Delay(link, _) => link.1 == Some(master),
            Kind::Hang(other) => other == master,
            _ => false,
        };
        let is_sick = |master| self.faults.iter().all(|fault| strikes(fault, master));

        self.has_steady_clients()
            && self
                .faults
                .first()
                .is_some_and(|first| first.1 == SICK_FROM)
            && (0..self.masters).any(is_sick)
    }

    /// Clients that cannot read the policy keep the ledger, but hold no roll call for it.
    pub(super) fn has_ledger_roll_calls(&self) -> bool {
        self.eviction.is_some() && self.info
    }

    fn has_steady_clients(&self) -> bool {
        let persists = |client: &Client| !client.cancels && client.lifetime == FOREVER;
        self.procedure.is_none()
            && self.eviction != Some("allkeys-lru")
            && self.triggers.is_empty()
            && self.restarts != Restarts::Strict
            && self.clients.iter().all(persists)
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
    pub(super) fn is_periodic(self) -> bool {
        matches!(self, Self::Periodic | Self::AtMostOnce)
    }

    pub(super) fn is_fenced(self) -> bool {
        matches!(self, Self::Fenced | Self::Set | Self::Leader)
    }
}
