//! The commands and scripts that a master is sent, and their replies.

mod compact;
pub(crate) mod counters;
pub(crate) mod entry;
pub(crate) mod holder;
pub(crate) mod ledger;
pub(super) mod merge;
pub(crate) mod parse;
pub(crate) mod period;
pub(super) mod primitive;
pub(crate) mod queue;
pub(super) mod read_lock;
pub(crate) mod scan;
pub(super) mod scripts;
#[cfg(test)]
mod tests;
