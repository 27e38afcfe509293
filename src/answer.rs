//! What each master answered, as errors and releases report it.

use crate::master::Fault;
use std::fmt;
use std::sync::Arc;

/// One master's own answer.
#[derive(Clone, Debug)]
pub struct MasterAnswer {
    index: usize,
    address: Arc<str>,
    answer: Answer,
    /// The resource that was in the way of an acquisition that it denied.
    pub(crate) in_the_way: Option<Arc<[u8]>>,
}

impl MasterAnswer {
    pub(crate) fn new(index: usize, address: &Arc<str>, answer: Answer) -> Self {
        Self {
            index,
            address: Arc::clone(address),
            answer,
            in_the_way: None,
        }
    }

    /// The answer of a server that is the only one.
    #[cfg(feature = "postgres")]
    pub(crate) fn lone(address: &Arc<str>, answer: Answer) -> Self {
        Self::new(0, address, answer)
    }

    /// The master's place in the list, from zero.
    pub fn index(&self) -> usize {
        self.index
    }

    /// The master's address, without user or password.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// What it answered.
    pub fn answer(&self) -> &Answer {
        &self.answer
    }

    /// The resource that somebody else holds there, where it denied an acquisition.
    ///
    /// Of several that were asked for as one lock the first that it found.
    pub fn in_the_way(&self) -> Option<&[u8]> {
        self.in_the_way.as_deref()
    }
}

/// What one master answered.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Answer {
    /// It did what was asked.
    Granted,
    /// It said that somebody else, or nobody, holds the lock.
    Denied,
    /// It gave no usable answer.
    Failed(Fault),
    /// Its answer was not waited for: the others had decided.
    Unanswered,
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted => f.write_str("granted"),
            Self::Denied => f.write_str("denied"),
            Self::Failed(fault) => write!(f, "failed: {fault}"),
            Self::Unanswered => f.write_str("not waited for"),
        }
    }
}
