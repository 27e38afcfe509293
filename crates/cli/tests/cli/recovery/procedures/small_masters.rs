//! A repair finds out from a sample, before it copies, whether its target is large enough.

use quorumlock_masters::{Fleet, Server, eventually};

use super::full_masters::{add_keys, info, set_limit, used_memory};
use super::{operator, start};
use crate::recovery::tell;
use crate::support::WAIT_LIMIT;

const COUNTERS: &str = "quorumlock:fence:locks:payment:";
const JOBS: &str = "quorumlock:done:locks:report:";

/// Three masters, of which the third has just been added to the list.
fn with_an_added_master() -> Fleet {
    let fleet = start(3);
    operator(&fleet.urls()[..2]).run("masters admit").expect(0);
    operator(&fleet.urls()).run("masters admit 3").expect(0);
    fleet
}

/// Three masters, of which the third has lost all its data.
fn with_an_emptied_master() -> Fleet {
    let fleet = start(3);
    operator(&fleet.urls()).run("masters admit").expect(0);
    tell(&fleet[2..], "FLUSHALL");
    fleet
}

fn key_count(server: &Server) -> i64 {
    server.command(&["DBSIZE"]).unwrap().as_int().unwrap()
}

/// Gives the third master this `limit`, which is too low for `records`, and follows the advice.
#[track_caller]
fn assert_refused_until_raised(fleet: &Fleet, limit: u64, records: i64) {
    let operator = operator(&fleet.urls());
    let before = key_count(&fleet[2]);
    set_limit(&fleet[2..], |_| limit);

    let said = operator.run("masters repair");
    let error = &said.expect(69).err;
    let copied = key_count(&fleet[2]) - before;
    assert!(copied < 10, "{copied} keys were copied: {error}");

    let advice = error.split_once("raise the maxmemory of master 3 by at least ");
    let (megabytes, _) = advice.unwrap().1.split_once(" MB").unwrap();
    let raised = limit + megabytes.parse::<u64>().unwrap() * 1_000_000;
    set_limit(&fleet[2..], |_| raised);

    operator.run("masters repair").expect(0);
    assert!(key_count(&fleet[2]) >= before + records);
    assert!(raised < 3 * used_memory(&fleet[2]), "{error}");
}

#[test]
#[ignore = "slow"]
fn a_master_that_is_too_small_gets_no_counter() {
    for fleet in [with_an_added_master(), with_an_emptied_master()] {
        add_keys(&fleet[..2], COUNTERS, 50_000);
        assert_refused_until_raised(&fleet, used_memory(&fleet[2]) + 3_000_000, 50_000);
    }
}

#[test]
#[ignore = "slow"]
fn a_repair_in_the_background_takes_no_room_either() {
    let fleet = with_an_emptied_master();
    let operator = operator(&fleet.urls());
    add_keys(&fleet[..2], COUNTERS, 50_000);
    set_limit(&fleet[2..], |used| used + 3_000_000);

    // Without the check, these pages would have been copied.
    let scans = |server: &Server| {
        let stats = info(server, "cmdstat_scan").unwrap_or_default();
        let calls = stats.split(['=', ',']).nth(1);
        calls.map_or(0, |calls| calls.parse::<u64>().unwrap())
    };
    assert!(eventually(WAIT_LIMIT, || {
        operator.run("run busy --fenced -- sleep 1").expect(0);
        fleet[..2].iter().map(scans).sum::<u64>() > 20
    }));
    assert!(key_count(&fleet[2]) < 10);
}

/// Each kind of record would fit alone, and so would those of each source.
#[test]
#[ignore = "long"]
fn the_records_of_all_kinds_and_sources_count_together() {
    for fleet in [with_an_added_master(), with_an_emptied_master()] {
        add_keys(&fleet[..1], COUNTERS, 25_000);
        add_keys(&fleet[1..2], JOBS, 25_000);
        assert_refused_until_raised(&fleet, used_memory(&fleet[2]) + 3_300_000, 50_000);
    }
}

#[test]
#[ignore = "long"]
fn counters_are_found_among_cache_keys() {
    let fleet = with_an_added_master();
    add_keys(&fleet[..2], "cache:", 200_000);
    add_keys(&fleet[..2], COUNTERS, 30_000);
    assert_refused_until_raised(&fleet, used_memory(&fleet[2]) + 1_500_000, 30_000);
}

#[test]
#[ignore = "slow"]
fn the_advice_covers_a_master_that_is_far_above_its_limit() {
    let fleet = with_an_added_master();
    add_keys(&fleet[2..], "cache:", 100_000);
    add_keys(&fleet[..2], COUNTERS, 1_000);
    assert_refused_until_raised(&fleet, used_memory(&fleet[2]) / 3, 1_000);
}

#[test]
#[ignore = "slow"]
fn only_permanent_records_that_the_target_lacks_need_room() {
    let fleet = with_an_added_master();
    add_keys(&fleet[..2], "cache:", 100_000);
    add_keys(&fleet[..2], COUNTERS, 50_000);
    add_keys(&fleet[2..], COUNTERS, 47_000);

    let expiring = "for i=1,5000 do redis.call('SET',ARGV[1]..i,7,'EX',600) end";
    for batch in 0..6 {
        let prefix = format!("{COUNTERS}{batch}:");
        fleet[0].command(&["EVAL", expiring, "0", &prefix]).unwrap();
    }

    set_limit(&fleet[2..], |used| used + 1_800_000);
    operator(&fleet.urls()).run("masters repair").expect(0);
    assert!((50_000..50_010).contains(&key_count(&fleet[2])));
}

/// One count is just above the size of a table, and the other just below the next.
#[test]
#[ignore = "slow"]
fn an_empty_master_takes_all_counters_of_others_that_are_three_quarters_full() {
    for count in [33_000, 65_000] {
        let fleet = with_an_emptied_master();
        add_keys(&fleet[..2], COUNTERS, count);

        let limit = used_memory(&fleet[0]) * 4 / 3;
        set_limit(&fleet, |_| limit);
        operator(&fleet.urls()).run("masters repair").expect(0);
        assert!(fleet[2].keys().len() >= count);
    }
}
