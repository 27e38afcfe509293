//! The operator's subcommands (`doctor`, `bench`, `status`) and their documentation.

mod bench;
mod doctor;
mod page;
mod status;
