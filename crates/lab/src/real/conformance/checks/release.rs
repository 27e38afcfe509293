//! Checks of how a client deletes its keys, after a failed attempt or on release.
//!
//! `CHECKS` in `mod.rs` states what each requires. `a` and `b` are instances of the client under test.

use super::super::harness::{ALL, Answer, GRACE, Harness, TTL};
use super::super::wire::{Action, Recording};
use super::{
    DEADLINE, MAJORITY, Outcome, hold_on_bare_quorum, needs_majority, require, skip_unless,
};
use quorumlock_masters::eventually;
use std::ops::Range;

fn require_deleted(harness: &mut Harness<'_>, masters: Range<usize>, otherwise: &str) -> Outcome {
    let is_clean = eventually(DEADLINE, || harness.count(masters.clone()) == 0);
    harness.note_keys();
    require(is_clean, otherwise)
}

pub(super) fn rollback(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    needs_majority(harness)?;
    let recording = Recording::start(harness)?;
    // M1 and M2 stay free, so that a client that asks in order and stops early still sets a key.
    harness.occupy(2..5)?;
    require(
        harness.ask(&mut a, "try", TTL)? == Answer::No,
        "it acquired a lock that a majority denied",
    )?;
    recording.find(harness, Action::Create)?;
    require_deleted(harness, 0..2, "the keys of its failed attempt remain")?;
    require(harness.count(2..5) == 3, "it deleted another client's keys")
}

pub(super) fn lost_reply(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    needs_majority(harness)?;
    let recording = Recording::start(harness)?;
    harness.occupy(2..5)?;
    harness.lose_next_reply();
    let answer = harness.ask(&mut a, "try", TTL)?;
    skip_unless(
        answer == Answer::No,
        "its attempt succeeded, so there was nothing to roll back",
    )?;
    recording.find(harness, Action::Create)?;
    require_deleted(harness, 0..1, "its failed attempt left the key on M1")?;
    harness.use_resource("job2");
    harness.lose_next_reply();
    // A client that gives up after any error has no hold to release.
    if harness.ask(&mut a, "try", TTL)? == Answer::Yes {
        harness.settled_values();
        harness.ask(&mut a, "release", TTL)?;
        require_deleted(harness, 0..1, "its release left the key on M1")?;
    }
    Ok(())
}

pub(super) fn everywhere(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    harness.acquire(&mut a)?;
    let is_stored = harness.settled_values().iter().any(Option::is_some);
    skip_unless(is_stored, "its keys were gone before the release")?;
    harness.ask(&mut a, "release", TTL)?;
    require_deleted(harness, ALL, "keys remain after its release")
}

pub(super) fn foreign(harness: &mut Harness<'_>) -> Outcome {
    let (mut a, mut b) = (harness.client('a')?, harness.client('b')?);
    hold_on_bare_quorum(harness, &mut a)?;
    harness.expire(if harness.uses(MAJORITY) {
        MAJORITY
    } else {
        ALL
    })?;
    harness.acquire(&mut b)?;
    let before = harness.values();
    let lasts = harness.network[harness.used[0]]
        .pttl(harness.key())
        .is_none_or(|left| left > DEADLINE);
    skip_unless(
        lasts && before[harness.used[0]].is_some(),
        "the key of b expires too soon for this check",
    )?;
    harness.ask(&mut a, "release", TTL)?;
    let is_harmed = eventually(GRACE, || {
        before
            .iter()
            .zip(harness.values())
            .any(|(before, now)| before.is_some() && now.is_none())
    });
    harness.note_keys();
    require(!is_harmed, "a deleted keys that it did not own")
}

pub(super) fn atomic(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    hold_on_bare_quorum(harness, &mut a)?;
    let recording = Recording::start(harness)?;
    harness.ask(&mut a, "release", TTL)?;
    let step = recording.find(harness, Action::Delete)?;
    require(
        step.does(Action::Test),
        "it deletes the key without comparing it in the same step, so the key may have a new owner by then",
    )
}
