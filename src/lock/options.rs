//! Which kinds of lock can be combined.

use crate::error::Error;
use crate::quorum::BadInput;

/// The options of a request or a guard that select its kind.
#[derive(Clone, Copy, Default)]
pub(super) struct Options {
    pub(super) shared: bool,
    pub(super) permit: bool,
    pub(super) set: bool,
    pub(super) reentrant: bool,
    pub(super) labelled: bool,
    pub(super) fenced: bool,
}

const SHARED: &str = "a shared lock";
const PERMIT: &str = "a semaphore";
const SET: &str = "a set of resources";
const REENTRANT: &str = "a reentrant owner";

impl Options {
    pub(super) fn check(self) -> Result<(), Error> {
        if self.shared && self.fenced {
            Err(Error::bad_input(BadInput::SharedFence))
        } else if self.shared {
            exclude(
                SHARED,
                &[
                    (self.permit, PERMIT),
                    (self.set, SET),
                    (self.labelled, "a label"),
                ],
            )
        } else if self.permit {
            exclude(PERMIT, &[(self.set, SET), (self.reentrant, REENTRANT)])
        } else {
            Ok(())
        }
    }

    /// A periodic job needs one resource with one holder.
    pub(super) fn check_periodic(self) -> Result<(), Error> {
        let others = [
            (self.shared, SHARED),
            (self.permit, PERMIT),
            (self.set, SET),
            (self.reentrant, REENTRANT),
        ];
        exclude("once per period", &others)
    }
}

fn exclude(one: &'static str, others: &[(bool, &'static str)]) -> Result<(), Error> {
    match others.iter().find(|(is_set, _)| *is_set) {
        Some((_, other)) => Err(Error::bad_input(BadInput::Incompatible { one, other })),
        None => Ok(()),
    }
}
