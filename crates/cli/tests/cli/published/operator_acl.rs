//! The published operator ACL is sufficient and minimal for `doctor` and `status --matching`.

use super::rights::{log_in, published};
use crate::support::{WAIT_LIMIT, on_urls, output, words};
use quorumlock_masters::{Fleet, Server, eventually};
use std::collections::BTreeSet;

/// Operator-only permissions, each with the `doctor` check that needs it.
const NEEDED_FOR: [(&str, &str); 6] = [
    ("+scan", "endless"),
    ("+getrange", "endless"),
    ("+config|get", "persistence"),
    ("+slowlog|get", "stalls"),
    ("+latency|latest", "stalls"),
    ("+pubsub|numsub", "sentinel"),
];

#[test]
fn an_operator_sees_everything_and_needs_each_right_for_it() {
    let own: BTreeSet<_> = published("operator").into_iter().collect();
    let of_services: BTreeSet<_> = published("quorumlock").into_iter().collect();
    assert!(own.is_superset(&of_services));
    let besides: BTreeSet<_> = own.difference(&of_services).copied().collect();
    assert_eq!(besides, NEEDED_FOR.map(|(right, _)| right).into());

    let fleet = Fleet::with(3, |_| Server::builder().persistent()).unwrap();
    // Only who has a replica can be replaced by one.
    let replica = Server::start();
    let port = fleet[0].port().to_string();
    replica.command(&["REPLICAOF", "127.0.0.1", &port]).unwrap();
    let has_it = || {
        let info = fleet[0].command(&["INFO", "replication"]);
        info.unwrap().text().contains("connected_slaves:1")
    };
    assert!(eventually(WAIT_LIMIT, has_it), "the replica does not come");
    // Only values of keys that never expire are looked at.
    for server in fleet.iter() {
        server.command(&["SET", "locks:data", "-"]).unwrap();
    }
    let ask = |without: &str, line: &str| {
        let urls = fleet.iter();
        let urls = urls.map(|server| log_in(server, "operator", &published("operator"), without));
        let mut command = on_urls(&urls.collect::<Vec<_>>());
        command.env("QUORUMLOCK_PREFIX", "locks:");
        output(command, words(line))
    };
    let unknown = |without: &str| -> BTreeSet<String> {
        let reported = ask(without, "doctor --json").json();
        let findings = reported["findings"].as_array().unwrap().iter();
        let unknown = findings.filter(|finding| finding["level"] == "unknown");
        unknown
            .map(|finding| finding["check"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(unknown(""), BTreeSet::new());
    for (right, check) in NEEDED_FOR {
        assert_eq!(unknown(right), [check.to_owned()].into(), "without {right}");
    }
    ask("", "status --matching *").expect(0);
    ask("+scan", "status --matching *").expect(69);
}
