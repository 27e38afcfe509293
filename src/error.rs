//! The public error type.

mod display;
pub(crate) mod names;

use crate::answer::{Answer, MasterAnswer};
use crate::config::ConfigError;
use crate::master::{Fault, Holder, Keys};
use crate::quorum::wait::quarantine::retry_at;
use crate::quorum::{BadInput, Loss};
use crate::sys::clock;
use names::Resources;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The resource is locked, or the vote was [split](Error::is_split).
    Held,
    /// No quorum: too many masters are down, failing or quarantined.
    Unreachable,
    /// A quorum replied so late that too little of the TTL was left.
    TooSlow,
    /// The wait for the lock timed out.
    GaveUp,
    /// The lock was lost, or ownership can no longer be confirmed.
    Lost,
    /// The resource name, TTL or token is invalid.
    BadInput,
    /// The master list or a setting is invalid.
    BadConfiguration,
    /// The key has another type or no expiry or, for a forced release, is not in quorumlock's format.
    NotALock,
    /// The handle was closed, or its watchdog has died.
    Closed,
    /// An operating system call failed, such as starting a thread.
    System,
    /// PostgreSQL aborted the transaction that asked for the lock; see [`Error::sqlstate`].
    Aborted,
}

/// A failed lock operation.
///
/// Classify it with [`kind`](Self::kind) or the `is_*` predicates; [`masters`](Self::masters) has
/// each master's answer. It displays as a summary line, one line per distinct denial or failure,
/// and hints. It never contains a password.
///
/// Its `source` is the [`BadInput`], or the first master's [`Fault`], which leads to the underlying
/// error. That fault displays without the details that the message already has.
#[derive(Clone)]
pub struct Error(Box<Inner>);

#[derive(Clone)]
struct Inner {
    kind: ErrorKind,
    resources: Option<Resources>,
    masters: Vec<MasterAnswer>,
    cause: Cause,
    /// Duration and attempt count of a wait that timed out.
    waited: Option<(Duration, u32)>,
    /// Another holder or contender was the reason, even if the kind has become `GaveUp`.
    conflict: bool,
    /// Local waiters queued ahead of the caller.
    ahead: usize,
    /// The requesting handle already holds the lock.
    own: bool,
    /// An at-most-once job stays refused for the rest of its period.
    may_have_run: bool,
    holder: Option<Holder>,
    blocker: Option<Blocker>,
    /// Circumstances that are not the cause.
    notes: Vec<String>,
    sqlstate: Option<Box<str>>,
    /// Displays only the kind.
    brief: bool,
    /// See [`Error::as_source`].
    brief_copy: OnceLock<Error>,
    /// The first master's fault, as the `source`.
    brief_fault: OnceLock<Fault>,
}

/// What refused a request, if it was not an exclusive lock.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Blocker {
    Readers(usize),
    WaitingWriter,
}

#[derive(Clone, Debug)]
enum Cause {
    /// No cause beyond the masters' answers.
    Answers,
    /// No client has a quorum.
    Split,
    Input(BadInput),
    Loss(Loss),
    /// An owner's lock was lost, and some of its guards are still alive.
    LossOfOwner(Loss),
    Text(Arc<str>),
}

impl Error {
    pub(crate) fn of_masters(
        kind: ErrorKind,
        resources: impl Into<Resources>,
        masters: Vec<MasterAnswer>,
    ) -> Self {
        Self::new(kind, Some(resources.into()), masters, Cause::Answers)
    }

    /// Makes this the error of a request for `resources` that is queued behind `ahead` local waiters.
    pub(crate) fn behind(mut self, resources: &Keys, ahead: usize) -> Self {
        (self.0.resources, self.0.ahead, self.0.own) = (Some(resources.into()), ahead, false);
        self
    }

    pub(crate) fn blocked_by(mut self, blocker: Option<Blocker>) -> Self {
        self.0.blocker = blocker;
        self
    }

    pub(crate) fn held_by(mut self, holder: Option<Holder>) -> Self {
        self.0.holder = holder;
        self
    }

    pub(crate) fn bad_input(input: BadInput) -> Self {
        Self::new(ErrorKind::BadInput, None, Vec::new(), Cause::Input(input))
    }

    pub(crate) fn configuration(text: impl AsRef<str>) -> Self {
        Self::text(ErrorKind::BadConfiguration, text)
    }

    pub(crate) fn closed(text: &str) -> Self {
        Self::text(ErrorKind::Closed, text)
    }

    pub(crate) fn system(text: impl AsRef<str>) -> Self {
        Self::text(ErrorKind::System, text)
    }

    pub(crate) fn lost(
        loss: Loss,
        resources: impl Into<Resources>,
        masters: Vec<MasterAnswer>,
    ) -> Self {
        Self::new(
            ErrorKind::Lost,
            Some(resources.into()),
            masters,
            Cause::Loss(loss),
        )
    }

    /// A loss during work under the lock; `None` if only the release detected it.
    pub(crate) fn lost_during_work(
        loss: Option<Loss>,
        resources: Option<Resources>,
        masters: Vec<MasterAnswer>,
    ) -> Self {
        let on_release = || Cause::Text("the loss was detected on release".into());
        let cause = loss.map_or_else(on_release, Cause::Loss);
        Self::new(ErrorKind::Lost, resources, masters, cause)
    }

    /// This error as the `source` of one that already displays it. Programs can downcast to it, and
    /// a report of the whole chain does not repeat the details.
    pub(crate) fn as_source(&self) -> &Self {
        self.0.brief_copy.get_or_init(|| {
            let mut copy = self.clone();
            copy.0.brief = true;
            copy
        })
    }

    /// An owner requested a lost lock again before dropping all its guards.
    pub(crate) fn lost_by_owner(loss: Loss, resources: &Keys) -> Self {
        let cause = Cause::LossOfOwner(loss);
        Self::new(ErrorKind::Lost, Some(resources.into()), Vec::new(), cause)
    }

    /// A connection error that concerns no particular resource.
    #[cfg(feature = "postgres")]
    pub(crate) fn of_server(kind: ErrorKind, answer: MasterAnswer) -> Self {
        Self::new(kind, None, vec![answer], Cause::Answers)
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn with_sqlstate(mut self, sqlstate: Option<Box<str>>) -> Self {
        self.0.sqlstate = sqlstate;
        self
    }

    /// Adds a description of the cause.
    pub(crate) fn because(mut self, text: &str) -> Self {
        self.0.cause = Cause::Text(Arc::from(text));
        self
    }

    /// Records that the requesting handle is the holder.
    pub(crate) fn by_this_handle(mut self) -> Self {
        self.0.own = true;
        self
    }

    pub(crate) fn with_notes(mut self, notes: &[impl ToString]) -> Self {
        self.0.notes = notes.iter().map(ToString::to_string).collect();
        self
    }

    /// Records that the vote was [split](Self::is_split).
    pub(crate) fn split(mut self) -> Self {
        self.0.cause = Cause::Split;
        self
    }

    /// Records whether the refusal of a job [lasts for its period](Self::may_have_run).
    pub(crate) fn refused_for_period(mut self, is_final: bool) -> Self {
        self.0.may_have_run = is_final;
        self
    }

    /// Turns the last attempt's error into that of a wait that timed out.
    pub(crate) fn gave_up(mut self, waited: Duration, attempts: u32) -> Self {
        self.0.kind = ErrorKind::GaveUp;
        self.0.waited = Some((waited, attempts));
        self
    }

    /// Explains why a wait has ended early.
    pub(crate) fn outlasted_by_quarantine(self) -> Self {
        self.because("the quarantine would outlast the wait")
    }

    fn text(kind: ErrorKind, text: impl AsRef<str>) -> Self {
        Self::new(
            kind,
            None,
            Vec::new(),
            Cause::Text(Arc::from(text.as_ref())),
        )
    }

    fn new(
        kind: ErrorKind,
        resources: Option<Resources>,
        masters: Vec<MasterAnswer>,
        cause: Cause,
    ) -> Self {
        Self(Box::new(Inner {
            kind,
            resources,
            masters,
            cause,
            waited: None,
            conflict: kind == ErrorKind::Held,
            ahead: 0,
            own: false,
            may_have_run: false,
            holder: None,
            blocker: None,
            notes: Vec::new(),
            sqlstate: None,
            brief: false,
            brief_copy: OnceLock::new(),
            brief_fault: OnceLock::new(),
        }))
    }

    /// The category of this error.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Each master's answer to the last attempt, in list order; empty if no request was sent.
    ///
    /// A caller queued behind other local waiters gets the answers to the latest attempt of any of
    /// them, or the state of the connections if too many have failed since.
    pub fn masters(&self) -> &[MasterAnswer] {
        &self.0.masters
    }

    /// The number of masters that denied the request.
    ///
    /// It can be zero although the lock is held: tasks of one handle wait for each other without
    /// asking the masters. Use [`is_held`](Self::is_held) to tell a conflict from an outage.
    pub fn denied(&self) -> usize {
        self.count(|answer| matches!(answer, Answer::Denied))
    }

    /// The number of masters that failed.
    pub fn failed(&self) -> usize {
        self.count(|answer| matches!(answer, Answer::Failed(_)))
    }

    /// Returns the conflicting resource that the most masters reported.
    ///
    /// For a set, each master reports the first conflict that it found
    /// ([`MasterAnswer::conflicting_resource`]).
    pub fn conflicting_resource(&self) -> Option<&[u8]> {
        let mut counts: BTreeMap<&[u8], usize> = BTreeMap::new();
        for resource in self
            .0
            .masters
            .iter()
            .filter_map(MasterAnswer::conflicting_resource)
        {
            *counts.entry(resource).or_default() += 1;
        }
        // Ties go to the first name in byte order, so all callers agree.
        let most = counts.into_iter().rev().max_by_key(|(_, masters)| *masters);
        most.map(|(resource, _)| resource)
    }

    /// Who held the lock, if that holder has a record and this request had a [label](crate::Lock::label).
    pub fn holder(&self) -> Option<&Holder> {
        self.0.holder.as_ref()
    }

    /// The quorum size: a majority of the configured masters.
    pub fn quorum(&self) -> usize {
        crate::quorum::quorum_of(self.0.masters.len())
    }

    /// Whether the resource was busy: another client or task held the lock, or contended for it.
    ///
    /// Also true for a wait that timed out ([`ErrorKind::GaveUp`]) for that reason. It is never true
    /// together with [`is_unreachable`](Self::is_unreachable). Both are false if a wait ended before
    /// any answer had arrived.
    pub fn is_held(&self) -> bool {
        (self.0.conflict || self.0.own) && !self.is_unreachable()
    }

    /// Whether a single try found the vote split, even after retries: other clients' keys prevent a
    /// quorum, but none of those clients holds the lock.
    ///
    /// The kind is [`ErrorKind::Held`], but do not assume that someone else is doing the work.
    pub fn is_split(&self) -> bool {
        matches!(self.0.cause, Cause::Split)
    }

    /// Whether the requesting handle itself held the lock.
    ///
    /// The holder may be another task or the same one. Locks without an
    /// [owner](crate::Redlock::owner) are not reentrant, so a task can deadlock on itself.
    pub fn held_by_this_handle(&self) -> bool {
        self.0.own
    }

    /// The number of local waiters that were queued ahead of the caller.
    ///
    /// If it is not zero, the error rests on no attempt of the caller's own.
    pub fn waiters_ahead(&self) -> usize {
        self.0.ahead
    }

    /// Whether too many masters were down, failing or quarantined to form a quorum.
    ///
    /// Also true for a wait that timed out ([`ErrorKind::GaveUp`]) for that reason.
    pub fn is_unreachable(&self) -> bool {
        match self.0.kind {
            ErrorKind::Unreachable => true,
            ErrorKind::GaveUp => {
                // A caller that only queued locally may have no answers.
                let asked = self.0.masters.len();
                asked > 0 && self.failed() + self.quorum() > asked
            }
            _ => false,
        }
    }

    /// The time from now until enough quarantines have ended for a quorum, if they refused the request.
    ///
    /// It is `None` for every other cause, such as a holder, masters that are down or a roll call, and
    /// zero once that moment has passed. For a `Retry-After` header, round it up to whole seconds.
    pub fn retry_after(&self) -> Option<Duration> {
        retry_after(self.0.masters.iter().map(MasterAnswer::answer))
            .filter(|_| self.is_unreachable())
    }

    /// Whether an [at-most-once](crate::Period::at_most_once) job was refused because too many masters
    /// may have lost its record, as in a restart or an eviction.
    ///
    /// The kind is [`ErrorKind::Unreachable`], but no retry in this period will run the job. If you
    /// know that it has not run, [`forget_period`](crate::Lock::forget_period) allows it.
    ///
    /// It is false while a retry can succeed, as when masters are merely down, and on PostgreSQL.
    pub fn may_have_run(&self) -> bool {
        self.0.may_have_run && self.is_unreachable()
    }

    /// Whether a quorum came too late for the TTL.
    pub fn is_too_slow(&self) -> bool {
        self.0.kind == ErrorKind::TooSlow
    }

    /// Whether the wait for the lock timed out.
    pub fn is_wait_timeout(&self) -> bool {
        self.0.kind == ErrorKind::GaveUp
    }

    /// Whether the lock was lost.
    pub fn is_lost(&self) -> bool {
        self.0.kind == ErrorKind::Lost
    }

    /// Replaces the wait duration in the message, for example to include the time to connect.
    ///
    /// Affects only [`ErrorKind::GaveUp`].
    #[must_use]
    pub fn after_waiting(mut self, total: Duration) -> Self {
        if let Some((waited, _)) = &mut self.0.waited {
            *waited = total;
        }
        self
    }

    /// Whether an argument was invalid.
    pub fn is_bad_input(&self) -> bool {
        self.0.kind == ErrorKind::BadInput
    }

    /// Whether the master list or a setting is invalid.
    pub fn is_bad_configuration(&self) -> bool {
        self.0.kind == ErrorKind::BadConfiguration
    }

    /// Whether the key has another type or no expiry.
    pub fn is_not_a_lock(&self) -> bool {
        self.0.kind == ErrorKind::NotALock
    }

    /// Whether the handle was closed.
    pub fn is_closed(&self) -> bool {
        self.0.kind == ErrorKind::Closed
    }

    /// Whether an operating system call failed.
    pub fn is_system(&self) -> bool {
        self.0.kind == ErrorKind::System
    }

    /// The server's code for a failure of `postgres::within`, such as `40P01` for a deadlock.
    pub fn sqlstate(&self) -> Option<&str> {
        self.0.sqlstate.as_deref()
    }

    /// Why the lock was lost, if it was.
    pub fn loss(&self) -> Option<Loss> {
        match self.0.cause {
            Cause::Loss(loss) | Cause::LossOfOwner(loss) => Some(loss),
            Cause::Answers | Cause::Split | Cause::Input(_) | Cause::Text(_) => None,
        }
    }

    fn count(&self, wanted: fn(&Answer) -> bool) -> usize {
        self.0
            .masters
            .iter()
            .filter(|master| wanted(master.answer()))
            .count()
    }
}

/// As [`Error::retry_after`], from the answers of all masters.
pub fn retry_after<'a>(answers: impl ExactSizeIterator<Item = &'a Answer>) -> Option<Duration> {
    let masters = answers.len();
    let faults = Vec::from_iter(answers.filter_map(|answer| match answer {
        Answer::Failed(fault) => Some(fault),
        Answer::Granted | Answer::Denied | Answer::Unanswered => None,
    }));

    let ends = faults.iter().filter_map(|fault| fault.quarantine_end);
    retry_at(masters, faults.len(), ends.collect()).map(|at| clock::now().until(at))
}

/// Matches `Display`, because `main` and `unwrap` print this form. `{:#?}` shows the fields.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !f.alternate() {
            return fmt::Display::fmt(self, f);
        }
        f.debug_struct("Error")
            .field("kind", &self.0.kind)
            .field("cause", &self.0.cause)
            .field("masters", &self.0.masters)
            .finish_non_exhaustive()
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::configuration(error.to_string())
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        if let Cause::Input(input) = &self.0.cause {
            return Some(input);
        }
        let mut answers = self.0.masters.iter().map(MasterAnswer::answer);
        let fault = answers.find_map(|answer| match answer {
            Answer::Failed(fault) => Some(fault),
            Answer::Granted | Answer::Denied | Answer::Unanswered => None,
        })?;
        Some(self.0.brief_fault.get_or_init(|| fault.brief()))
    }
}
