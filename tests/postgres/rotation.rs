//! Passwords that change while a handle is in use, and the samples of a refused one.

use crate::pool::relay_to;
use crate::support::{completes, eventually, ms, secs};
use quorumlock::__private;
use quorumlock::__private::samples::Buffer;
use quorumlock::config::Credentials;
use quorumlock::postgres::{Builder, Locks};
use quorumlock_masters::Postgres;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A server on which `app` has the password "first", and a function from a login to its URL.
fn server_with_passwords() -> (Postgres, impl Fn(&str) -> String) {
    let server = Postgres::start();
    server.sql("CREATE USER app PASSWORD 'first'").unwrap();
    // SCRAM would take an unoptimized client long for each login.
    let rules = "host all postgres all trust\nhost all all all password\n";
    fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();
    server.restart();

    let url = server.url();
    let url_of = move |login: &str| url.replace("postgres@", &format!("{login}@"));
    (server, url_of)
}

type Token = Option<&'static str>;

/// The provider answers with the token in the vault, and hangs while there is none.
fn with_vault(url: String, token: Token) -> (watch::Sender<Token>, Builder) {
    let (vault, secret) = watch::channel(token);
    let builder = Locks::builder(url).credentials(move |_| {
        let mut secret = secret.clone();
        async move {
            let password = secret.wait_for(Option::is_some).await?.unwrap();
            Ok(Credentials::new("", password))
        }
    });
    (vault, builder)
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn each_new_connection_reads_the_masters_file() {
    let (server, url) = server_with_passwords();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("masters");
    let builder = Locks::builder(url("app:first")).keep_idle(Duration::ZERO);
    let builder = __private::reread_masters_file(builder, file.clone());

    // While the file is missing, the URL's login is used.
    let locks = builder.connect().await.unwrap();
    let held = locks.lock("held").try_acquire().await.unwrap();

    // A refusal still ends a wait, and says what is wrong with the file.
    server.sql("ALTER USER app PASSWORD 'second'").unwrap();
    fs::write(&file, url("app:second") + "_other").unwrap();
    let error = completes(locks.lock("job").acquire()).await.unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("28P01") && text.contains("another server or database"),
        "{text}"
    );
    assert!(!text.contains("second"), "{text}");

    fs::write(&file, url("app:second")).unwrap();
    drop(locks.lock("job").try_acquire().await.unwrap());

    let next_user = "CREATE USER next PASSWORD 'third'; ALTER USER app NOLOGIN";
    server.sql(next_user).unwrap();
    fs::write(&file, url("next:third")).unwrap();
    drop(locks.lock("other").try_acquire().await.unwrap());
    assert!(held.is_held());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_masters_file_may_get_a_password_before_the_server_does() {
    let (server, url) = server_with_passwords();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("masters");
    let builder = Locks::builder(url("app:first")).keep_idle(Duration::ZERO);
    let builder = __private::reread_masters_file(builder, file.clone());
    let locks = builder.connect_timeout(secs(60)).connect().await.unwrap();

    // Each lock stays held, so that the next needs a new connection.
    let mut guards = Vec::new();
    for next in ["second", "third"] {
        fs::write(&file, url(&format!("app:{next}"))).unwrap();
        let refusals = || server.log().matches("authentication failed").count();
        let earlier = refusals();
        for number in 0..3 {
            let before = locks.lock(format!("{number} before {next}")).acquire();
            guards.push(before.await.unwrap());
        }
        assert_eq!(refusals(), earlier + 1);

        let alter = format!("ALTER USER app PASSWORD '{next}'");
        server.sql(&alter).unwrap();
        let after = locks.lock(format!("after {next}")).acquire().await;
        guards.push(after.unwrap());
    }

    let unfinished = "CREATE USER next PASSWORD 'next'; \
                      REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; \
                      GRANT CONNECT ON DATABASE postgres TO app";
    server.sql(unfinished).unwrap();
    fs::write(&file, url("next:next")).unwrap();
    guards.push(locks.lock("next").acquire().await.unwrap());

    server.sql("ALTER USER app PASSWORD 'unknown'").unwrap();
    fs::write(&file, url("app:wrong")).unwrap();
    let error = completes(locks.lock("job").acquire()).await.unwrap_err();
    assert!(error.to_string().contains("28P01"), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_provider_that_blocks_is_awaited_only_after_a_refusal() {
    let (server, url) = server_with_passwords();
    let (vault, builder) = with_vault(url("app"), Some("first"));
    let locks = builder.connect_timeout(secs(600)).connect().await.unwrap();
    let held = locks.lock("held").try_acquire().await.unwrap();

    vault.send_replace(None);
    let request = |_| locks.lock("job").try_acquire();
    let tries: JoinSet<_> = (0..1_000).map(request).collect();
    let results = completes(tries.join_all()).await;
    assert_eq!(results.iter().flatten().count(), 1);

    // One of these may find an idle session, but not all.
    server.sql("ALTER USER app PASSWORD 'second'").unwrap();
    let tries: JoinSet<_> = (0..12).map(|key| locks.lock(key).try_acquire()).collect();
    let is_refused = || server.log().contains("password authentication failed");
    assert!(eventually(secs(20), is_refused).await);
    vault.send_replace(Some("second"));
    assert!(completes(tries.join_all()).await.iter().all(Result::is_ok));
    assert!(held.is_held());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_wrong_password_has_the_samples_of_a_failed_acquisition() {
    let (server, url) = server_with_passwords();
    let buffer = Arc::new(Buffer::default());
    buffer.start();

    for url in [url("app:wrong"), url("app:first") + "?unknown=1"] {
        let builder = __private::keep_samples_in(Locks::builder(url), Arc::clone(&buffer));
        let error = builder.connect().await.unwrap_err();
        __private::count_failed_acquisition(Arc::clone(&buffer), &error);
    }

    let counters = buffer.take().into_iter().filter(|series| series.count > 0);
    let mut counted = Vec::from_iter(counters.map(|series| {
        let labels = series.labels.join(" ");
        let labels = labels.replace(&server.address().to_string(), "SERVER");
        format!("{} {labels}: {}", series.metric.name, series.count)
    }));
    counted.sort();
    let expected = [
        "quorumlock_acquisitions_total unreachable: 1",
        "quorumlock_attempts_total refused: 1",
        "quorumlock_faults_total SERVER auth: 1",
        "quorumlock_master_faults_total SERVER connect: 1",
        "quorumlock_requests_total other lock failed: 1",
        "quorumlock_votes_total SERVER failed: 1",
    ];
    assert_eq!(counted, expected);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_standby_outlives_three_late_rotations_but_not_a_revocation() {
    let (server, url) = server_with_passwords();
    let leader = Locks::connect(server.url()).await.unwrap();
    let held = leader.lock("job").acquire().await.unwrap();

    let (vault, builder) = with_vault(url("app"), Some("first"));
    let locks = builder.keep_idle(Duration::ZERO).connect().await.unwrap();
    let standby = tokio::spawn(locks.lock("job").acquire());

    let refusals = || server.log().matches("authentication failed").count();
    let waiters = "FROM pg_locks WHERE NOT granted";
    let is_waiting = || server.sql(&format!("SELECT count(*) {waiters}")).unwrap() == "1";
    for next in ["second", "third", "fourth"] {
        assert!(eventually(secs(20), is_waiting).await);
        let earlier = refusals();
        server
            .sql(&format!("ALTER USER app PASSWORD '{next}'"))
            .unwrap();
        server
            .sql(&format!("SELECT pg_terminate_backend(pid) {waiters}"))
            .unwrap();

        assert!(eventually(secs(20), || refusals() > earlier).await);
        vault.send_replace(Some(next));
    }
    held.release().await.unwrap();
    let _guard = completes(standby).await.unwrap().unwrap();

    server.sql("ALTER USER app PASSWORD 'revoked'").unwrap();
    let wait = tokio::time::timeout(secs(30), locks.lock("other").acquire());
    let error = wait.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("28P01"), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_single_try_awaits_a_call_that_has_outlasted_an_earlier_login() {
    let (vault, builder) = with_vault(Postgres::shared().url(), None);
    let locks = builder.connect_timeout(secs(3)).connect().await.unwrap();

    let attempt = tokio::spawn(locks.lock("slow provider").try_acquire());
    assert!(!eventually(ms(500), || attempt.is_finished()).await);
    vault.send_replace(Some("first"));
    assert!(completes(attempt).await.unwrap().unwrap().is_held());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_wait_that_ends_blames_the_provider_only_if_a_login_needs_it() {
    let (server, url) = server_with_passwords();
    let (vault, builder) = with_vault(url("app"), Some("first"));
    let locks = builder.connect_timeout(secs(600)).connect().await.unwrap();
    let _held = locks.lock("held").try_acquire().await.unwrap();
    server.sql("ALTER USER app PASSWORD 'second'").unwrap();
    vault.send_replace(None);

    server.pause();
    let error = locks.lock("a").wait(ms(500)).acquire().await.unwrap_err();
    server.resume();
    assert!(error.to_string().contains("timed out"), "{error}");

    let error = locks.lock("a").wait(secs(2)).acquire().await.unwrap_err();
    assert!(error.to_string().contains("the provider"), "{error}");
}

/// The handle has never logged in, so no allowance for a late rotation applies.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_wait_outlasts_a_provider_that_fails_after_its_token_has_expired() {
    let (server, _) = server_with_passwords();
    let (relay, url) = relay_to(&server);
    let (vault, secret) = watch::channel(Some("expired"));
    let builder = Locks::builder(url.replace("postgres@", "app@")).credentials(move |_| {
        let password = *secret.borrow();
        async move { Ok(Credentials::new("", password.ok_or("the vault is sealed")?)) }
    });
    relay.refuse(true);
    let locks = builder.connect().await.unwrap();

    vault.send_replace(None);
    relay.heal();
    let lock = locks.lock("job").on_refusal(move |error| {
        if error.to_string().contains("sealed") {
            vault.send_replace(Some("first"));
        }
    });
    assert!(completes(lock.acquire()).await.unwrap().is_held());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn an_outage_of_the_server_does_not_make_a_login_await_the_provider() {
    let (relay, url) = relay_to(Postgres::shared());
    let (vault, builder) = with_vault(url, Some("first"));
    let builder = builder.keep_idle(Duration::ZERO);
    let locks = builder.connect_timeout(secs(600)).connect().await.unwrap();

    vault.send_replace(None);
    relay.refuse(true);
    let error = completes(locks.holders("outage")).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");

    relay.heal();
    let guard = completes(locks.lock("outage").acquire()).await;
    assert!(guard.unwrap().is_held());
}

/// The default database is named after the user, and each database has locks of its own.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_provider_needs_the_database_in_the_url() {
    let url = format!("postgres://postgres@{}", Postgres::shared().address());
    let (_vault, builder) = with_vault(url, Some("first"));
    let error = builder.connect().await.unwrap_err();
    assert!(error.is_bad_configuration(), "{error}");
    assert!(error.to_string().contains("put the database"), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_password_file_is_read_again_and_its_localhost_matches_a_unix_socket() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    fs::set_permissions(path, PermissionsExt::from_mode(0o777)).unwrap();
    let server = Postgres::builder().setting("unix_socket_directories", path);
    let server = server.start().unwrap();
    let rules = "host all postgres all trust\nlocal all all password\n";
    fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();
    server.restart();

    let file = format!("{path}/passwords");
    let rotate = |password: &str| {
        let alter = format!("ALTER USER postgres PASSWORD '{password}'");
        server.sql(&alter).unwrap();
        fs::write(&file, format!("localhost:*:*:postgres:{password}")).unwrap();
        fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
    };
    rotate("first");
    let port = server.port();
    let settings = format!("host={path} port={port} user=postgres passfile={file}");
    let locks = Locks::connect(settings).await.unwrap();
    let _uses_the_only_session = completes(locks.lock(1).acquire()).await.unwrap();

    rotate("second");
    assert!(completes(locks.lock(2).acquire()).await.unwrap().is_held());
}
