//! The part of `study` that `crates/playground` also compiles, to WebAssembly.
//!
//! Invariant: it has no I/O, threads or clock, and of the command it uses only `sanitize`.

pub(crate) mod playground;
pub(crate) mod rows;
pub(crate) mod text;
