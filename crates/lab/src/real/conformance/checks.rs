//! The faults that each check stages, and what it demands of the client.

use super::driver::Driver;
use super::stage::{ALL, Answer, Stage, TTL};
use super::{Check, Grade};
use quorumlock_masters::{Rule, Stopwatch, eventually};
use std::ops::Range;
use std::time::Duration;

/// Every check, the required ones first.
pub const CHECKS: &[Check] = &[
    Check {
        name: "exclusion",
        requirement: "refuses a held lock until it is released",
        is_required: true,
        script: exclusion,
    },
    Check {
        name: "quorum",
        requirement: "needs a majority of the configured masters",
        is_required: true,
        script: quorum,
    },
    Check {
        name: "elapsed",
        requirement: "subtracts the attempt's duration from the validity",
        is_required: true,
        script: elapsed,
    },
    Check {
        name: "rollback",
        requirement: "deletes its keys after a failed attempt",
        is_required: true,
        script: rollback,
    },
    Check {
        name: "foreign-release",
        requirement: "never releases another client's lock",
        is_required: true,
        script: foreign_release,
    },
    Check {
        name: "late-extension",
        requirement: "never extends a lock that has expired",
        is_required: true,
        script: late_extension,
    },
    Check {
        name: "hung-minority",
        requirement: "acquires within half the TTL while two masters hang",
        is_required: true,
        script: hung_minority,
    },
    Check {
        name: "empty-restart",
        requirement: "does not count a master that restarted empty",
        is_required: false,
        script: empty_restart,
    },
];

const MAJORITY: Range<usize> = 0..3;
const MINORITY: Range<usize> = 3..5;

/// How long a client may take for a request that it must send.
const DEADLINE: Duration = Duration::from_secs(5);
/// How long to watch for a request that a client must not send in the background.
const GRACE: Duration = Duration::from_millis(300);

fn require(condition: bool, otherwise: &str) -> Result<(), Grade> {
    condition
        .then_some(())
        .ok_or_else(|| Grade::Fail(otherwise.to_owned()))
}

/// Makes a client hold the lock on exactly M1, M2 and M3.
fn hold_narrowly(stage: &mut Stage<'_>, client: &mut Driver) -> Result<(), Grade> {
    stage.occupy(MINORITY)?;
    stage.acquire(client)
}

/// Frees M4 and M5, and requires that `b` is refused nevertheless.
fn require_refusal(stage: &mut Stage<'_>, b: &mut Driver) -> Result<(), Grade> {
    stage.expire(MINORITY)?;
    if stage.network[0].pttl(stage.key()) < Some(DEADLINE) {
        return Err(Grade::error(
            "the key of a is missing, has no TTL or expires too soon for this check",
        ));
    }
    require(!stage.can_acquire(b)?, "a and b both hold the lock")
}

fn exclusion(stage: &mut Stage<'_>) -> Result<(), Grade> {
    let (mut a, mut b) = (stage.client('a')?, stage.client('b')?);
    hold_narrowly(stage, &mut a)?;
    require_refusal(stage, &mut b)?;
    stage.ask(&mut a, "release", TTL)?;
    require(
        stage.can_acquire(&mut b)?,
        "the lock stays taken after its release",
    )?;
    stage.ask(&mut b, "release", TTL)?;
    stage.use_resource("job2");
    stage
        .network
        .answers(Rule::Delay(Duration::from_millis(30)));
    require(
        !stage.both_acquire(&mut a, &mut b)?,
        "two simultaneous attempts both succeeded",
    )
}

fn quorum(stage: &mut Stage<'_>) -> Result<(), Grade> {
    const WRONG: &str = "it acquired the lock with two of five masters";
    let mut a = stage.client('a')?;
    stage.note("M1, M2 and M3 go down");
    for index in MAJORITY {
        stage.network.relays[index].refuse(true);
        stage.network[index].kill();
    }
    require(!stage.can_acquire(&mut a)?, WRONG)?;
    // Some clients drop the masters that they cannot reach at start-up.
    stage.use_resource("job2");
    match stage.spawn('b')? {
        Some(mut b) => require(!stage.can_acquire(&mut b)?, WRONG),
        None => Ok(()),
    }
}

fn elapsed(stage: &mut Stage<'_>) -> Result<(), Grade> {
    let mut a = stage.client('a')?;
    let watch = Stopwatch::start();
    stage.acquire(&mut a)?;
    let lifetime = stage
        .network
        .iter()
        .filter_map(|server| server.pttl(stage.key()))
        .max();
    require(
        lifetime.is_none_or(|left| left + watch.elapsed() >= TTL * 9 / 10),
        "its keys expire before the TTL",
    )?;
    let reports_validity = stage.ask(&mut a, "validity", TTL)? != Answer::Unsupported;
    stage.ask(&mut a, "release", TTL)?;
    // Each delay exceeds a drift allowance of 1%. The first fits into a timeout of 50 ms, and the
    // last exceeds the TTL.
    for (ttl, delay) in [(1_000, 30), (10_000, 300), (200, 300)] {
        stage.use_resource(&format!("job{ttl}"));
        let (ttl, delay) = (Duration::from_millis(ttl), Duration::from_millis(delay));
        stage.note(format!("all replies are delayed by {delay:?}"));
        stage.network.answers(Rule::Delay(delay));
        let answer = stage.ask(&mut a, "try", ttl)?;
        stage.network.heal();
        if answer == Answer::Yes {
            require(
                delay < ttl,
                "it acquired a lock whose keys had already expired",
            )?;
            if let Answer::Validity(claimed) = stage.ask(&mut a, "validity", ttl)? {
                let left = ttl.saturating_sub(delay);
                require(
                    claimed <= left,
                    &format!("it relies on the lock for {claimed:?}, but at most {left:?} remain"),
                )?;
            }
            stage.ask(&mut a, "release", ttl)?;
        }
    }
    reports_validity
        .then_some(())
        .ok_or_else(|| Grade::Skip("it does not report its validity".to_owned()))
}

fn rollback(stage: &mut Stage<'_>) -> Result<(), Grade> {
    let mut a = stage.client('a')?;
    let monitor = stage.network[0].monitor().map_err(Grade::error)?;
    // The free masters come first, for clients that ask in turn and stop early.
    stage.occupy(2..5)?;
    require(
        stage.ask(&mut a, "try", TTL)? == Answer::No,
        "it acquired a lock that a majority denied",
    )?;
    if !eventually(DEADLINE, || {
        monitor
            .lines()
            .iter()
            .any(|line| line.contains(&stage.key()))
    }) {
        return Err(Grade::Skip(
            "it did not ask M1, so there was nothing to roll back".to_owned(),
        ));
    }
    let is_clean = eventually(DEADLINE, || stage.count(0..2) == 0);
    stage.note_keys();
    require(is_clean, "the keys of its failed attempt remain")?;
    require(stage.count(2..5) == 3, "it deleted another client's keys")
}

fn foreign_release(stage: &mut Stage<'_>) -> Result<(), Grade> {
    let (mut a, mut b) = (stage.client('a')?, stage.client('b')?);
    hold_narrowly(stage, &mut a)?;
    stage.expire(MAJORITY)?;
    stage.acquire(&mut b)?;
    stage.ask(&mut a, "release", TTL)?;
    require(
        !eventually(GRACE, || stage.count(ALL) < ALL.len()),
        "a deleted keys that it did not own",
    )
}

fn late_extension(stage: &mut Stage<'_>) -> Result<(), Grade> {
    let longer = TTL + Duration::from_secs(20);
    let (mut a, mut b) = (stage.client('a')?, stage.client('b')?);
    stage.acquire(&mut a)?;
    match stage.ask(&mut a, "extend", longer)? {
        Answer::Yes => stage.ask(&mut a, "release", TTL)?,
        Answer::Unsupported => return Err(Grade::Skip("it cannot extend locks".to_owned())),
        _ => {
            return Err(Grade::error(
                "the client does not extend a lock that it holds",
            ));
        }
    };
    for (resource, expired, is_taken) in [
        ("job2", MAJORITY, true),
        ("job3", MAJORITY, false),
        ("job4", 0..1, false),
    ] {
        stage.use_resource(resource);
        hold_narrowly(stage, &mut a)?;
        stage.expire(expired)?;
        if is_taken {
            stage.acquire(&mut b)?;
        }
        require(
            stage.ask(&mut a, "extend", longer)? != Answer::Yes,
            "a extended a lock that it had lost",
        )?;
        require(
            stage.network[0].pttl(stage.key()) <= Some(TTL),
            "the failed extension changed the key",
        )?;
    }
    Ok(())
}

fn hung_minority(stage: &mut Stage<'_>) -> Result<(), Grade> {
    let mut a = stage.client('a')?;
    stage.note("M1 and M2 stop responding, but their connections stay open");
    stage.network.relays[..2]
        .iter()
        .for_each(|relay| relay.both(Rule::Hold));
    let answer = stage.ask_within(&mut a, "try", DEADLINE * 2, DEADLINE)?;
    require(answer.is_some(), "it was still waiting after half the TTL")?;
    require(
        answer == Some(Answer::Yes),
        "it failed, although three of five masters were available",
    )
}

fn empty_restart(stage: &mut Stage<'_>) -> Result<(), Grade> {
    let mut a = stage.client('a')?;
    hold_narrowly(stage, &mut a)?;
    stage.note("M3 crashes and restarts without its data");
    stage.network[2].kill();
    stage.network[2].try_restart().map_err(Grade::error)?;
    let mut b = stage.client('b')?;
    require_refusal(stage, &mut b)
}
