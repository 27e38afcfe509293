//! Lets fencing tokens jump to the clock when too few masters have kept their counters (R25).
//!
//! The *clock floor* is a master's time in microseconds, which stays below 2^53 until the year 2255.
//! No name gets a million tokens a second, so no token overtakes the fastest clock. A floor is therefore
//! above every lost token if its clock lags that one by less than the *pause* between the loss and the floor:
//!
//! | after | the pause | a clock that lags further is noticed if |
//! |---|---|---|
//! | a quarantine | the maximum TTL | a surviving counter or floor is ahead of it by more than that |
//! | a roll call | [`ROLL_CALL`](crate::quorum::ROLL_CALL) | a surviving floor is ahead of it |
//! | an eviction, or a manual admission | none | after an eviction, a recorded floor is ahead of it |
//!
//! Tokens are then flagged. Otherwise nothing shows the difference, so the proof assumes it. One master
//! agrees with itself, unless its clock is stepped (A3) or another host takes over.
//!
//! An eviction can recur at any time. So each token that rests on the grant of a master that has evicted
//! exceeds that master's clock at the grant.

use super::super::{MAX_CLOCK_LEAD, ServerTime};
use super::Fence;
use std::time::Duration;

/// The floor from a `master`'s clock; `None` if the `client`'s contradicts it.
pub(crate) fn clock_floor(master: ServerTime, client: ServerTime) -> Option<Fence> {
    let skew = master.until(client).max(client.until(master));
    Fence::new(master.as_millis().checked_mul(1_000)?).filter(|_| skew <= MAX_CLOCK_LEAD)
}

/// As [`clock_floor`], from a master's time in microseconds.
pub(crate) fn precise_clock_floor(micros: u64, client: ServerTime) -> Option<Fence> {
    clock_floor(ServerTime::from_millis(micros / 1_000), client).and(Fence::new(micros))
}

/// Whether a surviving `counter` is ahead of `floor` by more than the `pause` of a quarantine. The clock
/// then bounds no token.
pub(crate) fn is_ahead_of_clock(counter: u64, floor: Fence, pause: Duration) -> bool {
    Duration::from_micros(counter.saturating_sub(floor.number())) > pause
}

/// Whether the clock that gives `floor` is behind one that was recorded before the latest loss or
/// eviction. Tokens above that `earlier` floor may have been lost, so no lead is allowed.
pub(crate) fn has_clock_gone_back(earlier: Option<Fence>, floor: Fence) -> bool {
    earlier > Some(floor)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A counter can be evicted within a millisecond of its last token.
    #[test]
    fn the_floor_after_an_eviction_has_microseconds_and_needs_a_clock_that_has_not_gone_back() {
        let clock = precise_clock_floor(5_000_123, ServerTime::from_millis(5_000)).unwrap();
        assert_eq!(clock.number(), 5_000_123);
        assert_eq!(
            precise_clock_floor(5_000_123, ServerTime::from_millis(95_001)),
            None
        );

        let is_behind = |recorded| has_clock_gone_back(Fence::new(recorded), clock);
        assert_eq!(
            [0, 5_000_123, 5_000_124].map(is_behind),
            [false, false, true]
        );
    }

    #[test]
    fn only_a_clock_that_the_client_confirms_gives_a_floor() {
        let at = |seconds: u64| ServerTime::from_millis(seconds * 1_000);
        let floors = [909, 910, 1_090, 1_091].map(|master| clock_floor(at(master), at(1_000)));
        assert_eq!(floors, [0, 910_000_000, 1_090_000_000, 0].map(Fence::new));
        let is_ahead = |counter| is_ahead_of_clock(counter, Fence::FIRST, Duration::from_millis(1));
        assert_eq!([0, 1_001, 1_002].map(is_ahead), [false, false, true]);
    }
}
