//! The subcommands, one per module, and what only they share.

pub(crate) mod acquire;
pub(crate) mod bench;
pub(crate) mod completions;
pub(crate) mod doctor;
pub(crate) mod extend;
pub(crate) mod forget;
#[cfg(feature = "postgres")]
pub(crate) mod holders;
pub(crate) mod label;
mod lost_periods;
pub(crate) mod maintain;
pub(crate) mod masters;
pub(crate) mod raise_fence;
pub(crate) mod release;
pub(crate) mod run;
mod slot;
pub(crate) mod status;
#[cfg(feature = "study")]
pub(crate) mod study;
