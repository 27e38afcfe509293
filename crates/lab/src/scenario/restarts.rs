//! Scenarios in which masters restart without persistence.

use super::parts::{each, masters, ms, play, worker};
use super::{Family, Scenario};
use crate::ablation::NoHealing;
use crate::claims::{Claim, Verdict};
use crate::plan::{Plan, Setting, Strike, When};
use crate::rules::All;
use crate::run_into;
use quorumlock::quorum::RestartPolicy;
use std::time::Duration;

/// Restarts some of three masters at these offsets from a's acquisition; then b requests the lock.
fn restarts(policy: RestartPolicy, times: &[(u8, Duration)]) -> Plan {
    let setting = Setting {
        restarts: policy,
        ..masters(3)
    };
    let clients = vec![worker(3, ms(0), ms(300)), worker(3, ms(250), ms(100))];
    let restart = |(master, after): &(u8, Duration)| {
        (When::Holds(0, *after), Strike::Restart(*master, ms(5)))
    };
    let faults: Vec<(When, Strike)> = times.iter().map(restart).collect();
    play(setting, clients, &faults)
}

const ROLLING: &[(u8, Duration)] = &[(0, ms(50)), (1, ms(100))];
const TOGETHER: &[(u8, Duration)] = &[(0, ms(50)), (1, ms(50)), (2, ms(50))];

/// Two masters restart, well apart, during one long job.
fn two_lost() -> Plan {
    let restart = |master| Strike::Restart(master, ms(50));
    let mut faults = each([0], When::Holds(0, ms(1_500)), restart);
    faults.extend(each([1], When::Holds(0, ms(4_000)), restart));
    play(masters(3), vec![worker(3, ms(0), ms(8_000))], &faults)
}

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "restart-without-quarantine",
        family: Family::Restarts,
        twin: "restart-with-quarantine",
        title: "A rolling restart without quarantine",
        story: "Worker a holds the lock on three masters without persistence. An upgrade restarts \
                two of them in quick succession, and both come back empty. They form a quorum for \
                worker b, and both workers charge the account. If the restarted masters had not \
                voted until a's lock expired, b would have waited.",
        assumption: "A2 is violated: masters lose keys and vote again immediately",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: || restarts(RestartPolicy::Off, ROLLING),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::Once, Verdict::Broken),
        ],
    },
    Scenario {
        name: "restart-with-quarantine",
        family: Family::Restarts,
        twin: "restart-without-quarantine",
        title: "A rolling restart with quarantine",
        story: "Two of three masters restart empty. Each master stores a marker naming the process \
                that was admitted to vote, and after a restart the marker is missing or stale. \
                Clients detect that on connecting and quarantine the master for the maximum TTL. \
                Only one master can vote, so worker b waits. By the time it acquires the lock, a \
                has made the payment.",
        assumption: "A2 is violated for two of three masters, but clients quarantine them",
        told_by: "Salvatore Sanfilippo, 2014; client-side quarantine: quorumlock, rule R25",
        plan: || restarts(RestartPolicy::Usual, ROLLING),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Once, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "restart-of-all",
        family: Family::Restarts,
        twin: "restart-of-all-strict",
        title: "A power failure: all masters restart empty",
        story: "All three masters restart at once, losing their keys and their markers. To worker \
                b they look like a new deployment, which must be usable immediately. It admits \
                them and acquires the lock that a still holds. Clients cannot distinguish the two \
                cases, so the alternatives are to wait or to ask an operator.",
        assumption: "A2 is violated undetectably: every master loses its data",
        told_by: "quorumlock, rule R25",
        plan: || restarts(RestartPolicy::Usual, TOGETHER),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::Once, Verdict::Broken),
        ],
    },
    Scenario {
        name: "restart-of-all-strict",
        family: Family::Restarts,
        twin: "restart-of-all",
        title: "A power failure with the strict restart policy",
        story: "Strict clients never assume that a deployment is new. A master without a marker is \
                quarantined for the maximum TTL, unless an operator admits it. After the power \
                failure, no client acquires the lock for that long. By then every lost lock has \
                expired, and work resumes.",
        assumption: "A2 is violated, but clients never assume a new deployment",
        told_by: "quorumlock, rule R25",
        plan: || restarts(RestartPolicy::Strict, TOGETHER),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Progress, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "two-lost-without-healing",
        family: Family::Restarts,
        twin: "two-lost-with-healing",
        title: "Two masters lose the key in turn",
        story: "Worker a has eight seconds of work and keeps extending its lock on three masters. \
                The first master restarts empty after 1.5 seconds, which leaves a quorum of two. \
                The second restarts after four seconds. The key was never recreated on the first, \
                so the lock is lost halfway through the work, although only one master was down at \
                a time.",
        assumption: "A2 is enforced by quarantine; R16 is disabled: missing keys are not recreated",
        told_by: "quorumlock, rule R16",
        plan: two_lost,
        run: run_into::<NoHealing>,
        expected: &[(Claim::Kept, Verdict::Broken)],
    },
    Scenario {
        name: "two-lost-with-healing",
        family: Family::Restarts,
        twin: "two-lost-without-healing",
        title: "Two masters lose the key, and extensions recreate it",
        story: "Two of three masters restart empty, 2.5 seconds apart. Whenever a quorum confirms \
                an extension, worker a recreates its key on masters that lost it. The first master \
                has the key again before the second restarts, so a keeps the lock until it \
                finishes.",
        assumption: "A2 is enforced by quarantine: no second master loses data within the max TTL",
        told_by: "quorumlock, rule R16",
        plan: two_lost,
        run: run_into::<All>,
        expected: &[(Claim::Kept, Verdict::Upheld)],
    },
];
