//! Restarts, repairs and changes of the maximum TTL, with only short-lived commands as clients.

use crate::support::{Said, WAIT_LIMIT, default_timeouts, output, words};
use quorumlock_masters::{Fleet, Server, eventually};

/// Runs a command line with a maximum TTL of 2 s, unless it has its own.
fn cli(fleet: &Fleet, line: &str) -> Said {
    let mut command = default_timeouts::on(fleet);
    command
        .env("QUORUMLOCK_MAX_TTL", "2s")
        .env("QUORUMLOCK_TIMEOUT", "5s");
    output(command, words(line))
}

/// Starts three masters, and admits them so that none is quarantined.
fn deployed(persistent: bool) -> Fleet {
    let fleet = Fleet::with(3, |_| {
        if persistent {
            Server::builder().persistent()
        } else {
            Server::builder()
        }
    })
    .unwrap();
    cli(&fleet, "masters admit").expect(0);
    fleet
}

/// Waits until the server has provably run for longer than the quarantine.
fn await_old_enough(server: &Server) {
    assert!(eventually(WAIT_LIMIT, || {
        let info = server.command(&["INFO", "server"]).unwrap().text();
        (0..4).all(|seconds| !info.contains(&format!("uptime_in_seconds:{seconds}\r")))
    }));
}

/// Each master's restart marker; empty if it has none.
fn markers(fleet: &Fleet) -> Vec<String> {
    fleet
        .iter()
        .map(|server| {
            String::from_utf8(server.get("quorumlock:member").unwrap_or_default()).unwrap()
        })
        .collect()
}

#[test]
fn the_quarantine_counts_from_the_start_of_the_process() {
    let fleets = [deployed(false), deployed(true)];
    fleets
        .iter()
        .for_each(|fleet| fleet.iter().take(2).for_each(Server::restart));
    for fleet in &fleets {
        await_old_enough(&fleet[1]);
        let before = markers(fleet);
        cli(fleet, "doctor").expect(0);
        assert_eq!(markers(fleet), before);
        cli(fleet, "run k --no-wait -- true").expect(0);
    }
}

#[test]
fn the_uptime_of_a_flushed_or_promoted_server_does_not_count() {
    let cases = [
        "FLUSHALL",
        "DEL quorumlock:member",
        "FLUSHDB,CONFIG RESETSTAT",
        "REPLICAOF 127.0.0.1 PORT,REPLICAOF NO ONE",
    ];
    let silent_primary = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent_primary.local_addr().unwrap().port();
    for (fleet, commands) in cases.map(|commands| (deployed(false), commands)) {
        await_old_enough(&fleet[0]);
        for line in commands.replace("PORT", &port.to_string()).split(',') {
            fleet[0].command(&words(line)).unwrap();
        }
        fleet[1].kill();
        let said = cli(&fleet, "run k --no-wait -- true");
        assert!(
            said.expect(69).err.contains("quarantined"),
            "{commands}: {said:?}"
        );
    }
}

#[test]
fn a_misconfigured_client_changes_nothing() {
    let fleet = deployed(false);
    for server in fleet.iter().take(2) {
        server.restart();
        let before = markers(&fleet);
        cli(&fleet, "run k --no-wait --max-ttl 9s -- true").expect(2);
        cli(&fleet, "masters set-max-ttl 9s --max-ttl 9s").expect(69);
        assert_eq!(markers(&fleet), before);
    }
    cli(&fleet, "run k --wait 30s -- true").expect(0);
}

#[test]
fn a_read_only_client_changes_nothing() {
    let fleet = deployed(false);
    // A marker whose timestamp is far in the future.
    let future = markers(&fleet)[0].replace(" 0 ", " 99999999999999 ");
    fleet[0]
        .command(&["SET", "quorumlock:member", &future])
        .unwrap();
    fleet[1].restart();
    let before = markers(&fleet);
    for line in ["status k", "doctor", "release k --token t"] {
        cli(&fleet, line);
        assert_eq!(markers(&fleet), before, "{line}");
    }
}

#[test]
fn the_maximum_ttl_changes_while_a_lock_is_held() {
    let fleet = Fleet::start(3);
    cli(&fleet, "masters admit --max-ttl 60s").expect(0);
    for (old, new) in [(60, 90), (90, 60)] {
        let both = format!("--max-ttl {old}s --next-max-ttl {new}s");
        let said = cli(
            &fleet,
            &format!("masters set-max-ttl {new}s --max-ttl {old}s"),
        );
        assert!(said.expect(2).err.contains("--next-max-ttl"), "{said:?}");
        cli(&fleet, &format!("acquire long --ttl 61s {both}")).expect(2);
        let program = env!("CARGO_BIN_EXE_quorumlock");
        cli(
            &fleet,
            &format!("run k {both} -- {program} masters set-max-ttl {new}s {both}"),
        )
        .expect(0);
        // A restart in the middle gets the new value, and the longer quarantine.
        fleet[0].restart();
        assert!(eventually(WAIT_LIMIT, || {
            cli(&fleet, &format!("run k --fenced {both} -- true")).expect(0);
            markers(&fleet)
                .iter()
                .all(|marker| marker.ends_with(&format!(" {new}000")))
        }));
        let said = cli(&fleet, &format!("status k {both}"));
        assert!(
            said.out.contains("for another 1m") && !said.out.contains("for another 1m0"),
            "{said:?}"
        );
        cli(&fleet, &format!("run k --no-wait --max-ttl {new}s -- true")).expect(0);
        cli(&fleet, &format!("run k --no-wait --max-ttl {old}s -- true")).expect(2);
    }
}

#[test]
fn fenced_commands_repair_a_master() {
    let fleet = deployed(true);
    cli(&fleet, "run idle --fenced -- true").expect(0);
    fleet[0].restart();
    assert!(eventually(WAIT_LIMIT, || {
        cli(&fleet, "run busy --fenced -- sleep 0.2").expect(0);
        fleet[0]
            .get("quorumlock:repair")
            .is_some_and(|record| record.ends_with(b"complete"))
    }));
    fleet[1].kill();
    for name in ["idle", "new"] {
        cli(&fleet, &format!("run {name} --fenced --no-wait -- true")).expect(0);
    }
}

#[test]
fn services_under_the_shipped_acl_see_a_repair() {
    let users = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docker/masters/users.conf"
    );
    let fleet = deployed(false);
    fleet[1]
        .command(&["SET", "quorumlock:fence:locks:idle", "41"])
        .unwrap();
    fleet[0].restart();
    let users = std::fs::read_to_string(users).unwrap();
    for line in users
        .lines()
        .filter(|line| line.contains("~locks:*") && line.starts_with("user "))
    {
        for server in fleet.iter() {
            server.command(&words(&format!("ACL SET{line}"))).unwrap();
        }
    }
    let by = |user: &str, line: &str| {
        let urls: Vec<_> = fleet
            .iter()
            .map(|server| format!("redis://{user}:change-me@{}", server.address()))
            .collect();
        output(
            default_timeouts::on_urls(&urls),
            words(&format!("--prefix locks: --max-ttl 2s --timeout 5s {line}")),
        )
    };
    assert!(
        by("quorumlock", "masters repair")
            .expect(69)
            .err
            .contains("'scan'")
    );
    let findings = by("quorumlock", "doctor --json").out;
    assert!(
        findings.contains("not been repaired") && findings.contains("name by name instead"),
        "{findings}"
    );
    by("operator", "masters repair").expect(0);
    assert!(
        !by("quorumlock", "doctor --json")
            .out
            .contains("not been repaired")
    );
    by("operator", "masters bound-fences").expect(2);
    fleet[1].kill();
    assert_eq!(
        by(
            "quorumlock",
            "run idle --fenced --no-wait -- printenv QUORUMLOCK_FENCE"
        )
        .expect(0)
        .out,
        "42\n"
    );
}

#[test]
fn doctor_and_status_agree_with_the_client_on_reduced_servers() {
    for (missing, unwatched, locks) in [
        ("CONFIG", false, true),
        ("INFO", false, true),
        ("TIME", false, true),
        ("INFO SCRIPT", true, true),
        ("PTTL", false, false),
        ("EVAL", false, false),
    ] {
        let renamed = missing
            .split(' ')
            .flat_map(|name| ["--rename-command", name, ""]);
        let fleet = Fleet::with(1, |_| Server::builder().args(renamed.clone())).unwrap();
        let doctor = cli(&fleet, "doctor --json");
        assert_eq!(
            (doctor.out.contains("unwatched"), doctor.code() == 0),
            (unwatched, locks),
            "{missing}: {doctor:?}"
        );
        if locks {
            cli(&fleet, "run k --fenced --no-wait -- true").expect(0);
            cli(&fleet, "masters repair").expect(0);
            assert_eq!(
                cli(&fleet, "status k").out.contains("unwatched"),
                unwatched,
                "{missing}"
            );
        }
    }
}

#[test]
fn doctor_states_the_limit_of_failovers() {
    let (fleet, replica) = (deployed(false), Server::start());
    let warns = || cli(&fleet, "doctor --json").out.contains("stale primary");
    assert!(!warns());
    replica
        .command(&["REPLICAOF", "127.0.0.1", &fleet[0].port().to_string()])
        .unwrap();
    assert!(eventually(WAIT_LIMIT, warns));
}

#[test]
fn a_running_spare_is_quarantined_while_a_lock_is_held() {
    let (fleet, spare) = (deployed(false), Server::start());
    await_old_enough(&spare);
    fleet[1].command(&words("SET k holder PX 60000")).unwrap();
    let urls = [spare.url(), fleet[1].url(), fleet[2].url()];
    let said = output(
        default_timeouts::on_urls(&urls),
        words("run k --no-wait --max-ttl 2s -- echo second"),
    );
    assert!(
        said.out.is_empty() && said.err.contains("quarantined"),
        "{said:?}"
    );
}
