//! Which authorities are trusted, and when the system's are read.
//!
//! The system's store is a folder of the test. A named pipe in place of its file makes a read last
//! until the test writes to it.

use crate::fixture::GENEROUS;
use crate::support::{ms, passed_in_subprocess_with, patient};
use quorumlock::config::Tls;
use quorumlock::{Builder, MasterAddress, Redlock};
use quorumlock_masters::{Group, SentinelGroup, Server, ServerBuilder, TlsFiles};
use rcgen::{CertificateParams, KeyPair};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs the test in a child with an empty store. Only the child gets the store's file.
fn system_file() -> Option<PathBuf> {
    let store = tempfile::tempdir().unwrap();
    let file = store.path().join("authorities.pem");
    let is_parent =
        passed_in_subprocess_with(&[("SSL_CERT_FILE", &file), ("SSL_CERT_DIR", store.path())]);
    let inherited = std::env::var_os("SSL_CERT_FILE").unwrap_or_default();
    (!is_parent).then(|| inherited.into())
}

fn make_pipe(path: &Path) {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
}

/// A self-signed certificate, as files.
struct Certificate {
    pem: String,
    files: TlsFiles,
    _folder: tempfile::TempDir,
}

impl Certificate {
    fn new(host: &str, last_year: i32) -> Self {
        let mut parameters = CertificateParams::new([host.to_owned()]).unwrap();
        parameters.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let pem = parameters.self_signed(&key).unwrap().pem();

        let folder = tempfile::tempdir().unwrap();
        let files = TlsFiles {
            cert: folder.path().join("cert.pem"),
            key: folder.path().join("key.pem"),
            ca: folder.path().join("cert.pem"),
        };
        fs::write(&files.cert, &pem).unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
        Self {
            pem,
            files,
            _folder: folder,
        }
    }

    fn valid() -> Self {
        Self::new("127.0.0.1", 3000)
    }

    fn server(&self) -> ServerBuilder {
        Server::builder().tls(self.files.clone())
    }

    fn as_authority(&self) -> Tls {
        Tls::default().authorities(self.pem.clone())
    }

    /// Makes a running server present this certificate in place of `old`.
    fn replace(&self, old: &Self, server: &Server) {
        fs::copy(&self.files.cert, &old.files.cert).unwrap();
        fs::copy(&self.files.key, &old.files.key).unwrap();
        // Any change of a TLS setting makes a server read its files again.
        for seconds in ["298", "299"] {
            let change = ["CONFIG", "SET", "tls-session-cache-timeout", seconds];
            server.command(&change).unwrap();
        }
    }
}

fn url(server: &Server) -> String {
    server.tls_url().unwrap().replace("localhost", "127.0.0.1")
}

fn client(url: &str) -> Builder {
    patient().master(url).connect_timeout(GENEROUS)
}

async fn assert_locks(redlock: &Redlock) {
    let guard = redlock.lock("a").wait(GENEROUS).acquire().await.unwrap();
    guard.release().await.unwrap();
}

async fn assert_untrusted_after_reconnect(redlock: &Redlock, server: &Server) {
    let disconnect = ["CLIENT", "KILL", "TYPE", "normal"];
    server.command(&disconnect).unwrap();
    let error = redlock.lock("b").wait(GENEROUS).acquire().await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("unknown authority"), "{error}");
}

async fn refusal(client: Builder) -> String {
    let redlock = client.connect().await.unwrap();
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    error.to_string()
}

#[tokio::test]
async fn the_systems_are_not_read_beside_an_authority_of_our_own() {
    let Some(file) = system_file() else { return };
    make_pipe(&file);
    let certificate = Certificate::valid();
    let server = certificate.server().start().unwrap();

    // As in the command, the builder's own `Tls` stays empty.
    let master = MasterAddress::from(url(&server)).with_tls(&certificate.as_authority());
    assert_locks(&patient().master(master).build().unwrap()).await;
}

#[tokio::test]
async fn an_authority_of_our_own_excludes_the_systems() {
    let Some(file) = system_file() else { return };
    let certificate = Certificate::valid();
    fs::write(file, &certificate.pem).unwrap();
    let server = certificate.server().start().unwrap();
    assert_locks(&client(&url(&server)).build().unwrap()).await;

    let error = refusal(client(&url(&server)).tls(Certificate::valid().as_authority())).await;
    assert!(error.contains("unknown authority"), "{error}");
}

#[tokio::test]
async fn a_broken_file_is_skipped_and_named_if_the_server_is_untrusted() {
    let Some(file) = system_file() else { return };
    let certificate = Certificate::valid();
    let server = certificate.server().start().unwrap();

    let broken = file.with_file_name("broken.pem");
    for rest in [
        "AAAA\n",
        "!!!!\n-----END CERTIFICATE-----\n",
        "AAAA\n-----END CERTIFICATE-----\n",
    ] {
        fs::write(&broken, format!("-----BEGIN CERTIFICATE-----\n{rest}")).unwrap();
        fs::write(&file, &certificate.pem).unwrap();
        assert_locks(&client(&url(&server)).build().unwrap()).await;

        fs::write(&file, Certificate::valid().pem).unwrap();
        let error = refusal(client(&url(&server))).await;
        assert!(error.contains(broken.to_str().unwrap()), "{error}");
        assert!(!error.contains(file.to_str().unwrap()), "{error}");
    }
}

#[tokio::test]
async fn an_untrusted_server_ends_a_wait_beside_an_invalid_authority() {
    let Some(file) = system_file() else { return };
    let invalid = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    fs::write(&file, Certificate::valid().pem + invalid).unwrap();
    let certificate = Certificate::valid();
    let server = certificate.server().start().unwrap();

    let redlock = client(&url(&server)).build().unwrap();
    let error = redlock.lock("a").wait(GENEROUS).acquire().await;
    let error = error.unwrap_err();
    assert!(!error.is_wait_timeout(), "{error}");
    for part in [
        "certificate not trusted",
        "authorities.pem",
        "tls_fingerprint=",
    ] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[tokio::test]
async fn a_wait_outlasts_a_missing_store() {
    let Some(file) = system_file() else { return };
    assert_wait_outlasts_repair(&file).await;
}

#[tokio::test]
async fn a_wait_outlasts_a_missing_file_beside_other_authorities() {
    let Some(file) = system_file() else { return };
    fs::write(file.with_file_name("other.pem"), Certificate::valid().pem).unwrap();
    assert_wait_outlasts_repair(&file).await;
}

#[tokio::test]
async fn a_wait_outlasts_a_half_written_bundle() {
    let Some(file) = system_file() else { return };
    let other = Certificate::valid().pem;
    fs::write(&file, format!("{other}{}", &other[..200])).unwrap();
    assert_wait_outlasts_repair(&file).await;
}

async fn assert_wait_outlasts_repair(file: &Path) {
    let certificate = Certificate::valid();
    let server = certificate.server().start().unwrap();
    let redlock = client(&url(&server)).connect().await.unwrap();

    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("authorities.pem"), "{error}");

    let provide = async {
        tokio::time::sleep(ms(500)).await;
        let complete = certificate.files.cert.with_extension("copy");
        fs::write(&complete, &certificate.pem).unwrap();
        fs::rename(complete, file).unwrap();
    };
    tokio::join!(assert_locks(&redlock), provide);
}

#[tokio::test]
async fn a_read_that_outlasts_the_connect_timeout_is_not_repeated() {
    let Some(file) = system_file() else { return };
    make_pipe(&file);
    let certificate = Certificate::valid();
    // Without HELLO, the client needs two handshakes in a row.
    let server = certificate.server().args(["--rename-command", "HELLO", ""]);
    let server = server.start().unwrap();

    // Two connects time out in the wait, which ends before the read would count as hung. A connect
    // still has time for its handshakes on a busy host.
    let impatient = client(&url(&server)).connect_timeout(ms(2500));
    let redlock = impatient.build().unwrap();
    let waited = redlock.lock("a").wait(ms(6000)).acquire().await;
    assert!(waited.unwrap_err().is_unreachable());

    let threads = fs::read_dir("/proc/self/task").unwrap().flatten();
    let names = threads.flat_map(|thread| fs::read_to_string(thread.path().join("comm")));
    assert_eq!(
        names
            .filter(|name| name.starts_with("quorumlock-job"))
            .count(),
        1
    );

    // A second read would never end.
    fs::write(&file, &certificate.pem).unwrap();
    assert_locks(&redlock).await;
}

#[tokio::test]
async fn a_read_that_hangs_does_not_hide_a_repaired_store() {
    let Some(file) = system_file() else { return };
    make_pipe(&file);
    let certificate = Certificate::valid();
    let server = certificate.server().start().unwrap();
    let redlock = client(&url(&server)).build().unwrap();

    // Opening the pipe waits for the read to begin, and keeps it from ending.
    let _pipe = fs::File::create(&file).unwrap();
    fs::remove_file(&file).unwrap();
    fs::write(&file, &certificate.pem).unwrap();

    let guard = redlock.lock("a").wait(ms(40_000)).acquire().await;
    guard.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn a_slow_read_serves_only_until_a_connect_gets_through() {
    let Some(file) = system_file() else { return };
    make_pipe(&file);
    let certificate = Certificate::valid();
    let server = certificate.server().start().unwrap();
    let redlock = client(&url(&server))
        .connect_timeout(ms(4000))
        .build()
        .unwrap();

    // Opening the pipe waits for the read to begin.
    let mut pipe = fs::File::create(&file).unwrap();
    fs::remove_file(&file).unwrap();
    fs::write(&file, Certificate::valid().pem).unwrap();
    tokio::time::sleep(ms(1100)).await;
    pipe.write_all(certificate.pem.as_bytes()).unwrap();
    drop(pipe);

    assert_locks(&redlock).await;
    assert_untrusted_after_reconnect(&redlock, &server).await;
}

#[tokio::test]
async fn a_running_client_follows_the_systems_from_its_next_connection() {
    let Some(file) = system_file() else { return };
    let certificate = Certificate::valid();
    let server = certificate.server().start().unwrap();
    fs::write(&file, &certificate.pem).unwrap();
    let redlock = client(&url(&server)).build().unwrap();
    assert_locks(&redlock).await;

    fs::write(&file, Certificate::valid().pem).unwrap();
    assert_untrusted_after_reconnect(&redlock, &server).await;

    fs::write(&file, &certificate.pem).unwrap();
    let trusted = async {
        while redlock.lock("c").try_acquire().await.is_err() {
            tokio::time::sleep(ms(10)).await;
        }
    };
    tokio::time::timeout(GENEROUS, trusted).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn bad_certificates_are_refused_from_servers_sentinels_and_primaries() {
    let Some(file) = system_file() else { return };
    let good = Certificate::valid();
    let group = SentinelGroup::around(Group::with(2, &good.server()), &good.server());

    for (bad, is_known, cause) in [
        (Certificate::new("other", 3000), true, "not valid for name"),
        (Certificate::new("127.0.0.1", 2001), true, "expired"),
        (Certificate::valid(), false, "unknown authority"),
    ] {
        let known = good.pem.clone() + if is_known { &bad.pem } else { "" };
        fs::write(&file, &known).unwrap();
        bad.replace(&good, &group[0]);

        // The handshake fails before the client could tell this server from a Sentinel.
        let as_sentinel = url(&group[0]).replace("rediss:", "rediss+sentinel:") + "/name";
        for tls in [Tls::default(), Tls::default().authorities(known)] {
            for (url, is_announced) in [
                (url(&group[0]), false),
                (format!("{as_sentinel}?replicas=2"), false),
                (group.url(), true),
            ] {
                let error = refusal(client(&url).tls(tls.clone())).await;
                assert!(error.contains(cause), "{url}: {error}");
                assert_eq!(error.contains("announces"), is_announced, "{error}");
            }
        }
    }
}
