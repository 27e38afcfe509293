//! `sslmode=prefer` and `allow`, compared with psql on the same servers.

use crate::pool::{hold, relay_to};
use crate::support::{completes, eventually, ms, secs};
use quorumlock::postgres::{Builder, Locks};
use quorumlock_masters::{PgBouncer, Postgres, Rule};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::task::JoinSet;

pub(crate) const TLS: &str = "ssl=t";
pub(crate) const PLAIN: &str = "ssl=f";
/// psql does not connect.
const FAILS: &str = "fails";

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";
// SCRAM would take an unoptimized client long for each row.
pub(crate) const OPTIONAL: &str = "host all app all password";
pub(crate) const REQUIRED: &str = "hostssl all app all password";

/// A server without TLS, on which `app` has the password "s3cret".
pub(crate) fn server() -> Postgres {
    let server = Postgres::start();
    let user = "SET password_encryption = 'scram-sha-256'; CREATE USER app PASSWORD 's3cret'";
    server.sql(user).unwrap();
    server
}

fn openssl(folder: &Path, line: &str) {
    let mut command = Command::new("openssl");
    let output = command.args(line.split(' ')).current_dir(folder).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
}

/// Gives the server a certificate for `localhost` from a private authority, which is `ca.crt` in its folder.
fn offer_tls(server: &Postgres, key: &str, extensions: &str) {
    let folder = server.folder();
    fs::write(folder.join("extensions"), "subjectAltName=DNS:localhost").unwrap();
    openssl(
        folder,
        &format!("req -x509 -nodes -subj /CN=ca -keyout ca.key -out ca.crt -newkey {P256}"),
    );
    openssl(
        folder,
        &format!("req -nodes -subj /CN=app -keyout leaf.key -out leaf.csr -newkey {key}"),
    );
    let sign =
        format!("x509 -req -in leaf.csr -CA ca.crt -CAkey ca.key -out leaf.crt {extensions}");
    openssl(folder, sign.trim_end());

    let [cert, key] = ["leaf.crt", "leaf.key"].map(|name| fs::read_to_string(folder.join(name)));
    server.offer_tls(&cert.unwrap(), &key.unwrap());
}

pub(crate) fn tls_server() -> Postgres {
    let server = server();
    offer_tls(&server, P256, "-extfile extensions");
    server
}

/// Replaces the rules for `app`, and returns once new connections have them.
pub(crate) fn set_rules(server: &Postgres, rules: &str) {
    let rules = format!("host all postgres all trust\n{rules}\n");
    fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();

    let loaded = || server.sql("SELECT pg_conf_load_time()").unwrap();
    let before = loaded();
    server.sql("SELECT pg_reload_conf()").unwrap();
    assert!(quorumlock_masters::eventually(secs(30), || loaded() != before));
}

fn url(server: &Postgres, login: &str, query: &str) -> String {
    let query = query.replace(
        "CA",
        &format!("sslrootcert={}/ca.crt", server.folder().display()),
    );
    let port = server.port();
    format!("postgres://{login}@localhost:{port}/postgres?hostaddr=127.0.0.1&{query}")
}

fn psql(server: &Postgres, url: &str) -> String {
    let query = "SELECT 'ssl=' || left(ssl::text, 1) FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    let mut psql = Command::new(server.programs().join("psql"));
    psql.env_clear().env("HOME", server.folder());
    let output = psql.args(["-XwAtc", query, "-d", url]).output().unwrap();
    match output.status.success() {
        true => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        false => FAILS.to_owned(),
    }
}

/// Takes a lock, and returns [`TLS`], [`PLAIN`] or the error.
async fn ours(server: &Postgres, builder: Builder) -> String {
    let attempt = async {
        let guard = builder.connect().await?.lock("a").try_acquire().await?;
        let ssl = encryption_of_locks(server);
        guard.release().await.map(|_| ssl)
    };
    attempt.await.unwrap_or_else(|error| error.to_string())
}

pub(crate) fn encryption_of_locks(server: &Postgres) -> String {
    let ssl = "SELECT DISTINCT ssl FROM pg_stat_ssl JOIN pg_locks USING (pid) \
               WHERE locktype = 'advisory'";
    format!("ssl={}", server.sql(ssl).unwrap())
}

/// Columns: the login, the URL's parameters, psql's outcome, and ours or a part of our error.
async fn compare(server: &Postgres, rules: &str, rows: &[(&str, &str, &str, &str)]) {
    set_rules(server, rules);
    for &(login, query, of_psql, expected) in rows {
        let url = url(server, login, query);
        let url = url.trim_end_matches('&');
        assert_eq!(psql(server, url), of_psql, "psql: {rules}: {url}");

        let found = ours(server, Locks::builder(url).connect_timeout(secs(30))).await;
        assert!(found.contains(expected), "{rules}: {url}: {found}");
        // An error has the cause of one attempt.
        let is_mixed = found.contains("28P01") && found.contains("pg_hba.conf");
        assert!(!is_mixed && !found.contains("s3cret"), "{found}");
    }
}

const APP: &str = "app:s3cret";
const WRONG: &str = "app:wrong";
const BAD_PASSWORD: &str = "28P01 password authentication failed";

#[tokio::test]
#[ignore = "needs postgres"]
#[rustfmt::skip]
async fn each_sslmode_agrees_with_psql_except_as_documented() {
    let server = server();
    compare(&server, OPTIONAL, &[
        (APP, "", PLAIN, PLAIN),
        (APP, "sslmode=disable", PLAIN, PLAIN),
        (APP, "sslmode=allow", PLAIN, PLAIN),
        (APP, "sslmode=prefer", PLAIN, PLAIN),
        (WRONG, "sslmode=allow", FAILS, BAD_PASSWORD),
        (WRONG, "sslmode=prefer", FAILS, BAD_PASSWORD),
    ]).await;

    offer_tls(&server, P256, "-extfile extensions");
    for (rules, disable, allow) in [
        (OPTIONAL, (PLAIN, PLAIN), PLAIN),
        (REQUIRED, (FAILS, "no encryption"), TLS),
    ] {
        compare(&server, rules, &[
            (APP, "", TLS, TLS),
            (APP, "sslmode=disable", disable.0, disable.1),
            (APP, "sslmode=allow", allow, allow),
            (APP, "sslmode=prefer", TLS, TLS),
            (APP, "sslmode=require&CA", TLS, TLS),
            (APP, "sslmode=verify-ca&CA", TLS, TLS),
            (APP, "sslmode=verify-full&CA", TLS, TLS),
            (WRONG, "sslmode=allow", FAILS, BAD_PASSWORD),
            (WRONG, "sslmode=prefer", FAILS, BAD_PASSWORD),
            ("app", "", FAILS, "password missing"),
            // Differences: `require` verifies, and a root certificate implies it.
            (APP, "sslmode=require", TLS, "with sslrootcert, or pin"),
            (APP, "sslmode=allow&CA", allow, TLS),
        ]).await;
    }

    compare(&server, "hostssl all app all scram-sha-256", &[
        (APP, "", TLS, TLS),
        (WRONG, "", FAILS, BAD_PASSWORD),
    ]).await;

    compare(&server, "hostnossl all app all password", &[
        (APP, "sslmode=allow", PLAIN, PLAIN),
        (APP, "sslmode=prefer", PLAIN, PLAIN),
        (APP, "sslmode=require&CA", FAILS, "pg_hba.conf"),
        (WRONG, "sslmode=allow", FAILS, BAD_PASSWORD),
        (WRONG, "sslmode=prefer", FAILS, BAD_PASSWORD),
    ]).await;

    compare(&server, &format!("{REQUIRED}\nhostnossl all app all trust"), &[
        (APP, "", TLS, TLS),
        (WRONG, "", PLAIN, PLAIN),
        // A difference: libpq gives up if it has no password to send.
        ("app", "", FAILS, PLAIN),
    ]).await;

    server.sql("ALTER SYSTEM SET ssl = off").unwrap();
    compare(&server, OPTIONAL, &[
        (APP, "sslmode=require&CA", FAILS, "does not support TLS"),
        (APP, "sslmode=verify-ca&CA", FAILS, "does not support TLS"),
        (APP, "sslmode=verify-full&CA", FAILS, "does not support TLS"),
    ]).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn prefer_uses_plaintext_only_with_a_key_that_rustls_lacks() {
    let server = server();

    // Without extensions, OpenSSL before 3.2 issues a certificate of version 1.
    offer_tls(&server, "rsa:2048", "");
    compare(&server, REQUIRED, &[(APP, "", TLS, TLS)]).await;

    server
        .sql("ALTER SYSTEM SET ssl_max_protocol_version = 'TLSv1.2'")
        .unwrap();
    offer_tls(&server, P256, "-extfile extensions");
    let only_tls13 = "ssl_min_protocol_version=TLSv1.3";
    compare(
        &server,
        OPTIONAL,
        &[(APP, "", TLS, TLS), (APP, only_tls13, PLAIN, PLAIN)],
    )
    .await;

    server
        .sql("ALTER SYSTEM RESET ssl_max_protocol_version")
        .unwrap();
    offer_tls(&server, P521, "-extfile extensions");
    compare(
        &server,
        OPTIONAL,
        &[(APP, "", TLS, PLAIN), (WRONG, "", FAILS, BAD_PASSWORD)],
    )
    .await;
    compare(
        &server,
        REQUIRED,
        &[(APP, "", TLS, "TLS handshake failed too")],
    )
    .await;
}

/// Over this distance each step of a login fits the connect timeout, and their sum does not.
#[tokio::test]
#[ignore = "needs postgres"]
async fn each_step_of_optional_tls_has_its_own_connect_timeout() {
    const ROUND_TRIP: Duration = ms(750);
    let server = tls_server();

    let check = async |key: i64, user: &str| {
        let (relay, url) = relay_to(&server);
        let builder = Locks::builder(url.replace("postgres@", user)).keep_idle(Duration::ZERO);
        let locks = builder.connect_timeout(secs(2)).connect().await;

        relay.answers(Rule::Delay(ROUND_TRIP));
        (locks.unwrap().lock(key).try_acquire().await.unwrap(), relay)
    };
    set_rules(&server, "hostnossl all app all trust");
    let _guards = tokio::join!(check(1, "postgres@"), check(2, "app@"));

    let by_user = "SELECT usename, ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
                   JOIN pg_locks USING (pid) WHERE locktype = 'advisory' ORDER BY 1";
    assert_eq!(server.sql(by_user).unwrap(), "app|f\npostgres|t");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_server_that_was_silent_at_first_is_reached_over_tls() {
    let server = tls_server();
    let (relay, url) = relay_to(&server);
    relay.answers(Rule::Hold);

    let builder = Locks::builder(url).connect_timeout(secs(2));
    let locks = completes(builder.connect()).await.unwrap();
    assert_eq!(relay.connections().total, 1);

    relay.answers(Rule::Pass);
    let _guard = completes(locks.lock("a").acquire()).await.unwrap();
    assert_eq!(encryption_of_locks(&server), TLS);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_server_logs_no_error_for_a_closed_session() {
    let server = tls_server();
    let sessions = "SELECT count(*) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
                    WHERE ssl AND application_name LIKE 'quorumlock%'";

    let (optional, verified) = ("sslmode=prefer", "sslmode=verify-full&CA");
    for (query, closes) in [
        (optional, true),
        (optional, false),
        (verified, true),
        (verified, false),
    ] {
        let locks = Locks::connect(url(&server, "postgres", query))
            .await
            .unwrap();
        let guard = locks.lock("a").acquire().await.unwrap();
        assert_eq!(encryption_of_locks(&server), TLS);
        guard.release().await.unwrap();
        drop(guard);

        if closes {
            locks.close(secs(20)).await;
        }
        drop(locks);
        let have_ended = || server.sql(sessions).unwrap() == "0";
        assert!(quorumlock_masters::eventually(secs(30), have_ended));
    }
    assert!(!server.log().contains("from client"), "{}", server.log());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_dropped_wait_is_cancelled_over_tls() {
    let server = tls_server();
    let [holder, waiter] = [(); 2].map(|()| Locks::connect(server.url()));
    let (holder, waiter) = (holder.await.unwrap(), waiter.await.unwrap());
    let _guard = holder.lock("job").acquire().await.unwrap();
    assert_eq!(encryption_of_locks(&server), TLS);

    // A wait that is dropped between two statements has nothing to cancel.
    let is_waiting = || {
        server
            .sql("SELECT count(*) FROM pg_locks WHERE NOT granted")
            .unwrap()
            == "1"
    };
    let is_cancelled = || {
        server
            .log()
            .contains("canceling statement due to user request")
    };
    let drop_waits = async {
        while !is_cancelled() {
            let wait = tokio::spawn(waiter.lock("job").acquire());
            assert!(eventually(secs(30), is_waiting).await);
            wait.abort();
            assert!(eventually(secs(30), || !is_waiting()).await);
        }
    };
    completes(drop_waits).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_crowd_is_served_over_tls_and_fails_while_the_server_is_down() {
    let server = tls_server();
    let locks = Locks::connect(server.url()).await.unwrap();
    let guards = hold(&locks, 20).await;
    assert_eq!(encryption_of_locks(&server), TLS);
    drop(guards);

    let tries: JoinSet<_> = (0..1_000)
        .map(|_| locks.lock("job").try_acquire())
        .collect();
    let results = completes(tries.join_all()).await;
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    assert_eq!(errors.filter(|error| error.is_held()).count(), 999);

    server.kill();
    let request = |_| locks.lock("other").wait(ms(300)).acquire();
    let waits: JoinSet<_> = (0..1_000).map(request).collect();
    for result in completes(waits.join_all()).await {
        assert!(result.unwrap_err().is_unreachable());
    }
}

#[tokio::test]
#[ignore = "needs postgres, pgbouncer"]
async fn a_pooler_that_requires_tls_is_detected() {
    let server = tls_server();
    let data = server.sql("SHOW data_directory").unwrap();
    let [cert, key] = ["crt", "key"].map(|extension| format!("{data}/server.{extension}"));
    for ignored in ["", "options"] {
        let settings = [
            ("client_tls_sslmode", "require"),
            ("client_tls_cert_file", &cert),
            ("client_tls_key_file", &key),
            ("ignore_startup_parameters", ignored),
        ];
        let pooler = PgBouncer::try_start(&server, "transaction", &settings).unwrap();
        let error = Locks::connect(pooler.url()).await.unwrap_err();
        assert!(
            error.to_string().contains("behind a connection pooler"),
            "{error}"
        );
    }
}
