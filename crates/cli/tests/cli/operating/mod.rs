//! The operator's subcommands (`doctor`, `bench`, `status`) and their documentation.

mod bench;
pub(crate) mod doctor;
mod page;
mod status;
mod summary;
