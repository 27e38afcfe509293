//! Unsupported setups and input are rejected with a cause and a remedy.

use crate::support::completes;
use crate::{locks, ms};
use quorumlock::postgres::Locks;
use quorumlock::{Answer, Error, ErrorKind, FaultKind};
use quorumlock_masters::{Database, PgBouncer, Postgres};

async fn refused(url: &str) -> Error {
    match Locks::connect(url).await {
        Ok(locks) => locks.lock("job").try_acquire().await.unwrap_err(),
        Err(error) => error,
    }
}

fn fault(error: &Error) -> FaultKind {
    match error.masters()[0].answer() {
        Answer::Failed(fault) => fault.kind(),
        other => panic!("{other:?}: {error}"),
    }
}

#[tokio::test]
#[ignore = "needs postgres, pgbouncer"]
async fn a_pooler_that_splits_sessions_is_refused() {
    for mode in ["transaction", "session"] {
        let pooler = PgBouncer::start(Postgres::shared(), mode);
        let error = refused(&pooler.url()).await;
        assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
        assert_eq!(fault(&error), FaultKind::Pooled, "{error}");
        let remedy = "behind a connection pooler (give the locks a direct URL";
        assert!(error.to_string().contains(remedy), "{error}");
        let reason = "session mode cannot be told from transaction mode";
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs postgres, pgbouncer"]
async fn a_pooler_that_drops_our_options_is_refused_too() {
    let ignores = [("ignore_startup_parameters", "options")];
    let pooler = PgBouncer::try_start(Postgres::shared(), "transaction", &ignores).unwrap();
    let error = refused(&pooler.url()).await;
    assert_eq!(fault(&error), FaultKind::Pooled, "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn urls_that_lead_nowhere_say_why() {
    let server = Postgres::shared();
    let check = async |url: String, kind: ErrorKind, expected: FaultKind| {
        let error = refused(&url).await;
        assert_eq!((error.kind(), fault(&error)), (kind, expected), "{error}");
        assert!(!format!("{error} {error:?}").contains("s3cret"), "{error}");
    };
    let nowhere = server
        .url()
        .replace("/postgres", "/nowhere")
        .replace("//nowhere@", "//postgres@");
    let nobody = server.url().replace("//postgres@", "//nobody:s3cret@");
    let closed = "postgres://u:s3cret@127.0.0.1:1/db".to_owned();
    check(nowhere, ErrorKind::Unreachable, FaultKind::WrongPlace).await;
    check(nobody, ErrorKind::Unreachable, FaultKind::Auth).await;
    check(closed, ErrorKind::Unreachable, FaultKind::Unreachable).await;

    for url in [
        "postgres://u:s3cret@h:port/db",
        "postgres:///db",
        "nonsense",
        "",
    ] {
        let error = refused(url).await;
        assert!(error.is_bad_configuration(), "{url}: {error}");
        assert!(!format!("{error} {error:?}").contains("s3cret"), "{error}");
    }
    let error = refused(&format!("{}?sslmode=require", server.url())).await;
    assert!(error.to_string().contains("TLS"), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn invalid_input_is_rejected_without_a_query() {
    let locks = Locks::connect("postgres://u@127.0.0.1:1/db").await.unwrap();
    let empty = locks.lock("").try_acquire().await.unwrap_err();
    let ours = locks.lock("quorumlock:x").try_acquire().await.unwrap_err();
    let short = locks
        .lock("job")
        .ttl(ms(1))
        .try_acquire()
        .await
        .unwrap_err();
    let readers = locks.lock("page").shared().fenced();
    let fenced = readers.try_acquire().await.unwrap_err();
    for error in [empty, ours, short, fenced] {
        assert!(error.is_bad_input(), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn lookups_reject_an_invalid_name_and_a_closed_handle() {
    let (_database, locks) = locks().await;
    assert!(locks.holders("").await.unwrap_err().is_bad_input());
    assert!(locks.last_period("").await.unwrap_err().is_bad_input());

    locks.close(ms(0)).await;
    for error in [
        locks.holders("job").await.unwrap_err(),
        locks.last_period("job").await.unwrap_err(),
        quorumlock::__private::list_locks(&locks).await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    }
}

/// A missing password is a permanent error, and no error leaks part of a password.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_password_that_is_missing_or_misread_ends_the_wait() {
    let server = Postgres::builder().start().unwrap();
    server
        .sql("CREATE ROLE locked LOGIN PASSWORD 's3cret'")
        .unwrap();
    let file = server.sql("SHOW hba_file").unwrap();
    let file = file.trim();
    let rules = std::fs::read_to_string(file).unwrap();
    let strict = "host all locked 127.0.0.1/32 scram-sha-256\n";
    std::fs::write(file, format!("{strict}{rules}")).unwrap();
    server.sql("SELECT pg_reload_conf()").unwrap();
    let url = |user: &str| server.url().replace("postgres@", &format!("{user}@"));
    let refused = async || Locks::connect(url("locked")).await.err();
    // The server reloads its rules asynchronously.
    let read = async {
        loop {
            if let Some(error) = refused().await {
                return error;
            }
            tokio::time::sleep(ms(10)).await;
        }
    };
    let error = tokio::time::timeout(ms(10_000), read).await.unwrap();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert!(error.to_string().contains("PGPASSWORD"), "{error}");
    assert!(Locks::connect(url("locked:s3cret")).await.is_ok());
    let error = Locks::connect(url("locked:p@s3cret")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadConfiguration);
    assert!(!error.to_string().contains("s3cret"), "{error}");
}

/// The capped TTL can never give the requested validity.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_validity_beyond_the_max_ttl_ends_the_wait() {
    let server = Postgres::builder().setting("quorumlock.longest_ttl", "2s");
    let server = server.start().unwrap();
    let locks = Locks::connect(server.url()).await.unwrap();
    let lock = locks.lock("job").ttl(ms(60_000)).min_validity(ms(10_000));
    let error = lock.acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
    assert!(error.to_string().contains("longest_ttl"), "{error}");
}

/// Without an error that names the setting, a waiter would see only the server's message about an
/// invalid interval.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_max_ttl_that_is_no_time_is_refused_by_its_name() {
    let database = Postgres::shared().database();
    for invalid in ["soon", "9999999999999999999s", "-5s"] {
        let options = format!("options=-c%20quorumlock.longest_ttl%3D{invalid}");
        let error = refused(&format!("{}?{options}", database.url())).await;
        assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
        let message = error.to_string();
        assert!(message.contains("longest_ttl is not a valid"), "{message}");
        assert!(
            !message.contains("marker") && !message.contains("all clients"),
            "{message}"
        );
    }
}

/// A database that imitates another server version or platform: `function` shadows the built-in
/// function of the same name.
pub(crate) fn disguise(function: &str) -> Database {
    let database = Postgres::shared().database();
    let path = "ALTER DATABASE test SET search_path = public, pg_catalog";
    let name = database.url().rsplit('/').next().unwrap();
    let path = path.replace("test", name);
    database.sql(&format!("{function}; {path}")).unwrap();
    database
}

/// Servers before version 10 have no column `backend_type`.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_server_that_does_not_understand_the_question_is_too_old() {
    let database = disguise(
        "CREATE FUNCTION pg_control_system(OUT system_identifier bigint) LANGUAGE plpgsql AS \
         $$BEGIN RAISE 'column \"backend_type\" does not exist' USING ERRCODE = '42703'; END$$",
    );
    let error = refused(database.url()).await;
    assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
    assert_eq!(fault(&error), FaultKind::TooOld, "{error}");
}

/// Servers on Windows reject `client_connection_check_interval`, which ends the waits of
/// disconnected clients.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_server_that_cannot_look_after_waiters_gives_locks() {
    let database = disguise(
        "CREATE FUNCTION set_config(name text, value text, local boolean) RETURNS text \
         LANGUAGE plpgsql AS $$BEGIN IF name = 'client_connection_check_interval' THEN RAISE \
         'must be set to 0 on this platform' USING ERRCODE = '22023'; END IF; \
         RETURN pg_catalog.set_config(name, value, local); END$$",
    );
    let locks = Locks::connect(database.url()).await.unwrap();
    let guard = locks.lock("job").try_acquire().await.unwrap();
    guard.release().await.unwrap();
}

/// The first host in the URL accepts connections but never replies, like a hung server.
#[tokio::test]
#[ignore = "needs postgres"]
async fn silent_host_does_not_block_later_hosts() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap().to_string();
    let database = Postgres::shared().database();
    let server = Postgres::shared().address().to_string();
    // The comma is percent-encoded, as it must be if the URL is part of a comma-separated list.
    let both = format!("{silent}%2C{server}");
    let locks = Locks::builder(database.url().replace(&server, &both)).keep_idle(ms(0));
    let locks = locks.connect().await.unwrap();
    let guard = locks.lock("job").wait(ms(4_000)).acquire().await.unwrap();
    guard.release().await.unwrap();
}

#[tokio::test]
async fn the_builders_connect_timeout_overrides_that_of_the_url() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let url = format!("postgres://app@{address}/app?sslmode=disable&connect_timeout=600");
    let builder = Locks::builder(url).connect_timeout(ms(50));

    let locks = completes(builder.connect()).await.unwrap();
    let error = completes(locks.holders("job")).await.unwrap_err();
    assert_eq!(fault(&error), FaultKind::Timeout, "{error}");
}

/// The TCP host makes `sslmode` count, and offers no TLS. A Unix socket never has any.
#[cfg(feature = "tls")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_unix_socket_beside_a_tcp_host_needs_no_tls() {
    #[expect(
        deprecated,
        reason = "ring builds for every target with only a C compiler"
    )]
    drop(rustls::crypto::ring::default_provider().install_default());
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
    let server = Postgres::builder().setting("unix_socket_directories", path);
    let server = server.start().unwrap();

    let port = server.port();
    let settings = format!("host={path},127.0.0.1 port={port} user=postgres sslmode=require");
    let locks = Locks::connect(settings).await.unwrap();
    let guard = completes(locks.lock("job").acquire()).await.unwrap();
    assert!(guard.is_held());
}
