//! Scenarios with inconsistent master lists: duplicate entries and membership changes.

use super::parts::{FOR_GOOD, cut, each, masters, ms, play, worker};
use super::{Family, Scenario};
use crate::claims::{Claim, Verdict};
use crate::plan::{ClientPlan, List, Plan, Setting, Strike, Way, When};
use crate::rules::All;
use crate::run_into;
use crate::time::Time;

const AT_ONCE: When = When::At(Time::ZERO);

/// Two workers with this list; the second server dies.
fn one_dies(list: [u8; 3]) -> Plan {
    let setting = Setting {
        ends: Time::from_millis(5_000),
        ..masters(3)
    };
    let worker = |starts| ClientPlan {
        list: List::of(list),
        ..worker(3, ms(starts), ms(100))
    };
    let dies = (AT_ONCE, Strike::Restart(1, FOR_GOOD));
    play(setting, vec![worker(0), worker(5)], &[dies])
}

/// Worker a uses `list` and loses its link to M2 while holding the lock; b uses M1, M2 and M3.
fn one_unseen(list: [u8; 3]) -> Plan {
    let holder = ClientPlan {
        list: List::of(list),
        ..worker(3, ms(0), ms(5_000))
    };
    let faults = each([1], When::Holds(0, ms(2)), cut(0, Way::Both, FOR_GOOD));
    play(
        masters(3),
        vec![holder, worker(3, ms(1_500), ms(100))],
        &faults,
    )
}

/// Worker a uses M1, M2 and M3 but cannot reach M2; b already uses the new `list`.
fn changed(list: &[u8]) -> Plan {
    let newer = ClientPlan {
        list: List::of(list.iter().copied()),
        ..worker(3, ms(50), ms(100))
    };
    let faults = each([1], AT_ONCE, cut(0, Way::Both, FOR_GOOD));
    play(masters(5), vec![worker(3, ms(0), ms(500)), newer], &faults)
}

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "listed-twice",
        family: Family::Lists,
        twin: "listed-once",
        title: "One server is listed twice",
        story: "Two of three configured masters are the same server. A key can be created there \
                only once, so that server casts one vote, and a quorum needs both servers. When \
                either fails, no client can acquire the lock: availability is lower than with a \
                single master. quorumlock rejects such a list.",
        assumption: "A1 is violated: two entries are the same server, and the list was not rejected",
        told_by: "quorumlock, rule R2",
        plan: || one_dies([0, 0, 1]),
        run: run_into::<All>,
        expected: &[(Claim::Progress, Verdict::Broken)],
    },
    Scenario {
        name: "listed-once",
        family: Family::Lists,
        twin: "listed-twice",
        title: "Three servers, one of which fails",
        story: "The three configured masters are distinct servers. One fails, and the other two \
                form a quorum. Both workers acquire the lock in turn.",
        assumption: "A1 holds: the masters are independent",
        told_by: "quorumlock, rule R2",
        plan: || one_dies([0, 1, 2]),
        run: run_into::<All>,
        expected: &[(Claim::Progress, Verdict::Upheld)],
    },
    Scenario {
        name: "listed-twice-extended",
        family: Family::Lists,
        twin: "listed-once-extended",
        title: "A server listed twice confirms an extension twice",
        story: "Worker a's list contains M1 twice, and M2. It acquires the lock on both servers, \
                then loses its connection to M2. M1 confirms each extension once per entry, which \
                a counts as a quorum. The key on M2 expires after a second, and worker b, whose \
                list is correct, acquires the lock on M2 and M3.",
        assumption: "A1 is violated: two entries are the same server, and the list was not rejected",
        told_by: "quorumlock, rule R2",
        plan: || one_unseen([0, 0, 1]),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Broken)],
    },
    Scenario {
        name: "listed-once-extended",
        family: Family::Lists,
        twin: "listed-twice-extended",
        title: "Three servers, one of which is unreachable",
        story: "Worker a has the correct list and holds the lock on M1, M2 and M3 when it loses \
                its connection to M2. M1 and M3 keep confirming its extensions. The key on M2 \
                expires, but that gives b only one of the two votes it needs.",
        assumption: "A1 holds: the masters are independent",
        told_by: "quorumlock, rule R2",
        plan: || one_unseen([0, 1, 2]),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Upheld)],
    },
    Scenario {
        name: "list-swapped",
        family: Family::Lists,
        twin: "list-one-added",
        title: "One master is swapped for another",
        story: "M3 is replaced by M4. Worker b has the new list (M1, M2, M4), while a still has \
                the old one (M1, M2, M3). Worker a cannot reach M2 and holds the lock on M1 and \
                M3. Worker b gets M2 and M4, a majority of its own list. The quorums do not \
                intersect, so both hold the lock.",
        assumption: "violated: master lists differ by at most one added or removed master",
        told_by: "Diego Ongaro, 2014, on Raft membership changes",
        plan: || changed(&[0, 1, 3]),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Broken)],
    },
    Scenario {
        name: "list-two-added",
        family: Family::Lists,
        twin: "list-one-added",
        title: "Two masters are added at once",
        story: "The deployment grows from three masters to five. Worker a has the old list, cannot \
                reach M2, and holds the lock on M1 and M3: two of three. Worker b has the new list \
                and gets M2, M4 and M5: three of five. The quorums do not intersect.",
        assumption: "violated: master lists differ by at most one added or removed master",
        told_by: "Diego Ongaro, 2014, on Raft membership changes",
        plan: || changed(&[0, 1, 2, 3, 4]),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Broken)],
    },
    Scenario {
        name: "list-one-added",
        family: Family::Lists,
        twin: "list-swapped",
        title: "One master is added at a time",
        story: "To replace M3 with M4, first add M4, which raises the quorum to three of four. \
                Worker a, with the old list, holds the lock on M1 and M3. Worker b gets M2 and M4, \
                but both remaining masters have a's key. M3 can be removed once every client lists \
                all four and the maximum TTL has passed.",
        assumption: "holds: master lists differ by one added master",
        told_by: "Diego Ongaro, 2014, on Raft membership changes",
        plan: || changed(&[0, 1, 2, 3]),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Upheld)],
    },
];
