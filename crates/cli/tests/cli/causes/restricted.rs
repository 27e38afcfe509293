//! Causes and confirmations on servers that restrict the client: by an ACL, or by their memory.

use quorumlock_masters::{Fleet, Group, eventually};

use super::{PATIENT, ask, await_replication, restart_empty, tell};
use crate::published::rights::{refusals, user_without};
use crate::support::{WAIT_LIMIT, on_urls, output, words};

#[test]
fn a_user_without_the_cause_key_locks_and_is_never_refused_it() {
    let fleet = Fleet::start(3);
    let limit = |server| user_without(server, &["~quorumlock:cause"]);
    let urls = Vec::from_iter(fleet.iter().map(limit));
    let ask = |line: &str| {
        let mut command = on_urls(&urls);
        command.args(words(PATIENT)).args(["--prefix", "locks:"]);
        output(command, words(line))
    };
    ask("masters admit").expect(0);
    tell(&fleet[0], "FLUSHALL");

    // A command ends at its quorum, and so may leave the flushed master to the next one.
    assert!(eventually(WAIT_LIMIT, || {
        ask("run k -- sleep 0.2").expect(0);
        fleet[0].exists("quorumlock:member")
    }));
    assert!(!refusals(&fleet[0]).contains(&"quorumlock:cause".to_owned()));

    let report = ask("doctor --json").out;
    assert!(report.contains("~quorumlock:cause"), "{report}");
}

#[test]
fn a_user_who_cannot_extend_still_gets_confirmations() {
    let group = Group::start(1);
    tell(&group[0], "ACL SETUSER default -pexpire");
    for line in ["masters admit", "acquire k --ttl 1m --no-wait"] {
        ask(&group.url(0), PATIENT, line).expect(0);
    }
}

#[test]
fn replicas_of_a_full_primary_restart_in_turn_without_a_quarantine() {
    let group = Group::start(2);
    let ask = |line| ask(&group.url(0), PATIENT, line);
    ask("masters admit").expect(0);
    tell(&group[0], "CONFIG SET maxmemory 1");
    for index in 1..3 {
        restart_empty(&group, index);
        await_replication(&group[index], |info| info.contains("master_link_status:up"));
        await_replication(&group[0], |info| {
            info.matches("state=online").count() == 2 && !info.contains(",offset=0,")
        });
        let said = ask("run k --no-wait -- true");
        assert!(said.expect(69).err.contains("): out of memory"), "{said:?}");
    }
    tell(&group[0], "CONFIG SET maxmemory 0");
    ask("run k --no-wait -- true").expect(0);
    let ttl = group[0].command(&["PTTL", "quorumlock:member"]).unwrap();
    assert_eq!(ttl.as_int(), Some(-1));
}
