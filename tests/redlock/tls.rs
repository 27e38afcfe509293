//! TLS, by URL and by redis-rs's own types: `cargo test --features tls tls::`.
//!
//! No test installs a crypto provider: the library finds the single one that is compiled into rustls.

#![cfg(feature = "tls")]

mod authorities;
mod features;
mod keys;
mod manual;

use crate::config::handshake::refusal;
use crate::fixture::GENEROUS;
use crate::support::passed_in_subprocess_with;
use quorumlock::config::Tls;
use quorumlock::{FaultKind, MasterAddress, Redlock, Released, redis};
use quorumlock_masters::{Server, TlsFiles};
use std::time::Duration;

/// A self-signed authority for `localhost`, as files.
fn certificates(folder: &std::path::Path) -> (TlsFiles, Vec<u8>) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (cert, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let files = TlsFiles {
        cert: folder.join("cert.pem"),
        key: folder.join("key.pem"),
        ca: folder.join("cert.pem"),
    };
    std::fs::write(&files.cert, &cert).unwrap();
    std::fs::write(&files.key, &key).unwrap();
    (files, cert.into_bytes())
}

fn localhost(server: &Server) -> String {
    let url = server.tls_url().expect("the server has a TLS port");
    url.replace("127.0.0.1", "localhost")
}

#[tokio::test]
async fn a_replaced_system_authority_is_read_again() {
    let store = tempfile::tempdir().unwrap();
    let file = store.path().join("authorities.pem");
    if passed_in_subprocess_with(&[("SSL_CERT_FILE", &file), ("SSL_CERT_DIR", store.path())]) {
        return;
    }

    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = folders.each_ref().map(|folder| {
        let (files, root) = certificates(folder.path());
        (Server::builder().tls(files).start().unwrap(), root)
    });
    let try_lock = async |server| {
        let builder = Redlock::builder().masters([localhost(server)]);
        let redlock = builder.connect_timeout(GENEROUS).build().unwrap();
        redlock.lock("a").try_acquire().await
    };

    for ((trusted, root), (untrusted, _)) in [(&first, &second), (&second, &first)] {
        std::fs::write(std::env::var_os("SSL_CERT_FILE").unwrap(), root).unwrap();

        let error = try_lock(untrusted).await.unwrap_err();
        assert!(error.to_string().contains("unknown authority"), "{error}");
        try_lock(trusted).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn locks_over_tls_with_an_authority_of_our_own() {
    let folder = tempfile::tempdir().unwrap();
    let (files, root) = certificates(folder.path());
    let servers: Vec<Server> = (0..3)
        .map(|_| Server::builder().tls(files.clone()).start().unwrap())
        .collect();

    let trusted = servers.iter().map(|server| {
        let certificates = redis::TlsCertificates {
            client_tls: None,
            root_cert: Some(root.clone()),
        };
        let client = redis::Client::build_with_tls(localhost(server), certificates).unwrap();
        client.get_connection_info().clone()
    });
    // Each connection parses the system's certificates, which is slow in a debug build.
    let builder = || Redlock::builder().connect_timeout(Duration::from_secs(20));
    let redlock = builder().masters(trusted).connect().await.unwrap();
    let guard = redlock
        .lock("a")
        .ttl(Duration::from_secs(5))
        .try_acquire()
        .await
        .unwrap();
    assert!(guard.extend(Duration::from_secs(8)).await.is_ok());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);

    // Without the CA, verification fails and is reported for each master.
    let without_ca = builder()
        .masters(servers.iter().map(localhost))
        .connect()
        .await
        .unwrap();
    let error = without_ca.lock("a").try_acquire().await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    for master in error.masters() {
        match master.answer() {
            quorumlock::Answer::Failed(fault) => {
                assert_eq!(fault.kind(), FaultKind::Untrusted, "{fault}");
            }
            other => panic!("{other}"),
        }
    }
    assert!(servers.iter().all(|server| server.keys().is_empty()));
}

/// The fingerprint as OpenSSL prints it, with colons.
pub(crate) fn fingerprint(files: &TlsFiles) -> String {
    let mut openssl = std::process::Command::new("openssl");
    openssl.args(["x509", "-noout", "-fingerprint", "-sha256", "-in"]);
    let printed = String::from_utf8(openssl.arg(&files.cert).output().unwrap().stdout).unwrap();
    printed.trim().split_once('=').unwrap().1.to_owned()
}

#[tokio::test]
async fn a_pinned_certificate_needs_no_name_or_authority_and_no_other_will_do() {
    let folder = tempfile::tempdir().unwrap();
    let (files, root) = certificates(folder.path());
    let server = Server::builder().tls(files.clone()).start().unwrap();
    // The certificate is for `localhost`, and the URL has the address.
    let (url, pin, other) = (
        server.tls_url().unwrap(),
        fingerprint(&files),
        "0".repeat(64),
    );
    let shown = format!("tls_fingerprint={}", pin.replace(':', "").to_lowercase());

    for query in [String::new(), format!("?tls_fingerprint={other}")] {
        let fault = refusal(&format!("{url}{query}")).await;
        assert_eq!(fault.kind(), FaultKind::Untrusted, "{fault}");
        assert!(
            fault.to_string().ends_with(&format!("presented {shown})")),
            "{fault}"
        );
    }
    // An authority does not make up for the wrong pin.
    let wrong = MasterAddress::from(format!("{}?tls_fingerprint={other}", localhost(&server)));
    let wrong = wrong.with_tls(&Tls::default().authorities(root.clone()));
    let fault = wrong.open_connection(None, GENEROUS).await.err().unwrap();
    assert!(fault.to_string().contains("does not match"), "{fault}");
    let client = redis::Client::open(wrong.connection_info().unwrap()).unwrap();
    let error = client.get_connection().err().unwrap();
    assert!(error.to_string().contains("UnknownIssuer"), "{error}");

    server
        .command(&["CONFIG", "SET", "tls-auth-clients", "yes"])
        .unwrap();
    let identity = Tls::default().identity(root, std::fs::read(&files.key).unwrap());
    for (version, query) in [
        ("TLSv1.3", shown),
        (
            "TLSv1.2",
            format!("tls_fingerprint={other}&tls_fingerprint={pin}"),
        ),
    ] {
        server
            .command(&["CONFIG", "SET", "tls-protocols", version])
            .unwrap();
        let master = MasterAddress::from(format!("{url}?{query}"));
        assert_eq!(master.warnings(), [""; 0]);
        let builder = Redlock::builder().master(master).tls(identity.clone());
        let redlock = builder.connect_timeout(GENEROUS).connect().await.unwrap();
        let guard = redlock.lock("a").acquire().await.unwrap();
        assert!(server.exists("a"));
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

#[tokio::test]
async fn dropping_a_pinned_connection_closes_it_with_a_reply_pending() {
    let folder = tempfile::tempdir().unwrap();
    let (files, _) = certificates(folder.path());
    let server = Server::builder().tls(files.clone()).start().unwrap();
    let url = format!(
        "{}?tls_fingerprint={}",
        server.tls_url().unwrap(),
        fingerprint(&files)
    );
    let mut connection = MasterAddress::from(url)
        .open_connection(None, GENEROUS)
        .await
        .unwrap();
    let blocked = async |count: u8| {
        let wanted = format!("blocked_clients:{count}");
        while !server
            .command(&["INFO", "clients"])
            .unwrap()
            .text()
            .contains(&wanted)
        {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let mut forever = redis::cmd("BLPOP");
    tokio::select! {
        result = forever.arg("list").arg(0).exec_async(&mut connection) => panic!("{result:?}"),
        () = blocked(1) => {},
    }
    drop(connection);
    tokio::time::timeout(GENEROUS, blocked(0)).await.unwrap();
}

#[tokio::test]
async fn the_wrong_scheme_is_named_and_permanent() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Server::builder().tls(certificates(folder.path()).0);
    let server = builder.start().unwrap();
    for (url, remedy) in [
        (
            server.tls_url().unwrap().replace("rediss:", "redis:"),
            "needs rediss://",
        ),
        (server.url().replace("redis:", "rediss:"), "write redis://"),
    ] {
        let fault = refusal(&url).await;
        assert_eq!(fault.kind(), FaultKind::WrongPlace, "{fault}");
        assert!(fault.to_string().contains(remedy), "{fault}");
    }
}

#[test]
fn settings_that_can_never_connect_are_refused_by_the_builder() {
    let digits = "ab".repeat(32);
    for (url, cause) in [
        (
            "rediss://127.0.0.1:1/#insecure".to_owned(),
            "#insecure is not supported",
        ),
        ("rediss://a..b:1".to_owned(), "not a valid name"),
        (
            format!("redis://127.0.0.1:1?tls_fingerprint={digits}"),
            "begin the URL with rediss://",
        ),
        (
            format!("rediss://127.0.0.1:1?tls_fingerprint={digits}0"),
            "64 hexadecimal digits",
        ),
        (
            "rediss://127.0.0.1:1?tls_fingerprint=".to_owned(),
            "64 hexadecimal digits",
        ),
    ] {
        let error = MasterAddress::from(&url).connection_info().expect_err(&url);
        assert!(
            error.is_bad_configuration() && error.to_string().contains(cause),
            "{url}: {error}"
        );
        assert!(
            Redlock::builder()
                .master(&url)
                .build()
                .unwrap_err()
                .is_bad_configuration()
        );
    }
}

#[tokio::test]
async fn the_example_in_the_manual_locks_with_a_client_certificate() {
    assert!(include_str!("../../docs/configuration.md").contains(include_str!("tls/manual.rs")));
    let folder = tempfile::tempdir().unwrap();
    let (files, root) = certificates(folder.path());
    std::fs::write(folder.path().join("ca.pem"), root).unwrap();
    let builder = Server::builder()
        .tls(files)
        .args(["--tls-auth-clients", "yes"]);
    let server = builder.start().unwrap();
    let redlock = manual::connect(vec![localhost(&server)], folder.path())
        .await
        .unwrap();
    let _guard = redlock.lock("a").wait(GENEROUS).acquire().await.unwrap();
    assert!(server.exists("a"));
}
