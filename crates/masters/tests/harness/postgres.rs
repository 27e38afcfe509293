//! Starting, querying, pausing, killing and restarting PostgreSQL servers, and PgBouncer.

use std::assert_matches;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use quorumlock_masters::{PgBouncer, Postgres, StartError, eventually};

const SOON: Duration = Duration::from_secs(20);

fn alive(pid: &str) -> bool {
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    !state.is_empty() && !state.contains(") Z ")
}

/// The PIDs of all its processes except the postmaster.
fn processes(server: &Postgres) -> Vec<String> {
    let rows = server.sql("SELECT pid FROM pg_stat_activity").unwrap();
    rows.lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "needs postgres"]
fn databases_of_the_shared_server_are_isolated() {
    let (one, other) = (Postgres::shared().database(), Postgres::shared().database());
    assert_ne!(one.url(), other.url());
    one.sql("CREATE TABLE t (x text); INSERT INTO t VALUES ('a|b'), (NULL)")
        .unwrap();
    assert_eq!(
        one.sql("SELECT 1, x FROM t ORDER BY x").unwrap(),
        "1|a|b\n1|"
    );
    let error = other.sql("SELECT x FROM t").unwrap_err();
    assert!(error.0.contains("\"t\" does not exist"), "{error}");
}

#[test]
#[ignore = "needs postgres"]
fn what_is_committed_survives_a_kill_and_nothing_is_left_at_the_end() {
    let server = Postgres::builder()
        .setting("log_statement", "all")
        .start()
        .unwrap();
    server.sql("CREATE TABLE t AS SELECT 7 AS x").unwrap();
    let (port, before) = (server.port(), processes(&server));
    server.kill();
    server.kill();
    assert!(!server.is_running() && !before.iter().any(|pid| alive(pid)));
    server.restart();
    assert_eq!(
        (server.port(), &*server.sql("SELECT x FROM t").unwrap()),
        (port, "7")
    );
    server.stop();
    assert!(!server.is_running() && server.log().contains("CREATE TABLE t"));
    server.restart();
    let (folder, after) = (server.folder().to_owned(), processes(&server));
    drop(server);
    assert!(!folder.exists() && !after.iter().any(|pid| alive(pid)));
}

#[test]
#[ignore = "needs postgres"]
fn a_paused_server_keeps_its_sessions_and_is_silent() {
    let server = Postgres::start();
    let mut psql = Command::new(server.programs().join("psql"))
        .args(["-XAtq", &server.url()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = psql.stdin.take().unwrap();
    let output = BufReader::new(psql.stdout.take().unwrap());
    let (sender, rows_read) = mpsc::channel();
    let reader = std::thread::spawn(move || {
        for line in output.lines() {
            sender.send(line.unwrap()).unwrap();
        }
    });
    writeln!(input, "SELECT 1;").unwrap();
    assert_eq!(rows_read.recv_timeout(SOON).unwrap(), "1");
    server.pause();
    writeln!(input, "SELECT 2;").unwrap();
    assert!(rows_read.recv_timeout(Duration::from_millis(200)).is_err());
    server.resume();
    assert_eq!(rows_read.recv_timeout(SOON).unwrap(), "2");
    server.pause();
    drop(server);
    drop(input);
    psql.wait().unwrap();
    reader.join().unwrap();
}

#[test]
#[ignore = "needs postgres"]
fn a_server_that_cannot_start_says_why() {
    let error = Postgres::builder()
        .setting("no_such", "1")
        .start()
        .unwrap_err();
    assert_matches!(&error, StartError::NotReady(log) if log.contains("no_such"), "{error}");
    let taken = Postgres::shared().port();
    let error = Postgres::builder().port(taken).start().unwrap_err();
    assert_matches!(error, StartError::PortTaken(port) if port == taken, "{error}");
}

#[test]
#[ignore = "needs postgres, pgbouncer"]
fn a_pooler_passes_queries_on() {
    let pooler = PgBouncer::start(Postgres::shared(), "transaction");
    let psql = Command::new(Postgres::shared().programs().join("psql"))
        .args(["-XAtqc", "SELECT 'through'", &pooler.url()])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&psql.stdout), "through\n");
    assert!(pooler.log().contains("listening on"));
}

#[test]
#[ignore = "needs postgres"]
fn a_killed_test_process_leaves_no_server() {
    // The test starts itself as the process to kill.
    if let Some(file) = std::env::var_os("QUORUMLOCK_TEST_CHILD") {
        let server = Postgres::start();
        let all = format!("{}\n{}", server.pid(), processes(&server).join("\n"));
        let folder = server.folder().display();
        server.pause();
        std::fs::write(file, format!("{folder}\n{all}\n.")).unwrap();
        assert!(!eventually(Duration::from_secs(60), || false));
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("processes");
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([
            "--include-ignored",
            "--exact",
            "postgres::a_killed_test_process_leaves_no_server",
        ])
        .env("QUORUMLOCK_TEST_CHILD", &file)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut report = String::new();
    assert!(eventually(SOON, || {
        report = std::fs::read_to_string(&file).unwrap_or_default();
        report.ends_with("\n.")
    }));
    let mut lines = report.lines();
    let data = std::path::PathBuf::from(lines.next().unwrap());
    let processes: Vec<_> = lines.filter(|line| *line != ".").collect();
    // Not all are alive: the session that listed them has ended.
    assert!(data.is_dir() && processes.iter().filter(|pid| alive(pid)).count() > 3);
    child.kill().unwrap();
    child.wait().unwrap();
    let gone = || !data.exists() && !processes.iter().any(|pid| alive(pid));
    assert!(eventually(SOON, gone), "{report}");
}
