//! Logins that are slow, for lack of processor time or because the server is distant.

use crate::ms;
use crate::pool::{hold, relay_to, relayed_database};
use crate::support::{between_polls, completes, eventually, secs};
use quorumlock::postgres::tokio_postgres::NoTls;
use quorumlock::postgres::tokio_postgres::tls::{MakeTlsConnect, NoTlsStream};
use quorumlock::postgres::{Locks, Socket};
use quorumlock_masters::{Postgres, Rule};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// A connector that counts logins, and can occupy their thread as a long computation does.
#[derive(Clone, Default)]
struct Gate {
    is_closed: Arc<AtomicBool>,
    logins: Arc<AtomicUsize>,
}

impl MakeTlsConnect<Socket> for Gate {
    type Stream = NoTlsStream;
    type TlsConnect = NoTls;
    type Error = !;

    fn make_tls_connect(&mut self, _: &str) -> Result<NoTls, !> {
        self.logins.fetch_add(1, SeqCst);
        let is_open = || !self.is_closed.load(SeqCst);
        assert!(quorumlock_masters::eventually(secs(30), is_open));
        Ok(NoTls)
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn slow_logins_neither_lose_a_lock_nor_time_out() {
    let (database, gate) = (Postgres::shared().database(), Gate::default());
    let locks = Locks::builder(database.url()).tls(gate.clone());
    let locks = locks.connect_timeout(secs(3)).connect().await.unwrap();
    let guard = locks.lock("job").ttl(secs(3)).acquire().await.unwrap();
    gate.is_closed.store(true, SeqCst);
    let tries: JoinSet<_> = (0..3).map(|key| locks.lock(key).try_acquire()).collect();
    sleep(secs(4)).await;
    assert_eq!(guard.loss(), None);
    gate.is_closed.store(false, SeqCst);
    assert!(completes(tries.join_all()).await.iter().all(Result::is_ok));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_crowd_on_one_name_shares_a_slow_login() {
    let (server, gate) = (Postgres::start(), Gate::default());
    let locks = Locks::builder(server.url()).tls(gate.clone());
    let locks = locks.connect().await.unwrap();
    let _uses_the_only_session = hold(&locks, 1).await;
    gate.is_closed.store(true, SeqCst);
    // The first in the queue is never polled again.
    let mut suspended = Box::pin(locks.lock("job").try_acquire());
    timeout(ms(10), &mut suspended).await.unwrap_err();
    let request = |_| locks.lock("job").try_acquire();
    let tries: JoinSet<_> = (0..1_000).map(request).collect();
    sleep(secs(4)).await;
    gate.is_closed.store(false, SeqCst);
    let results = completes(tries.join_all()).await;
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    assert_eq!(errors.filter(|error| error.is_held()).count(), 999);
    assert!(gate.logins.load(SeqCst) < 10);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_crowd_that_gives_up_during_a_slow_login_starts_few_others() {
    // A refused crowd logs in to look up the holder, and the other one for its first try.
    let crowd = async |is_refused: bool| {
        let (server, gate) = (Postgres::start(), Gate::default());
        let locks = Locks::builder(server.url()).tls(gate.clone());
        let locks = locks.connect().await.unwrap();
        let _guard = locks.lock(1).acquire().await.unwrap();
        // This one stays in the server's queue, and so occupies the second session.
        let _head = tokio::spawn(locks.lock(1).acquire());
        gate.is_closed.store(!is_refused, SeqCst);
        let request = |_| locks.lock(1).wait(ms(2_500)).acquire();
        let waits: JoinSet<_> = (0..1_000).map(request).collect();
        sleep(ms(1_500)).await;
        gate.is_closed.store(true, SeqCst);
        let _uses_any_idle_session = timeout(ms(300), locks.lock(3).acquire()).await;
        for result in completes(waits.join_all()).await {
            assert!(result.unwrap_err().is_wait_timeout());
        }
        gate.is_closed.store(false, SeqCst);
        eventually(secs(1), || gate.logins.load(SeqCst) >= 20).await;
        let _next = completes(locks.lock(2).acquire()).await.unwrap();
        gate.logins.load(SeqCst)
    };
    let logins = [crowd(false).await, crowd(true).await];
    assert!(logins.iter().all(|count| *count < 20), "{logins:?}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_request_takes_the_first_connection_that_comes_free() {
    let (database, gate) = (Postgres::shared().database(), Gate::default());
    let locks = Locks::builder(database.url()).tls(gate.clone());
    let locks = locks.connect().await.unwrap();
    gate.is_closed.store(true, SeqCst);
    let cycles = async |key| {
        for _ in 0..20 {
            locks.lock(key).run(async |_| ()).await.unwrap();
        }
    };
    completes(async { tokio::join!(cycles(1), cycles(2)) }).await;
    gate.is_closed.store(false, SeqCst);
    let _guards = hold(&locks, 3).await;
    assert_eq!(gate.logins.load(SeqCst), 3);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_burst_with_scram_is_served_and_loses_no_lock() {
    let server = Postgres::start();
    let user = "SET password_encryption = 'scram-sha-256'; CREATE USER app PASSWORD 'secret'";
    server.sql(user).unwrap();
    let rules = "host all all 127.0.0.1/32 scram-sha-256\n";
    std::fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();
    server.sql("SELECT pg_reload_conf()").unwrap();
    let url = |user| server.url().replace("postgres@", user);
    completes(async {
        while Locks::connect(url("app@")).await.is_ok() {
            between_polls().await;
        }
    })
    .await;

    let locks = Locks::connect(url("app:secret@")).await.unwrap();
    let guard = locks.lock("job").ttl(secs(3)).acquire().await.unwrap();
    let request = |key| locks.lock(key).wait(ms(0)).run(async |_| ());
    let requests: JoinSet<_> = (0..60).map(request).collect();
    let results = requests.join_all().await;
    assert_eq!(results.iter().flatten().count(), 60, "{results:?}");
    assert!(!eventually(secs(3), || !guard.is_held()).await);
}

/// Each login takes 1.5 s, so four at a time would need 15 s.
#[tokio::test]
#[ignore = "needs postgres"]
async fn logins_to_a_distant_server_overlap() {
    let server = Postgres::start();
    let (relay, url) = relay_to(&server);
    let locks = Locks::connect(url).await.unwrap();
    relay.answers(Rule::Delay(ms(500)));
    timeout(secs(8), hold(&locks, 40)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_burst_fails_while_the_server_is_silent_or_down() {
    let server = Postgres::start();
    let locks = Locks::builder(server.url()).connect_timeout(secs(2));
    let locks = locks.connect().await.unwrap();
    for fail in [Postgres::pause, Postgres::kill] {
        fail(&server);
        let request = |task: i64| locks.lock(task % 10).wait(ms(500)).acquire();
        let requests: JoinSet<_> = (0..1_000).map(request).collect();
        let mut results = completes(requests.join_all()).await;
        results.push(completes(locks.lock("job").try_acquire()).await);
        for result in results {
            assert!(result.unwrap_err().is_unreachable());
        }
    }
    server.restart();
    hold(&locks, 10).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_request_does_not_inherit_a_login_that_hangs() {
    let (_database, relay, url) = relayed_database();
    let locks = Locks::connect(url + "?sslmode=disable").await.unwrap();
    let _uses_the_only_session = hold(&locks, 1).await;

    relay.answers(Rule::Drop);
    locks.lock("job").wait(ms(100)).acquire().await.unwrap_err();
    // A login is shared while it is younger than this.
    sleep(ms(100)).await;
    relay.heal();
    assert!(locks.lock("job").try_acquire().await.unwrap().is_held());
}
