//! Checks the published ACLs and MSRV.

mod dependencies;
mod operator;
mod rights;
