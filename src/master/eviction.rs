//! Reads a server's eviction policy.

use super::net::connect::field_text;
use super::restart::marker::{info, number};
use crate::quorum::Eviction;
use redis::Cmd;

pub(crate) fn read() -> Cmd {
    info("memory")
}

/// Judges the reply to [`read`].
pub(crate) fn parse(memory: &str) -> Eviction {
    let policy = field_text(memory, "maxmemory_policy");
    Eviction::of(policy, number(memory, "maxmemory"))
}
