//! Reads keys on several masters.

use super::TaskContext;
use crate::engine::client::{Command, Replay};
use crate::engine::shared::until;
use crate::master::commands::{entry, ledger, parse};
use crate::master::{Entry, Fault, FaultKind, Key, KeyState, Keys, Script};
use crate::quorum::{MAX_TIMEOUT, Members, Moment};
use crate::sys::clock;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// Sends one request to each of `masters`. Results are indexed by master; silence is a timeout.
pub(super) async fn gather(
    engine: &TaskContext,
    masters: Members,
    replay: Replay,
    timeout: Duration,
    command: impl Fn(usize) -> Command,
) -> Vec<Result<Value, Fault>> {
    let deadline = clock::now().plus(timeout);
    // `timeout` may be only what is left of a caller's wait: too short to suspect a socket by.
    let mut replies = engine.send(masters, replay, timeout.max(MAX_TIMEOUT), command);
    let mut results = vec![None; engine.quorum_config.masters];
    while let Some((master, result)) = replies.next(deadline).await {
        results[master] = Some(result);
    }
    let silence = |master| {
        Err(explain_timeout(
            engine,
            master,
            Fault::new(FaultKind::Timeout),
        ))
    };
    let results = results.into_iter().enumerate();
    Vec::from_iter(results.map(|(master, result)| result.unwrap_or_else(|| silence(master))))
}

/// Names the replicas instead of a timeout, if the primary was last seen without their confirmation.
pub(super) fn explain_timeout(engine: &TaskContext, master: usize, fault: Fault) -> Fault {
    let unconfirmed = engine.links()[master].unconfirmed.clone();
    let is_timeout = fault.kind() == FaultKind::Timeout;
    unconfirmed.filter(|_| is_timeout).unwrap_or(fault)
}

/// Reads each `(master, key)` of `targets`, with one request per master. Returns by `deadline`.
pub(super) async fn read(
    engine: &TaskContext,
    targets: &[(usize, Key)],
    timeout: Duration,
    deadline: Moment,
) -> Vec<Entry> {
    engine.capacity(deadline).await;
    let command = |master| {
        let keys = targets.iter().filter(|(index, _)| *index == master);
        Command::Read(keys.map(|(_, key)| key.clone()).collect())
    };
    let masters = targets.iter().map(|(master, _)| *master).collect();
    let timeout = timeout.min(clock::now().until(deadline));
    let results = gather(engine, masters, Replay::Always, timeout, command).await;
    let mut results = Vec::from_iter(results.into_iter().map(|result| result.map(parse::values)));
    let next = |(master, _): &(usize, Key)| {
        entry::parse(results[*master].as_mut().map_err(|fault| fault.clone())?)
    };
    targets.iter().map(next).collect()
}

/// As [`read`], but by master, and without those that answer more than `grace` after the first.
///
/// The `targets` of one master must be adjacent.
pub(super) async fn read_promptly(
    engine: &TaskContext,
    targets: &[(usize, Key)],
    timeout: Duration,
    grace: Duration,
    deadline: Moment,
) -> Vec<(usize, Vec<KeyState>)> {
    let read_on_master = async |targets: &[(usize, Key)]| {
        let entries = read(engine, targets, timeout, deadline).await;
        let states = Vec::from_iter(entries.into_iter().map(KeyState::of));
        (targets[0].0, states)
    };
    let by_master = targets.chunk_by(|one, other| one.0 == other.0);
    let mut reads = FuturesUnordered::from_iter(by_master.map(read_on_master));

    let mut answers = Vec::new();
    let mut end = Moment::MAX;
    while let Some((master, states)) = until(end, reads.next()).await.flatten() {
        if states.iter().all(|state| state.found().starts_grace()) {
            end = end.min(clock::now().plus(grace));
        }
        answers.push((master, states));
    }
    answers
}

/// Returns, per master, the indexes of the `keys` that exist or were evicted. Only `masters` are asked.
pub(super) async fn find_existing(
    engine: &TaskContext,
    keys: &[Key],
    masters: Members,
) -> Vec<Result<Vec<usize>, Fault>> {
    let command = |master: usize| {
        let mut commands = vec![Script::Existing.eval(keys.iter())];
        if let Some(ledger) = engine.links()[master].ledger.key() {
            commands.extend(ledger::read_entries(keys, ledger));
        }
        Command::Many(commands)
    };
    let results = gather(
        engine,
        masters,
        Replay::Always,
        engine.core.timeout(),
        command,
    )
    .await;

    let existing = |result: Result<Value, Fault>| {
        let mut values = parse::values(result?);
        let mut indexes = BTreeSet::from_iter(entry::parse_existing(values.next())?);
        let listed = ledger::parse_entries(values).map(|listed| matches!(listed, Ok(Some(_))));
        indexes.extend(
            listed
                .enumerate()
                .filter_map(|(index, is_listed)| is_listed.then_some(index)),
        );
        Ok(Vec::from_iter(indexes))
    };
    results.into_iter().map(existing).collect()
}

/// Reads all `keys` on the first quorum of masters to answer, or on fewer if `timeout` passes.
pub(super) async fn read_on_quorum(
    engine: &TaskContext,
    keys: &Keys,
    timeout: Duration,
) -> Vec<Vec<KeyState>> {
    let all = engine.core.all_masters();
    let deadline = clock::now().plus(timeout);
    let command = |_| Command::Read(keys.as_slice().to_vec());
    let mut replies = engine.send(all, Replay::Always, timeout.max(MAX_TIMEOUT), command);
    let mut found = vec![Vec::new(); keys.len()];
    let mut answered = 0;
    while answered < engine.quorum_config.quorum()
        && let Some((_, result)) = replies.next(deadline).await
    {
        if let Ok(mut values) = result.map(parse::values) {
            for states in &mut found {
                states.push(KeyState::of(entry::parse(&mut values)));
            }
            answered += 1;
        }
    }
    found
}
