//! A lock's validity: when it starts, how it is extended, and how it ends.

use crate::pool::relayed_database;
use crate::support::{completes, secs};
use crate::waiting::{HAS_WAITER, until};
use crate::{client, locks, ms};
use quorumlock::postgres::Locks;
use quorumlock::{ErrorKind, Loss};
use quorumlock_masters::{Postgres, Rule, Stopwatch};
use std::net::TcpStream;
use std::time::Duration;
use tokio::io::{AsyncReadExt, copy};
use tokio::task::yield_now;
use tokio::time::sleep;

const TTL: Duration = secs(3);
/// The delay of each answer, well above the allowance for clock drift.
const DELAY: Duration = ms(150);

/// The server's TTL may have been running ever since the request left.
#[tokio::test]
#[ignore = "needs postgres"]
async fn the_time_that_an_answer_takes_is_not_part_of_the_validity() {
    let (_database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    relay.answers(Rule::Delay(DELAY));

    let watch = Stopwatch::start();
    let guard = locks.lock("job").ttl(TTL).acquire().await.unwrap();
    assert!(guard.remaining() + DELAY <= TTL, "{guard:?}");

    completes(guard.held().changed()).await;
    assert!(guard.remaining() + DELAY <= TTL, "{guard:?}");
    assert!(guard.remaining() + watch.elapsed() > TTL, "no extension");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_waiters_validity_starts_before_it_hears_of_the_grant() {
    let (database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    let holder = client(database.url()).await;
    let lock = "SELECT pg_advisory_lock(1)";
    holder.batch_execute(lock).await.unwrap();
    let waiter = tokio::spawn(locks.lock(1).ttl(TTL).acquire());
    until(&holder, HAS_WAITER).await;

    relay.answers(Rule::Delay(DELAY));
    drop(holder);
    let guard = completes(waiter).await.unwrap().unwrap();
    assert!(guard.remaining() + DELAY <= TTL, "{guard:?}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_grant_below_the_minimum_validity_is_refused_and_released() {
    let (_database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    let job = locks.lock("job").ttl(TTL);

    let impossible = job.clone().min_validity(TTL).try_acquire().await;
    assert_eq!(impossible.unwrap_err().kind(), ErrorKind::BadInput);

    relay.answers(Rule::Delay(DELAY));
    let demanding = job.clone().min_validity(TTL.saturating_sub(DELAY));
    let error = demanding.try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooSlow, "{error}");

    // Only a release makes the one session available again.
    relay.refuse(true);
    job.run(async |_| ()).await.unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_ttl_above_an_hour_is_reduced() {
    let (_database, locks) = locks().await;
    let guard = locks.lock("job").ttl(Duration::MAX).try_acquire().await;
    assert_eq!(guard.unwrap().ttl(), secs(3_600));
}

/// The notice is short, so the test watches it without sleeping.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_loss_shows_before_the_validity_ends_and_the_session_lasts_until_then() {
    const NOTICE: Duration = ms(5);
    let (_database, locks) = locks().await;

    for _ in 0..5 {
        let job = locks.lock("job").ttl(ms(200)).max_hold(Duration::ZERO);
        let guard = job.acquire().await.unwrap();
        let socket = TcpStream::from(guard.socket().unwrap());

        // The validity ends between these two readings of the stopwatch.
        let watch = Stopwatch::start();
        let earliest = guard.remaining();
        let latest = earliest + watch.elapsed();

        sleep(earliest.saturating_sub(NOTICE * 3)).await;
        while watch.elapsed() + NOTICE < latest {
            yield_now().await;
        }
        assert_eq!(guard.loss(), Some(Loss::HeldTooLong));

        // An open socket has nothing to read, which is an error since it does not block.
        completes(async {
            while socket.peek(&mut [0]).is_err() {
                yield_now().await;
            }
        })
        .await;
        assert!(watch.elapsed() >= earliest, "{:?}", watch.elapsed());
    }
}

/// The proxy passes on the server's last words, but keeps the client's connection open.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_heartbeat_that_is_answered_with_an_error_extends_nothing() {
    let server = Postgres::shared();
    let database = server.database();
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap().to_string();
    let url = database.url();
    let url = url.replace(&server.address().to_string(), &address) + "?sslmode=disable";
    let admin = client(database.url()).await;

    let acquire = async {
        let locks = Locks::connect(url).await.unwrap();
        locks.lock("job").ttl(TTL).acquire().await.unwrap()
    };
    let acquire = tokio::spawn(acquire);
    let (mut near, _) = proxy.accept().await.unwrap();
    let far = tokio::net::TcpStream::connect(server.address()).await;
    let mut far = far.unwrap();
    let guard = tokio::select! {
        guard = acquire => guard.unwrap(),
        ended = tokio::io::copy_bidirectional(&mut near, &mut far) => panic!("{ended:?}"),
    };
    let acquired = Stopwatch::start();

    let _start_of_heartbeat = completes(near.read_u8()).await.unwrap();
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
               WHERE datname = current_database() AND pid <> pg_backend_pid()";
    admin.batch_execute(end).await.unwrap();
    let held = guard.held();
    let (_, forwarded) = tokio::join!(biased; held.changed(), copy(&mut far, &mut near));
    forwarded.unwrap();

    assert!(acquired.elapsed() + held.remaining() <= TTL, "{held:?}");
    let answers = format!("{:?}", held.last_answers());
    assert!(answers.contains("57P01"), "{answers}");
}
