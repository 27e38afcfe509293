//! Checks the published ACLs and MSRV.

mod dependencies;
mod documented_acls;
mod operator_acl;
pub(crate) mod rights;
