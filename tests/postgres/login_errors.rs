//! Failed logins: which of them are final, and how often a wait repeats the others.

use crate::ms;
use quorumlock::ErrorKind;
use quorumlock::postgres::Locks;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

/// The length of the message that asks for TLS. A login's first message is longer.
const SSL_REQUEST: usize = 8;

/// The URL of a server that gives every login this reply, and the number of its connections.
///
/// It hangs up on a request for TLS.
fn replying(reply: Vec<u8>) -> (String, Arc<AtomicUsize>) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap();
    let logins = Arc::new(AtomicUsize::new(0));

    let counter = Arc::clone(&logins);
    std::thread::spawn(move || {
        for client in server.incoming() {
            let mut client = client.unwrap();
            counter.fetch_add(1, SeqCst);
            // A client may have given up already.
            if client.read(&mut [0; 1_024]).unwrap_or(0) > SSL_REQUEST {
                client.write_all(&reply).unwrap_or(());
            }
        }
    });
    (format!("postgres://u@{address}/db?sslmode=disable"), logins)
}

/// An `ErrorResponse` message of the PostgreSQL protocol.
fn fatal(code: &str, message: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0C{code}\0M{message}\0\0");
    let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
    [b"E".as_slice(), &length, fields.as_bytes()].concat()
}

#[cfg(feature = "tls")]
fn install_crypto_provider() {
    #[expect(
        deprecated,
        reason = "ring builds for every target with only a C compiler"
    )]
    drop(rustls::crypto::ring::default_provider().install_default());
}

/// If `connect` took these for outages, a wait would go on for ever.
#[tokio::test]
async fn a_login_that_can_never_succeed_is_refused_at_once() {
    let asks_for_gssapi = b"R\0\0\0\x08\0\0\0\x07".to_vec();
    let rds_proxy =
        "Feature not supported: RDS Proxy currently doesn't support command-line options.";

    for (reply, kind) in [
        (asks_for_gssapi, ErrorKind::Unreachable),
        (fatal("0A000", rds_proxy), ErrorKind::BadConfiguration),
    ] {
        let (url, _) = replying(reply);
        let error = Locks::connect(url).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
    }
}

#[cfg(feature = "tls")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn an_expired_certificate_is_refused_at_once() {
    install_crypto_provider();
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let certificate = params.self_signed(&key).unwrap().pem();
    let server = quorumlock_masters::Postgres::start();
    server.offer_tls(&certificate, &key.serialize_pem());

    let builder = Locks::builder(server.url() + "?sslmode=verify-ca");
    let connected = builder.tls_authorities(certificate).connect().await;
    let error = connected.unwrap_err();
    assert!(error.to_string().contains("expired"), "{error}");
}

/// Hosted servers refuse plaintext in words of their own, which do not name `pg_hba.conf`.
#[cfg(feature = "tls")]
#[tokio::test]
async fn a_refusal_of_plaintext_is_not_final_while_tls_is_broken() {
    install_crypto_provider();
    let (url, _) = replying(fatal("28000", "SSL connection is required"));
    let locks = Locks::connect(url.replace("disable", "prefer")).await;

    let result = locks.unwrap().lock("job").wait(ms(100)).acquire().await;
    assert!(result.unwrap_err().is_wait_timeout());
}

/// The pauses are random, and grow to an average of 125 ms. That makes about 15 logins.
#[tokio::test]
async fn a_wait_does_not_flood_a_full_server_with_logins() {
    let (url, logins) = replying(fatal("53300", "too many clients"));
    let locks = Locks::connect(url).await.unwrap();

    let result = locks.lock("job").wait(ms(1_000)).acquire().await;
    assert!(result.unwrap_err().is_wait_timeout());
    assert!(logins.load(SeqCst) < 40, "{logins:?}");
}
