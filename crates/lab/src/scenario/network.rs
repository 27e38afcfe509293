//! Scenarios with delayed messages, lost messages and partitions.

use super::parts::{FOR_GOOD, cut, each, masters, ms, play, worker, writer};
use super::{Family, Scenario};
use crate::ablation::{ExtensionShortens, NoRollback, StaleToken, UndoByHash};
use crate::claims::{Claim, Verdict};
use crate::history::Kind;
use crate::plan::{ClientPlan, Jobs, Plan, Setting, Strike, Way, When};
use crate::rules::All;
use crate::run_into;
use crate::time::Time;
use std::time::Duration;

const AT_ONCE: When = When::At(Time::ZERO);

/// Three clients each reach a different one of three masters first.
fn split() -> Plan {
    let client = ClientPlan {
        jobs: Jobs::Own(3),
        ..writer(3, ms(0), ms(5))
    };
    let far = |client: u8| {
        let others = (0..3).filter(move |master| *master != client);
        each(others, AT_ONCE, cut(client, Way::Requests, ms(5)))
    };
    let faults: Vec<(When, Strike)> = (0..3).flat_map(far).collect();
    play(masters(3), vec![client; 3], &faults)
}

/// Client b starts just after a's first SETs arrive, two seconds late.
fn late_set(faults: &[(When, Strike)]) -> Plan {
    let clients = vec![writer(3, ms(0), ms(20)), writer(3, ms(2_100), ms(20))];
    play(masters(3), clients, faults)
}

/// The rollback of a's first attempt arrives after a later attempt has succeeded.
fn late_undo() -> Plan {
    let setting = Setting {
        ttl: ms(10_000),
        longest_ttl: ms(10_000),
        ends: Time::from_millis(60_000),
        ..masters(3)
    };
    let unwatched = ClientPlan {
        watchdog: false,
        ..worker(3, ms(0), ms(7_000))
    };
    let mut faults = each(0..3, AT_ONCE, cut(0, Way::Requests, ms(1_500)));
    faults.extend(each(0..3, When::Sends(0, Kind::Undo), |master| {
        Strike::Strand(0, master, ms(3_000))
    }));
    play(
        setting,
        vec![unwatched, worker(3, ms(5_000), ms(100))],
        &faults,
    )
}

/// Every master grants the lock to a, but the replies miss its timeout.
fn unheard() -> Plan {
    let begins = When::Tries(0, Duration::ZERO);
    let faults = each(0..3, begins, cut(0, Way::Answers, ms(150)));
    let clients = vec![writer(3, ms(0), ms(20)), writer(3, ms(200), ms(20))];
    play(masters(3), clients, &faults)
}

/// Client a extends its lock to only 500 ms and receives no further replies.
fn short_extension() -> Plan {
    let setting = Setting {
        ttl: ms(3_000),
        longest_ttl: ms(3_000),
        extension: Some(ms(500)),
        ..masters(5)
    };
    let holds = When::Holds(0, Duration::ZERO);
    let mut faults = each(0..5, holds, cut(0, Way::Answers, FOR_GOOD));
    let extends = When::Sends(0, Kind::Extend);
    faults.extend(each(0..5, extends, cut(0, Way::Requests, FOR_GOOD)));
    let clients = vec![worker(5, ms(0), ms(2_500)), worker(5, ms(2_000), ms(100))];
    play(setting, clients, &faults)
}

/// Partitions the masters with index `first` and above from the clients.
fn cut_off(first: u8) -> Plan {
    let setting = Setting {
        ends: Time::from_millis(5_000),
        ..masters(5)
    };
    let parts = Strike::Part {
        clients: 0b11,
        masters: (1 << first) - 1,
        breaks: false,
        span: FOR_GOOD,
    };
    let clients = vec![worker(5, ms(0), ms(100)), worker(5, ms(5), ms(100))];
    play(setting, clients, &[(AT_ONCE, parts)])
}

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "split-votes-left",
        family: Family::Network,
        twin: "split-votes",
        title: "Split votes without rollback",
        story: "Three clients ask three masters simultaneously, and each reaches a different \
                master first. Each gets one vote, short of the quorum of two. These clients do not \
                delete their keys, so for a full second the lock is neither held nor available. \
                After the keys expire, the votes may split again.",
        assumption: "R9 is disabled: failed attempts are not rolled back",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: split,
        run: run_into::<NoRollback>,
        expected: &[(Claim::NothingLeft, Verdict::Broken)],
    },
    Scenario {
        name: "split-votes",
        family: Family::Network,
        twin: "split-votes-left",
        title: "Split votes with rollback and jitter",
        story: "Three clients each get one of three votes. Each rolls back immediately and retries \
                after a random delay, so one of them arrives first and acquires the lock. With \
                three jobs each they contend repeatedly, and all of them finish.",
        assumption: "all hold",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: split,
        run: run_into::<All>,
        expected: &[
            (Claim::Progress, Verdict::Upheld),
            (Claim::NothingLeft, Verdict::Upheld),
            (Claim::OneHolder, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "late-set",
        family: Family::Network,
        twin: "late-set-in-order",
        title: "A SET that arrives after its rollback",
        story: "Client a's connections break while its SETs are in flight. It reconnects and rolls \
                back, but there is nothing to delete yet. It then acquires the lock, works and \
                exits. Two seconds later the original SETs leave a network buffer and succeed. The \
                orphaned keys block client b until they expire.",
        assumption: "violated: requests on a broken connection are never delivered later",
        told_by: "users of RustFS, issue 7962",
        plan: || {
            late_set(&each(0..3, When::Sends(0, Kind::Set), |master| {
                Strike::Strand(0, master, ms(2_000))
            }))
        },
        run: run_into::<All>,
        expected: &[
            (Claim::NothingLeft, Verdict::Broken),
            (Claim::Progress, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "late-set-in-order",
        family: Family::Network,
        twin: "late-set",
        title: "A delayed SET followed by its rollback",
        story: "Client a's SETs are delayed by two seconds, but its connections stay open. Each \
                rollback follows on the same connection and cannot overtake its SET. Every master \
                therefore creates the key and deletes it with the next command. Client b is not \
                blocked.",
        assumption: "all hold: network delays are unbounded",
        told_by: "quorumlock, rule R9",
        plan: || late_set(&each(0..3, AT_ONCE, cut(0, Way::Requests, ms(2_000)))),
        run: run_into::<All>,
        expected: &[
            (Claim::NothingLeft, Verdict::Upheld),
            (Claim::Progress, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "late-undo-same-token",
        family: Family::Network,
        twin: "late-undo-fresh-token",
        title: "A delayed rollback with a reused token",
        story: "Worker a's first attempt fails, and its connections break while the rollback is in \
                flight. The next attempt succeeds with the same owner token. The old rollback then \
                arrives, matches the token, and deletes the lock while a is working. Worker b \
                acquires it.",
        assumption: "R4 is disabled: a client reuses one token for all its attempts",
        told_by: "quorumlock, rule R4",
        plan: late_undo,
        run: run_into::<StaleToken>,
        expected: &[
            (Claim::OneHolder, Verdict::Broken),
            (Claim::OwnKeysOnly, Verdict::Broken),
        ],
    },
    Scenario {
        name: "late-undo-fresh-token",
        family: Family::Network,
        twin: "late-undo-same-token",
        title: "A delayed rollback with a fresh token per attempt",
        story: "The rollback of worker a's first attempt arrives after a later attempt has \
                succeeded. Each attempt has its own owner token. The tokens do not match, so the \
                masters keep the key.",
        assumption: "all hold: network delays are unbounded",
        told_by: "quorumlock, rule R4",
        plan: late_undo,
        run: run_into::<All>,
        expected: &[
            (Claim::OneHolder, Verdict::Upheld),
            (Claim::OwnKeysOnly, Verdict::Upheld),
        ],
    },
    Scenario {
        name: "ghost-script",
        family: Family::Network,
        twin: "ghost-script-whole",
        title: "Orphaned keys after a rollback fails with NOSCRIPT",
        story: "All masters grant the lock to client a, but their replies are delayed. It times \
                out after 100 ms and rolls back with EVALSHA. The masters have not cached the \
                script and reply NOSCRIPT, which the client no longer waits for. The keys block \
                every client, including a, for a second.",
        assumption: "R9 is disabled: a rollback depends on the server's script cache",
        told_by: "quorumlock, rule R9",
        plan: unheard,
        run: run_into::<UndoByHash>,
        expected: &[(Claim::NothingLeft, Verdict::Broken)],
    },
    Scenario {
        name: "ghost-script-whole",
        family: Family::Network,
        twin: "ghost-script",
        title: "A self-contained rollback leaves no keys",
        story: "The grants are delayed, and client a times out. Its rollback contains the whole \
                script, so it does not depend on the script cache. The keys are deleted \
                immediately.",
        assumption: "all hold",
        told_by: "quorumlock, rule R9",
        plan: unheard,
        run: run_into::<All>,
        expected: &[(Claim::NothingLeft, Verdict::Upheld)],
    },
    Scenario {
        name: "short-extension",
        family: Family::Network,
        twin: "short-extension-kept",
        title: "An extension that shortens the lock",
        story: "Worker a acquires the lock for three seconds. After one second it extends the lock \
                to 500 ms from now, which moves the expiry to 1.5 seconds. The replies are lost, \
                so a still relies on the original three seconds. Worker b acquires the lock after \
                two. An extension must never shorten the TTL.",
        assumption: "R16 is disabled: an extension overwrites the expiry unconditionally",
        told_by: "quorumlock, rule R16",
        plan: short_extension,
        run: run_into::<ExtensionShortens>,
        expected: &[(Claim::OneHolder, Verdict::Broken)],
    },
    Scenario {
        name: "short-extension-kept",
        family: Family::Network,
        twin: "short-extension",
        title: "An extension that only lengthens",
        story: "Worker a extends its lock to 500 ms from now, and the replies are lost. The keys \
                have two seconds left, so the masters leave them unchanged. Worker a's validity is \
                correct whether or not the replies arrive. Worker b waits.",
        assumption: "all hold: any reply may be lost",
        told_by: "quorumlock, rule R16",
        plan: short_extension,
        run: run_into::<All>,
        expected: &[(Claim::OneHolder, Verdict::Upheld)],
    },
    Scenario {
        name: "majority-cut",
        family: Family::Network,
        twin: "minority-cut",
        title: "Three of five masters are cut off",
        story: "A network partition separates the clients from three of the five masters. Two \
                votes are short of a quorum, so no client acquires the lock while the partition \
                lasts. That is the cost of mutual exclusion: the other three may have granted the \
                lock to a client on their side.",
        assumption: "violated: a majority of the masters is reachable",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: || cut_off(2),
        run: run_into::<All>,
        expected: &[(Claim::Progress, Verdict::Broken)],
    },
    Scenario {
        name: "minority-cut",
        family: Family::Network,
        twin: "majority-cut",
        title: "Two of five masters are cut off",
        story: "Two masters are unreachable. The other three form a quorum. Both workers acquire \
                the lock in turn, with little delay.",
        assumption: "all hold: a minority may be unreachable",
        told_by: "Salvatore Sanfilippo, 2014",
        plan: || cut_off(3),
        run: run_into::<All>,
        expected: &[
            (Claim::Progress, Verdict::Upheld),
            (Claim::OneHolder, Verdict::Upheld),
        ],
    },
];
