//! The published operator ACL is sufficient and minimal for `doctor` and `status --matching`.

use super::rights::{create_user, published};
use crate::support::{WAIT_LIMIT, on_urls, output, words};
use quorumlock_masters::{Fleet, Server, eventually};
use std::collections::BTreeSet;

/// Operator-only permissions, each with the `doctor` check that needs it.
const NEEDED_FOR: [(&str, &str); 5] = [
    ("+scan", "endless"),
    ("+getrange", "endless"),
    ("+config|get", "persistence"),
    ("+slowlog|get", "stalls"),
    ("+latency|latest", "stalls"),
];

#[test]
fn an_operator_sees_everything_and_needs_each_right_for_it() {
    let own: BTreeSet<_> = published("operator").into_iter().collect();
    let of_services: BTreeSet<_> = published("quorumlock").into_iter().collect();

    // One pattern covers the records of all prefixes; `recovery/procedures` shows the need for it.
    let is_record = |rule: &&str| rule.starts_with("~quorumlock:");
    assert!(own.contains("~quorumlock:*"));
    assert!(of_services.difference(&own).all(is_record));
    let operator_only: BTreeSet<_> = own
        .difference(&of_services)
        .copied()
        .filter(|rule| !is_record(rule))
        .collect();
    assert_eq!(
        operator_only,
        NEEDED_FOR.map(|(permission, _)| permission).into()
    );

    let fleet = Fleet::with(3, |_| Server::builder().persistent()).unwrap();
    // `doctor` looks for Sentinels only on a master that has a replica.
    let replica = Server::start();
    let port = fleet[0].port().to_string();
    replica.command(&["REPLICAOF", "127.0.0.1", &port]).unwrap();
    let has_it = || {
        let info = fleet[0].command(&["INFO", "replication"]);
        info.unwrap().text().contains("connected_slaves:1")
    };
    assert!(
        eventually(WAIT_LIMIT, has_it),
        "the replica did not connect"
    );
    // `doctor` uses GETRANGE only on keys without an expiry.
    for server in fleet.iter() {
        server.command(&["SET", "locks:data", "-"]).unwrap();
    }
    let ask = |without: &str, line: &str| {
        let urls = fleet.iter();
        let urls =
            urls.map(|server| create_user(server, "operator", &published("operator"), without));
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
    for (permission, check) in NEEDED_FOR {
        assert_eq!(
            unknown(permission),
            [check.to_owned()].into(),
            "without {permission}"
        );
    }
    ask("", "status --matching *").expect(0);
    ask("+scan", "status --matching *").expect(69);
}
