//! Lets fencing tokens jump to the clock when too few masters have kept their counters (R25).
//!
//! The *clock floor* is a master's time in microseconds, which stays below 2^53 until the year 2255.
//! No name gets a million tokens a second, so no token overtakes the clocks. A master that lost
//! one is restored at least the maximum TTL later. If the clocks agree within that, the floor is
//! therefore above every token that was lost.
//!
//! An eviction has no such pause, and can recur at any time. So each token that rests on the grant of
//! a master that has evicted exceeds that master's clock at the grant.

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

/// The floor for a grant of a master that has evicted, from its `clock` after that grant. `None` if a
/// `recorded` floor is more than `lead` ahead, so that the token may repeat.
pub(crate) fn floor_after_eviction(
    clock: Fence,
    recorded: Option<Fence>,
    lead: Duration,
) -> Option<Fence> {
    let recorded = recorded.map_or(0, Fence::number);
    (!is_ahead_of_clock(recorded, clock, lead)).then_some(clock)
}

/// Whether a surviving `counter` is more than `lead` ahead of `floor`. The clock then bounds no token.
pub(crate) fn is_ahead_of_clock(counter: u64, floor: Fence, lead: Duration) -> bool {
    Duration::from_micros(counter.saturating_sub(floor.number())) > lead
}

/// Whether the clock that gives `floor` is behind one that was recorded before the latest loss.
/// Tokens above that `earlier` floor may have been lost, so no lead is allowed.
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

        let lead = Duration::from_micros(10);
        let floor = |recorded| floor_after_eviction(clock, Fence::new(recorded), lead);
        assert_eq!(
            [0, 5_000_133, 5_000_134].map(floor),
            [Some(clock), Some(clock), None]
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
