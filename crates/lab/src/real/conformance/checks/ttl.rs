//! What the checks of acquisitions and of extensions require of the keys' TTL.

use super::super::harness::{Answer, Harness};
use super::{Driver, Grade, MAJORITY, MINORITY, Outcome, SAMPLES, require};
use quorumlock_masters::Stopwatch;
use std::time::Duration;

/// Rounding it down or to the nearest second loses more than the tolerance of 10%.
const FRACTIONAL: Duration = Duration::from_millis(2_490);
/// The whole seconds in `FRACTIONAL`.
const WHOLE: Duration = Duration::from_secs(2);

/// Requires that the keys got `ttl` since `watch` was started. Rounding up to a second is safe.
pub(super) fn require_ttl(harness: &Harness<'_>, ttl: Duration, watch: &Stopwatch) -> Outcome {
    let first = harness.used[0];
    let is_permanent = harness.network[first].is_running()
        && harness.pttl(first).is_none()
        && harness.count(first..first + 1) == 1;
    require(
        !is_permanent,
        "a key has no TTL, so a crash would leave the lock taken",
    )?;
    let left = harness.lifetime();
    require(
        left + watch.elapsed() >= ttl * 9 / 10,
        &format!("its keys expire before the TTL of {ttl:?}: {left:?} remain"),
    )?;
    require(
        left <= (ttl * 11 / 10).max(Duration::from_secs(ttl.as_secs() + 1)),
        &format!("its keys outlast the TTL of {ttl:?}: {left:?} remain"),
    )
}

/// Requires that `verb`, `try` or `extend`, honours a TTL that is not a whole number of seconds.
pub(super) fn require_fractional(
    harness: &mut Harness<'_>,
    client: &mut Driver,
    verb: &str,
) -> Outcome {
    let mut refusals = 0;
    for index in 0..SAMPLES {
        let Some(watch) = request(harness, client, verb, FRACTIONAL, &format!("job{index}"))?
        else {
            // A client may reject the TTL itself, and a busy host also spoils requests for `WHOLE`.
            let key = harness.key();
            let is_sent = !harness.network.sent(|sent| sent.mentions(&key)).is_empty();
            let control = format!("whole{index}");
            if is_sent && request(harness, client, verb, WHOLE, &control)?.is_some() {
                harness.ask(client, "release", WHOLE)?;
                refusals += 1;
            }
            require(
                refusals < SAMPLES - 1,
                &format!("its requests fail with a TTL of {FRACTIONAL:?}, but not with {WHOLE:?}"),
            )?;
            continue;
        };
        require_ttl(harness, FRACTIONAL, &watch)?;
        let (left, elapsed) = (harness.lifetime(), watch.elapsed());
        if let Answer::Validity(claimed) = harness.ask(client, "validity", FRACTIONAL)? {
            require(
                claimed <= left + elapsed + Duration::from_millis(1),
                &format!("it relies on the lock for {claimed:?}, but {left:?} remain"),
            )?;
        }
        // A slower sample could hide the loss of the fraction.
        if elapsed + WHOLE < FRACTIONAL * 9 / 10 {
            return Ok(());
        }
        harness.ask(client, "release", FRACTIONAL)?;
    }
    Err(Grade::Skip(format!(
        "it took no TTL of {FRACTIONAL:?} quickly enough for a measurement"
    )))
}

/// Asks for `ttl` on a new resource. If that succeeds, returns the time since the request.
///
/// The relays' logs then hold only that request.
fn request(
    harness: &mut Harness<'_>,
    client: &mut Driver,
    verb: &str,
    ttl: Duration,
    resource: &str,
) -> Result<Option<Stopwatch>, Grade> {
    harness.use_resource(resource);
    if harness.uses(MAJORITY) {
        harness.occupy(MINORITY)?;
    }
    // Some clients never shorten a lock, so it starts with less.
    let is_ready = verb == "try" || harness.ask(client, "try", WHOLE)? == Answer::Yes;
    harness.network.clear_logs();
    let watch = Stopwatch::start();
    Ok((is_ready && harness.ask(client, verb, ttl)? == Answer::Yes).then_some(watch))
}
