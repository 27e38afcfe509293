//! Scenarios in which two workers receive the same payment, under progressively safer locks.

use super::parts::{by_hand, masters, ms, play, worker};
use super::{Family, Scenario};
use crate::claims::{Claim, Verdict};
use crate::plan::{Barrier, ClientPlan, Expiry, Plan, Recipe, Setting, Strike, When};
use crate::rules::All;
use crate::run_into;
use crate::time::Time;

/// A worker that uses `SET NX PX` and compare-and-delete.
fn careful(starts: u64, work: u64) -> ClientPlan {
    by_hand(Expiry::AtOnce, true, ms(starts), ms(work))
}

/// One server and a short time limit, since a blocked client would wait forever.
fn one_server() -> Setting {
    Setting {
        ends: Time::from_millis(5_000),
        ..masters(1)
    }
}

/// Two workers with manual locks, the first of which crashes.
fn crash(expiry: Expiry, when: When) -> Plan {
    let worker = |starts| by_hand(expiry, false, ms(starts), ms(100));
    let clients = vec![worker(0), worker(5)];
    play(one_server(), clients, &[(when, Strike::Crash(0))])
}

/// Pauses the holder between its validity check and its write.
fn paused(fenced: bool, resource: Barrier) -> Plan {
    let worker = |starts| ClientPlan {
        fenced,
        ..worker(5, ms(starts), ms(100))
    };
    let setting = Setting {
        resource,
        ..masters(5)
    };
    let pause = Strike::Pause(0, ms(10_000));
    play(
        setting,
        vec![worker(0), worker(5)],
        &[(When::Checks(0), pause)],
    )
}

const BLOCKED: (When, Strike) = (When::Holds(0, ms(10)), Strike::Block(0, ms(2_000)));
/// The replication lag exceeds the lock's age.
const DIES: (When, Strike) = (When::Holds(0, ms(2)), Strike::Failover(0, ms(10)));

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "payment-no-lock",
        family: Family::Payment,
        twin: "payment-watchdog",
        title: "No lock at all",
        story: "A queue delivers one payment twice, and two workers pick it up simultaneously. \
                Each reads the account and finds the payment outstanding. Each then charges the \
                account, so the customer pays twice. The check did not help, because both read \
                before either wrote. A lock would have made one of them wait and find the payment \
                already made.",
        assumption: "none: there is no lock",
        told_by: "Edsger W. Dijkstra, 1965",
        plan: || {
            let worker = |starts| ClientPlan {
                recipe: Recipe::None,
                ..worker(1, ms(starts), ms(100))
            };
            play(masters(1), vec![worker(0), worker(5)], &[])
        },
        run: run_into::<All>,
        expected: &[(Claim::Once, Verdict::Broken)],
    },
    Scenario {
        name: "payment-no-ttl",
        family: Family::Payment,
        twin: "payment-one-command",
        title: "A lock without a TTL",
        story: "Worker a acquires the lock with SETNX and intends to delete the key when it \
                finishes. It crashes in the middle of the payment. Worker b retries indefinitely, \
                and the payment is stuck until an operator deletes the key. A TTL would have ended \
                the wait.",
        assumption: "violated: holders do not crash before they release",
        told_by: "the Redis manual, on SETNX",
        plan: || crash(Expiry::Never, When::Holds(0, ms(20))),
        run: run_into::<All>,
        expected: &[
            (Claim::Progress, Verdict::Broken),
            (Claim::NothingLeft, Verdict::Broken),
        ],
    },
    Scenario {
        name: "payment-two-commands",
        family: Family::Payment,
        twin: "payment-one-command",
        title: "SETNX, then EXPIRE",
        story: "Worker a creates the key with SETNX and intends to set a one-second TTL with \
                EXPIRE. It crashes between the two commands. The key never expires, and worker b \
                waits forever. SET with NX and PX does both steps atomically.",
        assumption: "violated: clients do not crash between two commands",
        told_by: "users of celerybeatredis, issue 11",
        plan: || crash(Expiry::Afterwards, When::Granted(0, 1)),
        run: run_into::<All>,
        expected: &[
            (Claim::Progress, Verdict::Broken),
            (Claim::NothingLeft, Verdict::Broken),
        ],
    },
    Scenario {
        name: "payment-one-command",
        family: Family::Payment,
        twin: "payment-two-commands",
        title: "One command: SET NX PX",
        story: "Worker a creates the key and its TTL in one command, then crashes. The key expires \
                after a second. Worker b, which has been retrying, acquires the lock and makes the \
                payment.",
        assumption: "all hold: a holder may crash",
        told_by: "the Redis manual, on SET",
        plan: || crash(Expiry::AtOnce, When::Granted(0, 1)),
        run: run_into::<All>,
        expected: &[
            (Claim::Progress, Verdict::Upheld),
            (Claim::NothingLeft, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "payment-blind-delete",
        family: Family::Payment,
        twin: "payment-token",
        title: "Releasing with a plain DEL",
        story: "The TTL is one second and worker a needs 1.5, so worker b acquires the lock while \
                a is still working. When a finishes it deletes the key, which now belongs to b. \
                Worker c then acquires the lock during b's work, and the pattern repeats. Storing \
                a random token in the key and comparing it before the delete would have protected \
                b's lock.",
        assumption: "violated: the work finishes within the TTL",
        told_by: "the Redis manual, on SET",
        plan: || {
            let worker = |starts| by_hand(Expiry::AtOnce, false, ms(starts), ms(1_500));
            play(masters(1), vec![worker(0), worker(5), worker(1_200)], &[])
        },
        run: run_into::<All>,
        expected: &[
            (Claim::OwnKeysOnly, Verdict::Broken),
            (Claim::OneHolder, Verdict::Broken),
        ],
    },
    Scenario {
        name: "payment-token",
        family: Family::Payment,
        twin: "payment-watchdog",
        title: "Owner tokens, with work that outlasts the TTL",
        story: "Each key stores a random owner token, and a worker deletes the key only if the \
                token matches. The work takes longer than the TTL. Worker a finishes, finds b's \
                token and leaves the key alone. But b acquired the lock when a's key expired and \
                found the payment outstanding, so both charge the account. The token protects b's \
                lock; to protect the account, the lock must last as long as the work.",
        assumption: "violated: the work finishes within the TTL",
        told_by: "users of celery-once, issue 36",
        plan: || play(masters(1), vec![careful(0, 1_500), careful(5, 1_500)], &[]),
        run: run_into::<All>,
        expected: &[
            (Claim::Once, Verdict::Broken),
            (Claim::OneHolder, Verdict::Broken),
            (Claim::OwnKeysOnly, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "payment-watchdog",
        family: Family::Payment,
        twin: "payment-token",
        title: "A watchdog that extends the lock",
        story: "While worker a works, a watchdog timer extends its key three times a second. The \
                lock survives three seconds of work with a one-second TTL. Worker b acquires it \
                afterwards and finds the payment already made. If a crashed, the watchdog would \
                stop too and the key would expire within a second.",
        assumption: "holds: the watchdog runs on time",
        told_by: "the Redisson developers",
        plan: || {
            let watched = |starts| ClientPlan {
                watchdog: true,
                ..careful(starts, 3_000)
            };
            play(masters(1), vec![watched(0), watched(5)], &[])
        },
        run: run_into::<All>,
        expected: &[
            (Claim::Once, Verdict::Upheld),
            (Claim::OneHolder, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "payment-watchdog-starved",
        family: Family::Payment,
        twin: "payment-watchdog-apart",
        title: "A starved watchdog",
        story: "The watchdog runs on the application's threads. Worker a blocks them all for two \
                seconds with a long computation or a blocking call. The key expires, and b \
                acquires the lock and charges the account. Worker a then resumes and charges it \
                again. A watchdog on a dedicated thread would have kept extending the lock.",
        assumption: "violated by blocked application threads: the watchdog runs on time",
        told_by: "users of Redisson, issue 5698",
        plan: || {
            let watched = |starts| ClientPlan {
                watchdog: true,
                ..careful(starts, 100)
            };
            play(masters(1), vec![watched(0), watched(5)], &[BLOCKED])
        },
        run: run_into::<All>,
        expected: &[
            (Claim::Once, Verdict::Broken),
            (Claim::OneHolder, Verdict::Broken),
        ],
    },
    Scenario {
        name: "payment-watchdog-apart",
        family: Family::Payment,
        twin: "payment-watchdog-starved",
        title: "A watchdog on a dedicated thread",
        story: "Worker a blocks all its threads for two seconds. quorumlock's watchdog has its own \
                thread and keeps extending the lock. Worker b acquires the lock after a and finds \
                the payment already made.",
        assumption: "holds even with blocked application threads: the watchdog runs on time",
        told_by: "quorumlock, rule R17",
        plan: || {
            let worker = |starts| worker(1, ms(starts), ms(100));
            play(masters(1), vec![worker(0), worker(5)], &[BLOCKED])
        },
        run: run_into::<All>,
        expected: &[
            (Claim::Once, Verdict::Upheld),
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Kept, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "payment-failover",
        family: Family::Payment,
        twin: "payment-five-masters",
        title: "One master with failover to a replica",
        story: "A single master has an asynchronous replica for availability. Worker a acquires \
                the lock, and the master fails before replicating the key. The promoted replica \
                grants the lock to worker b, and both charge the account. A quorum of independent \
                masters would have retained the lock.",
        assumption: "A2 is violated: the only master loses a key",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: || {
            play(
                masters(1),
                vec![careful(0, 500), careful(100, 100)],
                &[DIES],
            )
        },
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::Once, Verdict::Broken),
        ],
    },
    Scenario {
        name: "payment-five-masters",
        family: Family::Payment,
        twin: "payment-failover",
        title: "Five masters",
        story: "In Redlock, a client holds the lock if it creates the key on at least three of \
                five independent masters. One master fails just after granting the lock to worker \
                a, and a replica without the key takes over. The other four still have it, so \
                worker b is refused until a finishes.",
        assumption: "all hold: one of five masters may lose its data",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: || {
            let clients = vec![worker(5, ms(0), ms(500)), worker(5, ms(100), ms(100))];
            play(masters(5), clients, &[DIES])
        },
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Once, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "payment-paused-holder",
        family: Family::Payment,
        twin: "payment-fenced",
        title: "Five masters and a paused holder",
        story: "Worker a checks that its lock is valid, but is paused before it can write, for \
                example by garbage collection, the scheduler or a suspended host. The lock expires \
                and passes to b, which charges the account. Worker a then resumes and sends its \
                write. No lock that expires can prevent that write, and one that never expires \
                stays held after a crash. Only the account can reject it.",
        assumption: "A6 is violated: the delay between the last check and the write exceeds the validity",
        told_by: "Martin Kleppmann, 2016",
        plan: || paused(false, Barrier::default()),
        run: run_into::<All>,
        expected: &[
            (Claim::Once, Verdict::Broken),
            (Claim::InOrder, Verdict::Broken),
            (Claim::OneHolder, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "payment-fenced",
        family: Family::Payment,
        twin: "payment-paused-holder",
        title: "A paused holder, with fencing",
        story: "Each lock has a fencing token, higher than all earlier ones, which accompanies \
                every write. Worker a has token 1. While a is paused, b acquires the lock with \
                token 2 and charges the account, which stores that token. When a resumes and \
                writes with token 1, the account rejects it.",
        assumption: "A6 is violated, but the resource checks fencing tokens",
        told_by: "Martin Kleppmann, 2016",
        plan: || {
            let compares = Barrier {
                fence: true,
                ..Barrier::default()
            };
            paused(true, compares)
        },
        run: run_into::<All>,
        expected: &[
            (Claim::Once, Verdict::Upheld),
            (Claim::InOrder, Verdict::Upheld),
            (Claim::FencesGrow, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "payment-idempotency-key",
        family: Family::Payment,
        twin: "payment-paused-holder",
        title: "A paused holder, with an idempotency key",
        story: "Not every resource can check fencing tokens. Here the payment has a unique key, \
                and the account records the keys it has processed. When a resumes and submits the \
                payment that b has already made, the account ignores it. This prevents duplicates, \
                but not a stale write that overwrites a newer one.",
        assumption: "A6 is violated, but the resource checks idempotency keys",
        told_by: "payment APIs, which commonly take such a key",
        plan: || {
            let remembers = Barrier {
                idempotency_key: true,
                ..Barrier::default()
            };
            paused(false, remembers)
        },
        run: run_into::<All>,
        expected: &[(Claim::Once, Verdict::Upheld)],
    },
];
