//! Finds a key of a set that a proxy has stored on the wrong shard.
//!
//! Invariant: a key counts only if its own shard lacks the lock's token, while the set's shard still has
//! the key afterwards. So an expiry, an eviction or a failure is no evidence. All reads are scripts,
//! since a proxy may send a plain read to a replica.

use super::TaskContext;
use super::inspect::gather;
use crate::engine::client::{Command, Replay};
use crate::engine::shared::Claim;
use crate::master::commands::{entry, parse};
use crate::master::{Fault, FaultKind, Key, Script};
use crate::quorum::Members;
use redis::Value;

/// Returns a master that has granted `claim`, and a key that it keeps apart from the first.
pub(super) async fn find_misplaced(engine: &TaskContext, claim: &Claim) -> Option<(usize, Key)> {
    let (granted, proxies) = (claim.granted.get(), claim.maybe_sharded.get());
    let masters: Members = proxies.iter().filter(|&it| granted.contains(it)).collect();

    let keys = claim.keys.as_slice();
    let mut reads = Vec::from_iter(keys.iter().map(|key| entry::find_own(key)));
    reads.push(Script::Existing.eval(keys.iter()));
    let read = |_| Command::Many(reads.clone());
    let results = gather(engine, masters, Replay::Always, engine.core.timeout(), read).await;

    results
        .into_iter()
        .enumerate()
        .find_map(|(master, replies)| {
            let mut replies = parse::values(replies.ok()?);
            let on_own_shard = replies.by_ref().take(keys.len());
            let lacks_token = Vec::from_iter(on_own_shard.map(|reply| lacks(claim, reply)));
            let on_first_shard = entry::parse_existing(replies.next()).ok()?;

            // Without its first key, the lock itself is gone from this master.
            if lacks_token[0] {
                return None;
            }
            let is_misplaced = |&index: &usize| lacks_token.get(index) == Some(&true);
            let index = on_first_shard.into_iter().find(is_misplaced)?;
            Some((master, Key::clone(&keys[index])))
        })
}

/// Whether the reply proves that the key does not hold the claim's token.
fn lacks(claim: &Claim, reply: Value) -> bool {
    let is_other_value = |fault: Fault| fault.kind() == FaultKind::WrongType;
    entry::parse_own(Some(reply)).map_or_else(is_other_value, |lock| {
        lock.is_none_or(|lock| lock.value != claim.token.as_str().as_bytes())
    })
}
