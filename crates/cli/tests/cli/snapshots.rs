//! The complete text and exit status of the most common errors.
//!
//! In a snapshot, `@N` is the address of master N, and `…` matches a measured time or the part of
//! a line that depends on the server's version or the operating system.

use crate::support::{Said, WAIT_LIMIT, bare, default_timeouts, on_urls, output, words};
use quorumlock_masters::{Fleet, Server, eventually};

const ACQUIRE: &str = "acquire k --ttl 60s --no-wait --timeout 10s";

#[track_caller]
fn assert_snapshot(said: &Said, status: i32, snapshot: &str) {
    let actual = &said.expect(status).err;
    let expected = format!("quorumlock: {snapshot}\n");
    let matches = |(line, pattern): (&str, &str)| match pattern.split_once('…') {
        Some((start, end)) => line
            .strip_prefix(start)
            .is_some_and(|rest| rest.ends_with(end)),
        None => line == pattern,
    };
    assert!(
        actual.lines().count() == expected.lines().count()
            && actual.lines().zip(expected.lines()).all(matches),
        "expected:\n{expected}actual:\n{actual}"
    );
}

#[track_caller]
fn check(fleet: &Fleet, line: &str, status: i32, snapshot: &str) {
    let mut snapshot = snapshot.to_owned();
    for (number, master) in (1..).zip(fleet.iter()) {
        snapshot = snapshot.replace(&format!("@{number}"), &master.address().to_string());
    }
    assert_snapshot(
        &output(default_timeouts::on(fleet), words(line)),
        status,
        &snapshot,
    );
}

/// Starts and admits one master per entry, then sends it that entry's command.
fn fleet_after(commands: &[&str]) -> Fleet {
    let fleet = Fleet::start(commands.len());
    output(
        default_timeouts::on(&fleet),
        words("masters admit --timeout 10s"),
    )
    .expect(0);
    for (master, command) in fleet.iter().zip(commands) {
        master
            .command(&command.split(' ').collect::<Vec<_>>())
            .unwrap();
    }
    fleet
}

const HOLD: &str = "SET k other PX 600000";

#[test]
fn held_groups_equal_answers() {
    check(
        &fleet_after(&[HOLD, "PING", HOLD]),
        ACQUIRE,
        75,
        r#""k" is held by another client
  master 1 (@1), master 3 (@3): denied"#,
    );
}

#[test]
fn split_vote_ignores_conflict_exit() {
    check(
        &fleet_after(&[HOLD, "SET k third PX 600000", "PING"]),
        "run k --no-wait --conflict-exit 0 --timeout 10s -- true",
        75,
        r#"the vote on "k" is split: no client holds it on a quorum (hint: wait for the lock; abandoned keys expire with their TTL)
  master 1 (@1), master 2 (@2): denied"#,
    );
}

#[test]
fn wait_timeout() {
    check(
        &fleet_after(&[HOLD]),
        "acquire k --ttl 60s --wait 2s --quiet",
        75,
        r#"timed out waiting for "k" after … attempts
  master 1 (@1): denied"#,
    );
}

#[test]
fn server_down() {
    let fleet = Fleet::start(1);
    fleet[0].kill();
    check(
        &fleet,
        ACQUIRE,
        69,
        r#"no quorum for "k" (needs 1 of 1 masters)
  master 1 (@1): connection failed (Connection refused …)
  hint: check the address, and that the server is running"#,
    );
}

#[test]
fn quarantine() {
    let fleet = fleet_after(&["PING"; 3]);
    fleet[0].restart();
    // The quarantine begins once an acquiring client has written the restart marker.
    assert!(eventually(WAIT_LIMIT, || {
        output(default_timeouts::on(&fleet), words("run other -- true")).expect(0);
        fleet[0]
            .get("quorumlock:member")
            .is_some_and(|marker| marker.starts_with(b"member "))
    }));
    fleet[1]
        .command(&["CONFIG", "SET", "maxmemory", "1"])
        .unwrap();
    check(
        &fleet,
        ACQUIRE,
        69,
        r#"no quorum for "k" (needs 2 of 3 masters)
  master 1 (@1): quarantined after a restart or first start (for another …s)
  master 2 (@2): out of memory (OOM …)
  hint: wait for the lock; quarantine ends after the maximum TTL
  hint: raise the server's memory limit, or move other data off it; a flush or eviction would delete locks"#,
    );
}

#[test]
fn wrong_password() {
    let server = Server::builder().password("s3cret").start().unwrap();
    let said = output(
        on_urls(&[server.url().replace("s3cret", "mistyped")]),
        words(ACQUIRE),
    );
    let snapshot = r#"no quorum for "k" (needs 1 of 1 masters)
  master 1 (@1): authentication failed (WRONGPASS …)
  hint: check the user, password or client certificate"#;
    assert_snapshot(
        &said,
        69,
        &snapshot.replace("@1", &server.address().to_string()),
    );
}

#[test]
fn missing_permission() {
    check(
        &fleet_after(&["ACL SETUSER default resetkeys ~quorumlock:*"]),
        ACQUIRE,
        69,
        r#"no quorum for "k" (needs 1 of 1 masters)
  master 1 (@1): permission denied (NOPERM …)
  hint: is the prefix missing, or different from that of the other clients? Locks under different prefixes do not exclude each other. Only if it is the same, grant the user the keys that locks need"#,
    );
}

#[test]
fn key_without_expiry() {
    check(
        &fleet_after(&["SET k data"]),
        "acquire k --ttl 60s --wait 30s --quiet",
        1,
        r#"the key of "k" is not a lock: it has another type or never expires (hint: inspect the key. A prefix is right only if the key is no other program's lock; if it is one, hold both locks, as the migration guide shows)
  master 1 (@1): denied"#,
    );
}

#[test]
fn extend_after_loss() {
    check(
        &fleet_after(&[HOLD]),
        "extend k --token t --ttl 60s --timeout 10s",
        76,
        r#"the lock on "k" was lost: key missing on 0 and held by another client on 1 of the masters
  master 1 (@1): not held with this token"#,
    );
}

#[test]
fn release_with_wrong_token() {
    check(
        &fleet_after(&[HOLD]),
        "release k --token t --timeout 10s",
        76,
        r#"the lock on "k" is not held with this token"#,
    );
}

#[test]
fn loss_while_running() {
    check(
        &Fleet::start(1),
        "run k --ttl 4s --max-hold 100ms --quiet -- sleep 60",
        76,
        r#"the lock on "k" was lost while COMMAND ran: the maximum hold time of 100ms was reached. COMMAND was killed by signal 15"#,
    );
}

#[test]
fn ttl_above_maximum() {
    check(
        &Fleet::start(1),
        "acquire k --ttl 5m",
        2,
        "bad input: a TTL of 5m00s exceeds the maximum TTL of 1m00s (hint: use `run` without --ttl, since it \
         extends the lock; to bound the work, add --max-hold, and for a long cooldown, --once-per. A higher \
         --max-ttl must match on all clients, and after each restart a master then grants no lock for 5m00s)",
    );
}

#[test]
fn no_masters() {
    assert_snapshot(
        &output(bare(), words(ACQUIRE)),
        2,
        r#"no masters were given: use --masters redis://HOST:PORT,… (QUORUMLOCK_MASTERS) or --masters-file (QUORUMLOCK_MASTERS_FILE)
  hint: use the masters of your other clients; only for a trial on this host, run eval "$(quorumlock masters start)""#,
    );
}

#[test]
fn malformed_url() {
    assert_snapshot(
        &output(bare(), words("status k --masters $UNSET")),
        2,
        "bad configuration: master 1: not a URL; write redis://HOST:PORT or HOST:PORT",
    );
}

#[test]
fn command_not_found() {
    assert_snapshot(
        &output(bare(), words("run k -- ./missing")),
        127,
        r#""./missing" was not found; nothing was locked"#,
    );
}
