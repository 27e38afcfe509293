//! Checks on the source text and the docs that neither the compiler nor clippy can make.

mod blocking;
mod code;
mod dependencies;
mod documents;
mod files;
mod layers;
mod planted;
mod planted_client;
