//! `status` and `release --force` deny no holder that they cannot rule out.

use quorumlock_masters::{Flavour, Fleet, Group, Server, eventually};

use super::{PATIENT, ask, restart_empty, tell};
use crate::support::WAIT_LIMIT;

/// Masters that all have the lock `k`, and their URLs.
fn locked(masters: usize) -> (Fleet, String) {
    let fleet = Fleet::start(masters);
    let urls = fleet.urls().join(",");
    ask(&urls, PATIENT, "masters admit").expect(0);
    ask(&urls, PATIENT, "acquire k --ttl 9m").expect(0);
    assert!(eventually(WAIT_LIMIT, || fleet.holders("k").len() == masters));
    (fleet, urls)
}

#[track_caller]
fn assert_unknown(urls: &str, options: &str, code: i32) {
    let said = ask(urls, options, "status k");
    assert!(said.expect(code).out.starts_with("k: unknown"), "{said:?}");
    let json = ask(urls, options, "status k --json").expect(code).json();
    assert_eq!(json["resources"][0]["verdict"], "unknown", "{json}");
    let said = ask(urls, options, "status");
    assert!(said.expect(code).out.contains("unknown"), "{said:?}");
}

/// The same for a lock of which no master has a key.
#[track_caller]
fn assert_any_lock_is_possible(urls: &str, options: &str, code: i32) {
    assert_unknown(urls, options, code);
    let json = ask(urls, options, "status --json").expect(code).json();
    assert_eq!(json["complete"], false, "{json}");
    let said = ask(urls, options, "release other --force");
    assert!(
        said.expect(code).err.contains("unknown whether"),
        "{said:?}"
    );
    let json = ask(urls, options, "release other --force --json").json();
    assert_eq!(json["verdict"], "unknown", "{json}");
}

#[test]
fn a_bare_quorum_with_a_silent_or_restarted_master_is_unknown() {
    let (fleet, urls) = locked(3);
    tell(&fleet[2], "DEL k");
    for fail in [Server::kill, Server::restart] {
        fail(&fleet[1]);
        assert_unknown(&urls, PATIENT, 69);
        let said = ask(&urls, PATIENT, "status other");
        assert!(said.expect(0).out.starts_with("other: free\n"), "{said:?}");
    }
}

#[test]
fn a_restarted_majority_is_unknown_whatever_the_commands_max_ttl() {
    let (fleet, urls) = locked(3);
    let other_max_ttl = "--timeout 20s --connect-timeout 20s";
    let said = ask(&urls, other_max_ttl, "status other");
    assert!(said.expect(0).out.starts_with("other: free\n"), "{said:?}");
    fleet[..2].iter().for_each(Server::restart);
    assert_any_lock_is_possible(&urls, PATIENT, 69);
    // This begins the quarantine.
    ask(&urls, PATIENT, "run k -n -- true").expect(69);
    assert_unknown(&urls, PATIENT, 69);
    assert_unknown(&urls, other_max_ttl, 69);
}

#[test]
fn keys_that_survived_a_restart_of_all_masters_are_shown_with_their_owner() {
    let fleet = Fleet::with(3, |_| Server::builder().persistent()).unwrap();
    let urls = fleet.urls().join(",");
    ask(&urls, PATIENT, "masters admit").expect(0);
    ask(&urls, PATIENT, "acquire k --ttl 9m --label backup").expect(0);
    let is_recorded = || fleet.holders("quorumlock:holder:k").len() == 3;
    assert!(eventually(WAIT_LIMIT, is_recorded));
    let said = ask(&urls, PATIENT, "status k");
    assert!(!said.expect(0).out.contains("keys of"), "{said:?}");

    fleet.iter().for_each(Server::restart);
    assert_unknown(&urls, PATIENT, 69);
    for line in ["status k", "status"] {
        let said = ask(&urls, PATIENT, line);
        assert_eq!(said.out.matches("keys of pid ").count(), 1, "{said:?}");
        assert!(said.out.contains("(\"backup\")"), "{said:?}");
    }

    // Scripts may take the resource's `holder` to mean that it is held.
    let json = ask(&urls, PATIENT, "status k --json").json();
    let resource = &json["resources"][0];
    assert!(resource["holder"].is_null(), "{json}");
    for master in 0..3 {
        assert_eq!(resource["masters"][master]["holder"]["label"], "backup");
    }
}

#[test]
fn an_emptied_server_is_unknown_while_it_is_young() {
    let (fleet, url) = locked(1);
    fleet[0].restart();
    assert_any_lock_is_possible(&url, PATIENT, 0);
    assert!(eventually(WAIT_LIMIT, || {
        let said = ask(&url, "--timeout 20s --max-ttl 500ms", "status k");
        said.expect(0).out.starts_with("k: free\n")
    }));
}

#[test]
fn a_snapshots_holder_is_not_taken_for_the_present_one() {
    let (fleet, url) = locked(1);
    let inherited = ["SET", "quorumlock:member", "member earlier 0 600000"];
    fleet[0].command(&inherited).unwrap();
    assert_any_lock_is_possible(&url, PATIENT, 69);
}

/// Without `CLIENT LIST`, a replica that waits for its snapshot postpones the verdict.
#[test]
#[ignore = "needs redis-8"]
fn redis_8_counts_late_and_the_status_is_unknown() {
    let group = Group::with(2, &Server::builder().flavour(Flavour::Redis8));
    tell(&group[0], "ACL SETUSER default -client|list");
    ask(&group.url(0), PATIENT, "masters admit").expect(0);
    tell(&group[0], "CONFIG SET repl-diskless-sync-delay 600");
    restart_empty(&group, 1);
    let stats = || group[0].command(&["INFO", "stats"]).unwrap().text();
    assert!(eventually(WAIT_LIMIT, || stats().contains("sync_full:3")));
    let said = ask(&group.url(0), PATIENT, "status k");
    assert!(said.out.contains("cannot be ruled out"), "{said:?}");
    assert_any_lock_is_possible(&group.url(0), PATIENT, 69);
}

/// Python's `compat` stores such a key for `timeout=3600`.
#[test]
fn a_lock_beyond_the_max_ttl_is_listed() {
    let (fleet, url) = locked(1);
    tell(
        &fleet[0],
        "SET long 73c07d3a3d2d4b15bbd42dc7c3284d39 EX 3600",
    );
    let said = ask(&url, PATIENT, "status");
    assert!(said.expect(0).out.contains("\nlong "), "{said:?}");
}

#[cfg(feature = "postgres")]
#[test]
#[ignore = "needs postgres"]
fn a_quarantined_postgres_server_is_unknown() {
    let server = quorumlock_masters::Postgres::start();
    server
        .sql("ALTER DATABASE postgres SET quorumlock.longest_ttl = '4s'")
        .unwrap();
    // A cluster that is younger than the maximum TTL is not quarantined.
    let is_old =
        "SELECT extract(epoch FROM now()) - (system_identifier >> 32) > 5 FROM pg_control_system()";
    while server.sql(is_old).unwrap() != "t" {
        server.sql("SELECT pg_sleep(1)").unwrap();
    }
    server.restart();
    let json = ask(&server.url(), "", "status k --json").expect(69).json();
    assert_eq!(json["resources"][0]["verdict"], "unknown", "{json}");

    // Each command gets a whole quarantine.
    server.restart();
    let said = ask(&server.url(), "", "status");
    assert!(said.expect(69).out.starts_with("unknown: "), "{said:?}");
    server.restart();
    let json = ask(&server.url(), "", "status --json").expect(69).json();
    assert_eq!(json["complete"], false, "{json}");
}
