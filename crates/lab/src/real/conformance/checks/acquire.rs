//! Checks of what an acquisition sets, and when it may succeed.
//!
//! `CHECKS` in `mod.rs` states what each requires. `a` and `b` are instances of the client under test.

use super::super::harness::{Answer, Harness, TTL};
use super::super::wire::{Action, Recording};
use super::ttl::{require_fractional, require_ttl};
use super::{
    Condition, DEADLINE, Driver, Grade, MAJORITY, MINORITY, Outcome, PAIRS, hold_on_bare_quorum,
    hold_until_expiry, needs_majority, require, skip_unless,
};
use quorumlock_masters::{Rule, Stopwatch, pause};
use std::time::Duration;

/// Frees the masters that `hold_on_bare_quorum` occupied, and requires that `b` is still refused.
fn require_refusal(harness: &mut Harness<'_>, b: &mut Driver) -> Outcome {
    if harness.uses(MAJORITY) {
        harness.expire(MINORITY)?;
    }
    const TOO_SOON: &str = "the key of a is missing, has no TTL or expires too soon for this check";
    let (watch, left) = (Stopwatch::start(), harness.pttl(harness.used[0]));
    skip_unless(left >= Some(DEADLINE), TOO_SOON)?;
    // Of the masters that still answer, most are then free.
    harness.disturb(&[0, 1])?;
    if harness.condition == Condition::LostReply {
        harness.lose_next_reply();
    }
    let is_acquired = harness.can_acquire(b)?;
    skip_unless(!is_acquired || left > Some(watch.elapsed()), TOO_SOON)?;
    require(!is_acquired, "a and b both hold the lock")
}

/// Requires that a refused attempt with a short TTL leaves the holder's expiry alone.
fn require_untouched(harness: &mut Harness<'_>, b: &mut Driver) -> Outcome {
    let left = |harness: &Harness<'_>| harness.pttl(harness.used[0]);
    let (before, watch) = (left(harness), Stopwatch::start());
    harness.ask(b, "try", DEADLINE)?;
    let shortened = before
        .zip(left(harness))
        .is_some_and(|(before, after)| after + watch.elapsed() + DEADLINE < before);
    require(
        !shortened,
        "the refused attempt of b shortened the lock of a",
    )
}

pub(super) fn exclusion(harness: &mut Harness<'_>) -> Outcome {
    let (mut a, mut b) = (harness.client('a')?, harness.client('b')?);
    if harness.condition == Condition::ExpiredLock {
        hold_until_expiry(harness, &mut b)?;
    }
    hold_on_bare_quorum(harness, &mut a)?;
    if harness.condition == Condition::LateReply {
        harness.use_resource("job2");
        harness.time_out(&mut b, "try", TTL)?;
        harness.use_resource("job");
    }
    require_refusal(harness, &mut b)?;
    if harness.condition != Condition::Plain {
        return Ok(());
    }
    require_untouched(harness, &mut b)?;
    harness.ask(&mut a, "release", TTL)?;
    require(
        harness.can_acquire(&mut b)?,
        "the lock stays taken after its release",
    )?;
    harness.ask(&mut b, "release", TTL)?;
    harness
        .network
        .answers(Rule::Delay(Duration::from_millis(30)));
    require(
        harness.try_at_once([(&mut a, "job2"), (&mut b, "job2")])? != [true; 2],
        "two simultaneous attempts both succeeded",
    )
}

/// Requires a refusal whichever two masters are free, and whichever granted before.
fn require_pairs_refused(harness: &mut Harness<'_>, client: &mut Driver) -> Outcome {
    let all = harness.all();
    for free in PAIRS.iter().filter(|[_, last]| all.contains(last)) {
        harness.free_only(free)?;
        require(
            harness.ask(client, "try", TTL)? == Answer::No,
            "it acquired a lock that only two masters granted",
        )?;
    }
    Ok(())
}

pub(super) fn quorum(harness: &mut Harness<'_>) -> Outcome {
    const WRONG: &str = "it acquired the lock with two of five masters working";
    let mut a = harness.client('a')?;
    if matches!(
        harness.condition,
        Condition::ChangingGrants | Condition::FourMasters
    ) {
        return require_pairs_refused(harness, &mut a);
    }
    // Take down unused masters first. If none that the client uses stayed up, a refusal would prove
    // nothing.
    let mut masters: Vec<usize> = harness.all().rev().collect();
    masters.sort_by_key(|index| harness.used.contains(index));
    harness.fail(&masters[MAJORITY])?;
    require(!harness.can_acquire(&mut a)?, WRONG)?;
    if harness.condition != Condition::Plain {
        return Ok(());
    }
    // Some clients drop the masters that they cannot reach at start-up.
    harness.use_resource("job2");
    match harness.spawn('b')? {
        Some(mut b) => require(!harness.can_acquire(&mut b)?, WRONG),
        None => Ok(()),
    }
}

pub(super) fn all_masters(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    harness.disturb_all()?;
    // A client may still be connecting to some masters at first.
    for resource in ["job", "job2", "job3"] {
        harness.use_resource(resource);
        harness.acquire(&mut a)?;
        let values = harness.settled_values();
        if values.iter().all(Option::is_some) {
            return require(
                values.iter().all(|value| *value == values[0]),
                "the masters store different values",
            );
        }
        harness.ask(&mut a, "release", TTL)?;
    }
    Err(Grade::Fail(
        "three attempts each left healthy masters without the key".to_owned(),
    ))
}

pub(super) fn expiry(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    if harness.condition == Condition::FractionalTtl {
        return require_fractional(harness, &mut a, "try");
    }
    harness.disturb_all()?;
    let watch = Stopwatch::start();
    hold_on_bare_quorum(harness, &mut a)?;
    require_ttl(harness, TTL, &watch)
}

pub(super) fn atomic(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    harness.disturb_all()?;
    let recording = Recording::start(harness)?;
    hold_on_bare_quorum(harness, &mut a)?;
    let step = recording.find(harness, Action::Create)?;
    require(
        step.does(Action::Test),
        "it sets the key without testing for it in the same step",
    )?;
    require(
        step.does(Action::Expire),
        "it sets the key without a TTL, so a crash right then leaves the lock taken",
    )
}

pub(super) fn empty_restart(harness: &mut Harness<'_>) -> Outcome {
    let mut a = harness.client('a')?;
    needs_majority(harness)?;
    hold_on_bare_quorum(harness, &mut a)?;
    harness.note("M3 crashes and restarts without its data");
    harness.network[2].kill();
    harness.network[2].try_restart().map_err(Grade::error)?;
    let mut b = harness.client('b')?;
    require_refusal(harness, &mut b)
}

pub(super) fn flush(harness: &mut Harness<'_>) -> Outcome {
    let (mut a, mut b) = (harness.client('a')?, harness.client('b')?);
    let watch = Stopwatch::start();
    hold_on_bare_quorum(harness, &mut a)?;
    harness.flush()?;

    // The holder is not asked. Some clients would notice their loss only because of that question.
    let require_refused = |harness: &mut Harness<'_>, rival: &mut Driver| {
        let is_acquired = harness.can_acquire(rival)?;
        skip_unless(
            !is_acquired || watch.elapsed() < TTL,
            "the lock of a had expired by then",
        )?;
        require(
            !is_acquired,
            &format!("a and {} both hold the lock", rival.name),
        )
    };
    require_refused(harness, &mut b)?;

    // A new process has no memory of the masters. It comes later, since a brief pause is no defence.
    pause(DEADLINE);
    match harness.spawn('c')? {
        Some(mut c) => require_refused(harness, &mut c),
        None => Ok(()),
    }
}
