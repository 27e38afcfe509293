//! When `sslmode=prefer` lets a password cross the network in plaintext, as a recording proxy sees it.

use crate::sslmode::{OPTIONAL, REQUIRED, TLS, encryption_of_locks, set_rules, tls_server};
use crate::support::{completes, eventually, ms, secs};
use quorumlock::postgres::{Builder, Locks};
use quorumlock_masters::Postgres;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::Instant;

/// The first bytes of such records in TLS 1.3.
const HANDSHAKE_RECORD: [u8; 2] = [22, 3];
const ENCRYPTED_RECORD: [u8; 3] = [23, 3, 3];

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Pass,
    /// Until the rule changes.
    Hold,
    HangUp,
    StallHandshake,
    /// Agrees to TLS, and hangs up when the handshake begins.
    BreakHandshake,
    /// Agrees to TLS, and then sends something else.
    Babble,
    /// Passes the request for TLS and its reply, and holds the handshake until the rule changes.
    HoldHandshake,
    /// Hangs up when the client has completed its handshake.
    BreakLogin,
}

/// Takes a connection's number, and whether it requests TLS.
type Rule = fn(usize, bool) -> Action;

const HEALTHY: Rule = |_, _| Action::Pass;
const STALLING: Rule = |_, is_tls| only_if(is_tls, Action::StallHandshake);

fn only_if(applies: bool, action: Action) -> Action {
    if applies { action } else { Action::Pass }
}

struct Proxy {
    address: SocketAddr,
    rule: watch::Sender<Rule>,
    /// What each connection has passed to the server.
    connections: Mutex<Vec<Vec<u8>>>,
}

impl Proxy {
    async fn start(server: &Postgres, rule: Rule) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            rule: watch::Sender::new(rule),
            connections: Mutex::default(),
        });

        let (shared, target) = (Arc::clone(&proxy), server.address());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (proxy, number) = (Arc::clone(&shared), shared.opened());
                proxy.connections().push(Vec::new());
                tokio::spawn(async move { proxy.serve(number, client, target).await });
            }
        });
        proxy
    }

    async fn serve(&self, number: usize, mut client: TcpStream, to: SocketAddr) -> io::Result<()> {
        let length = client.read_u32().await?;
        let decide = |rule: &Rule| rule(number, length == 8);
        let mut rules = self.rule.subscribe();
        let released = rules.wait_for(|rule| decide(rule) != Action::Hold);
        let rule = *released.await.map_err(io::Error::other)?;
        let action = decide(&rule);

        match action {
            Action::Pass | Action::BreakLogin | Action::HoldHandshake => {}
            Action::Hold | Action::HangUp => return Ok(()),
            Action::BreakHandshake => {
                client.write_all(b"S").await?;
                return client.read_exact(&mut [0; 5]).await.map(drop);
            }
            Action::StallHandshake | Action::Babble => {
                client.write_all(b"S").await?;
                if action == Action::Babble {
                    client.write_all(b" and no TLS").await?;
                }
                return client.read_to_end(&mut Vec::new()).await.map(drop);
            }
        }

        let (mut from_server, mut to_server) = TcpStream::connect(to).await?.into_split();
        let (mut from_client, mut to_client) = client.into_split();
        let replies =
            tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });

        let mut bytes = length.to_be_bytes().to_vec();
        while from_client.read_buf(&mut bytes).await? > 0 {
            let is_encrypted = bytes.windows(3).any(|part| part == ENCRYPTED_RECORD);
            if action == Action::BreakLogin && is_encrypted {
                replies.abort();
                break;
            }
            if action == Action::HoldHandshake && bytes.starts_with(&HANDSHAKE_RECORD) {
                let released = rules.wait_for(|rule| decide(rule) != action);
                released.await.map_err(io::Error::other)?;
            }

            self.connections()[number].extend(&bytes);
            to_server.write_all(&bytes).await?;
            bytes.clear();
            bytes.reserve(4_096);
        }
        Ok(())
    }

    fn connections(&self) -> std::sync::MutexGuard<'_, Vec<Vec<u8>>> {
        self.connections.lock().unwrap()
    }

    fn opened(&self) -> usize {
        self.connections().len()
    }

    /// The numbers of the connections on which the password was readable.
    fn leaks(&self) -> Vec<usize> {
        let all = self.connections();
        let leaks = |number: &usize| all[*number].windows(6).any(|part| part == b"s3cret");
        (0..all.len()).filter(leaks).collect()
    }

    fn builder(&self, database: &str) -> Builder {
        let url = format!("postgres://app:s3cret@{}/{database}", self.address);
        Locks::builder(url).connect_timeout(secs(60))
    }

    async fn connect(&self) -> Locks {
        completes(self.builder("postgres").connect()).await.unwrap()
    }
}

const NONE: [usize; 0] = [];
const REMEDY: &str = "sslmode=disable";

/// Connects with a short timeout and tries a lock. Returns the text of a transient error.
async fn try_lock(builder: Builder) -> Result<(), String> {
    let locks = builder.connect_timeout(secs(2)).connect().await.unwrap();
    let outcome = locks.lock("free").wait(ms(0)).run(async |_| ()).await;
    outcome.map_err(|error| error.to_string())
}

fn password_server() -> Postgres {
    let server = tls_server();
    set_rules(&server, OPTIONAL);
    server
}

/// Takes two locks, so that there is a later login too.
async fn assert_encrypts(server: &Postgres, proxy: &Proxy, locks: &Locks) {
    let first = completes(locks.lock("a").acquire()).await.unwrap();
    let second = completes(locks.lock("b").acquire()).await.unwrap();
    assert_eq!(proxy.leaks(), NONE);
    assert_eq!(encryption_of_locks(server), TLS);
    assert_eq!(locks.take_notices(), [""; 0]);

    first.release().await.unwrap();
    second.release().await.unwrap();
}

/// A load balancer does this when it has run out of retries.
#[tokio::test]
#[ignore = "needs postgres"]
async fn one_broken_connection_exposes_no_password() {
    let server = password_server();
    let rules: [Rule; 3] = [
        |number, _| only_if(number == 0, Action::HangUp),
        |number, _| only_if(number == 0, Action::BreakHandshake),
        |number, _| only_if(number == 0, Action::BreakLogin),
    ];
    for rule in rules {
        let proxy = Proxy::start(&server, rule).await;
        assert_encrypts(&server, &proxy, &proxy.connect().await).await;
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn one_handshake_that_times_out_exposes_no_password() {
    let server = password_server();
    let rule: Rule = |number, _| only_if(number == 1, Action::StallHandshake);
    let proxy = Proxy::start(&server, rule).await;

    let builder = proxy.builder("postgres").connect_timeout(secs(2));
    assert_encrypts(&server, &proxy, &builder.connect().await.unwrap()).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_password_that_was_accepted_over_tls_is_not_sent_again() {
    let server = password_server();
    for (change, database, code) in [
        ("SELECT", "postgres?options=-c%20misspelt%3D1", "42704"),
        ("SELECT", "template0", "55000"),
        (
            "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC",
            "postgres",
            "42501",
        ),
        ("ALTER USER app NOLOGIN", "postgres", "28000"),
    ] {
        server.sql(change).unwrap();
        let proxy = Proxy::start(&server, HEALTHY).await;
        let attempt = async {
            let locks = proxy.builder(database).connect().await?;
            locks.lock("a").try_acquire().await
        };

        let error = attempt.await.unwrap_err();
        assert!(error.to_string().contains(code), "{error}");
        assert_eq!(proxy.leaks(), NONE, "{code}");
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_handshake_that_fails_is_followed_by_plaintext() {
    let server = password_server();
    let proxy = Proxy::start(&server, |_, is_tls| only_if(is_tls, Action::Babble)).await;

    let _guard = proxy.connect().await.lock("a").try_acquire().await.unwrap();
    assert_eq!(proxy.leaks(), [1]);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_stalled_handshake_exposes_no_password_and_its_remedy_works() {
    let server = password_server();
    let proxy = Proxy::start(&server, STALLING).await;

    let outcome = try_lock(proxy.builder("postgres")).await;
    assert_eq!(proxy.leaks(), NONE);
    let error = outcome.unwrap_err();
    let cause = format!("{} agreed to TLS, but the handshake stalled", proxy.address);
    for part in [
        &cause,
        REMEDY,
        "the password and all statements unencrypted",
    ] {
        assert!(error.contains(part), "{error}");
    }

    let disabled = proxy.builder(&format!("postgres?{REMEDY}"));
    try_lock(disabled).await.unwrap();
    assert_eq!(proxy.leaks().len(), 1);
}

/// A server that is paused or restarts behind a proxy looks the same, so disabling TLS is not advised.
#[tokio::test]
#[ignore = "needs postgres"]
async fn silence_or_a_hang_up_exposes_no_password() {
    let server = password_server();
    let check = async |rule: Rule, cause: &str| {
        let proxy = Proxy::start(&server, rule).await;
        let outcome = try_lock(proxy.builder("postgres")).await;
        assert_eq!(proxy.leaks(), NONE);

        let error = outcome.unwrap_err();
        assert!(error.contains(cause) && !error.contains(REMEDY), "{error}");
    };

    let hung_up = "hung up during the TLS negotiation";
    tokio::join!(
        check(|_, is_tls| only_if(is_tls, Action::Hold), "timed out"),
        check(|_, is_tls| only_if(is_tls, Action::HangUp), hung_up),
        check(|_, is_tls| only_if(is_tls, Action::BreakHandshake), hung_up),
        check(
            |_, is_tls| only_if(is_tls, Action::BreakLogin),
            "connection"
        ),
    );
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_login_that_is_slow_after_its_handshake_is_not_blamed_on_tls() {
    let server = password_server();
    let proxy = Proxy::start(&server, HEALTHY).await;

    let slow = proxy.builder("postgres?options=-c%20post_auth_delay%3D10");
    let error = try_lock(slow).await.unwrap_err();
    assert!(
        error.contains("timed out") && !error.contains("TLS") && !error.contains(REMEDY),
        "{error}"
    );
    assert_eq!(proxy.leaks(), NONE);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn plaintext_is_not_advised_if_the_url_or_the_server_rules_it_out() {
    let server = tls_server();
    set_rules(&server, REQUIRED);
    let proxy = Proxy::start(&server, STALLING).await;
    let check = async |query: &str| {
        let builder = proxy.builder(&format!("postgres?{query}"));
        let error = try_lock(builder).await.unwrap_err();
        assert!(
            error.contains("timed out") && !error.contains(REMEDY),
            "{error}"
        );
    };

    let root = server.folder().join("ca.crt");
    let verified = format!("sslmode=verify-ca&sslrootcert={}", root.display());
    tokio::join!(check("sslmode=allow"), check(&verified));
    assert_eq!(proxy.leaks(), NONE);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_slow_reply_or_handshake_is_awaited_on_one_connection() {
    let server = password_server();
    let rules: [Rule; 2] = [
        |_, is_tls| only_if(is_tls, Action::Hold),
        |_, is_tls| only_if(is_tls, Action::HoldHandshake),
    ];
    for rule in rules {
        let proxy = Proxy::start(&server, rule).await;
        let recover = async {
            assert!(!eventually(secs(2), || proxy.opened() > 1).await);
            proxy.rule.send_replace(HEALTHY);
            Instant::now()
        };
        let connect = async { (proxy.connect().await, Instant::now()) };

        let ((locks, connected), recovered) = tokio::join!(connect, recover);
        assert!(connected >= recovered, "the login was not held");
        assert_encrypts(&server, &proxy, &locks).await;
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_wait_ends_on_time_and_names_only_a_stall_of_the_latest_login() {
    let server = password_server();
    let proxy = Proxy::start(&server, STALLING).await;
    let builder = proxy.builder("postgres").connect_timeout(secs(4));
    let locks = builder.connect().await.unwrap();
    let wait = async |name| {
        let began = Instant::now();
        let error = locks.lock(name).wait(ms(300)).acquire().await.unwrap_err();
        assert!(began.elapsed() < secs(2), "{:?}", began.elapsed());
        assert!(error.is_unreachable(), "{error}");
        error.to_string()
    };

    let error = wait("a").await;
    assert!(error.contains(REMEDY), "{error}");

    // The try ends after the wait's login, since it begins later and has the same timeout.
    proxy.rule.send_replace(|_, _| Action::Hold);
    locks.lock("b").try_acquire().await.unwrap_err();
    let error = wait("c").await;
    assert!(!error.contains(REMEDY), "{error}");
    assert_eq!(proxy.leaks(), NONE);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_host_that_stalls_is_passed_over_or_named() {
    let server = password_server();
    let stalling = Proxy::start(&server, STALLING).await;
    let other = Proxy::start(&server, HEALTHY).await;
    let hosts = format!("{},{}", stalling.address, other.address);
    let builder = || Locks::builder(format!("postgres://app:s3cret@{hosts}/postgres"));

    let locks = completes(builder().connect_timeout(secs(60)).connect()).await;
    assert_encrypts(&server, &other, &locks.unwrap()).await;

    other.rule.send_replace(|_, _| Action::HangUp);
    let error = try_lock(builder()).await.unwrap_err();
    let cause = format!("{} agreed to TLS", stalling.address);
    assert!(error.contains(&cause), "{error}");
    assert_eq!(stalling.leaks(), NONE);
}
