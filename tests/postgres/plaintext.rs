//! When `sslmode=prefer` lets a password cross the network in plaintext, as a recording proxy sees it.

use crate::sslmode::{OPTIONAL, PLAIN, REQUIRED, TLS};
use crate::sslmode::{encryption_of_locks, server, set_rules, tls_server};
use crate::support::{completes, eventually, ms, secs};
use quorumlock::__private::connect_within;
use quorumlock::postgres::{Builder, Locks};
use quorumlock_masters::Postgres;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The first bytes of such a record in TLS 1.3.
const ENCRYPTED_RECORD: [u8; 3] = [23, 3, 3];

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Pass,
    /// Until the rule changes.
    Hold,
    HangUp,
    StallHandshake,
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
    connections: Mutex<Vec<Connection>>,
}

#[derive(Default)]
struct Connection {
    sent: Vec<u8>,
    is_closed: bool,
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
                proxy.connections().push(Connection::default());
                tokio::spawn(async move {
                    proxy.serve(number, client, target).await.unwrap_or(());
                    proxy.connections()[number].is_closed = true;
                });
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

        if action == Action::StallHandshake {
            client.write_all(b"S").await?;
            client.read_to_end(&mut Vec::new()).await?;
        }
        if !matches!(action, Action::Pass | Action::BreakLogin) {
            return Ok(());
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

            self.connections()[number].sent.extend(&bytes);
            to_server.write_all(&bytes).await?;
            bytes.clear();
            bytes.reserve(4_096);
        }
        Ok(())
    }

    fn connections(&self) -> std::sync::MutexGuard<'_, Vec<Connection>> {
        self.connections.lock().unwrap()
    }

    fn opened(&self) -> usize {
        self.connections().len()
    }

    fn closed(&self) -> usize {
        self.connections().iter().filter(|it| it.is_closed).count()
    }

    /// The numbers of the connections on which the password was readable.
    fn leaks(&self) -> Vec<usize> {
        let all = self.connections();
        let leaks = |number: &usize| all[*number].sent.windows(6).any(|part| part == b"s3cret");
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

/// A load balancer does this while it retries a server that is waking up.
#[tokio::test]
#[ignore = "needs postgres"]
async fn one_late_connection_exposes_no_password() {
    let server = password_server();
    let rules: [Rule; 2] = [
        |number, _| only_if(number == 0, Action::Hold),
        |number, _| only_if(number == 0, Action::StallHandshake),
    ];
    for rule in rules {
        let proxy = Proxy::start(&server, rule).await;
        let locks = proxy.connect().await;
        assert!(proxy.opened() <= 3);
        assert_encrypts(&server, &proxy, &locks).await;
    }
}

/// And this when it has run out of retries.
#[tokio::test]
#[ignore = "needs postgres"]
async fn one_broken_connection_exposes_no_password() {
    let server = password_server();
    let rules: [Rule; 2] = [
        |number, _| only_if(number == 0, Action::HangUp),
        |number, _| only_if(number == 0, Action::BreakLogin),
    ];
    for rule in rules {
        let proxy = Proxy::start(&server, rule).await;
        assert_encrypts(&server, &proxy, &proxy.connect().await).await;
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_path_that_breaks_every_encrypted_login_still_locks() {
    let server = password_server();
    let proxy = Proxy::start(&server, |_, is_tls| only_if(is_tls, Action::BreakLogin)).await;

    let _guard = proxy.connect().await.lock("a").try_acquire().await.unwrap();
    assert_eq!(proxy.leaks(), [2]);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_path_that_hangs_up_on_tls_is_tested_and_reported_once() {
    let server = password_server();
    let proxy = Proxy::start(&server, |_, is_tls| only_if(is_tls, Action::HangUp)).await;
    let locks = proxy.connect().await;
    let _guards = crate::pool::hold(&locks, 5).await;

    // Only the one greeting reaches the server without a password.
    let passed = proxy
        .connections()
        .iter()
        .filter(|it| !it.sent.is_empty())
        .count();
    assert_eq!(passed, proxy.leaks().len() + 1);
    assert_eq!(locks.take_notices().len(), 1);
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
async fn a_server_that_pauses_gets_no_password_in_plaintext() {
    const HANDLES: usize = 10;
    let server = password_server();
    let proxy = Proxy::start(&server, HEALTHY).await;

    server.pause();
    let connect = |_| proxy.builder("postgres").connect();
    let connecting: JoinSet<_> = (0..HANDLES).map(connect).collect();
    assert!(eventually(secs(20), || proxy.opened() == 2 * HANDLES).await);
    server.resume();

    let handles = completes(connecting.join_all()).await;
    assert!(proxy.opened() <= 3 * HANDLES);
    assert_encrypts(&server, &proxy, handles[0].as_ref().unwrap()).await;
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
async fn a_stall_is_proved_before_the_password_leaves_and_is_reported_once() {
    let server = password_server();
    let proxy = Proxy::start(&server, STALLING).await;
    let locks = proxy.connect().await;

    // Two negotiations and the greeting precede the login, and none of them stays open.
    assert_eq!(proxy.leaks(), [3]);
    assert!(eventually(secs(20), || proxy.closed() >= 3).await);

    let _guard = completes(locks.lock("a").acquire()).await.unwrap();
    let request = |_| locks.lock("job").try_acquire();
    let tries: JoinSet<_> = (0..1_000).map(request).collect();
    let results = completes(tries.join_all()).await;
    assert_eq!(results.iter().flatten().count(), 1);

    let [notice] = <[String; 1]>::try_from(locks.take_notices()).unwrap();
    assert!(notice.contains("sslmode=disable") && notice.contains("verify-full"));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_verdict_expires_without_a_login() {
    let server = password_server();
    let proxy = Proxy::start(&server, STALLING).await;
    let locks = proxy.connect().await;
    let first = completes(locks.lock("a").acquire()).await.unwrap();
    assert_eq!(encryption_of_locks(&server), PLAIN);

    let (next, leaks) = (proxy.opened(), proxy.leaks());
    proxy.rule.send_replace(HEALTHY);
    let was_retested = || proxy.connections().get(next).is_some_and(|it| it.is_closed);
    assert!(eventually(secs(30), was_retested).await);

    let _second = completes(locks.lock("b").acquire()).await.unwrap();
    first.release().await.unwrap();
    assert_eq!(encryption_of_locks(&server), TLS);
    assert_eq!(proxy.leaks(), leaks);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_test_of_a_path_counts_against_neither_a_wait_nor_the_connect_timeout() {
    let server = password_server();
    // The greeting takes a second, so the verdict comes after about five.
    server.sql("ALTER SYSTEM SET pre_auth_delay = 1").unwrap();
    set_rules(&server, OPTIONAL);

    let proxy = Proxy::start(&server, |_, _| Action::HangUp).await;
    let builder = proxy.builder("postgres").connect_timeout(secs(3));
    let locks = builder.connect().await.unwrap();

    proxy
        .rule
        .send_replace(|_, is_tls| only_if(is_tls, Action::Hold));
    let guard = locks.lock("a").wait(secs(3)).acquire().await.unwrap();
    assert!(guard.is_held());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_login_that_follows_a_stall_is_excused_too() {
    let server = password_server();
    let proxy = Proxy::start(&server, STALLING).await;
    let builder = proxy.builder("postgres?options=-c%20post_auth_delay%3D3");

    let began = Instant::now();
    let (_locks, excused) = connect_within(builder, secs(60)).await.unwrap().unwrap();
    let counted = began.elapsed().saturating_sub(excused);
    assert!(counted < secs(3), "{counted:?}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_server_that_refuses_plaintext_is_awaited() {
    let server = tls_server();
    set_rules(&server, REQUIRED);
    let proxy = Proxy::start(&server, |_, is_tls| only_if(is_tls, Action::Hold)).await;

    let recover = async {
        assert!(eventually(secs(20), || proxy.closed() == 1).await);
        assert!(!eventually(ms(1_500), || proxy.opened() > 2).await);
        proxy.rule.send_replace(HEALTHY);
    };
    let (locks, ()) = tokio::join!(proxy.connect(), recover);
    assert_encrypts(&server, &proxy, &locks).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_greeting_leaves_a_trusted_role_its_only_slot() {
    for (server, expected) in [(server(), PLAIN), (tls_server(), TLS)] {
        server.sql("ALTER USER app CONNECTION LIMIT 1").unwrap();
        set_rules(&server, "host all app all trust");
        let proxy = Proxy::start(&server, |number, _| only_if(number == 0, Action::Hold)).await;

        let _guard = proxy.connect().await.lock("a").try_acquire().await.unwrap();
        assert_eq!(encryption_of_locks(&server), expected);
        assert!(!server.log().contains("too many"), "{}", server.log());
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_greeting_becomes_the_login_if_the_server_has_no_tls() {
    let server = server();
    set_rules(&server, OPTIONAL);
    let proxy = Proxy::start(&server, |_, _| Action::Hold).await;

    // As at a load balancer that has one place.
    let admit_in_turn = async {
        assert!(eventually(secs(20), || proxy.opened() == 2).await);
        proxy
            .rule
            .send_replace(|number, _| only_if(number > 0, Action::Hold));
        assert!(eventually(secs(20), || proxy.closed() == 1).await);
        proxy.rule.send_replace(HEALTHY);
    };
    let (locks, ()) = tokio::join!(proxy.connect(), admit_in_turn);

    let _guard = locks.lock("a").try_acquire().await.unwrap();
    assert_eq!(proxy.leaks(), [1]);
}
