//! Decides when held locks are extended early for a master that has missed their keys (R17).
//!
//! A lock on a bare quorum is lost to one more fault, and only a successful extension may recreate
//! its key. So a master that returns starts a *pass* over the locks that it may lack. Nothing
//! announces the end of a refusal such as `OOM`, so a pass extends one lock at a time, with pauses,
//! until the master answers for one of them.
//!
//! Suppose that A, of the masters A, B and C, is cut off until a holder's key there expires. When A
//! answers again, the watchdog extends one lock that A may lack. Once A has taken that key, the other
//! locks follow, and B may then fail. While A refuses, or answers only after the timeout, the watchdog
//! tries another lock after each [`pause`]. Each of these extensions goes to all masters, so a client
//! with one lock of the default TTL then sends ten times as many. A full master still answers for the
//! keys that it has. So the others follow only if it takes a key, or needs nothing for the lock that
//! was tried.
//!
//! Invariants:
//! 1. A pass extends each lock at most once.
//! 2. The next pass waits [`COST_PER_LOCK`] for each of those extensions, however often the master
//!    returns, but not for more locks than are held by then. It is postponed, and never dropped.
//! 3. Only a master that has not answered, or that reconnects, waits for the [`pause`] after an early
//!    extension. So the locks that it has refused follow as soon as it takes one.
//!
//! So with 100,000 locks, a master that returns twice within 100 s gets its keys from the regular
//! extensions the second time.

use super::Moment;
use std::collections::VecDeque;
use std::time::Duration;

/// Limits a flapping master to 1,000 extensions a second on average: a tenth of what 100,000 locks
/// with the default TTL need anyway.
const COST_PER_LOCK: Duration = Duration::from_millis(1);
/// The bounds of [`pause`]. The upper one is how long a master may go without its keys.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The early extensions for one master. `T` stands for a lock.
///
/// Calling order: report what the master does to the `handle_*` methods. While it is responsive,
/// call [`begin_pass`](Self::begin_pass) if that is [due](Self::is_pass_due), and drain
/// [`poll`](Self::poll), with a [`handle_extending`](Self::handle_extending) for each lock that is
/// extended.
pub(crate) struct CatchUp<T> {
    /// The locks that the current pass has not reached.
    remaining: VecDeque<T>,
    /// When the next pass should begin; `Moment::MAX` if the master has missed nothing.
    wanted_at: Moment,
    /// When the previous pass has been paid for.
    allowed_at: Moment,
    /// The end of the pause after the latest early extension.
    paused_until: Moment,
    /// When to try the next lock, while the master has not shown that it takes keys.
    probe_at: Option<Moment>,
}

impl<T> CatchUp<T> {
    pub(crate) fn new() -> Self {
        Self {
            remaining: VecDeque::new(),
            wanted_at: Moment::MAX,
            allowed_at: Moment::ZERO,
            paused_until: Moment::ZERO,
            probe_at: None,
        }
    }

    /// The master has a new connection, and may have lost any key.
    pub(crate) fn handle_connected(&mut self, now: Moment) {
        self.remaining = VecDeque::new();
        self.wanted_at = now.max(self.paused_until);
    }

    /// A lock with this TTL was granted without the master.
    ///
    /// That does not slow the current pass: a quarantined master is left out of every attempt, but
    /// takes recreated keys.
    pub(crate) fn handle_missed_grant(&mut self, ttl: Duration, now: Moment) {
        self.wanted_at = self.wanted_at.min(now.plus(pause(ttl)));
    }

    /// A lock with this TTL was extended, but the master has not confirmed its key.
    pub(crate) fn handle_missed_extension(&mut self, ttl: Duration, now: Moment) {
        self.handle_missed_grant(ttl, now);
        self.probe_at.get_or_insert(now.plus(pause(ttl)));
    }

    /// An extension has missed the master because it began before the new connection. That is no refusal.
    pub(crate) fn handle_outdated_extension(&mut self, now: Moment) {
        self.wanted_at = self.wanted_at.min(now);
    }

    /// The master has taken a key, or has answered in time that it needs nothing for a lock of the pass.
    pub(crate) fn handle_answered(&mut self) {
        self.probe_at = None;
    }

    /// Whether a pass should begin, now that `held` locks are held.
    pub(crate) fn is_pass_due(&self, held: usize, now: Moment) -> bool {
        // The few locks that outlive a burst must not wait for all of its cost.
        let cost = COST_PER_LOCK.saturating_mul(held.try_into().unwrap_or(u32::MAX));
        let allowed_at = self.allowed_at.min(self.paused_until.plus(cost));

        self.remaining.is_empty() && now >= self.wanted_at.max(allowed_at)
    }

    /// Begins a pass over the `locks` that the master may lack.
    pub(crate) fn begin_pass(&mut self, locks: impl Iterator<Item = T>, now: Moment) {
        self.remaining = locks.collect();
        self.wanted_at = Moment::MAX;
        self.probe_at = match self.probe_at {
            Some(_) => Some(now.max(self.paused_until)),
            None => Some(now),
        };
    }

    /// The next lock of the pass, unless that must wait for the master.
    pub(crate) fn poll(&mut self, now: Moment) -> Option<T> {
        if self.probe_at.is_some_and(|probe_at| now < probe_at) {
            return None;
        }
        self.remaining.pop_front()
    }

    /// The lock from [`poll`](Self::poll), which has this TTL, is being extended.
    pub(crate) fn handle_extending(&mut self, ttl: Duration, now: Moment) {
        let after_pause = now.plus(pause(ttl));
        self.allowed_at = self.allowed_at.max(now).plus(COST_PER_LOCK);
        self.paused_until = after_pause;
        self.probe_at = self.probe_at.map(|_| after_pause);
    }
}

/// The time between two tries on a master that does not take a key. A tenth of the TTL leaves a few
/// of them between two regular extensions.
fn pause(ttl: Duration) -> Duration {
    (ttl / 10).clamp(MIN_PAUSE, MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(30);

    fn at(millis: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(millis))
    }

    /// Returns how many of `locks` locks are extended at `now`.
    fn extend(catch_up: &mut CatchUp<usize>, locks: usize, now: Moment) -> usize {
        if catch_up.is_pass_due(locks, now) {
            catch_up.begin_pass(0..locks, now);
        }

        let mut extended = 0;
        while catch_up.poll(now).is_some() {
            catch_up.handle_extending(TTL, now);
            extended += 1;
        }
        extended
    }

    #[test]
    fn a_master_that_refuses_costs_one_extension_a_second_until_it_answers() {
        let mut catch_up = CatchUp::new();
        catch_up.handle_missed_extension(TTL, at(0));
        assert_eq!(extend(&mut catch_up, 100, at(999)), 0);

        for now in [1_000, 2_000, 3_000] {
            assert_eq!(extend(&mut catch_up, 100, at(now)), 1);
            catch_up.handle_missed_extension(TTL, at(now + 1));
            assert_eq!(extend(&mut catch_up, 100, at(now + 999)), 0);
        }

        catch_up.handle_answered();
        catch_up.handle_missed_grant(TTL, at(3_999));
        assert_eq!(extend(&mut catch_up, 100, at(3_999)), 97);
    }

    #[test]
    fn a_lock_that_was_refused_needs_no_second_pause_once_the_master_answers() {
        let mut catch_up = CatchUp::new();
        catch_up.handle_missed_extension(TTL, at(0));
        assert_eq!(extend(&mut catch_up, 2, at(1_000)), 1);
        catch_up.handle_missed_extension(TTL, at(1_001));

        assert_eq!(extend(&mut catch_up, 2, at(2_000)), 1);
        catch_up.handle_answered();
        assert_eq!(extend(&mut catch_up, 1, at(2_002)), 1);
    }

    #[test]
    fn a_flapping_master_gets_its_next_pass_when_the_last_is_paid_for() {
        for (locks, expected_passes) in [(1, 300), (100_000, 3)] {
            let mut catch_up = CatchUp::new();
            let mut extended = 0;
            for now in (0..300_000).step_by(100).map(at) {
                catch_up.handle_connected(now);
                extended += extend(&mut catch_up, locks, now);
                catch_up.handle_answered();
                extended += extend(&mut catch_up, locks, now);
            }
            assert_eq!(extended, expected_passes * locks);

            assert_eq!(extend(&mut catch_up, locks, at(500_000)), 1, "postponed");
        }
    }
}
