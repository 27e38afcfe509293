//! Fencing counters fill the masters: the warning, the migration, and the way back to locks.

use quorumlock_masters::{Fleet, Server};

use super::workload::{assert_undisturbed, refusals_during};
use super::{findings, operator, printed, remedy, section, server, start, teams};
use crate::recovery::{JUMPED, Outcome, tell};

/// The value of every counter that [`add_counters`] writes.
const LAST_TOKEN: u64 = 7;

pub(super) fn info(server: &Server, field: &str) -> Option<String> {
    let info = server.command(&["INFO", "everything"]).unwrap().text();
    let mut lines = info.lines();
    let value = lines.find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.map(str::to_owned)
}

pub(super) fn used_memory(server: &Server) -> u64 {
    info(server, "used_memory").unwrap().parse().unwrap()
}

/// Writes the keys `prefix` 1 to `count` in batches, since one long script can outlast the
/// timeout of a command on a busy machine.
pub(super) fn add_keys(fleet: &[Server], prefix: &str, count: usize) {
    const BATCH: usize = 5_000;
    let script = "for i=ARGV[2],ARGV[3] do redis.call('SET',ARGV[1]..i,ARGV[4]) end";
    let value = LAST_TOKEN.to_string();

    for first in (1..=count).step_by(BATCH) {
        let last = count.min(first + BATCH - 1);
        let (first, last) = (first.to_string(), last.to_string());
        let command = ["EVAL", script, "0", prefix, &first, &last, &value];
        for server in fleet {
            server.command(&command).unwrap();
        }
    }
}

/// What one-off names leave behind, for each team.
fn add_counters(fleet: &[Server], count: usize) {
    for team in ["locks", "billing"] {
        add_keys(fleet, &format!("quorumlock:fence:{team}:payment:"), count);
    }
}

pub(super) fn set_limit(fleet: &[Server], limit: impl Fn(u64) -> u64) {
    for server in fleet {
        let limit = limit(used_memory(server)).to_string();
        let command = ["CONFIG", "SET", "maxmemory", &limit];
        server.command(&command).unwrap();
    }
}

pub(super) fn fill_to(fleet: &[Server], percent: u64) {
    set_limit(fleet, |used| used * 100 / percent);
}

/// Three masters on which each team has had a token, and run a job.
fn in_use() -> Fleet {
    let fleet = start(3);
    for team in teams(&fleet.urls()) {
        assert_eq!(team.token("first"), (1, false));
        assert_eq!(team.job("daily"), Outcome::Ran);
    }
    fleet
}

/// Asserts that old names continue above their tokens, and that no job runs again.
fn assert_nothing_is_forgotten(fleet: &Fleet) {
    for team in teams(&fleet.urls()) {
        let (token, is_flagged) = team.token("payment:4821");
        assert!(token > LAST_TOKEN && !is_flagged, "{token}");
        assert_eq!(team.job("daily"), Outcome::Skipped);
    }
}

#[test]
fn masters_that_are_switched_before_their_first_lock_keep_no_counter() {
    let [bound, _] = printed("counters.md", "Switching an older deployment");
    for mode in ["default", "strict"] {
        let fleet = start(3);
        let operator = operator(&fleet.urls()).with("RESTARTS", mode);
        operator.run(&bound).expect(0);
        if mode == "strict" {
            operator.run("masters admit").expect(0);
        }

        for team in teams(&fleet.urls()) {
            let line = "run payment:4821 --fenced --no-wait -- printenv QUORUMLOCK_FENCE";
            assert_eq!(team.with("RESTARTS", mode).run(line).expect(0).out, "1\n");
        }
        let counter = "quorumlock:fence:billing:payment:4821";
        let is_permanent =
            |server: &Server| server.command(&["PTTL", counter]).unwrap().as_int() == Some(-1);
        assert!(!fleet.iter().any(is_permanent));
    }
}

#[test]
#[ignore = "slow"]
fn doctor_names_the_counters_and_their_migration_fills_no_master() {
    let fleet = in_use();
    let operator = operator(&fleet.urls());
    add_counters(&fleet, 50_000);

    fill_to(&fleet, 10);
    assert!(findings(&operator, "fence_storage").is_empty());

    fill_to(&fleet, 50);
    assert_eq!(findings(&operator, "fence_storage")[0]["level"], "note");
    assert!(remedy(&operator, "fence_storage").contains("bound-fences"));
    operator.run("doctor").expect(0);

    fill_to(&fleet, 85);
    assert!(remedy(&operator, "head_room").contains("bound-fences"));

    let [bound, repair] = printed("counters.md", "Switching an older deployment");
    tell(&fleet, "ACL SETUSER quorumlock -incr");
    tell(&fleet, "ACL SETUSER billing -incr");
    assert_undisturbed(&teams(&fleet.urls()), || {
        operator.run(&repair).expect(0);
        operator.run(&bound).expect(0);
    });

    for server in fleet.iter() {
        assert_eq!(info(server, "errorstat_OOM"), None);
        assert!(server.keys().len() < 4_200);
    }
    assert!(findings(&operator, "fence_storage").is_empty());
    assert_nothing_is_forgotten(&fleet);
}

#[test]
#[ignore = "slow"]
fn doctor_blames_counters_only_if_they_fill_the_master() {
    let fleet = start(1);
    let operator = operator(&fleet.urls());
    add_keys(&fleet, "cache:", 100_000);
    add_counters(&fleet, 1_000);
    fill_to(&fleet, 85);
    assert!(findings(&operator, "fence_storage").is_empty());
    assert!(remedy(&operator, "head_room").contains("move other data"));

    // A migration for one prefix leaves the counters of the other.
    tell(&fleet, "CONFIG SET maxmemory 0");
    add_counters(&fleet, 100_000);
    let migration = "masters bound-fences --no-old-clients";
    operator.run(migration).expect(0);
    fill_to(&fleet, 70);
    assert!(remedy(&operator, "fence_storage").contains("bound-fences"));
}

#[test]
fn a_migration_that_would_fill_a_master_changes_nothing() {
    let fleet = in_use();
    let operator = operator(&fleet.urls());
    let [bound, _] = printed("counters.md", "Switching an older deployment");
    let leave_little_room = || set_limit(&fleet[2..], |used| used + 400_000);

    leave_little_room();
    let said = operator.run(&bound);
    assert!(said.expect(69).err.contains("needs 1024 kB"), "{said:?}");
    for server in fleet.iter() {
        let is_floor = |key: &Vec<u8>| key.starts_with(b"quorumlock:floor:");
        assert!(!server.keys().iter().any(is_floor));
    }

    // Enough counters make their own room.
    tell(&fleet, "CONFIG SET maxmemory 0");
    add_counters(&fleet, 5_000);
    leave_little_room();
    operator.run(&bound).expect(0);

    // A repetition needs none.
    leave_little_room();
    operator.run(&bound).expect(0);
    assert_nothing_is_forgotten(&fleet);
}

#[test]
#[ignore = "slow"]
fn full_masters_grant_locks_again_after_the_migration() {
    let fleet = in_use();
    let operator = operator(&fleet.urls());
    let teams = teams(&fleet.urls());
    let [doctor, bound, repair] = printed("operating.md", "The masters are full");

    // Masters do not fill up at the same moment, so each has counters that the others lack.
    add_counters(&fleet, 20_000);
    add_keys(&fleet[..1], "quorumlock:fence:locks:late:", 10);
    fill_to(&fleet, 110);
    for team in &teams {
        let said = team.run("run k --no-wait -- true");
        assert!(said.expect(69).err.contains("out of memory"), "{said:?}");
    }

    // Until they have room, the masters cannot get each other's counters.
    let said = operator.run(&repair);
    assert!(said.expect(69).err.contains("out of memory"), "{said:?}");

    refusals_during(&teams, || {
        assert!(operator.run(&doctor).out.contains("bound-fences"));
        operator.run(&bound).expect(0);
        operator.run(&repair).expect(0);
    });

    assert_nothing_is_forgotten(&fleet);
    assert!(teams.iter().all(|team| team.token("first").0 < JUMPED));
}

/// Such a master cannot even store its marker.
#[test]
#[ignore = "slow"]
fn masters_that_have_restarted_full_are_migrated_too() {
    let fleet = Fleet::with(3, |_| server().args(["--maxmemory", "4mb"])).unwrap();
    let operator = operator(&fleet.urls());
    let teams = teams(&fleet.urls());
    let [_, bound, repair] = printed("operating.md", "The masters are full");
    assert!(teams.iter().all(|team| team.job("daily") == Outcome::Ran));

    tell(&fleet, "CONFIG SET maxmemory 0");
    add_counters(&fleet, 25_000);
    fleet.iter().for_each(Server::restart);

    refusals_during(&teams, || {
        operator.run(&bound).expect(0);
        operator.run(&repair).expect(0);
    });
    assert_nothing_is_forgotten(&fleet);
}

/// Three full masters, each of which has missed a token and a job, as they do when they fill up.
fn filled_by_other_data() -> Fleet {
    let fleet = in_use();
    add_counters(&fleet, 5_000);
    add_keys(&fleet, "cache:", 50_000);

    // Masters that have ever restarted take part in a repair differently.
    let operator = operator(&fleet.urls());
    fleet[2].restart();
    operator.run("masters repair").expect(0);

    for (index, server) in fleet.chunks(1).enumerate() {
        let name = format!("missed-{index}");
        let [team, _] = teams(&fleet.urls());
        team.token(&name);
        assert_eq!(team.job(&name), Outcome::Ran);
        let keys = format!("quorumlock:done:locks:{name} quorumlock:fence:locks:{name}");
        tell(server, &format!("DEL {keys}"));
    }
    fill_to(&fleet, 110);
    fleet
}

#[test]
#[ignore = "slow"]
fn an_administrator_gives_full_masters_a_higher_limit() {
    let [.., repair] = printed::<3>("operating.md", "The masters are full");
    let fleet = filled_by_other_data();

    refusals_during(&teams(&fleet.urls()), || {
        fill_to(&fleet, 50);
        operator(&fleet.urls()).run(&repair).expect(0);
    });
    assert_nothing_is_forgotten(&fleet);
}

#[test]
#[ignore = "slow"]
fn without_an_administrator_full_masters_get_a_higher_limit_one_at_a_time() {
    const GO_ON: &str = "you may restart the next one";
    assert!(section("operating.md", "The masters are full").contains(GO_ON));
    let [doctor, _, repair] = printed("operating.md", "The masters are full");
    let fleet = filled_by_other_data();
    let operator = operator(&fleet.urls());
    let teams = teams(&fleet.urls());
    assert!(!operator.run(&doctor).out.contains("bound-fences"));

    // The servers' own configuration has no limit.
    refusals_during(&teams, || {
        for server in &fleet[..2] {
            server.restart();
            let said = operator.run(&repair);
            assert!(said.expect(69).err.contains(GO_ON), "{said:?}");
        }
    });
    assert_undisturbed(&teams, || {
        fleet[2].restart();
        operator.run(&repair).expect(0);
    });

    // A restart of all at once would have made tokens jump, and refused the job that is due.
    assert_nothing_is_forgotten(&fleet);
    for team in &teams {
        assert!(team.token("first").0 < JUMPED);
        assert_eq!(team.job("due"), Outcome::Ran);
    }
    for index in 0..3 {
        assert_eq!(teams[0].job(&format!("missed-{index}")), Outcome::Skipped);
    }
}

#[test]
#[ignore = "slow"]
fn a_record_that_only_informs_doctor_fails_no_repair() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    operator.run("masters admit").expect(0);
    fleet.iter().for_each(Server::restart);
    operator.run("masters repair").expect(0);

    // Earlier releases write no record that only repeats the time of the admission.
    let gains_nothing = |server: &&Server| {
        let record = server
            .command(&["GET", "quorumlock:periods"])
            .unwrap()
            .text();
        let words = Vec::from_iter(record.split([' ', ';']));
        matches!(words[..], [_, admitted, "since", since] if since == admitted)
    };
    let first = fleet.iter().find(gains_nothing).unwrap();
    first.command(&["DEL", "quorumlock:periods"]).unwrap();

    set_limit(&fleet, |_| 1);
    operator.run("masters repair").expect(0);
}

#[test]
fn the_migration_works_without_pttl() {
    let fleet = in_use();
    let [bound, _] = printed("counters.md", "Switching an older deployment");
    add_counters(&fleet, 5_000);
    tell(&fleet, "ACL SETUSER operator -pttl");

    operator(&fleet.urls()).run(&bound).expect(0);
    assert!(fleet.iter().all(|server| server.keys().len() < 4_200));
    assert_nothing_is_forgotten(&fleet);
}

#[test]
fn a_cache_at_its_limit_is_migrated() {
    let fleet = start(1);
    let [bound, _] = printed("counters.md", "Switching an older deployment");
    add_keys(&fleet, "cache:", 20_000);
    tell(&fleet, "CONFIG SET maxmemory-policy allkeys-lru");
    set_limit(&fleet, |used| used + 400_000);

    operator(&fleet.urls()).run(&bound).expect(0);
}
