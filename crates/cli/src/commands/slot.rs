//! Finds the permits that `extend` or `release` may have been meant for, had it been given `--slot`.

use quorumlock::{Redlock, Status, Verdict};

use crate::output::failure::Failure;
use crate::output::names;

/// Fails if `token`, which does not hold the slot `given`, holds another slot of the semaphore.
pub(super) async fn check_other_slots(
    redlock: &Redlock,
    semaphore: &[u8],
    given: usize,
    token: &str,
) -> Result<(), Failure> {
    let Ok(status) = redlock.status(semaphore).await else {
        return Ok(());
    };
    let has_token = |slot: &Status| matches!(slot.verdict(), Verdict::Held { token: held, .. } if held == token.as_bytes());
    let mut slots = status.permits().unwrap_or_default();
    slots.push((0, &status));
    match (slots.iter()).find(|(slot, status)| *slot != given && has_token(status)) {
        Some((slot, _)) => Err(Failure::bad_input(format!(
            "this token holds slot {slot} of \"{}\", not slot {given}; pass --slot {slot}",
            names::show(semaphore)
        ))),
        None => Ok(()),
    }
}

/// The slots of the semaphore that are seen to be taken, other than `given`.
pub(super) async fn other_taken_slots(
    redlock: &Redlock,
    semaphore: &[u8],
    given: usize,
) -> Vec<usize> {
    let status = redlock.status(semaphore).await;
    let permits = status
        .iter()
        .flat_map(|status| status.permits().unwrap_or_default());
    permits
        .map(|(slot, _)| slot)
        .filter(|slot| *slot != given)
        .collect()
}
