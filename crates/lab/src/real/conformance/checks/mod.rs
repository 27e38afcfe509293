//! The checks, one for each requirement of the specification that the masters can observe.
//!
//! A pass and a failure both rest on an observation. A check that cannot stage its situation for a
//! client is skipped. A script runs once for each of the check's conditions, and calls
//! `Harness::disturb` just before the request that it grades.

mod acquire;
mod extend;
mod release;
mod timing;
mod token;
mod ttl;

use super::condition::Condition::{
    self, ChangingGrants, Down, ErrorReplies, ExpiredLock, FourMasters, FractionalTtl, LateReply,
    LostReply, OutOfMemory, ScriptFlush, ShortTtl, Silence,
};
use super::driver::Driver;
use super::harness::{Answer, DEADLINE, Harness};
use super::{Check, Grade};
use quorumlock_masters::{eventually, pause};
use std::ops::Range;
use std::time::Duration;

type Outcome = Result<(), Grade>;

const fn required(
    name: &'static str,
    requirement: &'static str,
    script: fn(&mut Harness<'_>) -> Outcome,
) -> Check {
    Check {
        name,
        requirement,
        is_required: true,
        script,
        conditions: &[],
    }
}

const fn advised(
    name: &'static str,
    requirement: &'static str,
    script: fn(&mut Harness<'_>) -> Outcome,
) -> Check {
    Check {
        is_required: false,
        ..required(name, requirement, script)
    }
}

impl Check {
    const fn also_under(self, conditions: &'static [Condition]) -> Self {
        Self { conditions, ..self }
    }
}

/// Every check, the required ones first.
pub const CHECKS: &[Check] = &[
    required(
        "exclusion",
        "refuses a held lock until it is released",
        acquire::exclusion,
    )
    .also_under(&[
        Down,
        ErrorReplies,
        Silence,
        ScriptFlush,
        LateReply,
        LostReply,
        ExpiredLock,
    ]),
    required(
        "quorum",
        "needs a majority of the configured masters",
        acquire::quorum,
    )
    .also_under(&[
        ErrorReplies,
        OutOfMemory,
        Silence,
        ChangingGrants,
        FourMasters,
    ]),
    required(
        "all-masters",
        "sets the same key and value on all masters",
        acquire::all_masters,
    )
    .also_under(&[ScriptFlush]),
    required(
        "unique-token",
        "uses a new value for every request",
        token::unique,
    )
    .also_under(&[ExpiredLock]),
    required(
        "expiry",
        "gives its keys the requested TTL",
        acquire::expiry,
    )
    .also_under(&[ScriptFlush, FractionalTtl]),
    required(
        "atomic-acquire",
        "tests, sets and expires the key in one step",
        acquire::atomic,
    )
    .also_under(&[ScriptFlush]),
    required(
        "elapsed",
        "subtracts the attempt's duration from the validity",
        timing::elapsed,
    )
    .also_under(&[LateReply, ShortTtl]),
    required(
        "down-minority",
        "acquires while two masters are down",
        timing::down_minority,
    )
    .also_under(&[ErrorReplies, OutOfMemory]),
    required(
        "hung-minority",
        "acquires within half the TTL while two masters hang",
        timing::hung_minority,
    ),
    required(
        "rollback",
        "deletes its keys after a failed attempt",
        release::rollback,
    )
    .also_under(&[Down, ErrorReplies, Silence, ScriptFlush, ChangingGrants]),
    required(
        "lost-reply",
        "also deletes a key whose grant it never heard of",
        release::lost_reply,
    )
    .also_under(&[LateReply]),
    required(
        "release",
        "releases the lock on all masters",
        release::everywhere,
    )
    .also_under(&[Down, ErrorReplies, Silence, ScriptFlush, ChangingGrants]),
    required(
        "foreign-release",
        "never releases another client's lock",
        release::foreign,
    )
    .also_under(&[ScriptFlush]),
    required(
        "atomic-release",
        "compares and deletes in one step",
        release::atomic,
    )
    .also_under(&[ScriptFlush]),
    required(
        "extension",
        "extends its keys to the requested TTL",
        extend::takes_effect,
    )
    .also_under(&[Down, ErrorReplies, Silence, ScriptFlush, FractionalTtl]),
    required(
        "late-extension",
        "never extends a lock that has expired",
        extend::late,
    )
    .also_under(&[ScriptFlush, LateReply, FourMasters]),
    required(
        "slow-extension",
        "subtracts the extension's duration from the validity",
        extend::slow,
    )
    .also_under(&[LateReply, ShortTtl]),
    required(
        "atomic-extension",
        "compares and extends in one step",
        extend::atomic,
    )
    .also_under(&[ScriptFlush]),
    advised(
        "drift",
        "subtracts an allowance for clock drift",
        timing::drift,
    ),
    advised(
        "parallel",
        "asks the masters at the same time",
        timing::parallel,
    ),
    advised(
        "empty-restart",
        "does not count a master that restarted empty",
        acquire::empty_restart,
    ),
    advised(
        "flush",
        "refuses a held lock after FLUSHALL on all masters",
        acquire::flush,
    ),
];

/// The indices of the masters M1, M2 and M3.
const MAJORITY: Range<usize> = 0..3;
/// The indices of M4 and M5.
const MINORITY: Range<usize> = 3..5;
/// Every pair of five masters. Each shares no master with the one before it.
#[rustfmt::skip]
const PAIRS: [[usize; 2]; 10] =
    [[0, 1], [2, 3], [0, 4], [1, 2], [3, 4], [0, 2], [1, 3], [2, 4], [0, 3], [1, 4]];

/// How late a late reply is: beyond common timeouts, and not a whole number of seconds.
const LATE: Duration = Duration::from_millis(1_600);
/// How often a measurement is repeated if a busy host spoils it.
const SAMPLES: usize = 10;

fn require(condition: bool, otherwise: &str) -> Outcome {
    condition
        .then_some(())
        .ok_or_else(|| Grade::Fail(otherwise.to_owned()))
}

fn skip_unless(condition: bool, reason: &str) -> Outcome {
    condition
        .then_some(())
        .ok_or_else(|| Grade::Skip(reason.to_owned()))
}

/// Skips a check whose faults on particular masters would prove nothing about this client.
fn needs_majority(harness: &Harness<'_>) -> Outcome {
    harness
        .uses(MAJORITY)
        .then_some(())
        .ok_or_else(|| harness.cannot_stage())
}

/// Makes a client hold the lock on as few masters as it accepts: M1, M2 and M3 if it uses those.
///
/// None of its requests can then still be on its way to a free master.
fn hold_on_bare_quorum(harness: &mut Harness<'_>, client: &mut Driver) -> Outcome {
    if harness.uses(MAJORITY) {
        harness.occupy(MAJORITY.end..harness.all().end)?;
    }
    harness.acquire(client)
}

/// Makes a client acquire the lock and leave it to expire. Returns the values that it stored.
///
/// The TTL really passes, since until then a reentrant client may answer from memory.
fn hold_until_expiry(
    harness: &mut Harness<'_>,
    client: &mut Driver,
) -> Result<Vec<Vec<u8>>, Grade> {
    /// The least that a client which counts in seconds accepts.
    const BRIEF: Duration = Duration::from_secs(1);
    for index in 0..SAMPLES {
        harness.use_resource(&format!("job{index}"));
        if harness.ask(client, "try", BRIEF)? == Answer::Yes {
            let values = harness.values().into_iter().flatten().collect();
            pause(BRIEF);
            let is_expired = eventually(DEADLINE, || harness.count(harness.all()) == 0);
            skip_unless(is_expired, "its keys did not expire")?;
            harness.note(format!(
                "the lock of {} has expired without a release",
                client.name
            ));
            return Ok(values);
        }
    }
    Err(Grade::Skip(format!(
        "it acquired no lock with a TTL of {BRIEF:?}"
    )))
}
