//! The one public error: which of the possible things it was, and each master's own answer.

mod kind;
pub(crate) mod names;
mod words;

pub use self::kind::ErrorKind;
use crate::answer::{Answer, MasterAnswer};
use crate::master::Keys;
use crate::quorum::{BadInput, Loss};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Why an operation on a lock did not do what was asked.
///
/// [`kind`](Self::kind) says which of the possible things it was, a predicate answers each
/// question that a caller asks, and [`masters`](Self::masters) has every master's own answer.
/// It displays as one readable paragraph and contains no password.
#[derive(Clone)]
pub struct Error(Box<Inner>);

#[derive(Clone)]
struct Inner {
    kind: ErrorKind,
    resources: Option<Keys>,
    masters: Vec<MasterAnswer>,
    cause: Cause,
    /// How long the caller waited and how many attempts that were, for a wait that is over.
    waited: Option<(Duration, u32)>,
    /// Waiters of this process that stood before the caller, who asked no master itself.
    ahead: usize,
    /// The holder is the very handle that was asked.
    own: bool,
}

#[derive(Clone, Debug)]
enum Cause {
    /// The masters' answers say it all.
    Answers,
    /// No client has a quorum.
    Split,
    Input(BadInput),
    Loss(Loss),
    /// An owner's lock is lost, and guards of it are still there.
    LossOfOwner(Loss),
    Text(Arc<str>),
}

impl Error {
    pub(crate) fn of_masters(
        kind: ErrorKind,
        resources: &Keys,
        masters: Vec<MasterAnswer>,
    ) -> Self {
        Self::new(kind, Some(resources.clone()), masters, Cause::Answers)
    }

    /// Others of this process wait for the resource; `refused` is what the first of them was told.
    pub(crate) fn held_behind(resources: &Keys, ahead: usize, refused: Option<Self>) -> Self {
        let masters = refused.map_or_else(Vec::new, |refused| refused.0.masters);
        let mut error = Self::of_masters(ErrorKind::Held, resources, masters);
        error.0.ahead = ahead;
        error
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

    pub(crate) fn lost(loss: Loss, resources: &Keys, masters: Vec<MasterAnswer>) -> Self {
        Self::new(
            ErrorKind::Lost,
            Some(resources.clone()),
            masters,
            Cause::Loss(loss),
        )
    }

    /// An owner asks for what it has lost, while guards of the loss are still there (R19).
    pub(crate) fn lost_by_owner(loss: Loss, resources: &Keys) -> Self {
        let cause = Cause::LossOfOwner(loss);
        Self::new(ErrorKind::Lost, Some(resources.clone()), Vec::new(), cause)
    }

    /// About a server, before anything was asked of it.
    #[cfg(feature = "postgres")]
    pub(crate) fn of_server(kind: ErrorKind, answer: MasterAnswer) -> Self {
        Self::new(kind, None, vec![answer], Cause::Answers)
    }

    /// Says more of what was in the way.
    #[cfg(feature = "postgres")]
    pub(crate) fn because(mut self, told: &str) -> Self {
        self.0.cause = Cause::Text(Arc::from(told));
        self
    }

    /// The holder is the very handle that was asked.
    pub(crate) fn by_this_handle(mut self) -> Self {
        self.0.own = true;
        self
    }

    pub(crate) fn split(mut self) -> Self {
        self.0.cause = Cause::Split;
        self
    }

    pub(crate) fn gave_up(mut self, waited: Duration, attempts: u32) -> Self {
        self.0.kind = ErrorKind::GaveUp;
        self.0.waited = Some((waited, attempts));
        self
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
        resources: Option<Keys>,
        masters: Vec<MasterAnswer>,
        cause: Cause,
    ) -> Self {
        Self(Box::new(Inner {
            kind,
            resources,
            masters,
            cause,
            waited: None,
            ahead: 0,
            own: false,
        }))
    }

    /// Which of the possible things it was.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Every master's own answer to the last attempt, in the order of the list.
    ///
    /// Where the caller only stood behind others of its process, it is the first one's attempt.
    /// Empty where no master was asked.
    pub fn masters(&self) -> &[MasterAnswer] {
        &self.0.masters
    }

    /// How many masters said that somebody else holds the lock.
    pub fn denied(&self) -> usize {
        self.count(|answer| matches!(answer, Answer::Denied))
    }

    /// How many masters gave no usable answer.
    pub fn failed(&self) -> usize {
        self.count(|answer| matches!(answer, Answer::Failed(_)))
    }

    /// The resource that was in the way, as most of the masters that denied told it.
    ///
    /// Of several that were asked for as one lock it is one that somebody else holds; each
    /// master names the first that it found ([`MasterAnswer::in_the_way`]).
    pub fn in_the_way(&self) -> Option<&[u8]> {
        let mut told: BTreeMap<&[u8], usize> = BTreeMap::new();
        for resource in self.0.masters.iter().filter_map(MasterAnswer::in_the_way) {
            *told.entry(resource).or_default() += 1;
        }
        // Of equals the first in the order of their bytes, as every caller sees it.
        let most = told.into_iter().rev().max_by_key(|(_, masters)| *masters);
        most.map(|(resource, _)| resource)
    }

    /// How many masters must grant: more than half of the configured ones.
    pub fn quorum(&self) -> usize {
        crate::quorum::quorum_of(self.0.masters.len())
    }

    /// Whether somebody else holds the resource, as far as the last attempt could see.
    ///
    /// Also true for a wait that was given up ([`ErrorKind::GaveUp`]) because of a holder.
    pub fn is_held(&self) -> bool {
        match self.0.kind {
            ErrorKind::Held => true,
            ErrorKind::GaveUp => {
                let behind = self.0.own || self.0.ahead > 0;
                self.denied() > 0 || behind && !self.is_unreachable()
            }
            _ => false,
        }
    }

    /// Whether a single try found the vote split, even after retries: other clients' keys prevent a
    /// quorum, but none of those clients holds the lock.
    ///
    /// The kind is [`ErrorKind::Held`], but do not assume that someone else is doing the work.
    pub fn is_split(&self) -> bool {
        matches!(self.0.cause, Cause::Split)
    }

    /// Whether the holder is this very handle, or was when the wait ended (R19).
    ///
    /// Another task holds it, or the same one: a lock without an
    /// [owner](crate::Redlock::owner) does not nest, and a task that waits for itself waits in vain.
    pub fn held_by_this_handle(&self) -> bool {
        self.0.own
    }

    /// How many waiters of this process stood before the caller, who therefore asked no master.
    ///
    /// Zero for an error that does not come from the queue.
    pub fn waiters_ahead(&self) -> usize {
        self.0.ahead
    }

    /// Whether no quorum of masters could be reached.
    pub fn is_unreachable(&self) -> bool {
        match self.0.kind {
            ErrorKind::Unreachable => true,
            ErrorKind::GaveUp => {
                // Who waited behind others of its process may know of no master at all.
                let asked = self.0.masters.len();
                asked > 0 && self.failed() + self.quorum() > asked
            }
            _ => false,
        }
    }

    /// Whether a quorum came too late for the TTL.
    pub fn is_too_slow(&self) -> bool {
        self.0.kind == ErrorKind::TooSlow
    }

    /// Whether the caller's own bound on waiting passed.
    pub fn is_gave_up(&self) -> bool {
        self.0.kind == ErrorKind::GaveUp
    }

    /// Whether the lock is no longer ours.
    pub fn is_lost(&self) -> bool {
        self.0.kind == ErrorKind::Lost
    }

    /// The same error, telling that the wait took so long in all.
    ///
    /// For a caller whose wait began before it asked for the lock, with connecting perhaps. Only
    /// the error of a wait that was given up ([`ErrorKind::GaveUp`]) tells how long it was.
    #[must_use]
    pub fn after_waiting(mut self, in_all: Duration) -> Self {
        if let Some((waited, _)) = &mut self.0.waited {
            *waited = in_all;
        }
        self
    }

    /// Whether the call itself was wrong, whatever the masters say.
    pub fn is_bad_input(&self) -> bool {
        self.0.kind == ErrorKind::BadInput
    }

    /// Whether the list of masters or a setting is wrong.
    pub fn is_bad_configuration(&self) -> bool {
        self.0.kind == ErrorKind::BadConfiguration
    }

    /// Whether the key holds something that is no lock of anybody.
    pub fn is_not_a_lock(&self) -> bool {
        self.0.kind == ErrorKind::NotALock
    }

    /// Whether the handle was closed.
    pub fn is_closed(&self) -> bool {
        self.0.kind == ErrorKind::Closed
    }

    /// Whether the operating system refused what a handle needs.
    pub fn is_system(&self) -> bool {
        self.0.kind == ErrorKind::System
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

/// The same paragraph as displayed: `main` and `unwrap` print this one. `{:#?}` has the fields.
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

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        if let Cause::Input(input) = &self.0.cause {
            return Some(input);
        }
        self.0
            .masters
            .iter()
            .find_map(|master| match master.answer() {
                Answer::Failed(fault) => Some(fault as _),
                Answer::Granted | Answer::Denied | Answer::Unanswered => None,
            })
    }
}
