//! Keys that a release wrote on a replicated group and in a Cluster open unchanged.

use super::{Release, dump};
use crate::support::{Said, bare, output, words};
use quorumlock_masters::{Cluster, Group, Server};
use std::process::Command;
use std::slice;

const PREFIX: &str = "{locks}:";

/// With `strict`, a group votes only if it was admitted or its records say so.
pub(super) fn on_group(mut binary: Command, url: &str, line: &str) -> Said {
    binary.args(["--masters", url, "--prefix", PREFIX]);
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
        on_group(Release::LATEST.command(), url, line).expect(0);
    }
    dump::dump(slice::from_ref(primary))
}

/// Loads the fixture, whose records have names that end with `tag`, and uses the group.
fn check(fixture: &str, url: &str, primary: &Server, tag: &str) {
    dump::load(
        slice::from_ref(primary),
        &Release::Third.read(fixture),
        |_| true,
    );
    let records = ["member", "lineage"].map(|name| format!("quorumlock:{name}{tag}"));
    let stored = || records.each_ref().map(|key| primary.get(key).unwrap());
    let before = stored();
    on_group(bare(), url, "acquire held --ttl 1m -n").expect(75);
    let said = on_group(bare(), url, "acquire free --ttl 1m --fenced -n --json");
    let lock = said.expect(0).json();
    assert_eq!(lock["fence"], 43, "{said:?}");
    assert_eq!(lock["fence_may_repeat"], false, "{said:?}");
    assert_eq!(stored(), before);
    // The release wrote `1` here, and never read it.
    let syncs = primary.get(format!("quorumlock:confirm{tag}")).unwrap();
    assert!(syncs.starts_with(b"syncs "), "{syncs:?}");
}

#[test]
fn records_of_a_replicated_group_are_honoured() {
    Release::LATEST.record("group.jsonl", || {
        let group = Group::start(2);
        record(&group.url(0), &group[0])
    });
    let group = Group::start(2);
    check("group.jsonl", &group.url(0), &group[0], "");
}

#[test]
fn tagged_records_of_a_cluster_are_honoured() {
    Release::LATEST.record("cluster.jsonl", || {
        let cluster = Cluster::start(2);
        record(&cluster.url(), &cluster[cluster.primary(PREFIX)])
    });
    let cluster = Cluster::start(2);
    let primary = &cluster[cluster.primary(PREFIX)];
    check("cluster.jsonl", &cluster.url(), primary, "{locks}");
}
