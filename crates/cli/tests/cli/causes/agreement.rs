//! Stages each failure of a group, and requires every command to name the same cause.

use quorumlock_masters::{Cluster, Fleet, Group, SentinelGroup, Server};

use super::{PATIENT, WAITING, ask, await_replication, restart_empty, tell};
use crate::support::{WAIT_LIMIT, on, output, words};

/// What goes wrong, how that is staged, and the cause that must be named. Rows share their servers,
/// so each also undoes the previous one.
type Row<'a> = (&'a str, &'a dyn Fn(), &'a str);

/// `run` begins a quarantine, which erases the evidence. So the others are asked before and after it.
const COMMANDS: [&str; 6] = [
    "status k",
    "doctor --json",
    "run k --no-wait -- true",
    "status k",
    "status",
    "doctor --json",
];

fn check(url: &str, prefix: &str, rows: &[Row<'_>]) {
    let mut faults = Vec::new();
    for (failure, stage, cause) in rows {
        stage();
        let is_quarantine = cause.starts_with("quarantined");
        let waits = cause.starts_with("not confirmed");
        let options = format!("{} {prefix}", if waits { WAITING } else { PATIENT });
        for line in &COMMANDS[if is_quarantine { 0 } else { 2 }..] {
            let said = ask(url, &options, line);
            let text = format!("{}{}", said.out, said.err);
            let is_named = [" (", ","]
                .iter()
                .any(|end| text.contains(&format!("{cause}{end}")));
            let denies_locks = text.starts_with("k: free") || text.starts_with("no locks");
            if !is_named || said.code() == 0 || denies_locks {
                faults.push(format!("{failure}: `{line}` must say '{cause}': {said:?}"));
            }
        }
        if is_quarantine {
            ask(url, &options, "masters admit").expect(0);
            ask(url, &options, "run k --no-wait -- true").expect(0);
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

fn evict_everything(server: &Server) {
    tell(server, "CONFIG SET maxmemory-policy allkeys-random");
    tell(server, "CONFIG SET maxmemory 1");
    let is_empty = || server.command(&["DBSIZE"]).unwrap().as_int() == Some(0);
    assert!(quorumlock_masters::eventually(WAIT_LIMIT, is_empty));
    tell(server, "CONFIG SET maxmemory 0");
    tell(server, "CONFIG SET maxmemory-policy noeviction");
}

/// Lets the marker count from now, as the releases that store no cause do.
fn quarantine_without_a_cause(server: &Server) {
    let script = "local marker, now = redis.call('GET', KEYS[1]), redis.call('TIME')[1] .. '000'
        redis.call('SET', KEYS[1], (marker:gsub('%d+( %d+)$', now .. '%1')))";
    let call = ["EVAL", script, "1", "quorumlock:member"];
    server.command(&call).unwrap();
}

#[test]
#[ignore = "slow"]
fn all_commands_name_the_same_cause_under_sentinel() {
    let group = SentinelGroup::start(2);
    let primary = || &group[group.primary()];
    let restart_replicas = || {
        (1..3).for_each(|index| restart_empty(&group, index));
        await_replication(&group[0], |info| {
            info.matches("state=online").count() == 2 && !info.contains(",offset=0,")
        });
    };
    let fail_over = || {
        group.await_replicas();
        group.force_failover();
        group.await_replicas();
    };
    let hand_over = || {
        let old = primary();
        tell(old, "FAILOVER");
        await_replication(old, |info| {
            info.contains("role:slave") && info.contains("no-failover")
        });
    };
    #[rustfmt::skip]
    let rows: [Row<'_>; 13] = [
        ("a new group", &|| (), "quarantined because it had no restart marker"),
        ("no replica", &|| group[1..].iter().for_each(Server::kill), "not confirmed by its replicas"),
        ("both replicas return", &restart_replicas, "quarantined after its replicas resynchronized"),
        ("no lineage", &|| tell(primary(), "DEL quorumlock:lineage"), "quarantined because its replication history is unknown"),
        ("an eviction", &|| evict_everything(primary()), "quarantined after an eviction"),
        ("a flush too", &|| tell(primary(), "FLUSHALL"), "quarantined after a flush or eviction"),
        ("no recorded cause", &|| quarantine_without_a_cause(primary()), "quarantined because it may have lost locks"),
        ("a failover", &fail_over, "quarantined after a failover"),
        ("a flush", &|| tell(primary(), "FLUSHALL"), "quarantined after a flush"),
        ("the server's own FAILOVER", &hand_over, "server is a replica"),
        ("a password", &|| tell(primary(), "CONFIG SET requirepass other"), "authentication failed"),
        ("no primary", &|| primary().kill(), "connection failed"),
        ("no Sentinel", &|| group.sentinels().iter().for_each(Server::kill), "no primary found"),
    ];
    check(&group.url(), "", &rows);
}

#[test]
#[ignore = "slow"]
fn all_commands_name_the_same_cause_in_a_cluster() {
    const TAG: &str = "{locks}";
    let cluster = Cluster::start(1);
    let (url, prefix) = (cluster.url(), "--prefix {locks}:");
    ask(&url, &format!("{PATIENT} {prefix}"), "masters admit").expect(0);
    let fail_over = || {
        cluster.force_failover(TAG);
        cluster.await_replicas();
    };
    let restart = || {
        let primary = &cluster[cluster.primary(TAG)];
        tell(primary, "SAVE");
        primary.restart();
        cluster.await_replicas();
    };
    let lose_a_slot = || {
        cluster
            .iter()
            .for_each(|node| tell(node, "CLUSTER DELSLOTS 16383"))
    };
    #[rustfmt::skip]
    let rows: [Row<'_>; 5] = [
        ("a restart", &restart, "quarantined after another process took over its slot"),
        ("a failover", &fail_over, "quarantined after a failover"),
        ("a migration", &|| cluster.migrate(TAG).finish(), "quarantined after a slot migration"),
        ("back to the promoted node", &|| cluster.migrate(TAG).finish(), "quarantined after a slot migration"),
        ("another shard is lost", &lose_a_slot, "not serving the locks now"),
    ];
    check(&url, prefix, &rows);
}

/// From its snapshot, a primary reports the same replication IDs as a promoted replica.
#[test]
fn a_restart_is_not_called_a_failover() {
    let group = Group::start(1);
    ask(&group.url(0), PATIENT, "masters admit").expect(0);
    let restart = || {
        tell(&group[0], "SAVE");
        group[0].restart();
        await_replication(&group[0], |info| info.contains("state=online"));
    };
    check(
        &group.url(0),
        "",
        &[("a restart", &restart, "quarantined after a restart")],
    );
}

#[test]
fn each_of_several_masters_has_its_own_cause() {
    let (fleet, group) = (Fleet::start(2), Group::start(2));
    let ask = |line: &str| {
        let mut command = on(&fleet);
        let urls = [fleet.urls(), vec![group.url(0)]].concat();
        command
            .env("QUORUMLOCK_MASTERS", urls.join(","))
            .args(words(PATIENT));
        let said = output(command, words(line));
        said.out + &said.err
    };
    ask("masters admit");
    tell(&fleet[1], "FLUSHDB");
    for index in 1..3 {
        restart_empty(&group, index);
        await_replication(&group[index], |info| info.contains("master_link_status:up"));
    }
    await_replication(&group[0], |info| !info.contains(",offset=0,"));
    for line in COMMANDS {
        let text = ask(line);
        for (server, cause) in [
            (&fleet[1], "a flush"),
            (&group[0], "its replicas resynchronized"),
        ] {
            let expected = format!("{}): quarantined after {cause}", server.address());
            assert!(
                text.contains(&expected),
                "`{line}` lacks '{expected}': {text}"
            );
        }
    }
}
