//! What the commands say and do while a group's only replica is down.

use quorumlock_masters::Group;

use super::{PATIENT, WAITING, ask};

const CAUSE: &str = "not confirmed by its replicas (0 of the 1 needed";

fn assert_tells_the_truth(restarts: &str) {
    let group = Group::start(1);
    let url = group.url(0);
    ask(&url, PATIENT, "masters admit").expect(0);
    let lock = ask(&url, PATIENT, "acquire k --ttl 9m --json").json();
    let token = lock["token"].as_str().unwrap();
    group[1].kill();
    let ask = |line: &str| ask(&url, &format!("{WAITING} --restarts {restarts}"), line);

    let list = ask("status --json").expect(69).json();
    assert_eq!(list["complete"], false, "{list}");
    assert_eq!(list["resources"][0]["verdict"], "unknown", "{list}");
    let master = &list["resources"][0]["masters"][0];
    assert_eq!(master["unconfirmed"]["token"], token, "{list}");
    assert!(
        list["not_voting"][0]["detail"].to_string().contains(CAUSE),
        "{list}"
    );

    let said = ask("status k");
    let text = &said.expect(69).out;
    assert!(
        text.contains(CAUSE) && text.contains(&format!("held by {token}")),
        "{text}"
    );
    assert!(!text.contains("not admitted"), "{text}");

    let said = ask("release k --force");
    let text = &said.expect(69).err;
    assert!(
        text.contains(CAUSE) && text.contains("nothing was deleted"),
        "{text}"
    );
    assert_eq!(group[0].get("k"), Some(token.into()));

    // Another primary may have locks that this one lacks.
    let said = ask("status --matching other*");
    let text = &said.expect(69).out;
    assert!(
        text.starts_with("unknown") && text.contains(CAUSE),
        "{text}"
    );
}

#[test]
#[ignore = "slow"]
fn a_lock_without_its_replica_is_unconfirmed() {
    assert_tells_the_truth("default");
}

/// No marker is read then, so the command's own request has to find the cause.
#[test]
fn the_replica_is_named_without_restart_detection_too() {
    assert_tells_the_truth("off");
}
