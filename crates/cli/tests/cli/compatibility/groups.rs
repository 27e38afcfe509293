//! Keys that a release wrote on a replicated group and in a Cluster open unchanged, and the last
//! release's ACLs for them suffice.

use super::{Release, dump, released, released_acl};
use crate::support::{Said, WAIT_LIMIT, bare, output, words};
use quorumlock_masters::{Cluster, Group, SentinelGroup, Server, eventually};
use std::process::Command;
use std::slice;

pub(super) const PREFIX: &str = "{locks}:";

/// With `strict`, a group votes only if it was admitted or its records say so.
pub(super) fn on_group(binary: Command, url: &str, line: &str) -> Said {
    with_prefix(binary, url, PREFIX, line)
}

pub(super) fn with_prefix(mut binary: Command, url: &str, prefix: &str, line: &str) -> Said {
    binary.args(["--masters", url, "--prefix", prefix]);
    output(
        binary,
        words(&format!("--restarts strict --timeout 20s {line}")),
    )
}

/// An admitted group with a held lock, and another whose last fencing token was 42.
fn record(url: &str, primary: &Server) -> String {
    for line in [
        "masters admit",
        "raise-fence free --seen 41",
        "run free --fenced -- true",
        "acquire held --ttl 1m",
    ] {
        on_group(released(), url, line).expect(0);
    }
    dump::dump(slice::from_ref(primary))
}

/// Loads the fixture, whose records have names that end with `tag`, and uses the group.
fn check(recorded: &str, url: &str, primary: &Server, tag: &str) {
    dump::load(slice::from_ref(primary), recorded, |_| true);
    let records = ["member", "lineage"].map(|name| format!("quorumlock:{name}{tag}"));
    let stored = || records.each_ref().map(|key| primary.get(key).unwrap());
    let before = stored();
    on_group(bare(), url, "acquire held --ttl 1m -n").expect(75);
    let said = on_group(bare(), url, "acquire free --ttl 1m --fenced -n --json");
    let lock = said.expect(0).json();
    assert_eq!(lock["fence"], 43, "{said:?}");
    assert_eq!(lock["fence_may_repeat"], false, "{said:?}");
    assert_eq!(stored(), before);
    // Version 0.1.1 wrote `1` here. Version 0.1.2 relies on the count.
    let syncs = primary.get(format!("quorumlock:confirm{tag}")).unwrap();
    assert!(syncs.starts_with(b"syncs "), "{syncs:?}");
}

#[test]
fn records_of_a_replicated_group_are_honoured() {
    Release::record("group.jsonl", || {
        let group = Group::start(2);
        record(&group.url(0), &group[0])
    });
    for release in Release::since(3) {
        let group = Group::start(2);
        check(&release.read("group.jsonl"), &group.url(0), &group[0], "");
    }
}

#[test]
fn tagged_records_of_a_cluster_are_honoured() {
    Release::record("cluster.jsonl", || {
        let cluster = Cluster::start(2);
        record(&cluster.url(), &cluster[cluster.primary(PREFIX)])
    });
    let cluster = Cluster::start(2);
    let primary = &cluster[cluster.primary(PREFIX)];
    for release in Release::since(3) {
        primary.command(&["FLUSHALL"]).unwrap();
        check(
            &release.read("cluster.jsonl"),
            &cluster.url(),
            primary,
            "{locks}",
        );
    }
}

/// Both replicas have synchronized anew since the record, as they do after following a rival.
#[test]
fn a_recorded_count_of_synchronizations_reveals_later_ones() {
    let group = Group::start(2);
    let recorded = Release::first_with(4).read("group.jsonl");
    dump::load(&group[..1], &recorded, |_| true);
    for replica in 1..3 {
        group[replica].command(&["REPLICAOF", "NO", "ONE"]).unwrap();
        group.follow(replica, 0);
    }
    let refusal = || on_group(bare(), &group.url(0), "acquire free --ttl 1m -n");
    let is_quarantined = || refusal().expect(69).err.contains("quarantined");
    assert!(eventually(WAIT_LIMIT, is_quarantined));
}

/// The replicas resynchronize partially, which the count of synchronizations does not show.
#[test]
fn recorded_links_reveal_that_all_were_replaced() {
    for release in Release::since(5) {
        for has_record in [true, false] {
            let group = Group::start(2);
            dump::load(&group[..1], &release.read("group.jsonl"), |key| {
                has_record || key != "quorumlock:links"
            });
            group[0]
                .command(&words("CLIENT KILL TYPE replica"))
                .unwrap();
            let is_decided = || {
                let said = on_group(bare(), &group.url(0), "acquire free --ttl 1m -n");
                let is_quarantined = said.err.contains("quarantined");
                let is_decided = is_quarantined || said.code() == 0;
                assert!(!is_decided || is_quarantined == has_record, "{said:?}");
                is_decided
            };
            assert!(eventually(WAIT_LIMIT, is_decided));
        }
    }
}

/// Runs the commands of `acl`, which create the user `app`.
pub(super) fn create_user(servers: &[Server], acl: &str) {
    for line in acl.lines() {
        for server in servers {
            server.command(&words(line)).unwrap();
        }
    }
}

/// Calls `test` with the URL and prefix of a Sentinel group, and then of a Cluster, for the user
/// that the last release's manual describes.
pub(super) fn under_released_acls(test: impl Fn(&str, &str)) {
    let as_app = |url: String| url.replacen("//", "//app:PASSWORD@", 1);
    let group = SentinelGroup::start(2);
    create_user(&group, &released_acl("group.acl"));
    create_user(group.sentinels(), &released_acl("sentinel.acl"));
    let login = "&sentinel_username=app&sentinel_password=PASSWORD";
    test(&as_app(group.url() + login), "locks:");
    let cluster = Cluster::start(2);
    create_user(&cluster, &released_acl("cluster.acl"));
    test(&as_app(cluster.url()), PREFIX);
}

#[test]
#[ignore = "slow"]
fn released_acls_suffice_for_a_group_and_a_cluster() {
    under_released_acls(|url, prefix| {
        for (line, code) in [
            ("masters admit", 0),
            ("run job -n --shared -- true", 0),
            ("run job -n --permits 2 -- true", 0),
            (
                "run job -n --once-per 36500d --offset 20000d --at-most-once -- true",
                0,
            ),
            (
                "run job -n --once-per 36500d --offset 20000d --at-most-once -- false",
                0,
            ),
            ("forget job", 0),
            ("raise-fence k --seen 9", 0),
            ("acquire k -n --ttl 1m --fenced --label me", 0),
            ("acquire k -n --ttl 1m", 75),
            ("status k job", 0),
            ("release k --force", 0),
        ] {
            let said = with_prefix(bare(), url, prefix, line);
            assert_eq!(said.code(), code, "{line}: {said:?}");
        }
    });
}
