//! Which kinds of lock can be combined.

use super::BadInput;

/// The options of a request or a guard that select its kind.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    pub(crate) shared: bool,
    pub(crate) permit: bool,
    pub(crate) set: bool,
    pub(crate) reentrant: bool,
    pub(crate) labelled: bool,
    pub(crate) fenced: bool,
}

const SHARED: &str = "a shared lock";
const PERMIT: &str = "a semaphore";
const SET: &str = "a set of resources";
const REENTRANT: &str = "a reentrant owner";

impl Options {
    pub(crate) fn check(self) -> Result<(), BadInput> {
        if self.shared && self.fenced {
            Err(BadInput::SharedFence)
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
    pub(crate) fn check_periodic(self) -> Result<(), BadInput> {
        let others = [
            (self.shared, SHARED),
            (self.permit, PERMIT),
            (self.set, SET),
            (self.reentrant, REENTRANT),
        ];
        exclude("once per period", &others)
    }
}

fn exclude(one: &'static str, others: &[(bool, &'static str)]) -> Result<(), BadInput> {
    match others.iter().find(|(is_set, _)| *is_set) {
        Some((_, other)) => Err(BadInput::Incompatible { one, other }),
        None => Ok(()),
    }
}
