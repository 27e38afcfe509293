//! `quorumlock masters`: what it prints for `eval`, and that nothing is left.

use std::net::TcpStream;
use std::time::Duration;

use crate::support::{Said, bare, on_urls, output, run};
use quorumlock_masters::{Wire, eventually};

/// A folder of masters; stopped when the test ends, also when it fails.
struct Local(tempfile::TempDir);

impl Local {
    fn dir(&self) -> String {
        self.0.path().join("masters").to_str().unwrap().to_owned()
    }

    fn ask(&self, line: &str) -> Said {
        output(
            bare(),
            ["masters"]
                .into_iter()
                .chain(line.split(' '))
                .chain(["--dir", &self.dir()]),
        )
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        drop(
            bare()
                .args(["masters", "stop", "--dir", &self.dir()])
                .output(),
        );
    }
}

#[test]
fn masters_are_started_once_used_and_stopped() {
    let local = Local(tempfile::tempdir().unwrap());
    let said = local.ask("start --count 3");
    let urls = said
        .expect(0)
        .out
        .strip_prefix("export QUORUMLOCK_MASTERS=")
        .unwrap()
        .trim_end()
        .to_owned();
    assert_eq!(
        (said.out.lines().count(), urls.split(',').count()),
        (1, 3),
        "for eval, alone: {said:?}"
    );
    assert!(said.err.contains("running"), "a table for people: {said:?}");

    let again = local.ask("start --count 5");
    assert_eq!(
        again.expect(0).out,
        said.out,
        "a second start says what runs"
    );
    assert!(again.err.contains("3 masters already running"), "{again:?}");
    assert!(again.err.contains("--count 5 is ignored"), "{again:?}");
    assert!(!local.ask("start").expect(0).err.contains("--count"));

    output(on_urls(&[urls]), run("k", &["true"])).expect(0);
    let status = local.ask("status --json").expect(0).json();
    let masters = status["masters"].as_array().unwrap();
    assert!(
        masters.iter().all(|master| master["state"] == "running"),
        "{status}"
    );
    let addresses: Vec<&str> = masters
        .iter()
        .map(|master| master["url"].as_str().unwrap())
        .map(|url| url.strip_prefix("redis://").unwrap())
        .collect();
    assert_eq!(addresses.len(), 3);
    assert!(
        addresses
            .iter()
            .all(|address| TcpStream::connect(address).is_ok())
    );

    assert_eq!(local.ask("stop").expect(0).out, "", "nothing to evaluate");
    assert!(
        addresses
            .iter()
            .all(|address| TcpStream::connect(address).is_err()),
        "still there"
    );
    let status = local.ask("status --json").expect(0).json();
    assert_eq!(status["masters"].as_array().unwrap().len(), 0);
    local.ask("stop").expect(0);
}

#[test]
fn who_died_is_started_again_by_the_next_start() {
    let local = Local(tempfile::tempdir().unwrap());
    let said = local.ask("start --count 3");
    let status = local.ask("status --json").expect(0).json();
    let url = status["masters"][1]["url"].as_str().unwrap().to_owned();
    let address = url.strip_prefix("redis://").unwrap().parse().unwrap();
    let mut wire = Wire::connect(address, Duration::from_secs(10)).unwrap();
    drop(wire.call(&["SHUTDOWN", "NOSAVE"]));
    let dead = || local.ask("status --json").json()["masters"][1]["state"] == "dead";
    assert!(eventually(crate::support::PATIENCE, dead));
    let again = local.ask("start");
    assert_eq!(again.expect(0).out, said.out, "the same list");
    let told = "3 masters in ";
    assert!(
        again.err.contains(told) && again.err.contains("1 had died"),
        "{again:?}"
    );
    assert!(TcpStream::connect(address).is_ok());
    assert!(!again.err.contains("dead"), "{again:?}");
}

#[test]
fn a_start_that_fails_makes_the_eval_fail() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("masters");
    std::fs::write(&file, "no folder").unwrap();
    let dir = file.to_str().unwrap();
    let said = output(bare(), ["masters", "start", "--dir", dir]);
    assert_eq!(said.expect(1).out, "false\n", "{said:?}");
    let script = r#"set -e; eval "$("$1" masters start --dir "$2")"; echo went on"#;
    let shell = std::process::Command::new("sh")
        .args(["-c", script, "sh", env!("CARGO_BIN_EXE_quorumlock"), dir])
        .output()
        .unwrap();
    assert!(
        !shell.status.success() && shell.stdout.is_empty(),
        "{shell:?}"
    );
    let json = output(bare(), ["masters", "start", "--json", "--dir", dir]);
    assert_eq!(json.expect(1).json()["error"]["kind"], "masters");
    let unread = output(bare(), ["masters", "start", "--count", "0"]);
    assert_eq!(unread.expect(2).out, "false\n", "{unread:?}");
}

/// Variables that are wrong, or name masters twice, are for those to complain who need masters.
#[test]
fn masters_are_started_and_stopped_whatever_the_variables_say() {
    let local = Local(tempfile::tempdir().unwrap());
    let script = r#"
        export QUORUMLOCK_MASTERS_FILE=/no/such/file
        eval "$("$1" masters start --count 1 --dir "$2" 2>/dev/null)" && "$1" status k || exit
        export QUORUMLOCK_MASTERS_FILE=/no/such/file QUORUMLOCK_TIMEOUT=5
        "$1" status k; echo "status $?"
        "$1" masters stop --dir "$2""#;
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", script, "sh", env!("CARGO_BIN_EXE_quorumlock")]);
    let said = Said::from(shell.arg(local.dir()).output().unwrap());
    assert!(said.expect(0).out.ends_with("status 2\n"), "{said:?}");
    assert!(said.err.contains("are both set"), "{said:?}");
    assert!(said.err.contains("1 master stopped"), "{said:?}");
}
