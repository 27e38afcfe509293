//! Contention beside one sick master.

use super::draw::Dice;
use super::draw::sick::{SICKNESSES, Sickness};
use super::plan::{Data, FOREVER, Fault, Job, Kind, Millis, Plan};
use super::regressions::{client, passes, passing_histories, plan};

/// One of the three masters has the lock's queue.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: client_simulation")]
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

#[test]
#[cfg_attr(debug_assertions, ignore = "long: client_simulation")]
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
