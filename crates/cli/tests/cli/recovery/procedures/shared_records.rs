//! A repair copies the records of periodic jobs to every master, or fails.

use quorumlock_masters::{Flavour, Fleet, Server};

use super::full_masters::{add_keys, set_limit, used_memory};
use super::{operator, start, teams};
use crate::recovery::{Outcome, Shell, tell};

#[test]
fn a_master_that_refuses_writes_and_has_missed_a_job_fails_the_repair() {
    for setting in ["maxmemory", "min-replicas-to-write"] {
        let fleet = start(3);
        let operator = operator(&fleet.urls());
        operator.run("masters admit").expect(0);
        tell(&fleet[2..], &format!("CONFIG SET {setting} 1"));
        assert_eq!(teams(&fleet.urls())[0].job("daily"), Outcome::Ran);

        let said = operator.run("masters repair");
        assert!(said.expect(69).err.contains("master 3 ("), "{said:?}");

        // The restart corrects its setting.
        fleet[2].restart();
        operator.run("masters repair").expect(0);
    }
}

#[test]
#[ignore = "slow"]
fn sharing_the_records_of_jobs_fills_no_master() {
    for policy in ["noeviction", "volatile-lru"] {
        let fleet = start(3);
        let operator = operator(&fleet.urls());
        operator.run("masters admit").expect(0);
        tell(&fleet, &format!("CONFIG SET maxmemory-policy {policy}"));
        add_keys(&fleet[..2], "quorumlock:done:locks:report:", 50_000);

        let limit = used_memory(&fleet[2]) + 2_000_000;
        set_limit(&fleet[2..], |_| limit);
        let said = operator.run("masters repair");
        let room = limit.saturating_sub(used_memory(&fleet[2]));
        assert!(room > 300_000, "{room} bytes are left");
        assert!(
            said.expect(69).err.contains("maxmemory of master 3"),
            "{said:?}"
        );

        set_limit(&fleet[2..], |used| used + 20_000_000);
        operator.run("masters repair").expect(0);
        let mut records = fleet[2].keys();
        records.retain(|key| key.starts_with(b"quorumlock:done:"));
        assert_eq!(records.len(), 50_000);

        // A master that has all records needs no room for them.
        set_limit(&fleet[2..], |used| used + 300_000);
        operator.run("masters repair").expect(0);
    }
}

/// A master that evicts could otherwise delete a held lock to make room.
#[test]
fn the_records_of_jobs_are_not_shared_with_a_master_whose_room_is_unknown() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    operator.run("masters admit").expect(0);
    add_keys(&fleet[..2], "quorumlock:done:locks:report:", 10);
    let keys_before = fleet[2].keys();

    let without_memory = "ACL SETUSER operator -info +info|server +info|replication";
    tell(&fleet, without_memory);
    let said = operator.run("masters repair");
    assert!(said.expect(69).err.contains("+info"), "{said:?}");
    assert_eq!(fleet[2].keys(), keys_before);

    tell(&fleet, "ACL SETUSER operator +info");
    operator.run("masters repair").expect(0);
    assert_eq!(fleet[2].keys().len(), keys_before.len() + 10);

    // A master that has all records needs no room for them.
    tell(&fleet, without_memory);
    let said = operator.run("masters repair");
    assert!(!said.expect(0).err.contains("'info"), "{said:?}");
}

#[test]
fn a_jobs_record_of_another_type_fails_the_repair() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    operator.run("masters admit").expect(0);
    let key = "quorumlock:done:locks:daily";
    tell(&fleet[..1], &format!("LPUSH {key} 1"));

    let said = operator.run("masters repair");
    assert!(said.expect(69).err.contains(key), "{said:?}");
}

/// Repairs a master that has `keys` keys and `room` bytes left, and lacks a thousand records.
///
/// Each caller's `keys` is just below the number at which its server allocates a larger table.
fn assert_room_is_left_for_a_larger_table(flavour: &Flavour, keys: usize, room: u64) {
    let fleet = Fleet::with(3, |_| Server::builder().flavour(flavour.clone())).unwrap();
    let shell = Shell::new(fleet.urls());
    shell.run("masters admit").expect(0);
    add_keys(&fleet[..2], "quorumlock:done:report:", 1_000);
    add_keys(&fleet[2..], "other:", keys);
    let key_count = || fleet[2].command(&["DBSIZE"]).unwrap().as_int().unwrap();
    let keys_before = key_count();

    let limit = used_memory(&fleet[2]) + room;
    set_limit(&fleet[2..], |_| limit);
    let said = shell.run("masters repair");
    assert!(key_count() < keys_before + 200, "the table has grown");

    // Following the advice once is enough, although the table then grows.
    let advice = "raise the maxmemory of master 3 by at least ";
    let (_, amount) = said.expect(69).err.split_once(advice).unwrap();
    let megabytes: u64 = amount.split_once(" MB").unwrap().0.parse().unwrap();
    set_limit(&fleet[2..], |_| limit + megabytes * 1_000_000);
    let said = shell.run("masters repair");
    assert_eq!(said.expect(0).err, "");
    assert_eq!(key_count(), keys_before + 1_000);
}

/// Redis 6.0 allocates the table even if it does not fit. It takes 4 MiB, or 8 MiB if a snapshot
/// has deferred it.
#[test]
#[ignore = "slow; needs redis-6"]
fn sharing_the_records_of_jobs_leaves_redis_6_room_to_double_its_table_of_keys() {
    assert_room_is_left_for_a_larger_table(&Flavour::redis_6(), 262_000, 7_000_000);
}

/// Later versions allocate their 4 MiB if they just fit, which leaves nothing for locks.
#[test]
#[ignore = "slow; needs redis-8"]
fn sharing_the_records_of_jobs_leaves_redis_8_room_to_double_its_table_of_keys() {
    assert_room_is_left_for_a_larger_table(&Flavour::Redis8, 262_000, 4_900_000);
}

/// Valkey's table is full at seven times a power of two.
#[test]
#[ignore = "slow; needs valkey-9"]
fn sharing_the_records_of_jobs_leaves_valkey_9_room_to_double_its_table_of_keys() {
    assert_room_is_left_for_a_larger_table(&Flavour::Valkey9, 229_200, 4_900_000);
}

/// Large values fill a master, but not its table of keys.
#[test]
fn the_records_of_jobs_are_shared_with_a_nearly_full_master_that_has_few_keys() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    operator.run("masters admit").expect(0);
    add_keys(&fleet[..2], "quorumlock:done:locks:report:", 10);
    tell(&fleet[2..], "SETRANGE large 30000000 x");

    set_limit(&fleet[2..], |used| used + 2_000_000);
    let said = operator.run("masters repair");
    assert_eq!(said.expect(0).err, "");
    assert!(fleet[2].exists("quorumlock:done:locks:report:10"));
}

/// Repairs three masters, of which the first `holders` have records with names of `length` bytes.
/// The third master evicts, holds a lock and has `room` bytes left. Returns the errors.
fn repair_beside_a_lock(flavour: &Flavour, holders: usize, length: usize, room: u64) -> String {
    let fleet = Fleet::with(3, |_| Server::builder().flavour(flavour.clone())).unwrap();
    let shell = Shell::new(fleet.urls());
    shell.run("masters admit").expect(0);
    let prefix = format!("quorumlock:done:{}", "n".repeat(length));
    add_keys(&fleet[..holders], &prefix, 480);

    tell(&fleet[2..], "SET lock token EX 600");
    tell(&fleet[2..], "CONFIG SET maxmemory-policy volatile-lru");
    set_limit(&fleet[2..], |used| used + room);
    let said = shell.run("masters repair");
    assert!(fleet[2].exists("lock"), "{said:?}");
    said.err.clone()
}

/// The request itself takes memory, even if it changes nothing.
#[test]
#[ignore = "needs redis-8"]
fn records_that_a_nearly_full_master_has_are_not_sent_to_it_again() {
    assert_eq!(
        repair_beside_a_lock(&Flavour::Redis8, 3, 1_000, 700_000),
        ""
    );
}

#[test]
#[ignore = "needs redis-8"]
fn records_with_long_names_need_more_room() {
    let errors = repair_beside_a_lock(&Flavour::Redis8, 2, 1_000, 1_250_000);
    assert!(errors.contains("maxmemory of master 3"), "{errors}");
}

/// On Valkey, a whole page of pipelined reads takes more than this room.
#[test]
#[ignore = "needs valkey-9"]
fn reading_the_records_of_a_nearly_full_master_evicts_no_lock() {
    assert_eq!(repair_beside_a_lock(&Flavour::Valkey9, 3, 20, 75_000), "");
}
