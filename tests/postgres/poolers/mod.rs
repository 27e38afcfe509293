//! Poolers whose sessions show our startup options, because they repeat them with `SET`.

mod pgpool;
mod stand_in;

use crate::pool::hold;
use crate::standby::LOCKS;
use crate::support::completes;
use futures_util::future::join_all;
use quorumlock::postgres::Locks;
use quorumlock_masters::Postgres;
use stand_in::Mode;
use tokio::task::JoinSet;

fn logging_server() -> Postgres {
    let server = Postgres::builder().setting("log_statement", "all");
    server.start().unwrap()
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_pooler_that_repeats_our_options_is_refused_in_every_mode() {
    let server = logging_server();
    for mode in [Mode::Session, Mode::LastUsed, Mode::InTurn] {
        let url = stand_in::start(server.address(), mode, 4).await;
        let error = Locks::connect(url).await.unwrap_err();
        assert!(error.is_bad_configuration(), "{mode:?}: {error}");
        let remedy = "behind a connection pooler (give the locks a direct URL";
        assert!(error.to_string().contains(remedy), "{mode:?}: {error}");
    }
    assert_no_lock_was_requested(&server);
}

/// The clients keep the pooler busy, so each statement may reach any backend.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_busy_pooler_admits_no_handle_and_keeps_no_lock() {
    let server = logging_server();
    let url = stand_in::start(server.address(), Mode::LastUsed, 4).await;

    let client = async |_| {
        let mut admitted = 0;
        for _ in 0..15 {
            // A login that times out under this load leaves the refusal to the lock.
            let lock = async { Locks::connect(&url).await?.lock(1).acquire().await };
            let result = completes(lock).await;
            admitted += usize::from(!result.is_err_and(|error| error.is_bad_configuration()));
        }
        admitted
    };
    let admitted: usize = join_all((0..10).map(client)).await.iter().sum();

    assert_eq!((admitted, server.sql(LOCKS).unwrap().as_str()), (0, "0"));
    assert_no_lock_was_requested(&server);
}

/// An unlock counts too, since it could free the lock of another client of the pooler.
#[track_caller]
fn assert_no_lock_was_requested(server: &Postgres) {
    let log = server.log();
    let is_run = |line: &&str| line.contains("LOG:  statement") || line.contains("LOG:  execute");
    let mut statements = log.lines().filter(is_run);
    assert_eq!(statements.find(|line| line.contains("_advisory_")), None);
}

/// The handle is built while the server is silent, so the first locks arrive before the refusal.
#[tokio::test]
#[ignore = "needs postgres"]
async fn no_lock_is_requested_before_a_pooler_is_refused() {
    let server = logging_server();
    let url = stand_in::start(server.address(), Mode::LastUsed, 1).await;
    server.pause();
    let locks = Locks::connect(url).await.unwrap();
    server.resume();

    let requests: JoinSet<_> = (0..20).map(|key| locks.lock(key).acquire()).collect();
    for result in completes(requests.join_all()).await {
        assert!(result.unwrap_err().is_bad_configuration());
    }
    assert_no_lock_was_requested(&server);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn direct_sessions_are_not_taken_for_pooled_ones() {
    let server = Postgres::start();
    // Startup options override these, and a proxy that only forwards bytes keeps them intact.
    let defaults = "ALTER ROLE postgres SET client_min_messages = warning";
    server.sql(defaults).unwrap();
    let (_relay, relayed) = crate::pool::relay_to(&server);
    for url in [server.url(), relayed] {
        let locks = Locks::connect(url).await.unwrap();
        hold(&locks, 2).await;
        assert!(locks.take_notices().is_empty());
    }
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
