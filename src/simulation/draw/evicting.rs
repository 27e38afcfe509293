//! Plans on masters that evict, and so keep a ledger.

use super::super::plan::{Fault, Kind, LONG_TTL, Millis, Plan, ROLL_CALL, Step, Trigger, Victims};
use super::{Dice, plan};

/// Under `volatile-lru`, any other plan also loses the keys of its locks. Under `allkeys-lru`,
/// holders and their rivals lose the ledger too.
pub(in crate::simulation) fn evicting_plan(seed: u64) -> Plan {
    let mut dice = Dice(!seed);
    let mut plan = plan(seed / 2);
    plan.seed = seed;

    if seed.is_multiple_of(2) {
        plan.eviction = Some("volatile-lru");
        for _ in 0..=dice.below(4) {
            let at = dice.below(plan.duration * 2 / 3);
            dice.add_fill(&mut plan, Victims::Locks, at);
        }
        return plan;
    }

    let mut plan = Plan {
        masters: dice.pick(&[1, 1, 3, 5]),
        eviction: Some("allkeys-lru"),
        ttl: LONG_TTL,
        names: 1,
        ..super::blank_plan(seed, &mut dice)
    };
    let mut at = 3_000 + dice.below(5_000);
    let is_short = dice.chance(15);
    dice.add_rivals(&mut plan, is_short, at);
    if dice.chance(40) {
        dice.add_absence(&mut plan, at);
    }

    for _ in 0..=dice.below(3) {
        let victims = dice.pick(&[Victims::Locks, Victims::Ledger, Victims::All, Victims::All]);
        dice.add_fill(&mut plan, victims, at);
        plan.duration = at + 2 * LONG_TTL;
        at += dice.pick(&[100, ROLL_CALL, 2 * ROLL_CALL]) + dice.below(ROLL_CALL);
    }
    plan
}

impl Dice {
    /// Fills one master or all, at that time or during a later request.
    fn add_fill(&mut self, plan: &mut Plan, victims: Victims, at: Millis) {
        let one = self.index(plan.masters);
        let masters = self.pick(&[(0, plan.masters), (0, plan.masters), (one, one + 1)]);
        let fill = |from| {
            (masters.0..masters.1).map(move |master| Fault(Kind::Fill(master, victims), from, from))
        };

        if self.chance(60) {
            return plan.faults.extend(fill(at));
        }
        plan.triggers.push(Trigger {
            step: self.pick(&[Step::Acquire, Step::Extend, Step::Delete]),
            client: None,
            from: at,
            skip: 0,
            faults: fill(self.below(8)).collect(),
        });
    }
}
