//! `?replicas=` is added to the URL of a primary, which may have lost its data before.

use quorumlock_masters::{Group, eventually};
use std::assert_matches;

use super::{JUMPED, Shell, restart_empty};
use crate::support::{WAIT_LIMIT, words};

/// A primary that has issued token 1, restarted empty, and finished its quarantine. No fenced lock
/// has been used since, so only its marker records the loss.
fn after_a_loss() -> Group {
    let group = Group::start(2);
    let plain = Shell::new(vec![group[0].url()]).with("RESTARTS", "strict");
    plain.run("masters admit").expect(0);
    assert_eq!(plain.token("a"), (1, false));

    restart_empty(&group[..1]);
    plain.run("run b --wait 30s -- true").expect(0);
    let are_online = || {
        ask(&group, "SET probe 1");
        let info = ask(&group, "INFO replication");
        info.matches("state=online").count() == 2 && !info.contains(",offset=0,")
    };
    assert!(eventually(WAIT_LIMIT, are_online));
    group
}

fn ask(group: &Group, line: &str) -> String {
    group[0].command(&words(line)).unwrap().text()
}

fn assert_jump_after_admit(group: &Group) {
    let shell = Shell::new(vec![group.url(0)]);
    shell.run("masters admit").expect(0);
    let token = shell.token("a");
    assert_matches!(token, (JUMPED.., false));
}

#[test]
fn tokens_jump_if_the_operator_comes_first() {
    assert_jump_after_admit(&after_a_loss());
}

#[test]
fn tokens_jump_if_the_links_are_older_than_a_quarantine() {
    let group = after_a_loss();
    // Links date a quarantine only after twice the maximum TTL and a second.
    let are_old = || {
        let links = ask(&group, "CLIENT LIST TYPE replica");
        (0..7).all(|age| !links.contains(&format!(" age={age} ")))
    };
    assert!(eventually(WAIT_LIMIT, are_old));
    assert_jump_after_admit(&group);
}

#[test]
fn tokens_jump_if_a_client_has_replaced_the_marker() {
    let group = after_a_loss();
    let before = group[0].get("quorumlock:member");
    let said = Shell::new(vec![group.url(0)]).run("run b -n -- true");
    assert!(said.expect(69).err.contains("masters admit"), "{said:?}");
    assert_ne!(group[0].get("quorumlock:member"), before);
    assert_jump_after_admit(&group);
}

/// The operator finds the service's record of the lineage, and so leaves its quarantine as it is.
#[test]
fn tokens_continue_if_another_prefix_has_started_the_quarantine() {
    let group = Group::start(2);
    let shell = |url, prefix| {
        let shell = Shell::new(vec![url]).with("MAX_TTL", "1h");
        shell.with("PREFIX", prefix)
    };
    assert_eq!(shell(group[0].url(), "a:").token("a"), (1, false));

    let service = shell(group.url(0), "a:");
    service.run("run b -n -- true").expect(69);
    shell(group.url(0), "b:").run("masters admit").expect(0);
    assert_eq!(service.token("a"), (2, false));
}

#[test]
fn a_user_without_the_lineage_is_refused_at_once() {
    let group = Group::start(2);
    let shell = Shell::new(vec![group.url(0)]);
    shell.run("masters admit").expect(0);

    ask(&group, "ACL SETUSER default resetkeys ~b ~quorumlock:[^l]*");
    let said = shell.run("run b -- true");
    assert_ne!(said.code(), 0);
    assert!(said.err.contains("~quorumlock:lineage"), "{said:?}");
}

#[test]
fn a_lineage_under_the_prefix_counts_until_the_shared_one_is_written() {
    let group = Group::start(2);
    let shell = Shell::new(vec![group.url(0)]).with("MAX_TTL", "1h");
    shell.run("masters admit").expect(0);
    let prefixed = "quorumlock:fence:quorumlock:quorumlock:lineage";

    ask(&group, &format!("RENAME quorumlock:lineage {prefixed}"));
    shell.run("run b -n -- true").expect(0);
    assert_eq!(group[0].get("quorumlock:lineage"), group[0].get(prefixed));

    ask(&group, "SET quorumlock:lineage other");
    shell.run("run b -n -- true").expect(69);
}
