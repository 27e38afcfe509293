//! Poolers that pass the check of the nonce, because they repeat startup options with `SET`.

mod pgpool;
mod stand_in;

use crate::pool::hold;
use crate::standby::LOCKS;
use crate::support::completes;
use quorumlock::postgres::Locks;
use quorumlock_masters::Postgres;
use stand_in::Mode;
use tokio::task::JoinSet;

/// The probe's unlock in the server's log. That of a lock is a prepared statement.
const PROBE: &str = "statement: /*NO LOAD BALANCE*/ WITH on_primary AS (SELECT 1 FOR SHARE) \
    SELECT pg_advisory_unlock(";

fn logging_server() -> Postgres {
    let server = Postgres::builder().setting("log_statement", "all");
    server.start().unwrap()
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_pooler_that_repeats_our_options_is_refused_in_transaction_mode() {
    let server = logging_server();
    for (mode, evidence) in [
        (Mode::LastUsed, "two connections got the same lock"),
        (Mode::InTurn, "could not release its own lock"),
    ] {
        let url = stand_in::start(server.address(), mode, 4).await;
        let error = Locks::connect(url).await.unwrap_err();
        assert!(error.is_bad_configuration(), "{error}");
        let message = error.to_string();
        assert!(message.contains("behind a connection pooler"), "{message}");
        assert!(message.contains(evidence), "{message}");

        // The pooler's backends outlive the probe. Only one that it cannot reach again keeps its key.
        if matches!(mode, Mode::LastUsed) {
            assert_eq!(server.sql(LOCKS).unwrap(), "0");
        }
    }
    assert!(!server.log().contains("pg_advisory_unlock_all"));
}

/// The handle is built while the server is silent, so the first locks arrive before the verdict.
#[tokio::test]
#[ignore = "needs postgres"]
async fn no_lock_is_requested_before_the_probes_verdict() {
    let server = logging_server();
    let url = stand_in::start(server.address(), Mode::LastUsed, 1).await;
    server.pause();
    let locks = Locks::connect(url).await.unwrap();
    server.resume();

    let requests: JoinSet<_> = (0..20).map(|key| locks.lock(key).acquire()).collect();
    for result in completes(requests.join_all()).await {
        assert!(result.unwrap_err().is_bad_configuration());
    }
    let log = server.log();
    assert!(!log.contains("CASE WHEN pg_try_advisory_lock"), "{log}");
    assert!(!log.contains("pg_advisory_unlock_all"), "{log}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn such_a_pooler_works_in_session_mode_after_one_probe_and_one_warning() {
    let server = logging_server();
    let url = stand_in::start(server.address(), Mode::Session, 6).await;
    let locks = Locks::connect(url).await.unwrap();
    let _guards = hold(&locks, 4).await;
    assert!(locks.lock(0).try_acquire().await.unwrap_err().is_held());

    let notices = locks.take_notices();
    assert_eq!(notices.len(), 1, "{notices:?}");
    assert!(notices[0].contains("transaction mode"), "{notices:?}");
    assert_eq!(server.log().matches(PROBE).count(), 1);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_session_pool_too_small_for_the_probe_still_gives_locks() {
    let server = Postgres::start();
    let url = stand_in::start(server.address(), Mode::Session, 1).await;
    let locks = Locks::connect(url).await.unwrap();
    let _guard = locks.lock("job").try_acquire().await.unwrap();
}

/// The second connection's try runs only when the first backend has gone, and so gets the lock.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_session_that_ends_during_the_probe_is_no_evidence() {
    let server = Postgres::start();
    let shadow = "CREATE SCHEMA fault; CREATE TABLE fault.tries (pid int); \
        CREATE FUNCTION fault.pg_try_advisory_lock(key int8) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN \
            INSERT INTO fault.tries VALUES (pg_backend_pid()); \
            IF (SELECT count(*) FROM fault.tries) = 2 THEN \
                PERFORM pg_terminate_backend(pid) FROM fault.tries WHERE pid <> pg_backend_pid(); \
                PERFORM pg_advisory_lock(key); \
                RETURN true; \
            END IF; \
            RETURN pg_catalog.pg_try_advisory_lock(key); \
        END $$; \
        ALTER ROLE postgres SET search_path = fault, pg_catalog";
    server.sql(shadow).unwrap();

    let url = stand_in::start(server.address(), Mode::Session, 4).await;
    let locks = Locks::connect(url).await.unwrap();
    let _guard = completes(locks.lock("job").acquire()).await.unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn direct_sessions_are_not_probed() {
    let server = logging_server();
    // Startup options override these, and a proxy that only forwards bytes keeps them intact.
    let defaults = "ALTER ROLE postgres SET client_min_messages = warning";
    server.sql(defaults).unwrap();
    let (_relay, relayed) = crate::pool::relay_to(&server);
    for url in [server.url(), relayed] {
        let locks = Locks::connect(url).await.unwrap();
        hold(&locks, 2).await;
        assert!(locks.take_notices().is_empty());
    }
    assert!(!server.log().contains(PROBE));
}

/// The refusal has a code of the pooler's own, and is not the cause of the failure.
#[cfg(feature = "tls")]
#[tokio::test]
async fn a_broken_handshake_with_a_pooler_that_refuses_plaintext_is_the_reported_fault() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const TLS_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();
    const REFUSAL: &[u8] = b"E\0\0\0\x21SFATAL\0C08P01\0MSSL required\0\0";

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://app@{}/app", listener.local_addr().unwrap());
    let answer = async |mut client: tokio::net::TcpStream| {
        let length = usize::try_from(client.read_u32().await?).unwrap();
        let mut request = vec![0; length - 4];
        client.read_exact(&mut request).await?;
        match request == TLS_REQUEST {
            true => client.write_all(b"S").await,
            false => client.write_all(REFUSAL).await,
        }
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(answer(client));
        }
    });

    let locks = Locks::connect(url).await.unwrap();
    let error = locks.holders("job").await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    assert!(!error.to_string().contains("SSL required"), "{error}");
}
