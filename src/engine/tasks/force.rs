//! An operator's changes to one resource: a forced release, and raising its counter.

use super::TaskContext;
use super::inspect::gather;
use crate::answer::{Answer, MasterAnswer};
use crate::engine::client::{Command, Replay};
use crate::master::commands::{entry, parse};
use crate::master::{Entry, Key, Keys, ask, channel, spread};
use crate::quorum::{Fence, Members, Moment};
use crate::sys::random;
use std::sync::Arc;
use std::time::Duration;

/// Reads `key` on every master. It may hold application data of any size.
pub(super) async fn read_value(engine: &TaskContext, key: &Key, timeout: Duration) -> Vec<Entry> {
    engine.capacity(Moment::MAX).await;
    let all = engine.core.all_masters();
    let read = |_| Command::Large(entry::read(key).into());
    let results = gather(engine, all, Replay::Always, timeout, read).await;
    Vec::from_iter((results.into_iter()).map(|result| entry::parse(&mut parse::values(result?))))
}

/// Deletes `key` on `masters`, regardless of its holder. The answers of the others mean nothing.
pub(super) async fn force_release(
    engine: &TaskContext,
    key: &Key,
    masters: Members,
    is_large: bool,
) -> Vec<MasterAnswer> {
    let core = &engine.core;
    let remove = |_| match is_large {
        true => Command::Large(entry::remove(key).into()),
        false => Command::Many(entry::remove(key).into()),
    };
    let results = gather(engine, masters, Replay::IfNotRun, core.timeout(), remove).await;
    let mut answers = Vec::new();
    for (master, result) in results.into_iter().enumerate() {
        let (answer, removed) = match result.map(parse::values).and_then(entry::parse_removal) {
            Ok((true, removed)) => (Answer::Granted, removed),
            Ok((false, _)) => (Answer::Denied, None),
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

/// Raises the fencing counter of `key` to at least `value` on every master that answers.
pub(super) async fn raise_counter(engine: &TaskContext, key: Key, value: Fence) -> Vec<Answer> {
    engine.reachable().await;
    let keys = Keys::One(key);
    let all = engine.core.all_masters();
    let raise =
        |master: usize| Command::one(spread(&keys, &[(0, value)], engine.links()[master].floors));
    let results = gather(engine, all, Replay::Always, engine.core.timeout(), raise).await;
    results.iter().map(parse::raised).map(Answer::of).collect()
}
