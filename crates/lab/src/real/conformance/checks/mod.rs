//! The checks, one for each requirement of the specification that the masters can observe.
//!
//! A pass and a failure both rest on an observation. A check that cannot stage its situation for a
//! client is skipped.

mod acquire;
mod extend;
mod release;
mod timing;

use super::driver::Driver;
use super::harness::Harness;
use super::{Check, Grade};
use quorumlock_masters::{Server, Stopwatch};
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

/// Every check, the required ones first.
pub const CHECKS: &[Check] = &[
    required(
        "exclusion",
        "refuses a held lock until it is released",
        acquire::exclusion,
    ),
    required(
        "quorum",
        "needs a majority of the configured masters",
        acquire::quorum,
    ),
    required(
        "all-masters",
        "sets the same key and value on all masters",
        acquire::all_masters,
    ),
    required(
        "unique-token",
        "uses a new value for every request",
        acquire::unique_token,
    ),
    required(
        "expiry",
        "gives its keys the requested TTL",
        acquire::expiry,
    ),
    required(
        "atomic-acquire",
        "tests, sets and expires the key in one step",
        acquire::atomic,
    ),
    required(
        "elapsed",
        "subtracts the attempt's duration from the validity",
        timing::elapsed,
    ),
    required(
        "down-minority",
        "acquires while two masters are down",
        timing::down_minority,
    ),
    required(
        "hung-minority",
        "acquires within half the TTL while two masters hang",
        timing::hung_minority,
    ),
    required(
        "rollback",
        "deletes its keys after a failed attempt",
        release::rollback,
    ),
    required(
        "lost-reply",
        "also deletes a key whose grant it never heard of",
        release::lost_reply,
    ),
    required(
        "release",
        "releases the lock on all masters",
        release::everywhere,
    ),
    required(
        "foreign-release",
        "never releases another client's lock",
        release::foreign,
    ),
    required(
        "atomic-release",
        "compares and deletes in one step",
        release::atomic,
    ),
    required(
        "extension",
        "extends its keys to the requested TTL",
        extend::takes_effect,
    ),
    required(
        "late-extension",
        "never extends a lock that has expired",
        extend::late,
    ),
    required(
        "slow-extension",
        "subtracts the extension's duration from the validity",
        extend::slow,
    ),
    required(
        "atomic-extension",
        "compares and extends in one step",
        extend::atomic,
    ),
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
];

/// The indices of the masters M1, M2 and M3.
const MAJORITY: Range<usize> = 0..3;
/// The indices of M4 and M5.
const MINORITY: Range<usize> = 3..5;

/// How long a client may take for a request that it must send.
const DEADLINE: Duration = Duration::from_secs(5);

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
    let reason = format!(
        "it locks only {}, so this situation cannot be staged",
        harness.used_names()
    );
    skip_unless(harness.uses(MAJORITY), &reason)
}

/// Makes a client hold the lock on as few masters as it accepts: M1, M2 and M3 if it uses those.
///
/// None of its requests can then still be on its way to a free master.
fn hold_on_bare_quorum(harness: &mut Harness<'_>, client: &mut Driver) -> Outcome {
    if harness.uses(MAJORITY) {
        harness.occupy(MINORITY)?;
    }
    harness.acquire(client)
}

/// Requires that the keys got `ttl` since `watch` was started.
fn require_ttl(harness: &Harness<'_>, ttl: Duration, watch: &Stopwatch) -> Outcome {
    let is_permanent =
        |server: &Server| server.pttl(harness.key()).is_none() && server.exists(harness.key());
    require(
        !is_permanent(&harness.network[harness.used[0]]),
        "a key has no TTL, so a crash would leave the lock taken",
    )?;
    let left = harness.lifetime();
    require(
        left + watch.elapsed() >= ttl * 9 / 10,
        &format!("its keys expire before the TTL of {ttl:?}: {left:?} remain"),
    )?;
    require(
        left <= ttl * 11 / 10,
        &format!("its keys outlast the TTL of {ttl:?}: {left:?} remain"),
    )
}
