//! Contention beside one sick master.

use super::regressions::{client, cut, passes, passing_histories, plan};
use crate::simulation::draw::Dice;
use crate::simulation::draw::sick::{SICKNESSES, Sickness};
use crate::simulation::plan::{
    Data, Direction, FOREVER, Fault, Job, Kind, Millis, Plan, SICKNESS_NOTICED, Threads,
};

/// One of the three masters has the lock's queue.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn no_sick_master_delays_the_hand_overs() {
    for sickness in SICKNESSES {
        for master in 0..3 {
            let mut plan = Plan {
                duration: 11_000,
                ..plan(vec![client(Job::Exclusive, 80, 1); 3], Vec::new())
            };
            Dice(0).add_sickness(&mut plan, master, sickness);
            assert!(plan.has_one_sick_master());
            passes(&plan);
        }
    }
}

/// A holder may lack its key on a healthy master, so that a waiter needs the sick one's vote to see
/// the hold. That is rare, so the mean that `Latency` checks would hide it.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn no_hand_over_waits_for_a_retransmission() {
    for seed in 0..8 {
        for master in 0..3 {
            let mut plan = Plan {
                seed: 2 * seed,
                duration: 11_000,
                ..plan(vec![client(Job::Exclusive, 80, 1); 3], Vec::new())
            };
            Dice(seed).add_sickness(&mut plan, master, Sickness::Loss(Direction::Both));

            for history in passing_histories(&plan) {
                for (before, after) in history.holds.iter().zip(&history.holds[1..]) {
                    let is_prompt =
                        before.until < SICKNESS_NOTICED || after.from < before.until + 150;
                    assert!(is_prompt, "seed {seed}: {before:?}, then {after:?}");
                }
            }
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_sick_master_stands_in_for_one_that_dies() {
    const DEATH: Millis = 6_000;

    // The distant master is beyond the timeout, so its votes never count.
    let is_within_reach = |sickness: &Sickness| !matches!(sickness, Sickness::Distance);
    for sickness in SICKNESSES.into_iter().filter(is_within_reach) {
        let death = Fault(Kind::Restart(1, Data::Kept), DEATH, FOREVER);
        let mut plan = plan(vec![client(Job::Exclusive, 80, 1); 3], vec![death]);
        Dice(0).add_sickness(&mut plan, 0, sickness);

        for history in passing_histories(&plan) {
            let mut holds = history.holds.iter();
            assert!(holds.any(|hold| hold.from > DEATH + 100), "{sickness:?}");
        }
    }
}

/// Only the first client sees late replies, so only it joins a second queue, where it is always first.
/// The others are slow to wake, as on a saturated host.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_waiter_that_joined_a_second_queue_does_not_overtake_slow_rivals() {
    const HOLD: Millis = 600;
    const RECOVERED: Millis = 6_500;

    for master in 0..3 {
        let cuts = [2_000, 4_500].map(|from| cut(Some(0), master, from, from + 1_200));
        let mut plan = plan(vec![client(Job::Exclusive, HOLD, 1); 5], cuts.to_vec());
        for client in 1..plan.clients.len() {
            let pause = |from| Fault(Kind::Pause(client, Threads::All), from, from + 10);
            plan.faults
                .extend((RECOVERED..plan.duration).step_by(17).map(pause));
        }

        for history in passing_histories(&plan) {
            let demands = || history.demands.iter();
            // A shorter wait gives a head start that the pauses outlast.
            let waited = demands().filter(|demand| demand.until - demand.from > 240);
            let waited = Vec::from_iter(waited.filter(|demand| demand.from > RECOVERED));
            assert!(waited.iter().any(|demand| demand.request.client == 0));

            for later in waited {
                // A release within a head start does not renew it, or short holds could starve a waiter.
                let is_recent = |end: Millis| end <= later.until && later.until < end + 100;
                if history
                    .holds
                    .iter()
                    .filter(|it| is_recent(it.until))
                    .count()
                    > 1
                {
                    continue;
                }

                let overtaken = demands()
                    .find(|other| other.from + 50 < later.from && other.until > later.until);
                assert!(overtaken.is_none(), "{later:?} overtook {overtaken:?}");
            }
        }
    }
}
