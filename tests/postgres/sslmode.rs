//! `sslmode=prefer` and `allow`, compared with psql on the same servers.

use crate::pool::{hold, relay_to};
use crate::support::{completes, eventually, ms, secs};
use quorumlock::postgres::{Builder, Locks};
use quorumlock_masters::{PgBouncer, Postgres, Rule};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

pub(crate) const TLS: &str = "ssl=t";
pub(crate) const PLAIN: &str = "ssl=f";
/// psql does not connect.
const FAILS: &str = "fails";

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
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
    offer_tls(&server, &P256.replace("256", "521"), "-extfile extensions");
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

/// Over this distance a plaintext login fits the limits with time to spare, and one over TLS does not.
#[tokio::test]
#[ignore = "needs postgres"]
async fn tls_counts_against_neither_the_connect_timeout_nor_a_wait() {
    const ROUND_TRIP: Duration = ms(500);
    let server = tls_server();

    let check = async |key: i64, user: &str| {
        let (relay, url) = relay_to(&server);
        let builder = Locks::builder(url.replace("postgres@", user)).keep_idle(Duration::ZERO);
        let locks = builder.connect_timeout(ROUND_TRIP * 3).connect().await;

        // One round trip is for the login, two prepare the session, and one takes the lock.
        // With its grace period, the wait lasts for six.
        relay.answers(Rule::Delay(ROUND_TRIP));
        let request = locks.unwrap().lock(key).wait(ROUND_TRIP * 11 / 2);
        (request.acquire().await.unwrap(), relay)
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
    // One for TLS, and one in plaintext beside it. Neither is tried again.
    assert!(relay.connections().total <= 2);

    relay.answers(Rule::Pass);
    let _guard = completes(locks.lock("a").acquire()).await.unwrap();
    assert_eq!(encryption_of_locks(&server), TLS);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_slow_server_without_tls_sees_one_login_for_each_session() {
    let server = server();
    set_rules(&server, "host all app all trust");
    let backends = "SELECT pid FROM pg_stat_activity WHERE usename = 'app'";
    let backends = || server.sql(backends).unwrap();
    let (relay, url) = relay_to(&server);
    let url = url.replace("postgres@", "app@");

    // The refusal of TLS arrives only when the greeting has taken a slot.
    relay.answers(Rule::Hold);
    let connecting = tokio::spawn(Locks::builder(url).connect_timeout(secs(30)).connect());
    assert!(eventually(secs(20), || !backends().is_empty()).await);
    let first = backends();
    relay.answers(Rule::Pass);
    let locks = completes(connecting).await.unwrap().unwrap();
    let _guard = completes(locks.lock("a").acquire()).await.unwrap();
    assert_eq!(backends(), first);

    // This server has responded, so no later login tests the path.
    let before = relay.connections().total;
    let opened = || relay.connections().total - before;
    relay.answers(Rule::Hold);
    let watch = async {
        assert!(eventually(secs(20), || opened() > 0).await);
        assert!(!eventually(secs(1), || opened() > 1).await);
        relay.answers(Rule::Pass);
    };
    let (guard, ()) = tokio::join!(locks.lock("b").wait(secs(30)).acquire(), watch);
    drop(guard.unwrap());
}

/// Passes plaintext to `server`. To a request for TLS it sends `reply` and nothing more, or else hangs up.
///
/// Returns its port, and the number of requests that it has left open.
async fn break_tls(server: &Postgres, reply: Option<&'static str>) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, target) = (listener.local_addr().unwrap().port(), server.address());
    let requests = Arc::new(AtomicUsize::new(0));

    let serve = move |mut client: TcpStream, requests: Arc<AtomicUsize>| async move {
        let length = client.read_u32().await?;
        if length != 8 {
            let mut backend = TcpStream::connect(target).await?;
            backend.write_u32(length).await?;
            copy_bidirectional(&mut client, &mut backend).await?;
        } else if let Some(reply) = reply {
            requests.fetch_add(1, Ordering::Relaxed);
            client.write_all(reply.as_bytes()).await?;
            client.read_to_end(&mut Vec::new()).await?;
        }
        std::io::Result::Ok(())
    };
    let counter = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client, Arc::clone(&counter)));
        }
    });
    (port, requests)
}

/// Fails if the first login waits for the connect timeout.
async fn connect_promptly(url: String) -> Result<Locks, quorumlock::Error> {
    completes(Locks::builder(url).connect_timeout(secs(600)).connect()).await
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_proxy_that_breaks_tls_still_passes_plaintext() {
    let server = server();
    set_rules(&server, OPTIONAL);

    // It hangs up, ignores the request, or stalls or babbles in the handshake.
    for reply in [None, Some(""), Some("S"), Some("S and no TLS")] {
        let (port, requests) = break_tls(&server, reply).await;
        let url = |login| format!("postgres://{login}@127.0.0.1:{port}/postgres");
        let locks = connect_promptly(url(APP)).await.unwrap();
        let _guard = completes(locks.lock("a").acquire()).await.unwrap();

        // This needs a new connection, which begins in plaintext after two negotiations have stalled.
        drop(completes(locks.lock("b").acquire()).await.unwrap());
        if matches!(reply, Some("" | "S")) {
            assert_eq!(requests.load(Ordering::Relaxed), 2);
        }

        let error = connect_promptly(url(WRONG)).await.unwrap_err();
        assert!(error.to_string().contains(BAD_PASSWORD), "{error}");

        let elsewhere = url(APP).replace("/postgres", "/missing");
        let error = connect_promptly(elsewhere).await.unwrap_err();
        assert!(error.to_string().contains("3D000"), "{error}");
    }
}

/// Forwards each connection to the address that `route` gives on its arrival, and returns a URL.
///
/// A connection queues for one of `places`, as it does at a load balancer with a connection limit.
async fn balance(
    places: Arc<Semaphore>,
    route: impl Fn() -> SocketAddr + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let (places, target) = (Arc::clone(&places), route());
            tokio::spawn(async move {
                let _place = places.acquire().await.unwrap();
                copy_bidirectional(&mut client, &mut TcpStream::connect(target).await?).await
            });
        }
    });
    format!("postgres://postgres@{address}/postgres")
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_login_that_queued_at_a_proxy_needs_only_one_place() {
    for (server, expected) in [(server(), PLAIN), (tls_server(), TLS)] {
        let places = Arc::new(Semaphore::new(0));
        let arrivals = Arc::new(AtomicUsize::new(0));
        let (counter, target) = (Arc::clone(&arrivals), server.address());
        let route = move || {
            counter.fetch_add(1, Ordering::Relaxed);
            target
        };
        let url = balance(Arc::clone(&places), route).await;

        // A place becomes free once the greeting has joined the queue too.
        let connecting = tokio::spawn(connect_promptly(url));
        assert!(eventually(secs(20), || arrivals.load(Ordering::Relaxed) == 2).await);
        places.add_permits(1);

        let locks = connecting.await.unwrap().unwrap();
        let _guard = completes(locks.lock("a").acquire()).await.unwrap();
        assert_eq!(encryption_of_locks(&server), expected);
    }
}

/// Forwards one connection at a time to `port`, and hangs up on the others. Returns its address.
///
/// A plaintext connection keeps its place for a moment after its end, as before a distant server.
async fn admit_only_one(port: u16) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    let forward = async move |client: &mut TcpStream| {
        let length = client.read_u32().await?;
        let mut backend = TcpStream::connect(("127.0.0.1", port)).await?;
        backend.write_u32(length).await?;

        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = backend.split();
        tokio::select! {
            _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
            _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
        }
        if length != 8 {
            tokio::time::sleep(ms(50)).await;
        }
        std::io::Result::Ok(())
    };
    let refuse = async |listener: &TcpListener| while listener.accept().await.is_ok() {};

    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::select! {
                biased;
                _ = forward(&mut client) => {}
                () = refuse(&listener) => {}
            }
        }
    });
    address
}

async fn locks_through_one_place(reply: Option<&'static str>) {
    let server = server();
    set_rules(&server, OPTIONAL);
    let (port, _) = break_tls(&server, reply).await;

    let url = format!("postgres://{APP}@{}/postgres", admit_only_one(port).await);
    let builder = Locks::builder(url).connect_timeout(secs(2));
    let locks = completes(builder.connect()).await.unwrap();
    let _guard = completes(locks.lock("a").acquire()).await.unwrap();
    assert_eq!(encryption_of_locks(&server), PLAIN);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_path_that_stalls_tls_needs_only_one_place() {
    locks_through_one_place(Some("S")).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_path_that_hangs_up_on_tls_needs_only_one_place() {
    locks_through_one_place(None).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_path_that_begins_to_stall_tls_is_detected() {
    let server = tls_server();
    let (port, requests) = break_tls(&server, Some("S")).await;
    let (healthy, stalling) = (server.address(), SocketAddr::from(([127, 0, 0, 1], port)));
    let has_moved = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&has_moved);
    let route = move || match switch.load(Ordering::Relaxed) {
        true => stalling,
        false => healthy,
    };
    let url = balance(Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)), route).await;

    let builder = Locks::builder(url).connect_timeout(secs(2));
    let locks = completes(builder.connect()).await.unwrap();
    let mut guards = vec![completes(locks.lock("a").acquire()).await.unwrap()];
    assert_eq!(encryption_of_locks(&server), TLS);
    has_moved.store(true, Ordering::Relaxed);

    // Each lock needs a new connection. Soon one of them begins in plaintext.
    for key in 0..8_i64 {
        let before = requests.load(Ordering::Relaxed);
        guards.push(completes(locks.lock(key).acquire()).await.unwrap());
        if before > 0 && requests.load(Ordering::Relaxed) == before {
            return;
        }
    }
    panic!("every login waited for the handshake");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn tls_on_one_host_says_nothing_about_the_path_to_another() {
    // The first host negotiates TLS, but lacks the database.
    let (other, server) = (tls_server(), Postgres::start());
    server.sql("CREATE DATABASE jobs").unwrap();
    let (port, _) = break_tls(&server, Some("")).await;

    let hosts = format!("{},127.0.0.1:{port}", other.address());
    let locks = connect_promptly(format!("postgres://postgres@{hosts}/jobs")).await;
    let _guard = completes(locks.unwrap().lock("a").acquire()).await.unwrap();
    assert_eq!(encryption_of_locks(&server), PLAIN);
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
