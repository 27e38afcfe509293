//! `--once-per`, `forget` and `status` with a PostgreSQL server.
#![cfg(feature = "postgres")]

use crate::support::{Running, Said, WAIT_LIMIT, default_timeouts, on_urls, output, run, words};
use quorumlock_masters::{Postgres, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::path::Path;

/// The options for a period that starts this many seconds after 1970, and lasts a century.
fn period(start: u64) -> String {
    format!("job --once-per 36500d --offset {start}s")
}

fn command(url: &str, line: &str) -> Said {
    output(on_urls(&[url.to_owned()]), words(line))
}

fn job(url: &str, options: &str, script: &str) -> Said {
    let arguments = run(options, &["sh", "-c", script]);
    output(default_timeouts::on_urls(&[url.to_owned()]), arguments)
}

/// Starts twelve hosts. A job runs `script` in `folder`, after it has added its period to the file `runs`.
fn twelve_hosts(url: &str, folder: &Path, options: &str, script: &str) -> [Running; 12] {
    let script = format!("echo $QUORUMLOCK_PERIOD_START >>runs; {script}");
    [(); 12].map(|()| {
        let mut host = default_timeouts::on_urls(&[url.to_owned()]);
        host.current_dir(folder);
        Running::start(host, run(options, &["sh", "-c", &script]))
    })
}

fn read(folder: &Path, name: &str) -> String {
    std::fs::read_to_string(folder.join(name)).unwrap_or_default()
}

#[test]
#[ignore = "needs postgres"]
fn twelve_hosts_run_a_job_exactly_once_in_each_period() {
    let database = Postgres::shared().database();
    let folder = tempfile::tempdir().unwrap();
    for (start, mode) in [(1, ""), (2, "--at-most-once"), (3, "--fenced"), (4, "")] {
        let options = format!("{} {mode}", period(start));
        for host in twelve_hosts(database.url(), folder.path(), &options, "") {
            host.end().expect(0);
        }
    }
    assert_eq!(read(folder.path(), "runs"), "1\n2\n3\n4\n");
}

#[test]
#[ignore = "needs postgres"]
fn a_job_that_is_cut_short_runs_once_more_unless_it_is_at_most_once() {
    let server = Postgres::start();
    let end_session =
        "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted";

    // The first run hangs. It names its `run` process, which is the parent of its own parent.
    let hang = "if mkdir first; then grep PPid /proc/$PPID/status >holder; exec sleep 100; fi";
    let cases = ["kill", "terminate", "restart"]
        .into_iter()
        .flat_map(|fault| [(fault, "", 2), (fault, "--at-most-once", 1)]);
    for ((fault, mode, runs), start) in cases.zip(1..) {
        let folder = tempfile::tempdir().unwrap();
        let options = format!("{} {mode}", period(start));
        let hosts = twelve_hosts(&server.url(), folder.path(), &options, hang);
        let holder = || read(folder.path(), "holder");
        assert!(eventually(WAIT_LIMIT, || holder().ends_with('\n')));
        let holder = Pid::from_raw(words(&holder())[1].parse().unwrap()).unwrap();
        assert!(hosts.iter().any(|host| host.pid() == holder));

        match fault {
            "kill" => kill_process(holder, Signal::KILL).unwrap(),
            "terminate" => drop(server.sql(end_session).unwrap()),
            _ => server.restart(),
        }
        for host in hosts {
            let is_holder = host.pid() == holder;
            let said = host.end();
            assert_eq!(said.code() != 0, is_holder, "{fault} {mode}: {said:?}");
        }

        // The record is committed by now, and also outlasts a crash.
        server.restart();
        job(&server.url(), &options, "exit 9").expect(0);
        let expected = format!("{start}\n").repeat(runs);
        assert_eq!(read(folder.path(), "runs"), expected, "{fault} {mode}");
    }
}

#[test]
#[ignore = "needs postgres"]
fn a_record_is_reported_shown_and_forgotten() {
    let database = Postgres::shared().database();
    let url = database.url();
    let options = format!("{} --prefix p: --report -", period(60));
    let status = || command(url, "status job --prefix p: --json").json()["resources"][0].clone();
    let recorded = json!({"start": 60, "date": "1970-01-01T00:01:00Z"});

    let failed = job(url, &options, "exit 9").expect(9).report();
    assert_eq!(failed["period"]["recorded"], false);
    assert_eq!(status()["last_period"], json!(null));
    assert_eq!(status()["unreadable"], json!([]));

    let succeeded = job(url, &options, "true").expect(0).report();
    assert_eq!(
        succeeded["period"],
        json!({"start": 60, "may_repeat": false, "recorded": true})
    );
    assert_eq!(status()["last_period"], recorded);
    assert_eq!(
        command(url, "status job --prefix p:").out,
        "job: free\n  last recorded period: from 1970-01-01T00:01:00Z\n"
    );

    let skipped = job(url, &options, "exit 9");
    assert_eq!(skipped.expect(0).report()["outcome"], "skipped");
    assert!(
        skipped.err.contains("starts at 1970-01-01T00:01:00Z"),
        "{skipped:?}"
    );

    let forget = || {
        command(url, "forget job --prefix p: --json")
            .expect(0)
            .json()
    };
    assert_eq!(forget()["forgotten"], recorded);
    assert_eq!(forget()["forgotten"], json!(null));
    job(url, &options, "exit 9").expect(9);
}

#[test]
#[ignore = "needs postgres"]
fn while_the_lock_is_held_a_done_job_is_skipped_and_nothing_is_forgotten() {
    let database = Postgres::shared().database();
    let url = database.url();
    job(url, &period(1), "true").expect(0);
    let _holder = Running::start(on_urls(&[url.to_owned()]), run("job", &["sleep", "100"]));
    let is_held = || command(url, "status job").out.contains("held by");
    assert!(eventually(WAIT_LIMIT, is_held));

    job(url, &format!("{} -n", period(1)), "exit 9").expect(0);
    job(url, &format!("{} -n", period(2)), "exit 9").expect(75);
    command(url, "forget job -n").expect(75);
}

#[test]
#[ignore = "needs postgres"]
fn a_role_that_cannot_write_runs_no_job_and_keeps_its_status() {
    let server = Postgres::start();
    job(&server.url(), &period(1), "true").expect(0);
    server.sql("CREATE USER app").unwrap();
    let url = server.url().replace("postgres@", "app@");

    let status = command(&url, "status job --json").expect(0).json();
    assert_eq!(status["resources"][0]["verdict"], "free");
    assert_eq!(status["resources"][0]["unreadable"], json!(["last_period"]));
    job(&url, "job", "exit 9").expect(9);
    command(&url, "forget job").expect(2);

    let refused = job(&url, &period(2), "echo ran");
    assert_eq!(refused.expect(2).out, "");
    let sql = refused.err.lines().filter(|line| line.ends_with(';'));
    server.sql(&sql.collect::<String>()).unwrap();
    assert_eq!(job(&url, &period(2), "echo ran").expect(0).out, "ran\n");

    let read_only = "ALTER USER app SET default_transaction_read_only = on";
    server.sql(read_only).unwrap();
    let refused = job(&url, &period(3), "echo ran");
    assert_eq!(refused.expect(2).out, "");
    assert!(refused.err.contains("read-only"), "{refused:?}");
}

#[test]
#[ignore = "needs postgres"]
fn a_signal_during_an_at_most_once_commit_says_that_the_period_may_be_recorded() {
    let server = Postgres::builder()
        .setting("wal_level", "replica")
        .setting("max_wal_senders", "1");
    let server = server.start().unwrap();
    job(&server.url(), &period(1), "true").expect(0);
    let absent_standby = "ALTER SYSTEM SET synchronous_standby_names = 'berlin'";
    server.sql(absent_standby).unwrap();
    server.restart();

    let options = format!("{} --at-most-once", period(2));
    let start_until = |wait_event: &str| {
        let host = Running::start(on_urls(&[server.url()]), run(&options, &["echo", "ran"]));
        let query = format!("SELECT 1 FROM pg_stat_activity WHERE wait_event = '{wait_event}'");
        assert!(eventually(WAIT_LIMIT, || server.sql(&query).unwrap() == "1"));
        host
    };
    let committing = start_until("SyncRep");
    let waiting = start_until("advisory");

    // A host that only waited for the lock has sent no record.
    for (host, may_be_recorded) in [(waiting, false), (committing, true)] {
        host.signal(Signal::TERM);
        let said = host.end();
        assert_eq!(said.out, "");
        assert!(said.err.contains("interrupted by signal"), "{said:?}");
        let warns = said.err.contains("may be recorded");
        assert_eq!(warns, may_be_recorded, "{said:?}");
    }
}

#[test]
#[ignore = "needs postgres"]
fn no_job_creates_a_table_that_would_stop_logical_replication() {
    let database = Postgres::shared().database();
    let url = database.url();
    let publish = "CREATE PUBLICATION everything FOR ALL TABLES";
    database.sql(publish).unwrap();

    let refused = job(url, &period(1), "echo ran");
    assert_eq!(refused.expect(2).out, "");
    assert!(refused.err.contains("subscribers first"), "{refused:?}");
    let schema = "SELECT to_regnamespace('quorumlock_jobs') IS NOT NULL";
    assert_eq!(database.sql(schema).unwrap(), "f");

    let sql = refused.err.lines().filter(|line| line.ends_with(';'));
    database.sql(&sql.collect::<String>()).unwrap();
    assert_eq!(job(url, &period(1), "echo ran").expect(0).out, "ran\n");
}

#[test]
#[ignore = "needs postgres"]
fn a_narrower_publication_or_a_hidden_catalog_does_not_prevent_the_table() {
    let server = Postgres::start();
    let setup = "CREATE USER app; GRANT CREATE ON DATABASE postgres TO app; \
        CREATE TABLE orders (); CREATE PUBLICATION orders FOR TABLE orders";
    let hide = "DROP SCHEMA quorumlock_jobs CASCADE; REVOKE SELECT ON pg_publication FROM PUBLIC";
    let url = server.url().replace("postgres@", "app@");

    for sql in [setup, hide] {
        server.sql(sql).unwrap();
        assert_eq!(job(&url, &period(1), "echo ran").expect(0).out, "ran\n");
    }
}
