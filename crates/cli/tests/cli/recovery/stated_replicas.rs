//! `?replicas=` is added to the URL of a primary, which may have lost its data before.

use quorumlock_masters::{Group, eventually};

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
    assert!(matches!(token, (JUMPED.., false)), "{token:?}");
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

/// The URL of a user who keeps the lineage under its own prefix, and has these further `rules`.
fn narrow_url(group: &Group, name: &str, rules: &str) -> String {
    let shared = "~quorumlock:member ~quorumlock:confirm";
    let own = format!("~{name}:* ~quorumlock:*:{name}:*");
    let line = format!("ACL SETUSER {name} on >x +@all &* {shared} {own} {rules}");
    ask(group, line.trim_end());
    format!("redis://{name}:x@{}?replicas=2", group[0].address())
}

/// The operator has no record of the lineage yet, so it replaces the service's marker once more.
#[test]
fn tokens_continue_if_a_second_user_repeats_the_quarantine() {
    for shares_cause in [false, true] {
        let group = Group::start(2);
        let shell = |url, prefix| {
            let shell = Shell::new(vec![url]).with("MAX_TTL", "1h");
            shell.with("PREFIX", prefix)
        };
        assert_eq!(shell(group[0].url(), "a:").token("a"), (1, false));

        let rules = if shares_cause {
            "~quorumlock:cause"
        } else {
            ""
        };
        let service = shell(narrow_url(&group, "a", rules), "a:");
        service.run("run b -n -- true").expect(69);

        let operator = match shares_cause {
            true => shell(narrow_url(&group, "b", rules), "b:"),
            false => shell(group.url(0), "a:"),
        };
        operator.run("masters admit").expect(0);
        assert_eq!(service.token("a"), (2, false));
    }
}

#[test]
fn tokens_jump_if_a_second_user_repeats_the_quarantine_after_a_loss() {
    let group = after_a_loss();
    let service = Shell::new(vec![narrow_url(&group, "a", "~quorumlock:cause")]);
    let said = service.with("PREFIX", "a:").run("run b -n -- true");
    said.expect(69);
    assert_jump_after_admit(&group);
}
