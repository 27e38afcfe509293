//! An operator's changes to one resource: a forced release, and raising its counter.

use super::TaskContext;
use super::inspect::gather;
use crate::answer::{Answer, MasterAnswer};
use crate::engine::client::{Command, Replay};
use crate::master::commands::{entry, parse};
use crate::master::{Fault, Key, Keys, LEDGER_KEY, ask, channel, spread};
use crate::quorum::{Fence, Members, Moment};
use crate::sys::random;
use std::sync::Arc;
use std::time::Duration;

/// Asks every master whether it has one of our locks under `key`.
pub(super) async fn find_own_lock(
    engine: &TaskContext,
    key: &Key,
    timeout: Duration,
) -> Vec<Result<bool, Fault>> {
    engine.capacity(Moment::MAX).await;
    let all = engine.core.all_masters();
    let find = |_| Command::Many(vec![entry::find_own(key)]);
    let results = gather(engine, all, Replay::Always, timeout, find).await;

    let is_found = |result: Result<_, Fault>| {
        let lock = entry::parse_own(parse::values(result?).next())?;
        Ok(lock.is_some())
    };
    results.into_iter().map(is_found).collect()
}

/// Deletes our lock under `key` on `masters`, whoever holds it. The answers of the others mean nothing.
pub(super) async fn force_release(
    engine: &TaskContext,
    key: &Key,
    masters: Members,
) -> Vec<MasterAnswer> {
    let core = &engine.core;
    let remove = |master: usize| {
        let is_kept = engine.links()[master].ledger.key().is_some();
        let ledger = engine.group(master).key(LEDGER_KEY);
        Command::Many(entry::remove(key, &ledger, is_kept))
    };
    let results = gather(engine, masters, Replay::IfNotRun, core.timeout(), remove).await;

    let mut answers = Vec::new();
    for (master, result) in results.into_iter().enumerate() {
        let (answer, removed) = match result.map(parse::values).and_then(entry::parse_removal) {
            Ok(Some(removed)) => (Answer::Granted, Some(removed)),
            Ok(None) => (Answer::Denied, None),
            Err(fault) => (Answer::Failed(fault), None),
        };
        answers.push(MasterAnswer::new(master, &core.addresses[master], answer));
        answers[master].removed = removed.map(Arc::new);
    }

    if answers.iter().any(|master| master.answer().is_granted()) {
        // Waiters wake when a quorum publishes the same token.
        let token = random::token();
        let publish =
            |_| Command::one(ask(&[b"PUBLISH", &channel(key), token.as_str().as_bytes()]));
        engine.capacity(Moment::MAX).await;
        gather(engine, masters, Replay::Always, core.timeout(), publish).await;
    }
    answers
}

/// Raises the fencing counter of `key` to at least `value` on every master that answers. That makes
/// it permanent, since its floor would move other names.
pub(super) async fn raise_counter(engine: &TaskContext, key: Key, value: Fence) -> Vec<Answer> {
    engine.reachable().await;
    let keys = Keys::One(key);
    let all = engine.core.all_masters();
    let raise = |_| Command::one(spread(&keys, &[(0, value)], None));
    let results = gather(engine, all, Replay::Always, engine.core.timeout(), raise).await;
    results.iter().map(parse::raised).map(Answer::of).collect()
}
