//! `run` names the true reason why it did not get a lock, or lost it.

use crate::support::{Running, Witness, on, output, run};
use quorumlock_masters::Fleet;

#[test]
fn conflict_exit_does_not_hide_a_split_vote() {
    let fleet = Fleet::start(3);
    for (tokens, exit) in [(["one", "one"], 0), (["one", "two"], 75)] {
        for (server, token) in fleet.iter().zip(tokens) {
            server
                .command(&["SET", "job", token, "PX", "600000"])
                .unwrap();
        }
        let said = output(
            on(&fleet),
            run("job --no-wait --conflict-exit 0", &["false"]),
        );
        assert_eq!(
            said.expect(exit).err.contains("is split"),
            exit != 0,
            "{}",
            said.err
        );
    }
}

#[test]
fn the_report_of_a_loss_has_the_last_answers() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let witness = Witness::new(folder.path(), "job");
    let script = witness.script("echo ready; sleep 100");
    let running = Running::start(on(&fleet), run("job --ttl 4s --timeout 4s --json", &script));
    witness.expect("ready");
    fleet[0]
        .command(&["ACL", "SETUSER", "default", "-eval"])
        .unwrap();
    let report = running.end().report();
    for field in ["lost", "masters"] {
        assert!(report[field].to_string().contains("NOPERM"), "{report}");
    }
}
