//! Checks the published ACLs and MSRV.

mod dependencies;
mod operator;
pub(crate) mod rights;
