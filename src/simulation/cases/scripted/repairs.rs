//! An operator's repair is reported and recorded as complete only if it is.

use super::intercept::{Action, FORBIDDEN, FULL, Gate, LOADING, answer, intercept};
use super::{
    AHEAD_OF_CLOCK, COUNTER, MOMENT, builder, connect, flush, get, has_warned, lose_data, mark,
    masters, next_token, recorded_repair, restart, set, until, until_all_vote,
};
use crate::Membership;
use crate::config::Topology;
use crate::lock::{Redlock, Restarts};
use crate::master::restart::repair::{Repaired, admission_of};
use crate::master::{Memory, REPAIR_KEY};
use crate::quorum::Fence;
use crate::simulation::cases::failovers::contended;
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::{Data, Link, Plan, TTL};
use crate::simulation::time::{now, sleep};
use crate::simulation::world::World;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const FLOOR: &str = "quorumlock:floor:5";
const JOB: &str = "quorumlock:done:job";
const NEARLY_FULL: &str = "$40\r\nused_memory:9500000\r\nmaxmemory:9900000\r\n\r\n";
const NO_ROOM: &str = "raise the maxmemory of master 3";
const PREFIXED_RECORD: &str = "quorumlock:fence:quorumlock:p:quorumlock:repair";
const SCAN_OF_COUNTERS: &str = "SCAN 0 MATCH quorumlock:f*";
const SCAN_OF_PERIODS: &str = "SCAN 0 MATCH quorumlock:done:*";
const FORBIDDEN_KEY: &str = "-NOPERM No permissions to access a key\r\n";
/// A reply to `SCAN` that has no keys, and continues at the cursor 1.
const EMPTY_PAGE: &str = "*2\r\n$1\r\n1\r\n*0\r\n";

fn is_quarantined(redlock: &Redlock, master: usize) -> bool {
    matches!(
        redlock.memberships()[master],
        Membership::Quarantined { .. }
    )
}

/// Makes master 2 the only one that records a jump, which was to `floor`.
async fn record_jump(world: &World<'_>, redlock: &Redlock, floor: u64) {
    lose_data(world, redlock, &[2]).await;
    let floor = Fence::new(floor);
    let record = Repaired { floor }.record(&admission_of(world.marker(2).unwrap()));
    set(world.server_of(2), REPAIR_KEY, record);
}

/// Runs a repair whose scan of the counters on `source` lasts until `events` have ended. Returns the
/// text of its error.
async fn repair_interrupted(
    world: &World<'_>,
    redlock: &Redlock,
    source: usize,
    events: impl Future<Output = ()>,
) -> String {
    answer(world, source, &[("MATCH quorumlock:f*", EMPTY_PAGE)]);
    let interruption = async {
        sleep(TTL / 4).await;
        events.await;
        answer(world, source, &[]);
    };

    let (result, ()) = tokio::join!(biased; redlock.repair_masters(), interruption);
    format!("{:#}", result.unwrap_err())
}

#[test]
fn a_repair_notices_a_flush_that_has_broken_no_connection() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        flush(world.server_of(2));

        redlock.repair_masters().await.unwrap();
        assert!(recorded_repair(world, 2).is_some());
    });
}

#[test]
fn a_source_that_is_flushed_before_its_scan_is_not_taken_for_empty() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        set(world.server_of(2), COUNTER, 7);
        lose_data(world, &redlock, &[0]).await;

        let gate = Gate::before(world, 2, SCAN_OF_COUNTERS);
        let loss = async { flush(world.server_of(2)) };
        gate.interrupt(redlock.repair_masters(), loss)
            .await
            .unwrap_err();

        assert_eq!(recorded_repair(world, 0), None);
        until(|| is_quarantined(&redlock, 2)).await;
    });
}

/// Master 2 is copied first.
#[test]
fn a_source_that_restarts_before_its_turn_is_not_copied() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        set(world.server_of(1), COUNTER, 7);
        lose_data(world, &redlock, &[0]).await;

        let loss = async {
            restart(world.server_of(1), Data::Empty);
            until(|| is_quarantined(&redlock, 1)).await;
        };
        let error = repair_interrupted(world, &redlock, 2, loss).await;
        assert!(error.contains("master 2 changed while"), "{error}");
        assert_eq!(recorded_repair(world, 0), None);
    });
}

/// Master 4 is repaired from masters 3, 2 and 1, so that copy does not depend on master 0.
#[test]
fn a_repair_fails_if_a_master_has_lost_its_data_while_another_was_repaired() {
    passes_with(&masters(5), async |world| {
        let redlock = connect(world, builder(world)).await;
        lose_data(world, &redlock, &[4]).await;

        let loss = lose_data(world, &redlock, &[0]);
        let error = repair_interrupted(world, &redlock, 3, loss).await;
        assert!(error.contains("changed during the repair"), "{error}");
    });
}

/// Master 2 is reconnecting, or being admitted again, when its records are due to be copied. It votes
/// soon afterwards. Without them, master 0 would go on refusing at-most-once jobs.
#[test]
fn a_repair_fails_if_it_has_passed_over_a_source_of_periods() {
    for step in ["HELLO", "EVAL Swap"] {
        passes_with(&masters(3), async |world| {
            let redlock = connect(world, builder(world)).await;
            lose_data(world, &redlock, &[0]).await;
            next_token(&redlock, "a").await;
            until(|| recorded_repair(world, 0).is_some()).await;

            answer(world, 1, &[("MATCH quorumlock:done:*", EMPTY_PAGE)]);
            let reconnection = async {
                sleep(TTL / 4).await;
                let gate = Gate::before(world, 2, step);
                world.network.break_sockets(Link(Some(0), Some(2)), now());
                gate.reached().await;

                // The copy of the periods goes on, but the repair cannot end yet.
                answer(world, 1, &[("MATCH quorumlock:f*", EMPTY_PAGE)]);
                sleep(MOMENT).await;
                gate.open();
                until_all_vote(world, &redlock).await;
                answer(world, 1, &[]);
            };

            let (result, ()) = tokio::join!(biased; redlock.repair_masters(), reconnection);
            let error = format!("{:#}", result.unwrap_err());
            assert!(error.contains("master 3 was not available"), "{error}");
        });
    }
}

/// The last token may have been on masters 0, 1 and 2.
#[test]
fn a_master_that_needs_a_repair_is_no_source_for_another() {
    passes_with(&masters(5), async |world| {
        let redlock = connect(world, builder(world)).await;
        lose_data(world, &redlock, &[0, 1]).await;
        world.server_of(2).fail();

        redlock.repair_masters().await.unwrap_err();
        assert_eq!(
            [0, 1].map(|master| recorded_repair(world, master)),
            [None; 2]
        );
    });
}

#[test]
fn a_repair_fails_if_a_step_fails() {
    for (lost, master, request, error) in [
        (&[0][..], 0, "EVAL Spread 1 quorumlock:done:p:job", FULL),
        (&[0], 0, "SET quorumlock:periods", FULL),
        (&[], 0, "EVAL Spread 1 quorumlock:done:p:job", FULL),
        (&[], 1, SCAN_OF_PERIODS, LOADING),
        (&[], 1, "GET quorumlock:fence:other", LOADING),
    ] {
        passes_with(&masters(3), async |world| {
            let redlock = connect(world, builder(world).prefix("p:")).await;
            set(world.server_of(1), "quorumlock:done:p:job", 7);
            set(world.server_of(1), "quorumlock:fence:other", 7);
            lose_data(world, &redlock, lost).await;

            answer(world, master, &[(request, error)]);
            assert!(redlock.repair_masters().await.is_err(), "{request}");
        });
    }
}

/// Each kind of record is copied to a master that has lost it, and to one that has missed it.
#[test]
fn a_record_is_copied_to_a_master_only_once_it_shows_room() {
    const HALF_FULL: &str = "$40\r\nused_memory:5000000\r\nmaxmemory:9900000\r\n\r\n";
    const NO_LIMIT_SHOWN: &str = "$21\r\nused_memory:5000000\r\n\r\n";
    const NEVER_EVICTS: &str = "$29\r\nmaxmemory_policy:noeviction\r\n\r\n";
    const FULL_TABLE: &str = "$27\r\ndb0:keys=229376,expires=0\r\n\r\n";

    let plan = Plan {
        floors: true,
        ..masters(3)
    };
    let obstacles = [
        (NEARLY_FULL, FULL_TABLE, NO_ROOM),
        (HALF_FULL, FULL_TABLE, NO_ROOM),
        (NO_LIMIT_SHOWN, FULL_TABLE, "could evict held locks"),
        (FORBIDDEN, FULL_TABLE, "+info"),
        (HALF_FULL, FORBIDDEN, "+info"),
    ];

    for (record, lost) in [JOB, COUNTER, FLOOR]
        .into_iter()
        .flat_map(|key| [(key, &[][..]), (key, &[2])])
    {
        passes_with(&plan, async |world| {
            let redlock = connect(world, builder(world)).await;
            set(world.server_of(0), record, 7);
            lose_data(world, &redlock, lost).await;

            for (memory, keyspace, remedy) in obstacles {
                answer(
                    world,
                    2,
                    &[("INFO memory", memory), ("INFO keyspace", keyspace)],
                );
                let error = redlock.repair_masters().await.unwrap_err().to_string();
                assert!(error.contains(remedy), "{error}");
                assert_eq!(get(world.server_of(2), record), None);

                // Another restart could lose what the first has left on one master.
                let may_go_on = remedy == NO_ROOM && lost.is_empty();
                assert_eq!(error.contains("restart the next"), may_go_on, "{error}");
            }

            answer(world, 2, &[("INFO memory", NEVER_EVICTS)]);
            redlock.repair_masters().await.unwrap();
            assert_eq!(get(world.server_of(2), record).as_deref(), Some("7"));
        });
    }
}

#[test]
fn a_master_without_room_fails_a_repair_only_if_its_record_is_behind() {
    for record in [JOB, COUNTER] {
        for (stored, is_behind) in [(6, true), (7, false), (8, false)] {
            passes_with(&masters(3), async |world| {
                let redlock = connect(world, builder(world)).await;
                set(world.server_of(0), record, 7);
                set(world.server_of(2), record, stored);

                answer(world, 2, &[("INFO memory", NEARLY_FULL)]);
                assert_eq!(redlock.repair_masters().await.is_err(), is_behind);
                assert_eq!(get(world.server_of(2), record), Some(stored.to_string()));
                assert_eq!(get(world.server_of(1), record).as_deref(), Some("7"));
            });
        }
    }
}

#[test]
fn a_repair_in_the_background_waits_for_room() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        set(world.server_of(0), "quorumlock:fence:idle", 7);
        lose_data(world, &redlock, &[2]).await;

        answer(world, 2, &[("INFO memory", NEARLY_FULL)]);
        next_token(&redlock, "a").await;
        sleep(TTL).await;
        assert_eq!(get(world.server_of(2), "quorumlock:fence:idle"), None);
        assert_eq!(recorded_repair(world, 2), None);

        answer(world, 2, &[]);
        until(|| recorded_repair(world, 2).is_some()).await;
    });
}

#[test]
fn a_repair_is_not_refused_for_a_scan_that_it_does_not_need() {
    passes_with(&masters(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        answer(world, 0, &[("SCAN", FORBIDDEN)]);
        assert!(redlock.repair_masters().await.is_ok());
    });

    // This master can scan again before its quarantine ends.
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        restart(world.server_of(0), Data::Empty);
        until(|| is_quarantined(&redlock, 0)).await;

        answer(world, 0, &[("SCAN", LOADING)]);
        let recovery = async {
            sleep(TTL / 2).await;
            answer(world, 0, &[]);
        };
        let (repaired, ()) = tokio::join!(biased; redlock.repair_masters(), recovery);
        repaired.unwrap();
    });
}

/// A proxy cannot route a script without keys, which an empty page must therefore not cause.
#[test]
fn the_records_of_jobs_are_copied_from_pages_after_an_empty_one() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world).prefix("p:")).await;
        set(world.server_of(1), "quorumlock:done:p:job", 7);
        lose_data(world, &redlock, &[0]).await;

        answer(
            world,
            0,
            &[("EVAL Spread 0", "-ERR no key to route by\r\n")],
        );
        answer(world, 1, &[(SCAN_OF_PERIODS, EMPTY_PAGE)]);
        redlock.repair_masters().await.unwrap();

        let repaired = world.server_of(0);
        assert_eq!(get(repaired, "quorumlock:done:p:job").unwrap(), "7");
        assert!(get(repaired, "quorumlock:periods").is_some());
    });
}

/// Only master 1 has a floor, so the copy from master 0 has nothing to write.
#[test]
fn a_repair_copies_floors_instead_of_counters_that_expire() {
    let plan = Plan {
        floors: true,
        ..masters(2)
    };

    passes_with(&plan, async |world| {
        let redlock = connect(world, builder(world)).await;
        let source = world.server_of(1);
        set(source, FLOOR, 7);
        source
            .call(&["SET", COUNTER, "7", "PX", "60000"].map(Vec::from))
            .unwrap();

        answer(
            world,
            1,
            &[("EVAL Spread 0", "-ERR no key to route by\r\n")],
        );
        redlock.repair_masters().await.unwrap();

        assert_eq!(get(world.server_of(0), FLOOR).unwrap(), "7");
        assert_eq!(get(world.server_of(0), COUNTER), None);
    });
}

#[test]
fn a_floor_that_is_ahead_of_the_clock_prevents_a_jump() {
    let plan = Plan {
        floors: true,
        ..masters(1)
    };

    passes_with(&plan, async |world| {
        let redlock = connect(world, builder(world)).await;
        lose_data(world, &redlock, &[0]).await;
        set(world.server_of(0), FLOOR, AHEAD_OF_CLOCK);

        let error = redlock.repair_masters().await.unwrap_err();
        assert!(
            error.to_string().contains("floor:5 is ahead of the clock"),
            "{error:#}"
        );
    });
}

#[test]
fn a_recorded_jump_that_is_ahead_of_the_clock_prevents_another_until_the_loss_is_accepted() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        record_jump(world, &redlock, AHEAD_OF_CLOCK).await;
        set(world.server_of(2), COUNTER, AHEAD_OF_CLOCK + 1);
        lose_data(world, &redlock, &[0, 1]).await;

        let error = redlock.repair_masters().await.unwrap_err();
        assert!(
            error.to_string().contains("an earlier jump is ahead"),
            "{error:#}"
        );
        redlock.repair_masters_accepting_loss().await.unwrap();
    });
}

#[test]
fn a_repair_succeeds_only_if_every_master_records_the_jump() {
    for error in [FORBIDDEN_KEY, FULL] {
        passes_with(&masters(3), async |world| {
            let redlock = connect(world, builder(world).prefix("p:")).await;
            record_jump(world, &redlock, 1_000).await;

            answer(world, 0, &[("Swap 1 quorumlock:repair", error)]);
            redlock.repair_masters().await.unwrap_err();

            answer(world, 0, &[]);
            redlock.repair_masters().await.unwrap();
            assert_eq!(recorded_repair(world, 0).unwrap().floor, Fence::new(1_000));
        });
    }
}

#[test]
fn an_intact_group_gets_the_record_of_a_jump_and_keeps_its_vote() {
    let plan = Plan {
        group: contended(Topology::Sentinel, true, vec![]).group,
        ..masters(3)
    };

    passes_with(&plan, async |world| {
        let redlock = connect(world, builder(world)).await;
        record_jump(world, &redlock, 1_000).await;

        redlock.repair_masters().await.unwrap();
        assert_eq!(recorded_repair(world, 0).unwrap().floor, Fence::new(1_000));

        let diagnoses = redlock.diagnose(Restarts::Guarded).await.unwrap();
        assert_eq!(diagnoses[0].membership, Membership::Member);
    });
}

/// Its record of the jump would also say that it has all counters.
#[test]
fn a_master_that_changes_at_the_end_of_a_repair_gets_no_record_of_the_jump() {
    const PROMOTED: &str = "$42\r\nmaster_replid:next\r\nsecond_repl_offset:7\r\n\r\n";

    for is_promotion in [false, true] {
        passes_with(&masters(3), async |world| {
            let redlock = connect(world, builder(world)).await;
            record_jump(world, &redlock, 1_000).await;

            // After the scan of its counters, its marker is next read in order to share the jump.
            let has_copied = AtomicBool::new(false);
            let has_changed = AtomicBool::new(false);
            let rule = move |server: &Memory, request: &str| {
                let reads_marker = request == "INFO server" || request.starts_with("EVAL Swap");
                if reads_marker && has_copied.swap(false, Relaxed) {
                    has_changed.store(true, Relaxed);
                    if !is_promotion {
                        flush(server);
                        mark(server, server.server_time());
                    }
                }
                has_copied.fetch_or(request.starts_with(SCAN_OF_COUNTERS), Relaxed);

                match is_promotion && has_changed.load(Relaxed) && request == "INFO replication" {
                    true => Action::Reply(PROMOTED),
                    false => Action::Run,
                }
            };
            intercept(world, 0, rule);

            redlock.repair_masters().await.unwrap_err();
            assert_eq!(get(world.server_of(0), REPAIR_KEY), None);
        });
    }
}

#[test]
fn a_repair_fails_until_it_may_write_the_shared_records() {
    for forbidden in [" quorumlock:repair", " quorumlock:periods"] {
        passes_with(&masters(3), async |world| {
            let redlock = connect(world, builder(world).prefix("p:")).await;
            lose_data(world, &redlock, &[0]).await;

            answer(world, 0, &[(forbidden, FORBIDDEN_KEY)]);
            let error = redlock.repair_masters().await.unwrap_err();
            assert!(error.to_string().contains("~quorumlock:*"), "{error:#}");

            answer(world, 0, &[]);
            redlock.repair_masters().await.unwrap();
            assert!(recorded_repair(world, 0).is_some());
        });
    }
}

/// A service repairs in the background, and may read only its own counters.
#[test]
fn a_repair_that_may_not_copy_another_prefix_vouches_for_none() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world).prefix("p:")).await;
        assert_eq!(next_token(&redlock, "a").await, (1, false));
        for source in 1..3 {
            set(world.server_of(source), "quorumlock:fence:other:a", 7);
            answer(world, source, &[("fence:other:a", FORBIDDEN_KEY)]);
        }
        lose_data(world, &redlock, &[0]).await;

        assert_eq!(next_token(&redlock, "a").await, (2, false));
        sleep(TTL).await;
        assert!(has_warned(&redlock, "may not repair"));

        let error = redlock.repair_masters().await.unwrap_err();
        assert!(error.to_string().contains("~quorumlock:*"), "{error:#}");
        assert_eq!(recorded_repair(world, 0), None);
    });
}

/// Each master has a record for one prefix alone, which has the only copy of a clock floor.
#[test]
fn the_floor_of_one_prefix_survives_a_repair_of_all() {
    const FLOOR: u64 = 5_000;

    passes_with(&masters(3), async |world| {
        let settings = builder(world).prefix("p:").fence_jump(false);
        let redlock = connect(world, settings).await;
        lose_data(world, &redlock, &[0, 1, 2]).await;
        let floor = Fence::new(FLOOR);
        for master in 0..3 {
            let record = Repaired { floor }.record(&admission_of(world.marker(master).unwrap()));
            set(world.server_of(master), PREFIXED_RECORD, record);
        }
        assert_eq!(next_token(&redlock, "a").await, (FLOOR + 1, false));

        // Those records say nothing about other prefixes.
        redlock.repair_masters().await.unwrap_err();
        redlock.repair_masters_accepting_loss().await.unwrap();
        for master in 0..3 {
            assert_eq!(recorded_repair(world, master), Some(Repaired { floor }));
        }
    });
}

/// A Cluster keeps other tags in other slots, perhaps on other nodes.
#[test]
fn a_repair_with_a_cluster_covers_its_hash_tag() {
    let plan = Plan {
        group: contended(Topology::Cluster, true, vec![]).group,
        ..masters(3)
    };

    passes_with(&plan, async |world| {
        let prefix = format!("{}team:", world.tag());
        let redlock = connect(world, builder(world).prefix(prefix)).await;
        let own = format!("quorumlock:fence:{}a", world.tag());
        set(world.server_of(1), &own, 7);
        set(world.server_of(1), "quorumlock:fence:{other}a", 7);
        lose_data(world, &redlock, &[2]).await;

        redlock.repair_masters().await.unwrap();
        assert!(get(world.server_of(2), &own).is_some());
        assert_eq!(get(world.server_of(2), "quorumlock:fence:{other}a"), None);
        // That record would vouch for the other tag too.
        assert_eq!(recorded_repair(world, 2), None);
    });
}

/// A plain master was repaired for one prefix of the tag, so it may lack the other's last token.
#[test]
fn a_repair_of_a_mixed_list_vouches_for_no_other_prefix() {
    let plan = Plan {
        group: contended(Topology::Cluster, true, vec![]).group,
        ..masters(3)
    };

    passes_with(&plan, async |world| {
        let prefix = |team| format!("{}{team}:", world.tag());
        let first = connect(world, builder(world).prefix(prefix("a"))).await;
        for master in [1, 0] {
            lose_data(world, &first, &[master]).await;
            first.repair_masters().await.unwrap();
        }
        assert_eq!(next_token(&first, "x").await, (1, false));

        let second = connect(world, builder(world).prefix(prefix("b"))).await;
        let diagnoses = second.diagnose(Restarts::Guarded).await.unwrap();
        let needs_repair = Vec::from_iter(diagnoses.iter().map(|it| it.needs_repair));
        assert_eq!(needs_repair, [true, true, false]);
    });
}

/// A scan's cursor means nothing to the new process.
#[test]
fn without_restart_detection_a_repair_fails_if_its_source_restarts() {
    passes_with(&masters(2), async |world| {
        let builder = builder(world).restarts(Restarts::Off);
        let redlock = builder.connect().await.unwrap();
        set(world.server_of(0), COUNTER, 7);

        let gate = Gate::before(world, 1, "EVAL Spread");
        let restart = async {
            restart(world.server_of(0), Data::Kept);
            sleep(2 * MOMENT).await;
        };
        let error = gate
            .interrupt(redlock.repair_masters(), restart)
            .await
            .unwrap_err();
        assert!(
            error.to_string().contains("changed during the repair"),
            "{error:#}"
        );
    });
}
