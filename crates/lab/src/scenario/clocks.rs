//! Scenarios with clocks that are stepped, drift or stop.

use super::parts::{each, masters, ms, play, worker};
use super::{Family, Scenario};
use crate::ablation::StoppingClock;
use crate::claims::{Claim, Verdict};
use crate::plan::{ClientPlan, MOST_MASTERS, Plan, Setting, Strike, When};
use crate::rules::All;
use crate::run_into;
use crate::time::Time;
use std::ops::Range;
use std::time::Duration;

const MINUTE: i64 = 60_000;

/// Steps these masters' clocks forward while a holds the lock; then b requests it.
fn forward(which: Range<u8>) -> Plan {
    let faults = each(which, When::Holds(0, ms(10)), |master| {
        Strike::SetClock(master, MINUTE)
    });
    let clients = vec![worker(5, ms(0), ms(200)), worker(5, ms(50), ms(100))];
    play(masters(5), clients, &faults)
}

/// Steps these masters' clocks back; then a crashes while holding the lock.
fn back(which: Range<u8>) -> Plan {
    let mut faults = each(which, When::Holds(0, ms(10)), |master| {
        Strike::SetClock(master, -MINUTE)
    });
    faults.push((When::Holds(0, ms(20)), Strike::Crash(0)));
    let setting = Setting {
        ends: Time::from_millis(20_000),
        ..masters(5)
    };
    let clients = vec![worker(5, ms(0), ms(500)), worker(5, ms(50), ms(100))];
    play(setting, clients, &faults)
}

/// All masters' clocks run fast. Worker a uses nearly all its validity while b waits.
fn drift(ppm: i32, work: Duration) -> Plan {
    let setting = Setting {
        clocks_ppm: [ppm; MOST_MASTERS],
        ttl: ms(30_000),
        longest_ttl: ms(30_000),
        ends: Time::from_millis(90_000),
        ..masters(5)
    };
    // Without `once`, a would keep reacquiring ahead of b, because its work outlasts the TTL.
    let unwatched = ClientPlan {
        watchdog: false,
        once: true,
        ..worker(5, ms(0), work)
    };
    play(
        setting,
        vec![unwatched, worker(5, ms(29_100), ms(100))],
        &[],
    )
}

/// Stops the holder for three seconds. Worker b takes over and is still working when it resumes.
fn away(strike: Strike) -> Plan {
    let unwatched = ClientPlan {
        watchdog: false,
        ..worker(5, ms(0), ms(500))
    };
    let clients = vec![unwatched, worker(5, ms(1_500), ms(2_500))];
    play(masters(5), clients, &[(When::Holds(0, ms(100)), strike)])
}

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "clock-forward",
        family: Family::Clocks,
        twin: "clock-forward-one",
        title: "All clocks are stepped forward",
        story: "A time server that was a minute slow is corrected, and the clocks of all five \
                masters jump forward. Redis expires keys by the wall clock, so every master drops \
                the lock that worker a acquired 10 ms earlier. Worker b then acquires it. Masters' \
                clocks may be slewed, but must not be stepped while locks are held.",
        assumption: "A3 is violated: a majority's clocks are stepped while a lock is held",
        told_by: "the Redis manual, on distributed locks",
        plan: || forward(0..5),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::Once, Verdict::Broken),
        ],
    },
    Scenario {
        name: "clock-forward-one",
        family: Family::Clocks,
        twin: "clock-forward",
        title: "One clock is stepped forward",
        story: "One of five masters has its clock stepped forward and drops worker a's key. The \
                other four keep it. Worker b gets one of the three votes it needs and waits until \
                a finishes.",
        assumption: "A3 is violated for one master, and the lock was on all five",
        told_by: "the Redis manual, on distributed locks",
        plan: || forward(0..1),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Once, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "clock-apart",
        family: Family::Clocks,
        twin: "clock-forward",
        title: "Clocks that show different times",
        story: "The masters' clocks differ by hours. Each master computes a key's expiry from its \
                own clock and never compares that clock with another. Worker b therefore waits \
                until a finishes, as usual. Redlock depends on clock rates, not on synchronized \
                clocks.",
        assumption: "all hold: clocks need not be synchronized",
        told_by: "Salvatore Sanfilippo, 2016",
        plan: || {
            let mut plan = forward(0..0);
            plan.setting.clocks_ahead = [0, -2, 7, 1, -24, 0, 0, 0];
            plan
        },
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Once, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "clock-back",
        family: Family::Clocks,
        twin: "clock-back-one",
        title: "All clocks are stepped back",
        story: "All masters' clocks are stepped back by a minute while worker a holds the lock, \
                and then a crashes. Its keys now expire after 61 seconds instead of one. Nothing \
                is done twice, but worker b is blocked for a minute.",
        assumption: "A3 is violated: a majority's clocks are stepped while a lock is held",
        told_by: "users of Valkey, issue 2651",
        plan: || back(0..5),
        run: run_into::<All>,
        expected: &[(Claim::Progress, Verdict::Broken)],
    },
    Scenario {
        name: "clock-back-one",
        family: Family::Clocks,
        twin: "clock-back",
        title: "One clock is stepped back",
        story: "One master has its clock stepped back and keeps the crashed worker a's key for a \
                minute. The other four expire it after a second. Worker b then gets four votes, \
                one more than it needs.",
        assumption: "A3 is violated for one master",
        told_by: "users of Valkey, issue 2651",
        plan: || back(0..1),
        run: run_into::<All>,
        expected: &[(Claim::Progress, Verdict::Upheld)],
    },
    Scenario {
        name: "drift-beyond",
        family: Family::Clocks,
        twin: "drift-within",
        title: "Clocks that run 5% fast",
        story: "The masters run in virtual machines whose clocks gain 5% to catch up on lost time. \
                They expire worker a's key after about 28.5 seconds instead of 30. Worker a allows \
                for 1% of drift, so it relies on the lock for over a second longer. Worker b \
                acquires the lock in that second, and both charge the account.",
        assumption: "A4 is violated: clock drift exceeds the allowance",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: || drift(50_000, ms(29_500)),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::Once, Verdict::Broken),
        ],
    },
    Scenario {
        name: "drift-within",
        family: Family::Clocks,
        twin: "drift-beyond",
        title: "Clocks that run 0.9% fast",
        story: "The masters' clocks gain 0.9%, far more than real clocks do. Worker a works until \
                its validity ends, and its keys would expire a quarter of a second early. The \
                drift allowance of 1% plus 2 ms ends the validity earlier still. Worker a \
                therefore stops before b acquires the lock.",
        assumption: "A4 holds: clock drift is within the allowance",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: || drift(9_000, ms(30_000)),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Once, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "suspended-uncounted",
        family: Family::Clocks,
        twin: "suspended-counted",
        title: "A suspended host whose clock stops",
        story: "Worker a runs on a laptop that is suspended for three seconds. Meanwhile its lock \
                expires and b acquires it. The usual monotonic clock stops during suspension, so a \
                measures only 100 ms and continues as the holder. Both charge the account.",
        assumption: "A5 is violated: the client's clock does not count suspended time",
        told_by: "users of Rust's Instant, issue 87906",
        plan: || away(Strike::Suspend(0, ms(3_000))),
        run: run_into::<StoppingClock>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::Once, Verdict::Broken),
        ],
    },
    Scenario {
        name: "suspended-counted",
        family: Family::Clocks,
        twin: "suspended-uncounted",
        title: "A suspended host whose clock keeps counting",
        story: "Worker a's laptop is suspended for three seconds. quorumlock reads a clock that \
                counts suspended time (CLOCK_BOOTTIME on Linux). On resuming, a sees that the lock \
                has expired. It abandons its work, waits for b, and finds the payment already \
                made.",
        assumption: "A5 holds: the client's clock counts suspended time",
        told_by: "quorumlock, rule R5",
        plan: || away(Strike::Suspend(0, ms(3_000))),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Once, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "suspended-unseen",
        family: Family::Clocks,
        twin: "suspended-counted",
        title: "A frozen virtual machine whose clocks all stop",
        story: "The hypervisor freezes worker a's virtual machine for three seconds, for a \
                migration or a snapshot. All guest clocks stop, including the one that counts \
                suspension. Worker a continues as the holder alongside b, and both charge the \
                account. Only a check at the account, such as a fencing token, prevents this.",
        assumption: "A5 is violated: none of the client's clocks counts the pause",
        told_by: "the QEMU mailing list, 2025",
        plan: || away(Strike::Freeze(0, ms(3_000))),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::Once, Verdict::Broken),
        ],
    },
];
