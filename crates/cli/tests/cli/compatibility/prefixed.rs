//! Records that a release stored under a prefix, because its ACL forbade the shared keys, still hold.

use super::stored::{PERIOD, new};
use super::{Release, as_user, dump, fleet_with_users};
use crate::support::{WAIT_LIMIT, bare, output, words};
use quorumlock_masters::{Fleet, Server, eventually};

const SETTINGS: &str = "--max-ttl 5s --timeout 4s";

/// The next fencing token of `name`, which must not be flagged.
#[track_caller]
fn token(fleet: &Fleet, name: &str) -> u64 {
    let line = format!("{SETTINGS} acquire {name} --fenced --ttl 5s --wait 1m --json");
    let lock = new(fleet, &line).expect(0).json();
    assert_eq!(lock["fence_may_repeat"], false, "{lock}");
    lock["fence"].as_u64().unwrap()
}

/// Gives the server a new replication ID, as a failover does.
fn promote(server: &Server) {
    let upstream = Server::builder().args(["--repl-diskless-sync", "no"]);
    let upstream = upstream.start().unwrap();
    let ask = |line: &str| server.command(&words(line)).unwrap().text();

    ask(&format!("REPLICAOF 127.0.0.1 {}", upstream.port()));
    let is_linked = || ask("INFO replication").contains("link_status:up");
    assert!(eventually(WAIT_LIMIT, is_linked));
    ask("REPLICAOF NO ONE");
}

#[test]
fn a_prefixed_clock_floor_is_honoured_until_a_repair_covers_all_prefixes() {
    for release in Release::with("prefixed_floor.jsonl") {
        let fleet = fleet_with_users(3);
        dump::load(&fleet, &release.read("prefixed_floor.jsonl"), |_| true);
        assert!(!fleet[0].exists("quorumlock:repair"));
        let record = fleet[0].get("quorumlock:fence:quorumlock:locks:quorumlock:repair");
        let record = String::from_utf8(record.unwrap()).unwrap();
        let floor: u64 = record.split_once(";floor ").unwrap().1.parse().unwrap();

        // A second jump would go to today's clock.
        assert_eq!(token(&fleet, "unused"), floor + 1);

        let operator = as_user(bare(), &fleet, "operator");
        output(operator, words(&format!("{SETTINGS} masters repair"))).expect(0);
        assert!(fleet.iter().all(|it| it.exists("quorumlock:repair")));
        assert!(token(&fleet, "other") > floor);
    }
}

#[test]
fn prefixed_repairs_of_counters_and_periods_are_honoured() {
    for release in Release::with("prefixed_repairs.jsonl") {
        let fleet = fleet_with_users(3);
        dump::load(&fleet, &release.read("prefixed_repairs.jsonl"), |_| true);
        assert!(!fleet[0].exists("quorumlock:periods"));

        assert_eq!([token(&fleet, "used"), token(&fleet, "unused")], [2, 1]);
        let job = format!("{SETTINGS} run due {PERIOD} --at-most-once --wait 1m -- echo ran");
        assert_eq!(new(&fleet, &job).expect(0).out, "ran\n");
    }
}

#[test]
fn a_prefixed_lineage_spares_a_quarantine_only_for_its_own_promotion() {
    const KEY: &str = "quorumlock:fence:quorumlock:locks:quorumlock:lineage";

    for release in Release::with("prefixed_lineage.jsonl") {
        for (is_current, status) in [(true, 0), (false, 69)] {
            let fleet = fleet_with_users(1);
            promote(&fleet[0]);
            dump::load(&fleet, &release.read("prefixed_lineage.jsonl"), |_| true);
            if !is_current {
                fleet[0].command(&["SET", KEY, "earlier"]).unwrap();
            }

            let marker = fleet[0].get("quorumlock:member");
            new(&fleet, &format!("{SETTINGS} run a --no-wait -- true")).expect(status);
            assert_eq!(fleet[0].get("quorumlock:member") == marker, is_current);
            assert!(fleet[0].exists("quorumlock:lineage"));
        }
    }
}
