//! The records and readings that show whether a master has lost data.

pub(super) mod cause;
pub(crate) mod check;
pub(super) mod evicted;
pub(crate) mod marker;
pub(crate) mod repair;
pub(crate) mod replaced;
pub(crate) mod roll;
pub(crate) mod script;
pub(crate) mod snapshot;
