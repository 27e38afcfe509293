//! The 2016 debate: Martin Kleppmann's six schedules against Redlock, and the replies.

use super::parts::{FOR_GOOD, cut, each, masters, ms, play, worker, writer};
use super::{Family, Scenario};
use crate::ablation::ClockIgnored;
use crate::claims::{Claim, Verdict};
use crate::plan::{
    Barrier, ClientPlan, MOST_MASTERS, Persistence, Plan, Setting, Strike, Way, When,
};
use crate::rules::All;
use crate::run_into;
use crate::time::Time;
use quorumlock::quorum::RestartPolicy;
use std::time::Duration;

/// Two clients that charge an account under a lock of one master; the first is delayed.
fn delayed_write(fenced: bool, watchdog: bool, delay: Strike) -> Plan {
    let client = |starts| ClientPlan {
        fenced,
        watchdog,
        ..writer(1, ms(starts), ms(100))
    };
    let setting = Setting {
        resource: Barrier {
            fence: fenced,
            ..Barrier::default()
        },
        ..masters(1)
    };
    play(
        setting,
        vec![client(0), client(5)],
        &[(When::Checks(0), delay)],
    )
}

/// Delays a's write. Client a does not retry the job, which would obscure the stale write.
fn late_packet(fenced: bool) -> Plan {
    let mut plan = delayed_write(fenced, false, Strike::DelayWrites(0, ms(3_000)));
    plan.clients[0].once = true;
    plan
}

/// Client a reaches M1, M2 and M3 alone, client b only M3, M4 and M5: M3 decides.
fn split_at_m3(setting: Setting, strike: Option<Strike>) -> Plan {
    let clients = vec![worker(5, ms(0), ms(500)), worker(5, ms(100), ms(100))];
    let at_once = When::At(Time::ZERO);
    let mut faults = each([3, 4], at_once, cut(0, Way::Both, FOR_GOOD));
    faults.extend(each([0, 1], at_once, cut(1, Way::Both, FOR_GOOD)));
    faults.extend(strike.map(|strike| (When::Holds(0, Duration::ZERO), strike)));
    play(setting, clients, &faults)
}

/// The clock of M3 gains half a per cent. Client a works to the end of its lock, and b waits for it.
fn slewed_m3() -> Plan {
    let mut clocks_ppm = [0; MOST_MASTERS];
    clocks_ppm[2] = 5_000;
    let setting = Setting {
        clocks_ppm,
        ttl: ms(30_000),
        longest_ttl: ms(30_000),
        ends: Time::from_millis(90_000),
        ..masters(5)
    };
    let mut plan = split_at_m3(setting, None);
    plan.clients = vec![
        ClientPlan {
            watchdog: false,
            once: true,
            ..worker(5, ms(0), ms(30_000))
        },
        // Connecting late, b already knows which masters are unreachable and does not wait for
        // them.
        ClientPlan {
            connects: ms(28_000),
            ..worker(5, ms(28_010), ms(100))
        },
    ];
    plan
}

/// M3 restarts immediately after granting the lock.
fn restart_of_m3(persistence: Persistence, restarts: RestartPolicy) -> Plan {
    let setting = Setting {
        persistence,
        restarts,
        ..masters(5)
    };
    split_at_m3(setting, Some(Strike::Restart(2, ms(1))))
}

/// Client a reads its grants three seconds late. By then its keys have expired and b is working.
fn late_answers(fenced: bool, faults: &[(When, Strike)]) -> Plan {
    let client = |starts, work| ClientPlan {
        fenced,
        ..worker(5, ms(starts), ms(work))
    };
    let setting = Setting {
        resource: Barrier {
            fence: fenced,
            ..Barrier::default()
        },
        ..masters(5)
    };
    play(setting, vec![client(0, 100), client(1_500, 2_000)], faults)
}

/// Just after the first grant, before a has read any reply.
const ASKING: When = When::Granted(0, 1);

fn slow_network() -> Vec<(When, Strike)> {
    let begins = When::Tries(0, Duration::ZERO);
    each(0..5, begins, cut(0, Way::Answers, ms(3_000)))
}

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "kleppmann-1-pause",
        family: Family::Debate,
        twin: "kleppmann-1-fenced",
        title: "Kleppmann 1: a pause after the lock was granted",
        story: "Client a reads the account, computes the new balance and checks its lock. A \
                garbage collection then pauses it for ten seconds. The lock expires, and client b \
                reads and charges the account. Client a resumes and writes its stale balance, \
                overwriting b's update. This affects any lock that expires, not only Redlock: this \
                run has a single master. Another check would not help, because the pause can \
                always follow it.",
        assumption: "A6 is violated: the delay between the last check and the write exceeds the validity",
        told_by: "Martin Kleppmann, 2016",
        plan: || delayed_write(false, true, Strike::Pause(0, ms(10_000))),
        run: run_into::<All>,
        expected: &[(Claim::InOrder, Verdict::Broken)],
    },
    Scenario {
        name: "kleppmann-1-fenced",
        family: Family::Debate,
        twin: "kleppmann-1-pause",
        title: "Kleppmann 1, with fencing",
        story: "Client a is paused before its write, but each lock has a fencing token and the \
                account stores the highest it has seen. Client b writes with token 2. When a \
                resumes and presents token 1, the account rejects it. Client a must acquire the \
                lock again, and then sees b's update.",
        assumption: "A6 is violated, but the resource checks fencing tokens",
        told_by: "Martin Kleppmann, 2016",
        plan: || delayed_write(true, true, Strike::Pause(0, ms(10_000))),
        run: run_into::<All>,
        expected: &[
            (Claim::InOrder, Verdict::Upheld),
            (Claim::FencesGrow, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "antirez-1-token",
        family: Family::Debate,
        twin: "kleppmann-1-pause",
        title: "Reply to 1: compare-and-set on the owner token",
        story: "Client a is paused before its write, and has only the lock's random owner token. A \
                client stores that token in the account when it reads, and may write only while \
                the token is still there. Client b's read replaces a's token, so a's write is \
                rejected and a must read again. Fencing tokens are stronger: with owner tokens \
                alone, a client that has lost its lock can read again and displace the current \
                holder.",
        assumption: "A6 is violated, but the resource checks owner tokens",
        told_by: "Salvatore Sanfilippo, 2016",
        plan: || {
            let mut plan = delayed_write(false, true, Strike::Pause(0, ms(10_000)));
            plan.setting.resource.token = true;
            plan
        },
        run: run_into::<All>,
        expected: &[(Claim::InOrder, Verdict::Upheld)],
    },
    Scenario {
        name: "kleppmann-2-packet",
        family: Family::Debate,
        twin: "kleppmann-2-fenced",
        title: "Kleppmann 2: a delayed write",
        story: "Client a is never paused, and sends its write while it holds the lock. The network \
                delays the packet for three seconds; in one incident at GitHub the delay was 90 \
                seconds. Meanwhile the lock expires, and the next holder reads and charges the \
                account. The packet then arrives and overwrites that update. Client a's clock was \
                correct throughout.",
        assumption: "A6 is violated: the write arrives after the lock expires",
        told_by: "Martin Kleppmann, 2016",
        plan: || late_packet(false),
        run: run_into::<All>,
        expected: &[(Claim::InOrder, Verdict::Broken)],
    },
    Scenario {
        name: "kleppmann-2-fenced",
        family: Family::Debate,
        twin: "kleppmann-2-packet",
        title: "Kleppmann 2, with fencing",
        story: "Client a's write is delayed by three seconds, but carries the fencing token of its \
                lock. By the time it arrives, the account has seen a higher token. The account \
                rejects the write.",
        assumption: "A6 is violated, but the resource checks fencing tokens",
        told_by: "Martin Kleppmann, 2016",
        plan: || late_packet(true),
        run: run_into::<All>,
        expected: &[
            (Claim::InOrder, Verdict::Upheld),
            (Claim::FencesGrow, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "kleppmann-3-clock",
        family: Family::Debate,
        twin: "antirez-3-slewed",
        title: "Kleppmann 3: a master's clock jumps",
        story: "Client a cannot reach M4 and M5, and acquires the lock on M1, M2 and M3. M3's \
                clock is then stepped forward by a minute, so a's key expires there immediately. \
                Client b cannot reach M1 and M2, but gets a quorum from M3, M4 and M5. Both hold \
                the lock.",
        assumption: "A3 is violated: a master's clock is stepped while a lock is held",
        told_by: "Martin Kleppmann, 2016",
        plan: || split_at_m3(masters(5), Some(Strike::SetClock(2, 60_000))),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Broken)],
    },
    Scenario {
        name: "antirez-3-slewed",
        family: Family::Debate,
        twin: "kleppmann-3-clock",
        title: "Reply to 3: slew clocks instead of stepping them",
        story: "A time daemon can correct a clock by running it slightly faster, here by 0.5%. \
                Redlock only needs clocks that run at nearly the same rate. With a TTL of 30 \
                seconds, M3 expires the key 150 ms early, but a's validity ends 300 ms early. \
                Client a stops working before b acquires the lock.",
        assumption: "A3 and A4 hold: clocks run at nearly the same rate and are not stepped",
        told_by: "Salvatore Sanfilippo, 2016",
        plan: slewed_m3,
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Upheld)],
    },
    Scenario {
        name: "kleppmann-4-restart",
        family: Family::Debate,
        twin: "antirez-4-delayed",
        title: "Kleppmann 4: a master restarts empty",
        story: "Client a holds the lock on M1, M2 and M3, and cannot reach M4 and M5. M3 crashes \
                before persisting the key and restarts empty within a millisecond. Client b, which \
                cannot reach M1 and M2, gets M3, M4 and M5. Both hold the lock, because M3 voted \
                twice.",
        assumption: "A2 is violated: a master loses a key and votes again immediately",
        told_by: "Martin Kleppmann, 2016",
        plan: || restart_of_m3(Persistence::None, RestartPolicy::Off),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Broken)],
    },
    Scenario {
        name: "antirez-4-fsync",
        family: Family::Debate,
        twin: "kleppmann-4-restart",
        title: "Reply to 4: fsync every write",
        story: "M3 persists every write before it replies (appendfsync always). It crashes, \
                restarts with a's key, and refuses b. The cost is that every write waits for the \
                disk.",
        assumption: "A2 holds: masters lose no acknowledged write",
        told_by: "Salvatore Sanfilippo, 2016",
        plan: || restart_of_m3(Persistence::Always, RestartPolicy::Off),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Upheld)],
    },
    Scenario {
        name: "antirez-4-delayed",
        family: Family::Debate,
        twin: "kleppmann-4-restart",
        title: "Reply to 4: delay a restarted master's vote",
        story: "M3 restarts empty, but does not vote until every key it may have lost has expired: \
                slightly more than one TTL. Normally the operator has to enforce that delay. With \
                quorumlock the clients do: b detects the restart and quarantines M3. That leaves b \
                with only M4 and M5, so it waits until a finishes.",
        assumption: "A2 is enforced by quarantine: no second master loses data within the max TTL",
        told_by: "Salvatore Sanfilippo, 2014 and 2016",
        plan: || restart_of_m3(Persistence::None, RestartPolicy::Usual),
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Upheld)],
    },
    Scenario {
        name: "kleppmann-5-asking",
        family: Family::Debate,
        twin: "antirez-5-clock",
        title: "Kleppmann 5: a pause during acquisition",
        story: "All five masters grant the lock to client a, which is paused for three seconds \
                before it reads any reply. Its keys expire, and client b acquires the lock. Client \
                a resumes, counts five grants and believes that it holds the lock too. This client \
                does not check the elapsed time after the replies arrive.",
        assumption: "R7 and R8 are disabled: the client ignores elapsed time",
        told_by: "Martin Kleppmann, 2016",
        plan: || late_answers(false, &[(ASKING, Strike::Pause(0, ms(3_000)))]),
        run: run_into::<ClockIgnored>,
        expected: &[(Claim::OneHolder, Verdict::Broken)],
    },
    Scenario {
        name: "antirez-5-clock",
        family: Family::Debate,
        twin: "kleppmann-5-asking",
        title: "Reply to 5: subtract the elapsed time",
        story: "After collecting the replies, a Redlock client subtracts the elapsed time from the \
                TTL. The three-second pause exceeds the one-second TTL. Client a therefore \
                discards its five grants, rolls back and waits for b. Kleppmann's fifth schedule \
                omits this step.",
        assumption: "A5 holds: the client's clock counts the pause",
        told_by: "Salvatore Sanfilippo, 2016",
        plan: || late_answers(false, &[(ASKING, Strike::Pause(0, ms(3_000)))]),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Progress, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "kleppmann-6-network",
        family: Family::Debate,
        twin: "antirez-6-clock",
        title: "Kleppmann 6: delayed replies",
        story: "The network delays all five replies to client a by three seconds. Meanwhile a's \
                keys expire, and client b acquires the lock. When the replies arrive, a counts \
                five grants and believes that it holds the lock too. This client does not check \
                the elapsed time.",
        assumption: "R7 and R8 are disabled: the client ignores elapsed time",
        told_by: "Martin Kleppmann, 2016",
        plan: || late_answers(false, &slow_network()),
        run: run_into::<ClockIgnored>,
        expected: &[(Claim::OneHolder, Verdict::Broken)],
    },
    Scenario {
        name: "antirez-6-clock",
        family: Family::Debate,
        twin: "kleppmann-6-network",
        title: "Reply to 6: time out the attempt",
        story: "A client that tracks elapsed time ignores late replies. Client a times out after \
                100 ms, rolls back, and retries until the network recovers. Meanwhile b is the \
                only holder.",
        assumption: "A5 holds; network delays are unbounded",
        told_by: "Salvatore Sanfilippo, 2016",
        plan: || late_answers(false, &slow_network()),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::Progress, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "antirez-5-frozen",
        family: Family::Debate,
        twin: "antirez-5-frozen-fenced",
        title: "The limit of reply 5: a frozen virtual machine",
        story: "Client a's virtual machine is frozen for three seconds while a waits for replies. \
                The guest clock stops too. Client a checks the elapsed time, measures almost none, \
                and believes that it holds the lock that b now holds. No program in the guest can \
                detect this on its own.",
        assumption: "A5 is violated: the client's clock does not count the pause",
        told_by: "the QEMU mailing list, 2025",
        plan: || late_answers(false, &[(ASKING, Strike::Freeze(0, ms(3_000)))]),
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::Once, Verdict::Broken),
        ],
    },
    Scenario {
        name: "antirez-5-frozen-fenced",
        family: Family::Debate,
        twin: "antirez-5-frozen",
        title: "A frozen virtual machine, with fencing",
        story: "Client a was frozen and cannot detect that its lock has expired. Its fencing token \
                is 1, however, and the account has seen b's token 2. The account rejects a, which \
                requests the lock again. There are briefly two holders, but the account stays \
                correct.",
        assumption: "A5 is violated, but the resource checks fencing tokens",
        told_by: "Martin Kleppmann, 2016",
        plan: || late_answers(true, &[(ASKING, Strike::Freeze(0, ms(3_000)))]),
        run: run_into::<All>,
        expected: &[
            (Claim::Once, Verdict::Upheld),
            (Claim::InOrder, Verdict::Upheld),
            (Claim::OneHolder, Verdict::Broken),
        ],
    },
];
