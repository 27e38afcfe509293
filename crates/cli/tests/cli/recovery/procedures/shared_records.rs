//! A repair copies the records of periodic jobs to every master that can take them.

use quorumlock_masters::{Flavour, Fleet, Server};

use super::full_masters::{add_keys, set_limit, used_memory};
use super::{operator, start, teams};
use crate::recovery::{Outcome, Shell, tell};

/// A rolling restart may be about to correct its setting.
#[test]
fn a_master_that_refuses_writes_and_has_missed_a_job_fails_no_repair() {
    for setting in ["maxmemory", "min-replicas-to-write"] {
        let fleet = start(3);
        let operator = operator(&fleet.urls());
        operator.run("masters admit").expect(0);
        tell(&fleet[2..], &format!("CONFIG SET {setting} 1"));
        assert_eq!(teams(&fleet.urls())[0].job("daily"), Outcome::Ran);

        let said = operator.run("masters repair");
        let warnings = said.expect(0).err.matches("not copied to every master");
        assert_eq!(warnings.count(), 1, "{said:?}");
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
        for words in ["not copied to every master", "maxmemory of master 3"] {
            assert!(said.expect(0).err.contains(words), "{said:?}");
        }

        set_limit(&fleet[2..], |used| used + 20_000_000);
        let said = operator.run("masters repair");
        assert!(!said.expect(0).err.contains("not copied"), "{said:?}");
        let mut records = fleet[2].keys();
        records.retain(|key| key.starts_with(b"quorumlock:done:"));
        assert_eq!(records.len(), 50_000);

        // A master that has all records needs no room for them.
        set_limit(&fleet[2..], |used| used + 900_000);
        let said = operator.run("masters repair");
        assert!(!said.expect(0).err.contains("not copied"), "{said:?}");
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
    assert!(said.expect(0).err.contains("'info"), "{said:?}");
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
fn a_jobs_record_of_another_type_fails_no_repair() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    operator.run("masters admit").expect(0);
    let key = "quorumlock:done:locks:daily";
    tell(&fleet[..1], &format!("LPUSH {key} 1"));

    let said = operator.run("masters repair");
    for words in ["not copied to every master", key] {
        assert!(said.expect(0).err.contains(words), "{said:?}");
    }
}

#[test]
#[ignore = "slow; needs redis-6"]
fn sharing_the_records_of_jobs_leaves_redis_6_room_to_double_its_table_of_keys() {
    let fleet = Fleet::with(3, |_| Server::builder().flavour(Flavour::redis_6())).unwrap();
    let shell = Shell::new(fleet.urls());
    shell.run("masters admit").expect(0);
    add_keys(&fleet[..2], "quorumlock:done:report:", 1_000);
    // The table doubles at 262,144 keys, which takes 4 MB.
    add_keys(&fleet[2..], "other:", 262_000);

    set_limit(&fleet[2..], |used| used + 1_500_000);
    let said = shell.run("masters repair");
    fleet[2].command(&["SET", "probe", "1"]).unwrap();
    assert!(said.expect(0).err.contains("of master 3"), "{said:?}");

    set_limit(&fleet[2..], |used| used + 8_000_000);
    let said = shell.run("masters repair");
    assert_eq!(said.expect(0).err, "");
    let key_count = fleet[2].command(&["DBSIZE"]).unwrap().as_int().unwrap();
    assert!(key_count > 263_000, "{key_count}");
}
