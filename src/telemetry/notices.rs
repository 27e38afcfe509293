//! Rare warnings about the deployment, most of them given once by a handle.
//!
//! They are events, and are also kept for the command and for Python, which have no subscriber.

use super::Telemetry;
use super::event::{Event, Level};
use crate::sys::lock;

/// Bounds the memory of a handle whose notices nobody takes.
const MAX_KEPT: usize = 64;

#[derive(Default)]
pub(super) struct Notices {
    given: Vec<String>,
    taken: usize,
}

/// What has kept rivals out while keys were put back.
#[derive(Clone, Copy)]
pub(crate) enum PutBackIn {
    RollCall,
    Quarantine,
}

impl Telemetry {
    pub(crate) fn notice(&self, text: String) {
        let is_new = !lock(&self.notices).given.contains(&text);
        if is_new {
            self.give(text);
        }
    }

    /// Reports each time that locks are put back, since that can hide a rival that ignores roll calls.
    pub(crate) fn count_put_back(&self, locks: usize, during: PutBackIn) {
        let noun = match locks {
            0 => return,
            1 => "lock",
            _ => "locks",
        };
        self.record(Level::Warning, || Event::PutBack { locks });
        self.give(match during {
            PutBackIn::RollCall => format!(
                "the server has lost its keys, as in a flush; this client has put {locks} held {noun} \
                 back. A database number of their own spares locks every FLUSHDB"
            ),
            PutBackIn::Quarantine => format!(
                "the server has lost keys, as in a restart; this client has put {locks} held {noun} back \
                 during its quarantine"
            ),
        });
    }

    fn give(&self, text: String) {
        let mut notices = lock(&self.notices);
        if notices.given.len() == MAX_KEPT {
            *notices = Notices::default();
        }
        notices.given.push(text.clone());
        drop(notices);
        self.record(Level::Warning, || Event::Notice(text));
    }

    pub(crate) fn take_notices(&self) -> Vec<String> {
        let notices = &mut *lock(&self.notices);
        let from = std::mem::replace(&mut notices.taken, notices.given.len());
        notices.given[from..].to_vec()
    }
}
