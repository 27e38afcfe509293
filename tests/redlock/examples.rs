//! The examples run and print the expected output.

use quorumlock_masters::Fleet;
use std::assert_matches;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The example's binary. Cargo builds examples with the tests unless `--test` selects a single target.
pub(crate) fn example(name: &str) -> PathBuf {
    const HINT: &str = "the example is missing or stale: run the tests without --test";
    let test = std::env::current_exe().unwrap();
    let mut folders = test.ancestors().map(|folder| folder.join("examples"));
    let binary = folders
        .find(|folder| folder.is_dir())
        .expect(HINT)
        .join(name);
    let modified = |path: &Path| {
        path.metadata()
            .and_then(|file| file.modified())
            .expect(HINT)
    };
    let dep_info = std::fs::read_to_string(binary.with_extension("d")).expect(HINT);
    // Makefile syntax: `target: source source`, with spaces in paths escaped.
    for source in dep_info.replace("\\ ", "\0").split_whitespace().skip(1) {
        assert!(
            modified(source.replace('\0', " ").as_ref()) <= modified(&binary),
            "{HINT}"
        );
    }
    binary
}

/// Runs an example and returns its output. Unlike `check`, it allows keys to remain, such as
/// fencing counters.
fn output_of(name: &str) -> String {
    let fleet = Fleet::start(3);
    let output = Command::new(example(name))
        .env("QUORUMLOCK_MASTERS", fleet.urls().join(","))
        .output()
        .expect("the example is built by `cargo test`");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Asserts an example's exact output, and that it leaves no key.
fn check(name: &str, expected: &str) {
    let fleet = Fleet::start(3);
    let output = Command::new(example(name))
        .env("QUORUMLOCK_MASTERS", fleet.urls().join(","))
        .output()
        .expect("the example is built by `cargo test`");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{stdout}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_eq!(stdout, expected);
    assert_eq!(fleet.total_keys(), 0, "an example leaves no key");
}

#[test]
fn run() {
    check("run", "charged once: receipt 4821\n0 deletes left\n");
}

#[test]
fn blocking() {
    check(
        "blocking",
        "counted 55\ndeposited, for account:7\nstill held: true\n0 deletes left\n",
    );
}

#[test]
fn election() {
    let stdout = output_of("election");
    let leaders: Vec<_> = stdout
        .lines()
        .filter_map(|line| line.split_once(" leads in term "))
        .collect();
    assert_matches!(
        leaders[..],
        [("\"web-1:8080\"", _), ("\"web-2:8080\"", _)],
        "{stdout}"
    );
}

#[test]
fn turns() {
    let stdout = output_of("turns");
    assert!(
        stdout.contains("(\"backup\") since") && stdout.matches(" runs\n").count() == 3,
        "{stdout}"
    );
}

#[test]
fn by_hand() {
    check(
        "by_hand",
        "somebody else would wait\nthe work is done\nreleased\n",
    );
}

#[test]
fn shards() {
    check(
        "shards",
        "order:3 is on shard 0\norder:5 is on shard 1\norder:7 is on shard 2\n\
         order:7 is locked for two prefixes and for three\n",
    );
}

#[test]
fn kinds() {
    assert_eq!(
        output_of("kinds"),
        "saved 12 files\nalready done today\nslots [0, 1, 2]; a fourth fits: false\ntwo readers; a writer fits: false\none writer\n"
    );
}

#[test]
fn tutorial() {
    let stdout = output_of("tutorial");
    let rest = stdout.strip_prefix("1 of 2 hosts made the report\nsent 4821, 4822, 4823\n");
    let leader = |line: &str| -> Option<u64> { line.strip_prefix("leader, number ")?.parse().ok() };
    let numbers: Option<Vec<_>> = rest.and_then(|rest| rest.lines().map(leader).collect());
    // Failed attempts also increment counters, so fencing tokens can have gaps.
    let [first, second] = numbers.as_deref().unwrap_or_default() else {
        panic!("{stdout}");
    };
    assert!(first < second, "{stdout}");
}

#[test]
fn fenced() {
    let stdout = output_of("fenced");
    let lines: Vec<&str> = stdout.lines().collect();
    let [first, second, third, fourth] = lines[..] else {
        panic!("{stdout}");
    };
    let number = |line: &str, rest: &str| -> Option<u64> {
        let number = line.strip_prefix("number ")?.strip_suffix(rest)?;
        number.parse().ok()
    };
    // Failed attempts also increment counters, so compare only the order.
    let paused = number(first, " reads unpaid, and is paused: its lease expired");
    let newer = number(second, " reads unpaid");
    assert!(paused.is_some() && paused < newer, "{stdout}");
    let refused = "the paused holder resumes, and is rejected: stale fencing token: ";
    assert!(third.starts_with(refused), "{stdout}");
    assert_eq!(
        fourth,
        "the newer holder charges; the customer has paid 100"
    );
}

/// Redlock by hand and the real client exclude each other.
mod algorithm {
    use crate::fixture::{GENEROUS, connect_all_with, prolong};
    use crate::support::patient;
    use quorumlock::Released;
    use quorumlock_masters::{Fleet, Server};
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    const KEY: &str = "job";

    fn example_on(fleet: &Fleet) -> Command {
        let mut command = Command::new(super::example("algorithm"));
        command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
        command
    }

    #[tokio::test]
    async fn grants_rolls_back_and_excludes_our_client_until_it_releases() {
        let fleet = Fleet::start(5);
        let redlock = connect_all_with(patient().masters(fleet.urls())).await;
        let mut example = example_on(&fleet)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(example.stdout.take().unwrap()).lines();
        let mut next_line = || lines.next().unwrap().unwrap();

        let grant = next_line();
        let validity = grant.strip_prefix("Alice holds the lock for ").unwrap();
        let validity_ms: u64 = validity.strip_suffix(" ms").unwrap().parse().unwrap();
        assert!(validity_ms <= 10_000 - 102, "{grant}");

        assert_eq!(
            next_line(),
            "Bob has no lock (Refused); keys rolled back: 2"
        );
        assert!(next_line().starts_with("Press Enter"));
        prolong(&fleet, KEY);
        assert_eq!(fleet.holders(KEY).len(), 3, "only Alice's quorum is left");

        let refusal = redlock.lock(KEY).try_acquire().await.unwrap_err();
        assert!(refusal.is_held(), "{refusal}");

        drop(example.stdin.take());
        assert_eq!(next_line(), "Alice has released the lock");
        assert!(example.wait().unwrap().success());
        fleet.assert_no_key(KEY, GENEROUS);
        drop(redlock.lock(KEY).try_acquire().await.unwrap());
    }

    /// Runs the example to its end, after `fault` has hit the first `count` of five masters.
    fn output_without(count: usize, fault: fn(&Server)) -> String {
        let fleet = Fleet::start(5);
        fleet.iter().take(count).for_each(fault);

        let output = example_on(&fleet).output().unwrap();

        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        assert!(fleet.iter().skip(count).all(|master| !master.exists(KEY)));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn assert_locks_without_one_master(fault: fn(&Server)) {
        let stdout = output_without(1, fault);
        let [absent, alice, bob, _prompt, release] = Vec::from_iter(stdout.lines())[..] else {
            panic!("{stdout}");
        };
        assert!(absent.starts_with("Master 1 cannot vote: "), "{stdout}");
        assert!(alice.starts_with("Alice holds the lock for "), "{stdout}");
        assert_eq!(bob, "Bob has no lock (Refused); keys rolled back: 1");
        assert_eq!(release, "Alice has released the lock");
    }

    #[test]
    fn locks_while_one_master_is_down() {
        assert_locks_without_one_master(Server::kill);
    }

    #[test]
    fn locks_while_one_master_is_stopped() {
        assert_locks_without_one_master(Server::pause);
    }

    #[test]
    fn counts_absent_masters_towards_the_size_of_the_quorum() {
        let stdout = output_without(3, Server::kill);
        assert!(stdout.contains("Alice has no lock (Refused)"), "{stdout}");
    }

    #[tokio::test]
    async fn is_refused_while_our_client_holds() {
        let fleet = Fleet::start(5);
        let redlock = connect_all_with(patient().masters(fleet.urls())).await;
        let guard = redlock.lock(KEY).acquire().await.unwrap();
        fleet.assert_key_on_all(KEY, GENEROUS);

        let output = example_on(&fleet).output().unwrap();

        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            "Alice has no lock (Refused); keys rolled back: 0\n"
        );
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

mod web {
    use crate::fixture::GENEROUS;
    use quorumlock_masters::{Fleet, Server, eventually};
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::TcpStream;
    use std::process::{Child, Command, Stdio};

    struct Service(Child);

    impl Drop for Service {
        fn drop(&mut self) {
            drop((self.0.kill(), self.0.wait()));
        }
    }

    /// Sends all requests before it reads any response.
    fn responses(address: &str, orders: impl IntoIterator<Item = u64>) -> Vec<String> {
        let send = |order| {
            let mut stream = TcpStream::connect(address).unwrap();
            let request = format!("POST /orders/{order}/pay HTTP/1.0\r\n\r\n");
            stream.write_all(request.as_bytes()).unwrap();
            stream
        };
        let read = |mut stream: TcpStream| {
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            response
        };
        let streams = Vec::from_iter(orders.into_iter().map(send));
        streams.into_iter().map(read).collect()
    }

    /// Returns the sorted status codes.
    fn pay(address: &str, orders: impl IntoIterator<Item = u64>) -> Vec<u16> {
        let status = |response: &String| response.split(' ').nth(1).unwrap().parse().unwrap();
        let mut codes = Vec::from_iter(responses(address, orders).iter().map(status));
        codes.sort_unstable();
        codes
    }

    #[test]
    fn a_busy_lock_and_an_outage_both_get_503_with_retry_after() {
        let fleet = Fleet::start(3);
        let mut command = Command::new(super::example("web"));
        command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
        let mut service = Service(
            command
                .arg("127.0.0.1:0")
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        );
        let mut lines = BufReader::new(service.0.stdout.take().unwrap()).lines();
        let line = lines.next().unwrap().unwrap();
        let address = line.strip_prefix("listening on ").unwrap();

        assert_eq!(pay(address, 0..20), [200; 20]);
        let mut one_order = pay(address, [7; 10]);
        one_order.dedup();
        assert_eq!(one_order, [200, 503]);
        for server in fleet.iter() {
            server
                .command(&["SET", "order:8", "other", "PX", "60000"])
                .unwrap();
        }
        assert_eq!(pay(address, [8; 50]), [503; 50]);
        let busy = responses(address, [8]).remove(0);
        assert!(busy.contains("\r\nretry-after: 1\r\n"), "{busy}");
        fleet.iter().for_each(Server::kill);
        assert_eq!(pay(address, [9; 50]), [503; 50]);

        // Once the service has reconnected, it names the rest of the quarantine.
        fleet.iter().for_each(Server::restart);
        let retry_after = || {
            let response = responses(address, [9]).remove(0);
            let mut headers = response.lines();
            headers.find_map(|line| line.strip_prefix("retry-after: ")?.parse::<u64>().ok())
        };
        assert!(eventually(GENEROUS, || matches!(
            retry_after(),
            Some(30..=65)
        )));
    }
}

/// An error returned from `main` prints as a readable message.
#[test]
fn an_error_that_main_returns_is_a_sentence() {
    let output = Command::new(example("run"))
        .env("QUORUMLOCK_MASTERS", "redis://127.0.0.1:1/no-number")
        .output()
        .expect("the example is built by `cargo test`");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.starts_with("Error: bad configuration: "), "{stderr}");
}

#[cfg(feature = "metrics")]
#[test]
fn prometheus() {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::TcpStream;
    use std::process::Stdio;

    let fleet = Fleet::start(3);
    let mut serving = Command::new(example("prometheus"))
        .env("QUORUMLOCK_MASTERS", fleet.urls().join(","))
        .stdout(Stdio::piped())
        .spawn()
        .expect("the example was built");
    let mut line = String::new();
    let stdout = serving.stdout.as_mut().expect("it is piped");
    BufReader::new(stdout)
        .read_line(&mut line)
        .expect("it says where it serves");
    let address = line
        .trim()
        .strip_prefix("http://")
        .and_then(|rest| rest.strip_suffix("/metrics"))
        .expect("a URL of its figures");
    let mut scrape = TcpStream::connect(address).expect("it serves");
    scrape
        .write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .expect("it reads");
    let mut page = String::new();
    scrape.read_to_string(&mut page).expect("it answers");
    assert!(serving.wait().expect("it ends").success());
    for line in [
        "# HELP quorumlock_acquisitions_total Completed acquisitions, by outcome.",
        "quorumlock_acquisitions_total{outcome=\"acquired\"} 3",
        "quorumlock_releases_total{answer=\"was_ours\"} 3",
        "quorumlock_held_ttl_ratio_count 3",
        "quorumlock_held_seconds_bucket{le=\"60\"} 3",
    ] {
        assert!(
            page.lines().any(|printed| printed == line),
            "no `{line}` in {page}"
        );
    }
    assert_eq!(fleet.total_keys(), 0, "an example leaves no key");
}

#[cfg(feature = "postgres")]
mod payment {
    use super::{Command, example};
    use quorumlock_masters::eventually;
    use std::fs::{self, Permissions};
    use std::ops::Range;
    use std::os::unix::fs::PermissionsExt;
    use std::os::unix::process::CommandExt;
    use std::process::Stdio;
    use std::time::Duration;

    /// The example's table: a row for each locking method, from weakest to strongest, and a column
    /// for each fault. A cell counts the payments that were charged twice or never.
    const TABLE: [(&str, [&str; 7]); 7] = [
        ("no lock", [TWICE, ONCE, TWICE, TWICE, TWICE, TWICE, TWICE]),
        (
            "SETNX without a TTL",
            [ONCE, NEVER, ONCE, ONCE, TWICE, ONCE, ONCE],
        ),
        (
            "SET NX PX, then DEL",
            [ONCE, ONCE, TWICE, TWICE, TWICE, TWICE, TWICE],
        ),
        (
            "the same, a token each",
            [ONCE, ONCE, ONCE, TWICE, TWICE, TWICE, TWICE],
        ),
        ("Redlock", [ONCE, ONCE, ONCE, ONCE, ONCE, TWICE, TWICE]),
        (
            "Redlock, fence",
            [ONCE, ONCE, ONCE, ONCE, ONCE, ONCE, TWICE],
        ),
        ("Redlock, fence, key", [ONCE; 7]),
    ];
    const ONCE: &str = "-";
    const TWICE: &str = "1 twice";
    const NEVER: &str = "1 never";

    /// Runs the example, compares its table with these columns of `TABLE`, and returns its output.
    fn check_table(arguments: [&str; 2], columns: Range<usize>) -> String {
        let output = Command::new(example("payment"))
            .args(arguments)
            .output()
            .expect("the example was built");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{stdout}{errors}");
        let rows = stdout.lines().filter(|line| line.ends_with(" ms"));
        let cells = |row: &str| -> Vec<String> {
            // Drop the time, which runs into the last column on a slow machine.
            let row = row.rsplitn(3, ' ').last().unwrap();
            let cells = row.split("  ").map(str::trim);
            cells
                .filter(|cell| !cell.is_empty())
                .map(str::to_owned)
                .collect()
        };
        let table: Vec<Vec<String>> = rows.map(cells).collect();
        assert_eq!(table.len(), TABLE.len(), "{stdout}");
        for (row, (method, expected)) in table.iter().zip(TABLE) {
            assert_eq!(row[0], method);
            assert_eq!(row[1..], expected[columns.clone()], "{stdout}{errors}");
        }
        stdout.into_owned()
    }

    #[test]
    #[ignore = "needs postgres"]
    fn only_fencing_stops_a_paused_worker() {
        check_table(["--fault", "paused"], 5..6);
    }

    #[test]
    #[ignore = "long; needs postgres"]
    fn each_way_stops_the_faults_that_it_must_and_no_other() {
        let stdout = check_table(["--rounds", "1"], 0..7);
        assert!(
            stdout.contains("customers paid 1900 too much, and 100 was never paid"),
            "{stdout}"
        );
    }

    /// The number of processes that were given this directory or started in it.
    fn processes_of(folder: &str) -> usize {
        // Reading all of /proc in a tight loop would starve the example.
        quorumlock_masters::pause(Duration::from_millis(100));
        let processes = fs::read_dir("/proc").expect("Linux").flatten();
        let knows = |file: &str, process: &fs::DirEntry| {
            let text = fs::read(process.path().join(file)).unwrap_or_default();
            String::from_utf8_lossy(&text).contains(folder)
        };
        let known =
            processes.filter(|process| knows("environ", process) || knows("cmdline", process));
        known.count()
    }

    #[test]
    #[ignore = "long; needs postgres"]
    fn an_interrupt_leaves_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).expect("it is ours");
        let name = folder.path().display().to_string();
        // The test may have been started with SIGINT ignored.
        let mut child = Command::new("env")
            .arg("--default-signal")
            .arg(example("payment"))
            .args(["--rounds", "1"])
            .env("TMPDIR", folder.path())
            // As under a shell: Ctrl-C reaches the group, and its stopped workers resume when it is orphaned.
            .process_group(0)
            .stdout(Stdio::null())
            .spawn()
            .expect("the example was built");
        // Wait until the servers, the shells that watch them and many workers are running.
        let soon = Duration::from_secs(60);
        assert!(eventually(soon, || processes_of(&name) > 38));
        let interrupt = Command::new("kill")
            .args(["-INT", "--", &format!("-{}", child.id())])
            .status();
        assert!(interrupt.expect("kill runs").success());
        child.wait().expect("it ends");
        let is_empty = || {
            fs::read_dir(folder.path())
                .expect("it is there")
                .next()
                .is_none()
        };
        assert!(eventually(soon, || processes_of(&name) == 0));
        assert!(eventually(soon, is_empty));
    }
}
