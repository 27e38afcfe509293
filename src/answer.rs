//! What each master answered, as errors and releases report it.

use crate::master::commands::entry::Removed;
use crate::master::{Fault, FaultKind, Holder, Text};
use crate::quorum::Tally;
use std::fmt;
use std::sync::Arc;

/// One master's answer to a request.
#[derive(Clone)]
pub struct MasterAnswer {
    index: usize,
    address: Arc<str>,
    pub(crate) answer: Answer,
    /// The conflicting resource, if the master denied an acquisition.
    pub(crate) in_the_way: Option<Arc<[u8]>>,
    /// The lock that a forced release deleted.
    pub(crate) removed: Option<Arc<Removed>>,
}

impl MasterAnswer {
    pub(crate) fn new(index: usize, address: &Arc<str>, answer: Answer) -> Self {
        Self {
            index,
            address: Arc::clone(address),
            answer,
            in_the_way: None,
            removed: None,
        }
    }

    /// The answer of a single-server backend.
    #[cfg(feature = "postgres")]
    pub(crate) fn lone(address: &Arc<str>, answer: Answer) -> Self {
        Self::new(0, address, answer)
    }

    /// The master's zero-based position in the list.
    pub fn index(&self) -> usize {
        self.index
    }

    /// The master's address, without user or password.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The master's answer.
    pub fn answer(&self) -> &Answer {
        &self.answer
    }

    /// Returns the resource that caused this master to deny an acquisition. If several
    /// resources were requested, it is the first conflict that the master found.
    pub fn conflicting_resource(&self) -> Option<&[u8]> {
        self.in_the_way.as_deref()
    }

    /// The value that a [forced release](crate::Redlock::force_release) deleted on this master:
    /// an owner token, or a list of readers.
    pub fn removed_token(&self) -> Option<&[u8]> {
        Some(&self.removed.as_ref()?.value)
    }

    /// The holder of the [removed token](Self::removed_token), if this master had its record.
    pub fn removed_holder(&self) -> Option<&Holder> {
        self.removed.as_ref()?.holder.as_ref()
    }
}

impl Removed {
    /// The lock that a forced release deleted on this master.
    pub fn of(master: &MasterAnswer) -> Option<&Self> {
        master.removed.as_deref()
    }
}

impl fmt::Debug for MasterAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MasterAnswer")
            .field("index", &self.index)
            .field("address", &self.address)
            .field("answer", &self.answer)
            .field(
                "conflicting_resource",
                &self.conflicting_resource().map(Text),
            )
            .field("removed_token", &self.removed_token().map(Text))
            .field("removed_holder", &self.removed_holder())
            .finish()
    }
}

/// What one master answered.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Answer {
    /// The request succeeded.
    Granted,
    /// The key belongs to another client or, for an extension or release, does not exist.
    Denied,
    /// The request failed.
    Failed(Fault),
    /// The outcome was decided before this master replied, or before it was asked.
    Unanswered,
}

impl Answer {
    /// The answer to a request that cannot be denied.
    pub(crate) fn of<T>(result: Result<T, Fault>) -> Self {
        result.map_or_else(Self::Failed, |_| Self::Granted)
    }

    pub(crate) fn is_granted(&self) -> bool {
        matches!(self, Self::Granted)
    }

    pub(crate) fn fault_kind(&self) -> Option<FaultKind> {
        match self {
            Self::Failed(fault) => Some(fault.kind()),
            Self::Granted | Self::Denied | Self::Unanswered => None,
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted => f.write_str("granted"),
            Self::Denied => f.write_str("denied"),
            Self::Failed(fault) => write!(f, "failed: {fault}"),
            Self::Unanswered => f.write_str("no reply yet"),
        }
    }
}

/// Each master's answer to one request. A missing reply is a failure only if the request `timed_out`.
pub(crate) fn answers(tally: &Tally, faults: &[(usize, Fault)], timed_out: bool) -> Vec<Answer> {
    let answer = |master| {
        if tally.granted().contains(master) {
            Answer::Granted
        } else if tally.denied().contains(master) {
            Answer::Denied
        } else {
            failure(master, faults, timed_out)
        }
    };
    (0..tally.masters()).map(answer).collect()
}

/// The answer of a master that did not vote.
pub(crate) fn failure(master: usize, faults: &[(usize, Fault)], timed_out: bool) -> Answer {
    match faults.iter().find(|(index, _)| *index == master) {
        Some((_, fault)) => Answer::Failed(fault.clone()),
        None if timed_out => Answer::Failed(Fault::new(FaultKind::Timeout)),
        None => Answer::Unanswered,
    }
}
