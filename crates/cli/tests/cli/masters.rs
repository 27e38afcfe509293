//! `quorumlock masters`: its output for `eval`, restarts of dead servers, and cleanup.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::support::{Said, bare, on_urls, output, run};
use quorumlock_masters::{Wire, eventually, pause};

/// A folder of masters; stopped when the test ends, also when it fails.
struct Local(tempfile::TempDir);

impl Local {
    fn dir(&self) -> String {
        self.0.path().join("masters").to_str().unwrap().to_owned()
    }

    /// Runs `quorumlock masters` with these arguments on this folder.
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
        "stdout has only the export: {said:?}"
    );
    assert!(said.err.contains("running"), "a table for people: {said:?}");

    let again = local.ask("start --count 5");
    assert_eq!(
        again.expect(0).out,
        said.out,
        "a second start prints the running masters"
    );
    assert!(again.err.contains("3 masters already running"), "{again:?}");
    assert!(again.err.contains("--count 5 is ignored"), "{again:?}");
    let as_group = local.ask("start --sentinel");
    assert_eq!(as_group.expect(0).out, said.out);
    assert!(
        as_group.err.contains("--sentinel is ignored"),
        "{as_group:?}"
    );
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
fn start_restarts_a_dead_master() {
    let local = Local(tempfile::tempdir().unwrap());
    let said = local.ask("start --count 3");
    let status = local.ask("status --json").expect(0).json();
    let url = status["masters"][1]["url"].as_str().unwrap().to_owned();
    let address = url.strip_prefix("redis://").unwrap().parse().unwrap();
    let mut wire = Wire::connect(address, Duration::from_secs(10)).unwrap();
    drop(wire.call(&["SHUTDOWN", "NOSAVE"]));
    let dead = || local.ask("status --json").json()["masters"][1]["state"] == "dead";
    assert!(eventually(crate::support::WAIT_LIMIT, dead));
    let again = local.ask("start");
    assert_eq!(again.expect(0).out, said.out, "the same list");
    assert!(
        again.err.contains("3 masters in ") && again.err.contains("1 had died"),
        "{again:?}"
    );
    assert!(TcpStream::connect(address).is_ok());
    assert!(!again.err.contains("dead"), "{again:?}");
}

#[test]
fn a_sentinel_group_is_usable_at_once_and_survives_its_primary() {
    let local = Local(tempfile::tempdir().unwrap());
    local.ask("start --sentinel --count 3").expect(2);
    let said = local.ask("start --sentinel");
    let master = || local.ask("status --json").expect(0).json()["masters"][0].clone();
    let servers = || master()["servers"].as_array().unwrap().clone();
    let roles = || Vec::from_iter(servers().iter().map(|one| one["role"].to_string()));
    let count = |role: &str| roles().iter().filter(|one| one.contains(role)).count();
    let url = master()["url"].as_str().unwrap().to_owned();
    let export = format!("export QUORUMLOCK_MASTERS='{url}'\n");
    assert_eq!(said.expect(0).out, export);
    assert_eq!(["primary", "replica", "sentinel"].map(count), [1, 2, 3]);
    output(on_urls(std::slice::from_ref(&url)), run("k", &["true"])).expect(0);

    let address = |server: &serde_json::Value| -> SocketAddr {
        let url = server["url"].as_str().unwrap();
        url.strip_prefix("redis://").unwrap().parse().unwrap()
    };
    let addresses: Vec<SocketAddr> = servers().iter().map(address).collect();
    for dying in [addresses[0], addresses[3]] {
        let mut wire = Wire::connect(dying, Duration::from_secs(10)).unwrap();
        drop(wire.call(&["SHUTDOWN", "NOSAVE"]));
    }
    let replaced = || {
        pause(Duration::from_millis(200));
        master()["state"] == "running"
    };
    assert!(eventually(Duration::from_secs(60), replaced));
    let again = local.ask("start --count 1");
    assert_eq!(again.expect(0).out, export);
    assert!(again.err.contains("2 had died"), "{again:?}");
    assert!(again.err.contains("--count 1 is ignored"), "{again:?}");
    assert_eq!(servers()[0]["role"], "replica");
    assert!(servers().iter().all(|server| server["state"] == "running"));

    let stopped = local.ask("stop");
    assert!(
        stopped.expect(0).err.contains("Sentinel group"),
        "{stopped:?}"
    );
    assert!(addresses.iter().all(|one| TcpStream::connect(one).is_err()));
    assert!(!std::path::Path::new(&local.dir()).exists());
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
    let unparsed = output(bare(), ["masters", "start", "--count", "0"]);
    assert_eq!(unparsed.expect(2).out, "false\n", "{unparsed:?}");
}

/// Invalid or conflicting variables fail only the subcommands that connect to masters.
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
