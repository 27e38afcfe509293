//! The smaller subcommands, one per module. Each returns its result for the caller to print.

pub(crate) mod acquire;
pub(crate) mod completions;
pub(crate) mod extend;
pub(crate) mod forget;
#[cfg(feature = "postgres")]
pub(crate) mod holders;
pub(crate) mod label;
pub(crate) mod maintain;
pub(crate) mod masters;
pub(crate) mod raise_fence;
pub(crate) mod release;
mod slot;
pub(crate) mod status;
