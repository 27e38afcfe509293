//! Reads a server's eviction policy.

use super::commands::parse;
use super::net::connect::field_text;
use super::restart::marker::{info, number};
use crate::quorum::MemoryPolicy;
use redis::{Cmd, Value};

pub(crate) fn read() -> Cmd {
    info("memory")
}

/// Judges the text of the reply to [`read`].
pub(crate) fn parse(memory: &str) -> MemoryPolicy {
    let policy = field_text(memory, "maxmemory_policy");
    MemoryPolicy::of(policy, number(memory, "maxmemory"))
}

/// Judges the reply to [`read`]. An error that will pass says nothing, while a refusal hides the policy.
pub(crate) fn judge(reply: &Value) -> Option<MemoryPolicy> {
    let is_refused =
        || parse::into_result(Some(reply.clone())).is_err_and(|it| it.is_unsupported());
    let memory = parse::text(reply).or_else(|| is_refused().then_some(""));
    memory.map(parse)
}
