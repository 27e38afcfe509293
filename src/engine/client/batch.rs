//! Encodes queued requests as one pipeline, and splits its replies among them.
//!
//! Consecutive calls of one script for single-key locks of any kind are [merged](merge()) into one command.
//! A pipeline may end with two checks that decide whether its replies count:
//! 1. The *confirmation*, on a replicated master: a write and a `WAIT`, which prove that the
//!    primary still leads a majority of its group (R31).
//! 2. The *admission check*: a read of the restart marker and the replication ID, which reveals a
//!    flush or a failover on an open connection (R25). In a group, recorded links must have stayed.
//!
//! A reading of evictions comes last, if the batch has a grant, or has read counters or records of periods.
//!
//! `WAIT` returns with the fastest links, which may be too new to prove anything. The reply is then
//! [held](Request::held), and the request joins the next batch only for its checks.

use super::Link;
use super::operations::Id;
use crate::engine::shared::Claim;
use crate::master::commands::counters::{Floored, acquire_floored};
use crate::master::commands::ledger::{self, Action};
use crate::master::commands::parse::{self, Acquired, into_result};
use crate::master::commands::{entry, holder};
use crate::master::{
    AdmissionCheck, Confirmation, DeleteCommand, EvictionReading, Fault, Key, NotifyMode, Survey,
    merge,
};
use crate::quorum::{Channel, Deletion, Extension, Fence, Moment, Raised, RivalVerdict};
use futures_channel::mpsc::UnboundedSender;
use redis::{Cmd, Pipeline, Value};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Fewer requests are sent singly: a shared script would save next to nothing, except for readers.
const MIN_MERGED: usize = 4;
/// Keeps one script from blocking the server for more than a millisecond or two. Read locks can
/// take longer, so `master/commands/merge.rs` limits them further.
const MAX_MERGED: usize = 256;

/// What a master is asked to do. Rare commands are boxed, to keep the queues small.
pub(crate) enum Command {
    Acquire {
        claim: Arc<Claim>,
        ttl_ms: u64,
        /// A grant counts only if this check succeeds after it (R25).
        check: Option<Arc<AdmissionCheck>>,
        /// Set if the attempt is fenced, and the connection may access the floors of bounded fencing
        /// storage (see `master::counters`).
        floored: Option<Box<Floored>>,
        /// The value of a missing counter, if that is not zero.
        start: Option<Fence>,
    },
    /// Sets the keys on a master that lacks them, without a vote. A writer's mark is set with this
    /// command too.
    Recreate {
        claim: Arc<Claim>,
        ttl_ms: u64,
    },
    Extend {
        claim: Arc<Claim>,
        ttl_ms: u64,
        check: Option<Arc<AdmissionCheck>>,
    },
    Delete {
        claim: Arc<Claim>,
        notify: NotifyMode,
        /// Its key in the cleanup queue.
        id: u64,
    },
    /// Enters a held lock in a new ledger. It is also sent after the lock is lost.
    Relist {
        claim: Arc<Claim>,
        ttl_ms: u64,
    },
    /// Removes a lock from a ledger that this connection does not keep. It precedes the lock's delete.
    Unlist {
        claim: Arc<Claim>,
        ledger: Key,
    },
    /// Answered by an array with the value and the TTL of each key, also of one that was evicted.
    Read(Vec<Key>),
    /// Makes the claim's holder records match its keys. It is also sent after the claim has ended.
    Record(Arc<Claim>),
    /// Raises fencing counters in the second round of an attempt.
    Raise(Box<Cmd>),
    /// Raises fencing counters in the background, after the grant.
    Spread(Box<Cmd>),
    /// Subscribes to this channel if the flag is set, and otherwise unsubscribes.
    Subscription(Box<Cmd>, Channel, bool),
    /// Loads a script that stands for a lock. It is answered like `Many`.
    Trace(Vec<Cmd>),
    One(Box<Cmd>),
    /// Answered by an array, with each error in its command's position.
    Many(Vec<Cmd>),
    /// As `Many`, but it fails unless the check succeeds after it. Once it is answered,
    /// [`Link::has_evicted`] says whether a key that it missed may have been evicted.
    Checked(Vec<Cmd>, Option<Arc<AdmissionCheck>>),
}

impl Command {
    pub(crate) fn one(cmd: Cmd) -> Self {
        Self::One(Box::new(cmd))
    }
}

/// The parsed reply to a [`Command`].
pub(super) enum Reply {
    /// To an acquisition or a recreation.
    Acquired(Result<Acquired, Fault>),
    Extended(Result<Extension, Fault>),
    Deleted(Result<Deletion, Fault>),
    Raised(Result<Raised, Fault>),
    Spread(Result<Raised, Fault>),
    /// To any other command; `None` unless it is an integer.
    Number(Result<Option<i64>, Fault>),
}

/// Takes a master's index and its reply to a task. Each request holds one until it is answered.
pub(crate) type Responder = UnboundedSender<(usize, Result<Value, Fault>)>;

/// Who gets a reply. A request is withdrawn if they are gone before it is written.
pub(crate) enum ReplyTo {
    Nobody,
    Operation(Id),
    Task(Responder),
}

/// Whether a request may be sent on a later connection than the current one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replay {
    /// No: the next connection may lead to a server that is not admitted.
    Never,
    /// Only if it certainly has not run.
    IfNotRun,
    /// Yes: it is idempotent.
    Always,
}

pub(super) struct Request {
    pub(super) command: Command,
    pub(super) reply_to: ReplyTo,
    /// How long its sender waits, which decides when a silent socket is suspected of being dead.
    pub(super) timeout: Option<Duration>,
    pub(super) replay: Replay,
    /// Keeps the request out of shared scripts, after one was rejected as a whole.
    pub(super) alone: bool,
    /// Set if it has run, but its checks are undecided.
    pub(super) held: Option<Box<HeldReply>>,
}

pub(super) struct HeldReply {
    reply: Value,
    /// The primary's offset after the request had run, and its check had been read.
    offset: Option<u64>,
    /// How often its checks were undecided.
    pub(super) rounds: u32,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Unlistings,
    Deletes { owns_keys: bool, is_silent: bool },
    ReaderJoins,
    ReaderExtensions,
    Others,
    Records,
}

impl Request {
    pub(super) fn claim(&self) -> Option<&Arc<Claim>> {
        match &self.command {
            Command::Acquire { claim, .. }
            | Command::Recreate { claim, .. }
            | Command::Extend { claim, .. }
            | Command::Delete { claim, .. }
            | Command::Relist { claim, .. }
            | Command::Unlist { claim, .. }
            | Command::Record(claim) => Some(claim),
            Command::Raise(_)
            | Command::Read(_)
            | Command::Spread(_)
            | Command::Subscription(..)
            | Command::Trace(_)
            | Command::One(_)
            | Command::Many(_)
            | Command::Checked(..) => None,
        }
    }

    /// The claim whose keys this request may create.
    pub(super) fn creates(&self) -> Option<&Arc<Claim>> {
        let creates = matches!(
            self.command,
            Command::Acquire { .. } | Command::Recreate { .. }
        );
        self.claim().filter(|_| creates)
    }

    /// Whether its attempt or hold has ended, so that it must not be written.
    pub(super) fn is_obsolete(&self) -> bool {
        match &self.command {
            Command::Record(_) | Command::Unlist { .. } => false,
            Command::Relist { claim, .. } => !claim.deleting.get().is_empty(),
            _ => self.claim().is_some_and(|claim| claim.is_ended()),
        }
    }

    /// Its part of a batch. Deletes come first, and records last, in any order among themselves, so
    /// grouping them lets more of them merge. Readers are grouped too: among other requests, each would
    /// rewrite its whole list. Only the removal of entries precedes the deletes, which wake waiters.
    pub(super) fn section(&self) -> Section {
        match &self.command {
            Command::Delete { claim, notify, .. } => Section::Deletes {
                owns_keys: claim.kind.owns_keys(),
                is_silent: *notify == NotifyMode::Silent,
            },
            Command::Acquire { claim, .. } if !claim.kind.owns_keys() => Section::ReaderJoins,
            Command::Extend { claim, .. } if !claim.kind.owns_keys() => Section::ReaderExtensions,
            Command::Record(_) => Section::Records,
            Command::Unlist { .. } => Section::Unlistings,
            _ => Section::Others,
        }
    }

    pub(super) fn floored(&self) -> Option<&Floored> {
        match &self.command {
            Command::Acquire { floored, .. } => floored.as_deref(),
            _ => None,
        }
    }

    /// Its share of a connection's backlog: one, and one more per kilobyte of keys.
    pub(super) fn weight(&self) -> usize {
        1 + self.claim().map_or(0, |claim| claim.keys.bytes() / 1_024)
    }

    pub(super) fn parse(&self, result: Result<Value, Fault>) -> Reply {
        match &self.command {
            Command::Acquire { claim, .. } if self.floored().is_some() => {
                Reply::Acquired(parse::floored(&result, &claim.keys))
            }
            Command::Acquire { claim, .. } => {
                Reply::Acquired(claim.primitive.parse(&result, &claim.keys))
            }
            Command::Recreate { claim, .. } => Reply::Acquired(claim.parse_recreation(&result)),
            Command::Extend { .. } => Reply::Extended(parse::extend(&result)),
            Command::Delete { .. } => Reply::Deleted(parse::delete(&result)),
            Command::Raise(_) => Reply::Raised(parse::raised(&result)),
            Command::Spread(_) => Reply::Spread(parse::raised(&result)),
            Command::Record(_)
            | Command::Relist { .. }
            | Command::Unlist { .. }
            | Command::Read(_)
            | Command::Subscription(..)
            | Command::Trace(_)
            | Command::One(_)
            | Command::Many(_)
            | Command::Checked(..) => Reply::Number(result.map(|value| match value {
                Value::Int(number) => Some(number),
                _ => None,
            })),
        }
    }

    /// Whether both certainly encode to the same commands.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        use Command::{Acquire, Delete, Extend, One, Record, Recreate, Subscription, Unlist};
        let same_check = match (self.check(), other.check()) {
            (Some(check), Some(other)) => check.encodes_like(other),
            (check, other) => check.is_none() && other.is_none(),
        };
        let same_arguments = match (&self.command, &other.command) {
            (
                Acquire { ttl_ms, start, .. },
                Acquire {
                    ttl_ms: other_ttl,
                    start: other,
                    ..
                },
            ) => (ttl_ms, start) == (other_ttl, other),
            (Recreate { ttl_ms, .. }, Recreate { ttl_ms: other, .. })
            | (Extend { ttl_ms, .. }, Extend { ttl_ms: other, .. }) => ttl_ms == other,
            (Delete { notify, .. }, Delete { notify: other, .. }) => notify == other,
            (Unlist { ledger, .. }, Unlist { ledger: other, .. }) => ledger == other,
            (Record(_), Record(_)) => true,
            (One(cmd), One(other)) | (Subscription(cmd, ..), Subscription(other, ..)) => {
                cmd.args_iter().eq(other.args_iter())
            }
            _ => false,
        };
        same_arguments
            && same_check
            && self.needs_confirmation() == other.needs_confirmation()
            && self.floored() == other.floored()
            && self.alone == other.alone
            && self.held.is_some() == other.held.is_some()
            && self.claim().map(Arc::as_ptr) == other.claim().map(Arc::as_ptr)
    }

    pub(super) fn check(&self) -> Option<&Arc<AdmissionCheck>> {
        match &self.command {
            Command::Acquire { check, .. }
            | Command::Extend { check, .. }
            | Command::Checked(_, check) => check.as_ref(),
            _ => None,
        }
    }

    /// Whether its reply counts only with a confirmation, because a stale primary's would be
    /// unsafe. That is not so for deletes, recreations and advisory requests.
    fn needs_confirmation(&self) -> bool {
        match self.command {
            Command::Acquire { .. }
            | Command::Extend { .. }
            | Command::Raise(_)
            | Command::Spread(_) => true,
            Command::One(_) | Command::Many(_) | Command::Read(_) | Command::Checked(..) => {
                matches!(self.reply_to, ReplyTo::Task(_))
            }
            Command::Recreate { .. }
            | Command::Relist { .. }
            | Command::Unlist { .. }
            | Command::Delete { .. }
            | Command::Subscription(..)
            | Command::Trace(_)
            | Command::Record(_) => false,
        }
    }

    /// Whether `reply` is a denial, which counts even if the admission check fails.
    pub(super) fn is_denied(&self, reply: &Result<Value, Fault>) -> bool {
        matches!(
            self.parse(reply.clone()),
            Reply::Acquired(Ok(Acquired::Denied { .. }))
        )
    }

    /// Lets a held reply be judged by the `latest` record of links, if that is of the same admission.
    pub(super) fn update_check(&mut self, latest: Option<&Arc<AdmissionCheck>>) {
        use Command::{Acquire, Checked, Extend};
        if let Some((held, latest)) = self.held.as_mut().zip(latest)
            && let Acquire { check, .. } | Extend { check, .. } | Checked(_, check) =
                &mut self.command
            && check.as_ref().is_some_and(|own| latest.advances(own))
        {
            *check = Some(Arc::clone(latest));
            held.offset = None;
        }
    }

    /// Whether its reply counts. `passed` is the batch's check, if the marker was unchanged.
    fn judge(
        &self,
        passed: Option<&AdmissionCheck>,
        survey: Option<&Survey>,
        offset: u64,
    ) -> RivalVerdict {
        let verdict = match self.check() {
            None => RivalVerdict::NoRival,
            Some(own) if passed.is_none_or(|passed| passed.marker != own.marker) => {
                RivalVerdict::Promoted
            }
            Some(own) => own.links.as_ref().map_or(RivalVerdict::NoRival, |links| {
                survey.map_or(RivalVerdict::Promoted, |survey| links.judge(survey, offset))
            }),
        };

        let lacks_majority =
            || self.needs_confirmation() && !survey.is_none_or(Survey::is_majority);
        match verdict {
            RivalVerdict::NoRival if lacks_majority() => RivalVerdict::Undecided,
            verdict => verdict,
        }
    }

    fn may_merge(&self) -> bool {
        !self.alone && self.claim().is_some_and(|claim| claim.keys.len() == 1)
    }

    fn encode(&self, server: DeleteCommand, ledger: Option<&[u8]>, out: &mut Vec<Cmd>) {
        // It has already run, and joins this batch only for the checks.
        if self.held.is_some() {
            return;
        }

        let Some(((claim, action), ledger)) = self.ledger_action().zip(ledger) else {
            return self.encode_call(server, ledger, out);
        };
        self.encode_call(DeleteCommand::Script, None, out);
        if let Some(call) = out.last_mut() {
            *call = ledger::record(call, &claim.keys, action, ledger);
        }
    }

    /// What it does to the entries of its lock, on a master with a ledger.
    fn ledger_action(&self) -> Option<(&Claim, Action)> {
        let is_listed = |claim: &&Arc<Claim>| !claim.is_unlisted.load(Ordering::Relaxed);
        let claim = self
            .claim()
            .filter(|claim| claim.primitive.is_lock())
            .filter(is_listed)?;
        let action = match self.command {
            Command::Acquire { .. } | Command::Recreate { .. } => Action::Take,
            Command::Extend { .. } | Command::Relist { .. } => Action::Keep,
            Command::Delete { .. } => Action::Drop,
            _ => return None,
        };
        Some((claim, action))
    }

    fn encode_call(&self, server: DeleteCommand, ledger: Option<&[u8]>, out: &mut Vec<Cmd>) {
        let cmd = match &self.command {
            Command::Acquire {
                claim,
                ttl_ms,
                start,
                ..
            } => {
                let mut cmd = match self.floored() {
                    Some(floored) => acquire_floored(&claim.keys, &claim.token, *ttl_ms, floored),
                    None => claim.primitive.acquire(&claim.keys, &claim.token, *ttl_ms),
                };
                cmd.arg(start.map(Fence::number));
                cmd
            }
            Command::Recreate { claim, ttl_ms } => {
                claim.primitive.recreate(&claim.keys, &claim.token, *ttl_ms)
            }
            Command::Extend { claim, ttl_ms, .. } => claim.extension(*ttl_ms, ledger),
            Command::Delete { claim, notify, .. } => {
                return claim
                    .primitive
                    .release(&claim.keys, &claim.token, *notify, server, out);
            }
            Command::Relist { claim, ttl_ms } => ledger::relist(&claim.keys, &claim.token, *ttl_ms),
            Command::Unlist { claim, ledger } => ledger::unlist(&claim.keys, &claim.token, ledger),
            Command::Read(keys) => return entry::read_locks(keys, ledger, out),
            Command::Record(claim) => {
                let record = claim.record.get().map(|record| &**record);
                holder::sync(&claim.keys, &claim.token, record)
            }
            Command::Raise(cmd)
            | Command::Spread(cmd)
            | Command::Subscription(cmd, ..)
            | Command::One(cmd) => Cmd::clone(cmd),
            Command::Many(cmds) | Command::Checked(cmds, _) | Command::Trace(cmds) => {
                return out.extend_from_slice(cmds);
            }
        };
        out.push(cmd);
    }

    /// Consumes the replies to the commands that [`encode`](Self::encode) wrote.
    fn decode(&self, mut values: impl Iterator<Item = Value>) -> Result<Value, Fault> {
        if let Some(held) = &self.held {
            return Ok(held.reply.clone());
        }
        if let Command::Many(_) | Command::Checked(..) | Command::Trace(_) = self.command {
            return Ok(Value::Array(values.collect()));
        }
        if let Command::Read(keys) = &self.command {
            return Ok(Value::Array(entry::with_evicted(keys.len(), values)));
        }
        let result = into_result(values.next());
        // A native delete and its PUBLISH are combined into the release script's result: one plus
        // the number of subscribers.
        match (&result, values.last()) {
            (Ok(Value::Int(1)), Some(Value::Int(subscribers @ 1..))) => {
                Ok(Value::Int(subscribers.saturating_add(1)))
            }
            _ => result,
        }
    }
}

/// The pipeline for a batch of requests. Masters that are sent the same batch share it.
pub(crate) struct Encoded {
    pub(crate) pipeline: Pipeline,
    layout: Vec<Segment>,
    pub(super) confirmation: Option<Confirmation>,
    /// The reading with which it ends.
    pub(super) eviction_reading: Option<EvictionReading>,
}

enum Segment {
    /// One request of this many commands.
    Single(usize),
    /// One script for this many requests.
    Merged(usize),
}

impl Encoded {
    pub(super) fn new(requests: &[Request], link: &Link, now: Moment) -> Self {
        let server = link.delete_command;
        let ledger = link.ledger.key().map(|key| &**key);
        // The usual checks fit too.
        let mut pipeline = Pipeline::with_capacity(requests.len() + 2);
        let mut layout = Vec::with_capacity(requests.len());
        let mut commands = Vec::new();

        let are_alike =
            |a: &Request, b: &Request| a.may_merge() && b.may_merge() && a.section() == b.section();
        let runs = requests.chunk_by(are_alike);
        for run in runs.flat_map(|run| run.chunks(MAX_MERGED)) {
            let has_readers =
                run[0].may_merge() && run[0].claim().is_some_and(|claim| !claim.kind.owns_keys());
            if run.len() < MIN_MERGED && !has_readers {
                for request in run {
                    request.encode(server, ledger, &mut commands);
                    layout.push(Segment::Single(commands.len()));
                    for cmd in commands.drain(..) {
                        pipeline.add_command(cmd);
                    }
                }
                continue;
            }

            // With a script for deletes, each of these requests is one command.
            let encode = |request: &Request| {
                request.encode(DeleteCommand::Script, ledger, &mut commands);
                commands.pop().unwrap_or_default()
            };
            for (cmd, calls) in merge(run.iter().map(encode), link.may_be_proxy) {
                pipeline.add_command(cmd);
                layout.push(match calls {
                    1 => Segment::Single(1),
                    _ => Segment::Merged(calls),
                });
            }
        }

        // The checks come last, since they must vouch for everything before them.
        let check = requests.iter().rev().find_map(Request::check);
        let confirmation = confirmation_for(requests, check, link);
        for cmd in (confirmation.iter().flat_map(Confirmation::commands))
            .chain(check.iter().flat_map(|check| check.marker.commands()))
        {
            pipeline.add_command(cmd);
        }

        let eviction_reading = eviction_reading(requests, link, now);
        for cmd in eviction_reading
            .into_iter()
            .flat_map(EvictionReading::commands)
        {
            pipeline.add_command(cmd);
        }

        Self {
            pipeline,
            layout,
            confirmation,
            eviction_reading,
        }
    }

    /// Passes each request to `complete` with its result. The result is `None` if it must be queued
    /// again: its reply is held, or its shared script failed as a whole, as it does when an ACL
    /// forbids any one of its keys. Returns the fault of a confirmation that failed.
    pub(super) fn decode(
        &self,
        requests: Vec<Request>,
        mut values: Vec<Value>,
        mut complete: impl FnMut(Request, Option<Result<Value, Fault>>),
    ) -> Option<Fault> {
        // The checks take their replies off the end, in the reverse order of `new`.
        let check = requests.iter().rev().find_map(Request::check);
        let passed = check
            .filter(|check| check.marker.verify(&mut values))
            .cloned();
        let confirmed = self
            .confirmation
            .as_ref()
            .map(|confirmation| confirmation.verify(&mut values));
        let (survey, unconfirmed) = match confirmed.unwrap_or(Ok(None)) {
            Ok(survey) => (survey, None),
            Err(fault) => (None, Some(fault)),
        };
        let offset = survey
            .as_ref()
            .map_or(u64::MAX, |survey| survey.before.offset);

        let mut finish = |mut request: Request, result: Option<Result<Value, Fault>>| {
            // A held reply is judged at its earlier offset, unless `update_check` has cleared that.
            let (held_offset, rounds) = request
                .held
                .take()
                .map_or((None, 1), |held| (held.offset, held.rounds + 1));
            let offset = held_offset.unwrap_or(offset);
            let verdict = request.judge(passed.as_deref(), survey.as_ref(), offset);

            let result = result.and_then(|result| match (&unconfirmed, verdict) {
                _ if result.is_err() => Some(result),
                (Some(fault), _) if request.needs_confirmation() => Some(Err(fault.clone())),
                (_, RivalVerdict::NoRival) => Some(result),
                _ if request.is_denied(&result) => Some(result),
                (_, RivalVerdict::Undecided) => {
                    request.held = result.ok().map(|reply| {
                        Box::new(HeldReply {
                            reply,
                            offset: Some(offset),
                            rounds,
                        })
                    });
                    None
                }
                _ => Some(Err(AdmissionCheck::failure())),
            });
            complete(request, result);
        };

        let mut requests = requests.into_iter();
        let mut values = values.into_iter();
        for segment in &self.layout {
            match *segment {
                Segment::Single(commands) => {
                    let Some(request) = requests.next() else {
                        break;
                    };
                    let result = request.decode(values.by_ref().take(commands));
                    finish(request, Some(result));
                }
                Segment::Merged(count) => {
                    let mut results = match values.next() {
                        Some(Value::Array(results)) if results.len() == count => {
                            Some(results.into_iter())
                        }
                        _ => None,
                    };
                    for request in requests.by_ref().take(count) {
                        let result = results.as_mut().map(|results| into_result(results.next()));
                        finish(request, result);
                    }
                }
            }
        }
        unconfirmed
    }
}

/// The reading that must end a batch of `requests` that `link` sends `now`.
pub(super) fn eviction_reading(
    requests: &[Request],
    link: &Link,
    now: Moment,
) -> Option<EvictionReading> {
    let plain = link.is_policy_due(now).then_some(EvictionReading::Policy);
    let fenced = link.evictions.due(true, now).max(plain);
    let needed = |request: &Request| match &request.command {
        Command::Checked(..) => link.evictions.can_read().then_some(EvictionReading::Full),
        Command::Acquire { claim, .. } if claim.primitive.is_fenced() => fenced,
        Command::Acquire { .. } | Command::Extend { .. } => plain,
        _ => None,
    };
    requests.iter().filter_map(needed).max()
}

/// The confirmation that ends a batch, if its master and any of its requests need one. Its timeout
/// follows the longest of those requests.
fn confirmation_for(
    requests: &[Request],
    check: Option<&Arc<AdmissionCheck>>,
    link: &Link,
) -> Option<Confirmation> {
    if !link.group.confirms() {
        return None;
    }

    let confirmed = requests
        .iter()
        .filter(|request| request.needs_confirmation());
    let timeout = confirmed.filter_map(|request| request.timeout).max()?;
    let confirmation = link.group.confirmation(timeout)?;
    Some(match link.lists_links {
        true => confirmation.listing_links(check.is_some_and(|check| check.links.is_some())),
        false => confirmation,
    })
}
