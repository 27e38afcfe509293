//! What `doctor` finds on the servers of a group beside its primary.

use quorumlock_masters::{Cluster, Flavour, Group, SentinelGroup, Server};

use super::{PATIENT, ask, await_replication, restart_empty, tell};
use crate::operating::doctor::{DoctorRun, run_doctor};

fn doctor(url: &str, options: &str) -> DoctorRun {
    run_doctor(&[url.to_owned()], &format!("{PATIENT} {options}"))
}

fn count(report: &DoctorRun, check: &str) -> usize {
    let json = report.said.json();
    let findings = json["findings"].as_array().unwrap().iter();
    findings
        .filter(|it| it["check"] == check && it["level"] != "ok")
        .count()
}

#[test]
fn doctor_names_each_sentinel_that_is_slow_to_reconfigure_wrong_or_down() {
    let group = SentinelGroup::start(2);
    let (url, sentinels) = (group.url(), group.sentinels());
    ask(&url, PATIENT, "masters admit").expect(0);
    let healthy = doctor(&url, "");
    assert_eq!(
        (
            count(&healthy, "availability"),
            count(&healthy, "discovery")
        ),
        (0, 0)
    );

    // The servers' defaults, which the harness overrides.
    tell(&sentinels[1], "SENTINEL SET locks failover-timeout 180000");
    tell(&group[2], "CONFIG SET repl-diskless-sync yes");
    tell(&group[2], "CONFIG SET repl-diskless-sync-delay 5");
    let stock = doctor(&url, "");
    stock.said.expect(0);
    for (setting, server) in [
        ("failover-timeout is 180000", &sentinels[1]),
        ("repl-diskless-sync-delay is 5", &group[2]),
    ] {
        let what = format!("{setting} at {}, of", server.address());
        stock.assert_finding("note", "availability", &[0], &what);
    }

    let other = Server::start();
    tell(&sentinels[0], "SENTINEL REMOVE locks");
    tell(
        &sentinels[0],
        &format!("SENTINEL MONITOR locks 127.0.0.1 {} 2", other.port()),
    );
    let what = format!("names {} as the primary", other.address());
    doctor(&url, "").assert_finding("warning", "discovery", &[0], &what);

    sentinels[..2].iter().for_each(Server::kill);
    let report = doctor(&url, "");
    assert!(report.said.expect(0).out.contains("1 of 3 Sentinels"));
    for sentinel in &sentinels[..2] {
        let what = format!("cannot use the Sentinel {}", sentinel.address());
        report.assert_finding("warning", "discovery", &[0], &what);
    }

    // Of the Sentinels that the URL omits, only the others can tell.
    tell(&sentinels[2], "SENTINEL SET locks quorum 4");
    let url = format!(
        "redis+sentinel://{}/locks?replicas=2",
        sentinels[2].address()
    );
    doctor(&url, "").assert_finding("warning", "discovery", &[0], "could not start a failover");
}

#[test]
fn doctor_advises_a_stock_cluster_without_failing() {
    let cluster = Cluster::start(1);
    let (url, prefix) = (cluster.url(), "--prefix {locks}:");
    ask(&url, &format!("{PATIENT} {prefix}"), "masters admit").expect(0);
    let settings = [
        "cluster-require-full-coverage",
        "cluster-allow-replica-migration",
    ];
    let stock = doctor(&url, prefix);
    assert_eq!(
        stock.said.expect(0).json()["guarantee"]["kind"],
        "confirmed"
    );
    for setting in settings {
        stock.assert_finding(
            "warning",
            "availability",
            &[0],
            &format!("{setting} is yes"),
        );
        cluster
            .iter()
            .for_each(|node| tell(node, &format!("CONFIG SET {setting} no")));
    }
    assert_eq!(count(&doctor(&url, prefix), "availability"), 0);

    let replica = &cluster[cluster.primary("{locks}") + 1];
    tell(replica, "CONFIG SET requirepass other");
    let what = format!("{} of master 1", replica.address());
    doctor(&url, prefix).assert_finding("warning", "discovery", &[0], &what);
}

#[cfg(feature = "tls")]
#[test]
#[ignore = "slow"]
fn doctor_finds_the_servers_whose_certificate_is_not_pinned() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let mut authorities = String::new();
    for name in ["pinned", "other"] {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        std::fs::write(
            path(name),
            made.cert.pem() + &made.signing_key.serialize_pem(),
        )
        .unwrap();
        authorities += &made.cert.pem();
    }
    std::fs::write(path("ca"), authorities).unwrap();
    let settings = Server::builder().tls(quorumlock_masters::TlsFiles {
        cert: path("pinned"),
        key: path("pinned"),
        ca: path("ca"),
    });
    let group = SentinelGroup::around(Group::with(2, &settings), &settings);
    let refusal = ask(&group.url(), PATIENT, "status k").out;
    let (_, pin) = refusal.split_once("presented tls_fingerprint=").unwrap();
    let url = format!("{}&tls_fingerprint={}", group.url(), &pin[..64]);
    ask(&url, PATIENT, "masters admit").expect(0);
    assert_eq!(count(&doctor(&url, ""), "discovery"), 0);

    let other = path("other").display().to_string();
    let change = format!("CONFIG SET tls-cert-file {other} tls-key-file {other}");
    tell(&group[1], &change);
    let report = doctor(&url, "");
    let port = group[1]
        .tls_url()
        .unwrap()
        .rsplit(':')
        .next()
        .unwrap()
        .to_owned();
    let what = format!("cannot use the replica 127.0.0.1:{port}");
    report.assert_finding("warning", "discovery", &[0], &what);
    report.assert_finding("warning", "discovery", &[0], "certificate not trusted");
    assert_eq!(count(&report, "discovery"), 1);
}

/// Makes the next snapshot of `primary` take minutes.
fn slow_down_snapshots(primary: &Server, tag: &str) {
    tell(primary, "CONFIG SET rdb-key-save-delay 1000000");
    let fill = "for i = 1, 300 do redis.call('SET', KEYS[1] .. i, i) end";
    primary.command(&["EVAL", fill, "1", tag]).unwrap();
}

#[track_caller]
fn assert_connected(report: &DoctorRun, replicas: usize) {
    let json = report.said.json();
    assert_eq!(
        json["masters"][0]["replicas"]["connected"], replicas,
        "{json:#}"
    );
    assert!(
        !report.said.out.contains("replicas are connected"),
        "{json:#}"
    );
}

#[test]
#[ignore = "needs valkey-9"]
fn valkey_9_counts_a_dual_channel_sync_as_one_replica() {
    let settings = Server::builder().flavour(Flavour::Valkey9);
    let group = Group::with(
        2,
        &settings.args(["--dual-channel-replication-enabled", "yes"]),
    );
    slow_down_snapshots(&group[0], "data");
    restart_empty(&group, 2);
    await_replication(&group[0], |info| info.contains("connected_slaves:3"));
    assert_connected(&run_doctor(&[group.url(0)], ""), 2);
}

#[test]
#[ignore = "needs redis-8"]
fn redis_8_counts_a_slot_migration_as_no_replica() {
    let cluster = Cluster::with(1, &Server::builder().flavour(Flavour::Redis8));
    // Another slot of the same shard.
    let mut tags = (0..).map(|number| format!("{{{number}}}"));
    let source = cluster.primary("{locks}");
    let tag = tags.find(|tag| cluster.primary(tag) == source).unwrap();
    slow_down_snapshots(&cluster[source], &tag);
    let slot = cluster.slot(&tag);
    tell(
        &cluster[2 - source],
        &format!("CLUSTER MIGRATION IMPORT {slot} {slot}"),
    );
    await_replication(&cluster[source], |info| info.contains("connected_slaves:3"));
    assert_connected(&doctor(&cluster.url(), "--prefix {locks}:"), 1);
}
