//! `quorumlock run` and `status` with a PostgreSQL server instead of masters.
#![cfg(feature = "postgres")]

use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use crate::support::{
    JobOutput, Running, SOON, WAIT_LIMIT, bare, default_timeouts, on_urls, output, run, words,
};
use quorumlock_masters::{Database, PgBouncer, Postgres};
use rustix::process::Signal;

fn on(database: &Database) -> Command {
    default_timeouts::on_urls(&[database.url().to_owned()])
}

#[test]
#[ignore = "needs postgres"]
fn command_runs_under_the_lock_and_the_status_is_its_own() {
    let database = Postgres::shared().database();
    let script = "test -n \"$QUORUMLOCK_TOKEN\" && test \"$QUORUMLOCK_FENCE\" -gt 0 && exit 7";
    let said = output(
        on(&database),
        run("job --fenced --report -", &["sh", "-c", script]),
    );
    let report = said.expect(7).report();
    assert_eq!(report["released"], true, "{report}");
    assert_eq!(report["outcome"], "exited", "{report}");

    let folder = tempfile::tempdir().unwrap();
    let job_output = JobOutput::new(folder.path(), "first");
    let first = Running::start(
        on(&database),
        run("job", &job_output.script("echo up; sleep 100")),
    );
    job_output.expect("up");
    let refused = output(on(&database), run("job --no-wait", &["true"]));
    assert!(
        refused.expect(75).err.contains("quorumlock \"job\""),
        "{refused:?}"
    );
    // The wait includes connecting. If it ends before that, the server counts as unreachable.
    output(on(&database), run("job --wait 1s", &["true"])).expect(75);
    let status = output(on(&database), ["status", "job", "other", "--json"]);
    let status = status.expect(0).json();
    assert_eq!(status["resources"][0]["verdict"], "held", "{status}");
    assert_eq!(status["resources"][1]["verdict"], "free", "{status}");
    first.signal(Signal::TERM);
    first.end().expect(143);
    output(on(&database), run("job --no-wait", &["true"])).expect(0);
}

#[test]
#[ignore = "needs postgres"]
fn a_fenced_run_names_an_absent_standby_and_leaves_no_lock() {
    let server = Postgres::builder()
        .setting("wal_level", "replica")
        .setting("max_wal_senders", "1")
        .setting("synchronous_standby_names", "berlin");
    let server = server.start().unwrap();
    let job = |line| output(on_urls(&[server.url()]), run(line, &["true"]));
    let failed = job("job --fenced -n --conflict-exit 0");
    assert!(failed.expect(69).err.contains("'berlin'"), "{failed:?}");
    job("job -n").expect(0);
}

/// The server caps the TTL, and the grace period shrinks with it.
#[test]
#[ignore = "needs postgres"]
fn a_command_outlives_the_extensions_that_a_short_ttl_needs() {
    let server = Postgres::builder().setting("quorumlock.longest_ttl", "2s");
    let server = server.start().unwrap();
    let on_server = || on_urls(&[server.url()]);
    output(on_server(), run("job", &["sleep", "1.5"])).expect(0);
    let line = "job --ttl 60s --grace 20s";
    let refused = output(on_server(), run(line, &["true"]));
    let refused = &refused.expect(2).err;
    assert!(refused.contains("longest_ttl"), "{refused}");
}

#[test]
#[ignore = "needs postgres"]
fn a_session_that_ends_ends_command() {
    let (database, folder) = (Postgres::shared().database(), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "w");
    let running = Running::start(
        on(&database),
        run("job", &job_output.script("echo up; sleep 100")),
    );
    job_output.expect("up");
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
               WHERE application_name = 'quorumlock \"job\"' AND datname = current_database()";
    assert_eq!(database.sql(end).unwrap(), "t");
    job_output.ended(WAIT_LIMIT);
    let said = running.end();
    assert!(
        said.expect(76).err.contains("the database session"),
        "{said:?}"
    );
    assert!(said.err.contains("57P01"), "{said:?}");
}

/// The warden keeps a copy of the session's socket, so the lock outlives a killed `quorumlock`.
#[test]
#[ignore = "needs postgres"]
fn nobody_else_begins_before_the_command_of_a_killed_run_has_ended() {
    check_killed_run(Postgres::shared().database());
}

#[cfg(feature = "tls")]
#[test]
#[ignore = "needs postgres"]
fn the_warden_keeps_and_ends_an_encrypted_session() {
    let server = tls_only_server();
    check_killed_run(server.database());
    check_stopped_run(server.database());
}

/// The first login has the connect timeout, and the second one only the rest of the wait.
#[cfg(feature = "tls")]
#[test]
fn a_wait_for_a_stalled_tls_handshake_names_the_remedy() {
    use std::io::Write;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://app@{}/app", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut client in listener.incoming().flatten() {
            client.write_all(b"S").unwrap_or(());
            open.push(client);
        }
    });

    let command = default_timeouts::on_urls(&[url + "?connect_timeout=3"]);
    let said = output(command, run("job --wait 5s", &["true"]));
    assert!(said.expect(69).err.contains("sslmode=disable"), "{said:?}");
}

#[cfg(feature = "tls")]
fn tls_only_server() -> Postgres {
    let server = Postgres::start();
    let made = rcgen::generate_simple_self_signed(["elsewhere".to_owned()]).unwrap();
    server.offer_tls(&made.cert.pem(), &made.signing_key.serialize_pem());
    let rules = server.sql("SHOW hba_file").unwrap();
    std::fs::write(rules, "hostssl all all all trust\n").unwrap();
    server.sql("SELECT pg_reload_conf()").unwrap();

    let plaintext = server.url() + "?sslmode=disable";
    let mut psql = Command::new(server.programs().join("psql"));
    psql.args(["-Xwc", "", &plaintext]);
    let is_refused = || !psql.output().unwrap().status.success();
    assert!(quorumlock_masters::eventually(WAIT_LIMIT, is_refused));
    server
}

fn check_killed_run(database: Database) {
    let folder = tempfile::tempdir().unwrap();
    let job_output = JobOutput::new(folder.path(), "w");
    let said = folder.path().join("said");
    let say = |word: &str| format!("echo {word} >>{}", said.display());
    // This COMMAND takes a second to exit after TERM.
    let slow = format!(
        "trap 'sleep 1; {}; exit' TERM; echo up; while :; do sleep 0.1; done",
        say("done")
    );
    let running = Running::start(
        on(&database),
        run("job --ttl 20s", &job_output.script(&slow)),
    );
    job_output.expect("up");
    running.signal(Signal::KILL);
    output(on(&database), run("job", &["sh", "-c", &say("next")])).expect(0);
    assert_eq!(std::fs::read_to_string(&said).unwrap(), "done\nnext\n");
}

/// A stopped `quorumlock` keeps its socket open, so the warden must shut the connection down.
#[test]
#[ignore = "needs postgres"]
fn a_run_that_is_stopped_keeps_the_lock_no_longer_than_its_command() {
    check_stopped_run(Postgres::shared().database());
}

fn check_stopped_run(database: Database) {
    let folder = tempfile::tempdir().unwrap();
    let job_output = JobOutput::new(folder.path(), "w");
    let running = Running::start(
        on(&database),
        run(
            "job --ttl 2s --report -",
            &job_output.script("echo up; sleep 100"),
        ),
    );
    job_output.expect("up");
    running.signal(Signal::STOP);
    output(on(&database), run("job --wait 20s", &["true"])).expect(0);
    job_output.ended(SOON);
    running.signal(Signal::CONT);
    assert_eq!(running.end().expect(76).report()["outcome"], "lost");
}

/// The commands of docs/postgres.md, with another server.
#[test]
#[ignore = "needs postgres"]
fn the_documented_commands_work() {
    let (database, folder) = (Postgres::shared().database(), tempfile::tempdir().unwrap());
    let page = include_str!("../../../../docs/postgres.md");
    let block = page
        .split("```sh\n")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    let (export, commands) = block.split_once('\n').unwrap();
    assert!(export.starts_with("export QUORUMLOCK_MASTERS=postgres://"));
    let script = folder.path().join("backup.sh");
    std::fs::write(&script, "#!/bin/sh\necho saved\n").unwrap();
    let mode = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&script, mode).unwrap();
    let binary = std::path::Path::new(env!("CARGO_BIN_EXE_quorumlock"));
    let path = format!(
        "{}:{}",
        binary.parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let mut shell = Command::new("sh");
    shell
        .env("QUORUMLOCK_MASTERS", database.url())
        .env("PATH", path);
    let said = output(
        shell,
        [
            "-ec",
            &format!("cd {}; {commands}", folder.path().display()),
        ],
    );
    assert_eq!(said.expect(0).out, "saved\nnightly: free\n");
}

#[test]
#[ignore = "needs postgres"]
fn unsupported_subcommands_and_options_are_refused() {
    let database = Postgres::shared().database();
    for line in [
        "acquire job --ttl 10s",
        "extend job --token t --ttl 10s",
        "release job --token t",
        "release job --force",
        "masters admit",
    ] {
        let said = output(on(&database), words(line));
        assert!(
            said.expect(2).err.contains("postgres:// supports only"),
            "{said:?}"
        );
    }
    for (option, value) in [
        ("--timeout", "1s"),
        ("--max-ttl", "10s"),
        ("--restarts", "off"),
    ] {
        let mut command = on(&database);
        command.args([option, value]);
        let said = output(command, run("job", &["true"]));
        assert!(said.expect(2).err.contains(option), "{said:?}");
    }
    let two = format!("{0},{0}", database.url());
    let mut command = bare();
    command.args(["--masters", &two]);
    output(command, run("job", &["true"])).expect(2);
    let mut command = bare();
    command.args(["--masters", "postgres://u:s3cret@127.0.0.1:1/db"]);
    let said = output(command, run("job --no-wait", &["true"]));
    assert!(!said.expect(69).err.contains("s3cret"), "{said:?}");
}

/// The URL sets the connect timeout, regardless of the wait.
#[test]
#[ignore = "needs postgres"]
fn a_server_that_is_slow_to_connect_is_waited_for() {
    let (server, listener) = (
        Postgres::shared(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            quorumlock_masters::pause(Duration::from_millis(1_500));
            let Ok(server) = TcpStream::connect(server.address()) else {
                return;
            };
            let ends = [(&client, &server), (&server, &client)];
            for (from, to) in ends.map(|(a, b)| (a.try_clone().unwrap(), b.try_clone().unwrap())) {
                std::thread::spawn(move || forward(from, to));
            }
        }
    });
    let own = format!(":{}/", server.port());
    let url = server.database().url().replace(&own, &format!(":{port}/"));
    assert!(url.contains(&port.to_string()), "{url}");
    output(
        default_timeouts::on_urls(&[url]),
        run("slow --wait 30s", &["true"]),
    )
    .expect(0);
}

fn forward(mut from: TcpStream, mut to: TcpStream) {
    drop(std::io::copy(&mut from, &mut to));
    drop(to.shutdown(Shutdown::Write));
}

#[test]
#[ignore = "needs postgres, pgbouncer"]
fn a_pooler_is_refused() {
    let ignores = [("ignore_startup_parameters", "options")];
    let pooler = PgBouncer::try_start(Postgres::shared(), "transaction", &ignores).unwrap();

    let pooled = on_urls(&[pooler.url()]);
    let said = output(pooled, run("job", &["true"]));
    let refusal = "behind a connection pooler (give the locks a direct URL";
    assert!(said.expect(2).err.contains(refusal), "{said:?}");
}

#[test]
#[ignore = "needs postgres"]
fn a_check_that_the_server_refuses_is_warned_of_once() {
    let function = "CREATE FUNCTION pg_last_wal_receive_lsn() RETURNS pg_lsn LANGUAGE plpgsql \
                    AS 'BEGIN RAISE feature_not_supported; END'";
    let database = Postgres::shared().database();
    database.sql(function).unwrap();

    let options = "options=-csearch_path%3Dpublic%2Cpg_catalog";
    let refusing = on_urls(&[format!("{}?{options}", database.url())]);
    let said = output(refusing, run("job", &["true"]));
    let warnings = said.expect(0).err.matches("starts no quarantine");
    assert_eq!(warnings.count(), 1, "{said:?}");
}

#[test]
#[ignore = "needs postgres"]
fn status_warns_if_a_free_name_spells_an_advisory_key_that_is_held() {
    let database = Postgres::shared().database();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let _guards = runtime.unwrap().block_on(async {
        let locks = quorumlock::postgres::Locks::connect(database.url())
            .await
            .unwrap();
        let number = locks.lock(8_675_309).acquire().await.unwrap();
        (number, locks.lock((7, 42)).acquire().await.unwrap())
    });

    for (name, is_warned) in [("8675309", true), ("(7, 42)", true), ("7", false)] {
        let said = output(on(&database), ["status", name]);
        assert!(said.expect(0).out.contains(": free"), "{said:?}");
        let warning = "is another lock, and is held by session";
        assert_eq!(said.err.contains(warning), is_warned, "{said:?}");
    }
}

#[test]
#[ignore = "needs postgres"]
fn status_gives_the_address_to_a_role_that_may_see_it_and_the_session_to_end() {
    let database = Postgres::shared().database();
    let folder = tempfile::tempdir().unwrap();
    let job_output = JobOutput::new(folder.path(), "job");
    let holder = Running::start(
        on(&database),
        run("job", &job_output.script("echo up; sleep 100")),
    );
    job_output.expect("up");

    database.sql("CREATE ROLE onlooker LOGIN").unwrap();
    let (_, server) = database.url().split_once('@').unwrap();
    let session = || {
        let onlooker = on_urls(&[format!("postgres://onlooker@{server}")]);
        let mut json = output(onlooker, words("status job --json"))
            .expect(0)
            .json();
        json["resources"][0]["sessions"][0].take()
    };
    let hidden = session();
    assert!(hidden["client_address"].is_null(), "{hidden}");

    let pid = &hidden["pid"];
    let port = database.sql(&format!(
        "SELECT client_port FROM pg_stat_activity WHERE pid = {pid}"
    ));
    let address = format!("127.0.0.1:{}", port.unwrap());
    let said = output(on(&database), words("status job"));
    assert!(said.out.contains(&format!(" from {address}")), "{said:?}");
    database.sql("GRANT pg_read_all_stats TO onlooker").unwrap();
    assert_eq!(session()["client_address"], address);

    database
        .sql(&format!("SELECT pg_terminate_backend({pid})"))
        .unwrap();
    holder.end().expect(76);
    output(on(&database), run("job --wait 1m", &["true"])).expect(0);
}
