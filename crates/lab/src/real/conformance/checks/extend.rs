//! Checks of extensions. They are skipped for a client that cannot extend.
//!
//! `CHECKS` in `mod.rs` states what each requires. `a` and `b` are instances of the client under test.

use super::super::harness::{ALL, Answer, Harness, TTL};
use super::super::wire::{Action, Recording};
use super::timing::require_subtracted;
use super::{Driver, Grade, MAJORITY, Outcome, hold_on_bare_quorum, require, require_ttl};
use quorumlock_masters::Stopwatch;
use std::time::Duration;

/// The TTL that extensions ask for. It exceeds `TTL`.
const LONGER: Duration = Duration::from_secs(50);

/// Extends a lock that the client holds. A single attempt may time out on a busy host.
fn extend(harness: &mut Harness<'_>, client: &mut Driver) -> Outcome {
    for _ in 0..3 {
        match harness.ask(client, "extend", LONGER)? {
            Answer::Yes => return Ok(()),
            Answer::Unsupported => return Err(Grade::Skip("it cannot extend locks".to_owned())),
            Answer::No | Answer::Validity(_) => {}
        }
    }
    Err(Grade::error(
        "the client does not extend a lock that it holds",
    ))
}

pub(super) fn takes_effect(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    hold_on_bare_quorum(harness, &mut a)?;
    let watch = Stopwatch::start();
    extend(harness, &mut a)?;
    require_ttl(harness, LONGER, &watch)
}

pub(super) fn late(harness: &mut Harness<'_>) -> Outcome {
    let (mut a, mut b) = (harness.client('a')?, harness.client('b')?);
    harness.acquire(&mut a)?;
    extend(harness, &mut a)?;
    harness.ask(&mut a, "release", TTL)?;
    // The resource, the masters on which the key of `a` expires, and whether `b` then acquires it.
    let cases = match harness.uses(MAJORITY) {
        true => vec![
            ("job2", MAJORITY, true),
            ("job3", MAJORITY, false),
            ("job4", 0..1, false),
        ],
        false => vec![("job2", ALL, true), ("job3", ALL, false)],
    };
    for (resource, expired, is_taken) in cases {
        harness.use_resource(resource);
        hold_on_bare_quorum(harness, &mut a)?;
        harness.expire(expired)?;
        if is_taken {
            harness.acquire(&mut b)?;
        }
        let left = |harness: &Harness<'_>| harness.network[harness.used[0]].pttl(harness.key());
        let before = left(harness);
        require(
            harness.ask(&mut a, "extend", LONGER)? != Answer::Yes,
            "a extended a lock that it had lost",
        )?;
        require(
            left(harness) <= before,
            "the failed extension changed the key",
        )?;
    }
    Ok(())
}

pub(super) fn slow(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    harness.acquire(&mut a)?;
    extend(harness, &mut a)?;
    harness.ask(&mut a, "release", TTL)?;
    require_subtracted(harness, &mut a, "extend")
}

pub(super) fn atomic(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    hold_on_bare_quorum(harness, &mut a)?;
    let recording = Recording::start(harness)?;
    extend(harness, &mut a)?;
    let step = recording.find(harness, Action::Expire)?;
    require(
        step.does(Action::Test),
        "it extends the key without comparing it in the same step, so the key may have a new owner by then",
    )
}
