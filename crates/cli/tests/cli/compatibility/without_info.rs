//! What a release's user without `INFO` wrote still identifies a server's process.

use super::stored::{new, old};
use super::{Release, dump, fleet_with_users};
use crate::support::words;
use quorumlock_masters::{Fleet, MARKER};

const SCRIPT: &str = "quorumlock:script";
const TRY: &str = "--max-ttl 10m --timeout 20s run job --no-wait -- true";

fn master_without_info() -> Fleet {
    let fleet = fleet_with_users(1);
    for user in ["operator", "quorumlock"] {
        fleet[0]
            .command(&["ACL", "SETUSER", user, "-info"])
            .unwrap();
    }
    fleet
}

fn marker(fleet: &Fleet) -> String {
    String::from_utf8(fleet[0].get(MARKER).unwrap()).unwrap()
}

/// A master after one lock.
fn record_script() -> String {
    let fleet = master_without_info();
    old(&fleet, TRY).expect(0);
    dump::dump(&fleet)
}

/// Loads a dump whose script is still loaded. Only its hash is stored, so another one stands in.
fn restore_with_script(recorded: &str) -> Fleet {
    let fleet = master_without_info();
    dump::load(&fleet, recorded, |_| true);

    let hash = fleet[0].command(&["SCRIPT", "LOAD", "return 1"]).unwrap();
    assert_eq!(fleet[0].get(SCRIPT).unwrap().len(), hash.text().len());
    fleet[0].command(&["SET", SCRIPT, &hash.text()]).unwrap();
    fleet
}

#[test]
fn a_marker_without_a_run_id_holds_while_its_script_is_loaded() {
    Release::record("script.jsonl", record_script);
    for release in Release::since(8) {
        let recorded = release.read("script.jsonl");
        let fleet = restore_with_script(&recorded);
        let before = marker(&fleet);
        new(&fleet, TRY).expect(0);
        assert_eq!(marker(&fleet), before);

        // A user with `INFO` fills in the run ID, and changes nothing else.
        let allow_info = words("ACL SETUSER quorumlock +info");
        fleet[0].command(&allow_info).unwrap();
        new(&fleet, TRY).expect(0);
        let after = marker(&fleet);
        assert_ne!(after, before);
        assert_eq!(after, before.replace('-', words(&after)[1]));

        let restarted = master_without_info();
        dump::load(&restarted, &recorded, |_| true);
        let said = new(&restarted, TRY);
        assert!(said.expect(69).err.contains("quarantined"), "{said:?}");
    }
}

/// A master in quarantine after `SCRIPT FLUSH`.
fn record_script_cause() -> String {
    let fleet = master_without_info();
    old(&fleet, TRY).expect(0);
    fleet[0].command(&["SCRIPT", "FLUSH"]).unwrap();
    old(&fleet, TRY).expect(69);
    dump::dump(&fleet)
}

#[test]
fn a_quarantine_keeps_a_missing_script_as_its_cause() {
    Release::record("script_cause.jsonl", record_script_cause);
    for release in Release::since(8) {
        let fleet = restore_with_script(&release.read("script_cause.jsonl"));
        let before = marker(&fleet);

        let said = new(&fleet, TRY);
        assert!(said.expect(69).err.contains("SCRIPT FLUSH"), "{said:?}");
        assert_eq!(marker(&fleet), before);
    }
}
