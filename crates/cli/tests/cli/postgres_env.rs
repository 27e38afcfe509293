//! libpq's environment variables and password file, against a real server.
#![cfg(feature = "postgres")]

use crate::support::{JobOutput, Running, WAIT_LIMIT, bare, default_timeouts, output, run};
use quorumlock_masters::{Postgres, eventually};
use std::fs;
use std::os::unix::fs::PermissionsExt;

#[track_caller]
fn check(url: &str, env: &[(&str, &str)], code: i32, message: &str) {
    let mut command = default_timeouts::on_urls(&[url.to_owned()]);
    command.envs(env.iter().copied());
    let said = output(command, run("job --no-wait", &["true"]));
    assert!(said.expect(code).err.contains(message), "{said:?}");
    assert!(
        !said.err.contains("s3cret") && !said.out.contains("s3cret"),
        "{said:?}"
    );
}

#[test]
#[ignore = "needs postgres"]
fn pgdatabase_is_refused_unless_the_url_names_a_database() {
    let database = Postgres::shared().database();
    let (without, name) = database.url().rsplit_once('/').unwrap();
    check(
        without,
        &[("PGDATABASE", name)],
        2,
        "put the database in the URL",
    );
    check(database.url(), &[("PGDATABASE", "other")], 0, "");
}

#[cfg(feature = "tls")]
#[test]
#[ignore = "needs postgres"]
fn pgsslmode_require_never_connects_in_plaintext() {
    let server = Postgres::start();
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let root = tempfile::NamedTempFile::new().unwrap();
    fs::write(&root, made.cert.pem()).unwrap();
    let env = [
        ("PGSSLMODE", "require"),
        ("PGSSLROOTCERT", root.path().to_str().unwrap()),
    ];
    check(&server.url(), &env, 69, "server does not support TLS");
    fs::write(
        server.sql("SHOW hba_file").unwrap(),
        "hostssl all all all trust\n",
    )
    .unwrap();
    server.offer_tls(&made.cert.pem(), &made.signing_key.serialize_pem());
    check(
        &server.url(),
        &[("PGSSLMODE", "disable")],
        69,
        "add sslmode",
    );
    check(&server.url(), &[], 0, "");
    check(&server.url(), &env, 0, "");
}

#[test]
#[ignore = "needs postgres"]
fn the_password_comes_from_the_url_then_the_environment_then_the_file() {
    let server = Postgres::start();
    server.sql("CREATE USER app PASSWORD 's3cret:1'").unwrap();
    let rules = "host all app all md5\nhost all postgres all trust\n";
    fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();
    server.restart();
    let url = |login| server.url().replace("postgres@", login);
    let home = tempfile::tempdir().unwrap();
    let (file, home) = (
        home.path().join(".pgpass"),
        ("HOME", home.path().to_str().unwrap()),
    );
    fs::write(
        &file,
        "# comment\n*:*:*:other:no\n127.0.0.1:*:postgres:app:s3cret\\:1\r\n",
    )
    .unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    check(&url("app@"), &[home], 69, "mode 0600");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    check(&url("app@"), &[home], 0, "");
    check(
        &url("app@"),
        &[("PGPASSFILE", file.to_str().unwrap())],
        0,
        "",
    );
    check(
        &url("app@"),
        &[home, ("PGPASSWORD", "s3cret:2")],
        69,
        "28P01",
    );
    check(
        &url(""),
        &[("PGUSER", "app"), ("PGPASSWORD", "s3cret:1")],
        0,
        "",
    );
    check(&url("app:s3cret:1@"), &[("PGPASSWORD", "wrong")], 0, "");
}

#[test]
#[ignore = "needs postgres"]
fn a_url_with_several_hosts_is_one_server() {
    let database = Postgres::shared().database();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hosts = format!(":s3cret@{},", silent.local_addr().unwrap());
    check(&database.url().replace('@', &hosts), &[], 0, "");
}

#[test]
#[ignore = "needs postgres"]
fn a_waiting_command_reads_a_rotated_password_from_its_masters_file() {
    let server = Postgres::start();
    let users = "CREATE USER app PASSWORD 'first'; CREATE DATABASE app";
    server.sql(users).unwrap();
    let rules = "host all app all md5\nhost all postgres all trust\n";
    fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();
    server.restart();

    // The URL names no database, which a credentials provider would need.
    let url = |password| format!("postgres://app:{password}@{}", server.address());
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("masters");
    fs::write(&file, url("first")).unwrap();

    let job_output = JobOutput::new(folder.path(), "holder");
    let holder = Running::start(
        default_timeouts::on_urls(&[format!("postgres://postgres@{}/app", server.address())]),
        run("job", &job_output.script("echo up; sleep 100")),
    );
    job_output.expect("up");
    let mut command = bare();
    command.env("QUORUMLOCK_MASTERS_FILE", &file);
    let waiter = Running::start(command, run("job --wait 60s", &["true"]));
    let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
    assert!(eventually(WAIT_LIMIT, || server.sql(waiting).unwrap() == "1"));

    server.sql("ALTER USER app PASSWORD 'second'").unwrap();
    fs::write(&file, url("second")).unwrap();
    let terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'";
    server.sql(terminate).unwrap();

    holder.signal(rustix::process::Signal::TERM);
    holder.end().expect(143);
    waiter.end().expect(0);
}
