//! Simultaneous tries for one lock share an answer, but only one that is true for each of them.

use crate::pool::relayed_database;
use crate::support::{completes, secs};
use crate::waiting::until;
use crate::{RESPONSE_TIMEOUT, client, ms};
use futures_util::FutureExt;
use futures_util::future::join_all;
use quorumlock::postgres::Locks;
use quorumlock_masters::{Postgres, Rule, Stopwatch};
use std::pin::pin;
use std::time::Duration;

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_crowd_costs_the_server_few_statements_and_logins() {
    let server = Postgres::builder().setting("log_statement", "all");
    let server = server.start().unwrap();
    server.sql("CREATE USER app").unwrap();
    let locks = Locks::builder(server.url().replace("postgres@", "app@"));
    let locks = locks.keep_idle(Duration::ZERO).connect().await.unwrap();
    let _holder = locks.lock("job").acquire().await.unwrap();
    let crowd = || join_all((0..60).map(|_| locks.lock("job").try_acquire()));
    let logged = |text| server.log().matches(text).count();

    for result in crowd().await {
        assert!(result.unwrap_err().is_held());
    }
    let counts = [logged("pg_try_advisory_lock"), logged("l.granted")];
    assert!(
        counts.iter().all(|count| (1..20).contains(count)),
        "{counts:?}"
    );

    server.sql("ALTER USER app CONNECTION LIMIT 1").unwrap();
    for result in crowd().await {
        assert!(result.unwrap_err().is_unreachable());
    }
    let logins = logged("too many connections");
    assert!((1..20).contains(&logins), "{logins}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_try_after_a_release_does_not_inherit_an_earlier_denial() {
    let (database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    let holder = client(database.url()).await;
    let lock = "SELECT pg_advisory_lock(1)";
    holder.batch_execute(lock).await.unwrap();

    relay.answers(Rule::Hold);
    let early = tokio::spawn(locks.lock(1).try_acquire());
    let has_tried = "EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() \
                     AND state = 'idle' AND query LIKE '%pg_try_advisory_lock%')";
    until(&holder, has_tried).await;
    let unlock = "SELECT pg_advisory_unlock(1)";
    holder.batch_execute(unlock).await.unwrap();

    let mut late = pin!(locks.lock(1).try_acquire());
    assert!((&mut late).now_or_never().is_none());
    relay.heal();
    let _guard = late.await.unwrap();
    assert!(early.await.unwrap().unwrap_err().is_held());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_try_does_not_inherit_the_timeout_of_a_shorter_wait() {
    let (_database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();

    relay.answers(Rule::Hold);
    let impatient = async {
        locks.lock(1).wait(ms(10)).acquire().await.unwrap_err();
        relay.heal();
    };
    let ((), patient) = tokio::join!(biased; impatient, locks.lock(1).try_acquire());
    assert!(patient.unwrap().is_held());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_request_does_not_inherit_the_refusal_of_anothers_options() {
    let database = Postgres::shared().database();
    let url = format!("{}?options=-cquorumlock.longest_ttl%3D1s", database.url());
    // Each request has to log in, so the second one arrives before the first is refused.
    let locks = Locks::builder(url).keep_idle(Duration::ZERO);
    let locks = locks.connect().await.unwrap();
    let job = || locks.lock("job");
    // This outlasts the quarantine of a server that has just started.
    drop(completes(job().acquire()).await.unwrap());

    let demanding = job().min_validity(secs(5)).acquire();
    let (demanding, modest) = tokio::join!(biased; demanding, job().acquire());
    assert!(demanding.unwrap_err().is_bad_configuration());
    drop(modest.unwrap());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_wait_ends_in_time_behind_a_try_that_is_no_longer_polled() {
    let (_database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    relay.answers(Rule::Hold);
    let mut suspended = pin!(locks.lock(1).try_acquire());
    assert!((&mut suspended).now_or_never().is_none());

    let watch = Stopwatch::start();
    let error = locks.lock(1).wait(ms(10)).acquire().await.unwrap_err();
    assert!(error.is_wait_timeout(), "{error}");
    assert!(watch.elapsed() < RESPONSE_TIMEOUT, "{:?}", watch.elapsed());
}
