//! `status` without a name, on a PostgreSQL server.
#![cfg(feature = "postgres")]

use std::process::Command;

use quorumlock::postgres::Key;
use quorumlock_masters::{Postgres, eventually};
use serde_json::{Value, json};

use crate::support::{Running, WAIT_LIMIT, on_urls, output, run, words};

fn on(url: &str) -> Command {
    on_urls(&[url.to_owned()])
}

fn text(url: &str, options: &str) -> String {
    let said = output(on(url), words(&format!("status {options}")));
    said.expect(0).out.clone()
}

fn list(url: &str, options: &str) -> Vec<Value> {
    let json: Value = serde_json::from_str(&text(url, &format!("--json {options}"))).unwrap();
    assert_eq!(json["complete"], true, "{json}");
    json["resources"].as_array().unwrap().clone()
}

fn await_locks(url: &str, count: usize) {
    assert!(eventually(WAIT_LIMIT, || list(url, "").len() == count));
}

fn hold(url: &str, options: &[&str]) -> Running {
    Running::start(
        on(url),
        [&["run"], options, &["--", "sleep", "100"]].concat(),
    )
}

/// Another program's session, which evaluates `locks` and then sleeps.
fn psql(server: &Postgres, url: &str, label: &str, locks: &str) -> Running {
    let mut psql = Command::new(server.programs().join("psql"));
    psql.env("PGAPPNAME", label);
    let query = format!("SELECT {locks}, pg_sleep(100)");
    Running::start(psql, ["-Xwc", &query, url])
}

fn number(name: &str) -> i64 {
    Key::from(name).number().unwrap()
}

#[test]
#[ignore = "needs postgres"]
fn an_operator_finds_a_hung_lock_without_its_name_and_ends_its_session() {
    let database = Postgres::shared().database();
    let url = database.url();
    assert_eq!(text(url, ""), "no locks\n");

    let _bystander = hold(url, &["backup"]);
    let hung = hold(url, &["invoice:7"]);
    await_locks(url, 2);
    let waiter = Running::start(on(url), run("invoice:7", &["echo", "went on"]));

    // A wait consists of several statements, and is not in the server's queue between them.
    let mut first = Value::Null;
    assert!(eventually(WAIT_LIMIT, || {
        first = list(url, "").remove(0);
        first["waiters"] == 1
    }));
    assert_eq!(first["resource"], "invoice:7");
    assert_eq!(first["key"], number("invoice:7").to_string());
    let named = output(on(url), words("status invoice:7 --json")).json();
    assert_eq!(first["sessions"], named["resources"][0]["sessions"]);

    let hung_line = text(url, "invoice:7").replace('\n', "; 1 session waits\n");
    let expected = hung_line + &text(url, "backup");
    assert!(eventually(WAIT_LIMIT, || text(url, "") == expected));

    let pid = &first["sessions"][0]["pid"];
    let end = format!("SELECT pg_terminate_backend({pid})");
    database.sql(&end).unwrap();
    assert_eq!(waiter.end().expect(0).out, "went on\n");
    hung.end().expect(76);
}

#[test]
#[ignore = "needs postgres"]
fn a_label_is_a_name_only_if_it_leads_to_that_lock() {
    let server = Postgres::builder().setting("max_prepared_transactions", "1");
    let server = server.start().unwrap();
    let url = &server.url();
    let (long, odd) = ("x".repeat(100), "app:caf\u{e9}\n\u{1b}[2J\"");

    let both_modes = "pg_advisory_lock(7, -42), pg_advisory_lock_shared(7, -42)";
    let _sessions = [
        hold(url, &[odd]),
        hold(url, &[&long]),
        hold(url, &["app:"]),
        hold(url, &["other:job"]),
        psql(
            &server,
            url,
            "quorumlock \"forged\"",
            "pg_advisory_lock(-1)",
        ),
        psql(&server, url, "billing", both_modes),
    ];
    let prepared = "BEGIN; SELECT pg_advisory_xact_lock(5); PREPARE TRANSACTION 'left'";
    server.sql(prepared).unwrap();
    await_locks(url, 7);
    assert_eq!(text(server.database().url(), ""), "no locks\n");

    let names = |options| {
        let mut locks = list(url, options);
        assert_eq!(locks.len(), 7);
        locks.retain(|lock| !lock["resource"].is_null());
        Value::from_iter(locks.iter().map(|lock| lock["resource"].clone()))
    };
    assert_eq!(names(""), json!(["app:", odd, "other:job"]));
    assert_eq!(names("--prefix app:"), json!([&odd[4..]]));
    let named = output(on(url), ["status", "--prefix", "app:", &odd[4..]]);
    assert!(named.expect(0).out.contains(": held by"), "{named:?}");

    let shown = text(url, "--prefix app:");
    assert_eq!(shown.lines().count(), 7, "{shown}");
    assert!(!shown.contains('\u{1b}'), "{shown}");
    for (key, holder) in [
        (number(&long).to_string(), "(quorumlock \"xxxx"),
        (
            number("other:job").to_string(),
            "(quorumlock \"other:job\")",
        ),
        ("-1".to_owned(), "(quorumlock \"forged\")"),
        ("7, -42".to_owned(), "(billing)"),
        ("5".to_owned(), "a prepared transaction"),
    ] {
        let start = format!("advisory key {key}: held by ");
        let line = shown.lines().find(|line| line.starts_with(&start));
        assert_eq!(line.expect(&shown).matches(holder).count(), 1, "{shown}");
    }
}

#[test]
#[ignore = "needs postgres"]
fn the_lock_of_a_prepared_transaction_is_shown_by_its_name_too() {
    let server = Postgres::builder().setting("max_prepared_transactions", "1");
    let server = server.start().unwrap();
    let url = &server.url();
    let lock = format!("SELECT pg_advisory_xact_lock({})", number("job"));
    let prepared = format!("BEGIN; {lock}; PREPARE TRANSACTION 'left'");
    server.sql(&prepared).unwrap();

    assert_eq!(text(url, "job"), "job: held by a prepared transaction\n");
    let json = output(on(url), words("status job --json")).expect(0).json();
    let named = &json["resources"][0];
    assert_eq!(named["verdict"], "held", "{json}");
    assert_eq!(named["sessions"], list(url, "")[0]["sessions"]);

    let refused = output(on(url), run("job --no-wait", &["true"]));
    let reason = "a prepared transaction holds it";
    assert!(refused.expect(75).err.contains(reason), "{refused:?}");

    server.sql("ROLLBACK PREPARED 'left'").unwrap();
    assert_eq!(text(url, "job"), "job: free\n");
}

#[test]
#[ignore = "needs postgres"]
fn an_unprivileged_role_sees_all_but_the_addresses() {
    let server = Postgres::shared();
    let database = server.database();
    let url = database.url();
    let lock = format!("pg_advisory_xact_lock({})", number("job"));
    let _holder = psql(server, url, "billing", &lock);
    await_locks(url, 1);
    assert!(list(url, "")[0]["resource"].is_null());

    // Only the waiters know this lock's name.
    let _waiters = [hold(url, &["job"]), hold(url, &["job"])];
    database.sql("CREATE ROLE lister LOGIN").unwrap();
    let unprivileged = url.replace("postgres@", "lister@");
    let mut lock = Value::Null;
    assert!(eventually(WAIT_LIMIT, || {
        lock = list(&unprivileged, "").remove(0);
        lock["waiters"] == 2
    }));
    assert_eq!(lock["resource"], "job");
    assert_eq!(lock["sessions"][0]["application_name"], "billing");
    assert!(lock["sessions"][0]["client_address"].is_null(), "{lock}");
}

#[test]
fn the_refusal_of_matching_and_watch_points_to_the_list() {
    for line in ["status --matching *", "status --watch"] {
        let said = output(on("postgres://app@127.0.0.1:1/app"), words(line));
        assert!(said.expect(2).err.contains("without a name"), "{said:?}");
    }
}
