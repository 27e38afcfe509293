//! Data written by the first release opens unchanged, as do the fence namespaces of 0.1.2
//! and the PostgreSQL periods of 0.1.5.
//!
//! The fixtures are frozen. They were written by these tests, compiled against the release and run with
//! `QUORUMLOCK_RECORD=1`. The command's side, and later releases, are in
//! `crates/cli/tests/cli/compatibility`.
#![cfg(all(feature = "postgres", feature = "serde"))]

mod dump;
#[path = "../support/mod.rs"]
mod support;

use dump::dump_database;
use quorumlock::guarded::{self, Proof};
use quorumlock::postgres::barriers::{self, Once, Refused};
use quorumlock::postgres::tokio_postgres::{self, Client, NoTls};
use quorumlock::postgres::{Key, Locks};
use quorumlock::{Fence, Job, Membership, Parts, Period, Redlock, Released};
use quorumlock_masters::{Fleet, MARKER, Postgres, Server, Shift};
use redis::aio::MultiplexedConnection;
use serde_json::{Value, json};
use std::assert_matches;
use std::path::Path;
use std::time::SystemTime;
use support::{completes, eventually, ms, secs};

/// The restore note of `job`: it records that a restarted master has had that fencing counter
/// restored.
const NOTE: &str = "quorumlock:fence:quorumlock:job";

/// Reads a fixture file. With `QUORUMLOCK_RECORD` set, it first writes the output of `record`
/// there.
async fn fixture(name: &str, record: impl Future<Output = String>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/compatibility/fixtures")
        .join(name);
    if std::env::var_os("QUORUMLOCK_RECORD").is_some() {
        std::fs::write(&path, record.await + "\n").unwrap();
    }
    std::fs::read_to_string(path).unwrap()
}

fn restore(count: usize, dump: &str) -> Fleet {
    let fleet = Fleet::start(count);
    dump::load(&fleet, dump, |_| true);
    fleet
}

async fn connect(fleet: &Fleet) -> Redlock {
    Redlock::builder()
        .masters(fleet.urls())
        .max_ttl(secs(10))
        .connect()
        .await
        .unwrap()
}

/// Three masters, of which the first has restarted and had its counter restored.
async fn record_masters() -> String {
    let fleet = Fleet::with(3, |_| Server::builder().shifted_clock()).unwrap();
    for server in fleet.iter() {
        // Keeps the recorded timestamps in the past on a machine whose clock is behind.
        server.shift_clock(Shift::Behind(secs(5 * 365 * 86_400)));
    }
    let redlock = connect(&fleet).await;
    let cycle = async || {
        let guard = redlock.lock("job").fenced().acquire().await.unwrap();
        guard.release().await.unwrap();
    };
    cycle().await;
    fleet[0].restart();
    while !fleet[0].exists(NOTE) {
        tokio::time::sleep(secs(1)).await;
        cycle().await;
    }
    assert!(redlock.close(secs(10)).await.is_empty());
    dump::dump(&fleet)
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_counters_and_notes_are_honoured() {
    let fleet = restore(
        3,
        &fixture("0.1.0-first/masters.jsonl", record_masters()).await,
    );
    let counter = fleet[1].command(&["GET", "quorumlock:fence:job"]).unwrap();
    let last: u64 = counter.text().parse().unwrap();
    let stored = || {
        [
            fleet[0].get(MARKER),
            fleet[1].get(MARKER),
            fleet[0].get(NOTE),
        ]
        .map(Option::unwrap)
    };
    let before = stored();
    // Without this master, the restarted one can vote only if its marker and note are understood.
    fleet[2].kill();
    let redlock = connect(&fleet).await;
    let admitted = || redlock.memberships()[..2] == [Membership::Member; 2];
    assert!(eventually(secs(5), admitted).await);
    let guard = completes(redlock.lock("job").fenced().acquire())
        .await
        .unwrap();
    assert!(guard.fence() > Fence::new(last));
    assert!(!guard.fence_may_repeat());
    assert_eq!(stored(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn serialized_parts_round_trip_and_are_adopted() {
    let names = [&b"a"[..], b"\xff"];
    let record = async {
        let fleet = Fleet::start(1);
        let guard = connect(&fleet)
            .await
            .lock_all(names)
            .fenced()
            .acquire()
            .await
            .unwrap();
        serde_json::to_string(&guard.into_parts()).unwrap()
    };
    let text = fixture("0.1.0-first/parts.json", record).await;
    let parts: Parts = serde_json::from_str(&text).unwrap();
    assert_eq!(json!(parts), serde_json::from_str::<Value>(&text).unwrap());
    assert!(parts.resources().eq(names));
    let fleet = Fleet::start(1);
    for name in names {
        fleet[0]
            .command(&[b"SET", name, parts.token().as_bytes(), b"PX", b"10000"])
            .unwrap();
    }
    assert!(parts.fences().map(Fence::number).eq([1, 1]));
    let guard = connect(&fleet).await.adopt(parts).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

fn proof(fence: u64, token: &str) -> Proof {
    Proof::of("account", Fence::new(fence).unwrap(), token)
}

/// Writes that follow one with `proof(7, "old")`, and whether they are stale.
const WRITES: [(u64, &str, bool); 4] = [
    (6, "old", true),
    (7, "new", true),
    (7, "old", false),
    (8, "new", false),
];

async fn redis_client(server: &Server) -> MultiplexedConnection {
    let client = redis::Client::open(server.url()).unwrap();
    let config = redis::AsyncConnectionConfig::new()
        .set_response_timeout(None)
        .set_connection_timeout(None);
    client
        .get_multiplexed_async_connection_with_config(&config)
        .await
        .unwrap()
}

#[tokio::test]
async fn guarded_records_reject_stale_writers() {
    let record = async {
        let fleet = Fleet::start(1);
        guarded::set(
            &mut redis_client(&fleet[0]).await,
            &proof(7, "old"),
            "balance",
            "1",
        )
        .await
        .unwrap();
        dump::dump(&fleet)
    };
    let fleet = restore(1, &fixture("0.1.0-first/guarded.jsonl", record).await);
    let mut client = redis_client(&fleet[0]).await;
    for (fence, token, stale) in WRITES {
        let result = guarded::set(&mut client, &proof(fence, token), "balance", "2").await;
        assert_eq!(
            result.err().map(|error| error.seen()),
            stale.then(|| Fence::new(7))
        );
    }
}

async fn postgres_client(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn record_barriers() -> String {
    let database = Postgres::shared().database();
    let mut client = postgres_client(database.url()).await;
    barriers::install(&mut client).await.unwrap();
    let transaction = client.transaction().await.unwrap();
    barriers::fence(&transaction, "account", &proof(7, "old"))
        .await
        .unwrap();
    let first = barriers::commit_once(transaction, "payment", "100", "receipt").await;
    assert_eq!(first.unwrap(), Once::First);
    dump_database(database.url())
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_tables_work_before_and_after_reinstalling() {
    let sql = fixture("0.1.0-first/barriers.sql", record_barriers()).await;
    let database = Postgres::shared().database();
    postgres_client(database.url())
        .await
        .batch_execute(&sql)
        .await
        .unwrap();
    let mut client = postgres_client(database.url()).await;
    for reinstall in [false, true] {
        if reinstall {
            barriers::install(&mut client).await.unwrap();
        }
        for (fence, token, stale) in WRITES {
            let transaction = client.transaction().await.unwrap();
            let result = barriers::fence(&transaction, "account", &proof(fence, token)).await;
            assert_eq!(
                result.err().map(|error| error.seen()),
                stale.then(|| Fence::new(7))
            );
        }
        let transaction = client.transaction().await.unwrap();
        let repeated = barriers::once(&transaction, "payment", "100")
            .await
            .unwrap();
        assert_eq!(repeated, Once::Again(Some("receipt".to_owned())));
        let changed = barriers::once(&transaction, "payment", "200").await;
        assert_matches!(changed, Err(Refused::OtherPayload));
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_fence_namespace_keeps_its_token() {
    let database = Postgres::shared().database();
    let sql = include_str!("fixtures/0.1.2/barriers.sql");
    let loader = postgres_client(database.url()).await;
    loader.batch_execute(sql).await.unwrap();
    let (mut client, older) = (postgres_client(database.url()).await, proof(6, "new"));
    for _before_and_after_reinstalling in 0..2 {
        for (namespace, seen) in [
            ("billing \"EU\"", Fence::new(7)),
            ("billing", None),
            ("", None),
        ] {
            let transaction = client.transaction().await.unwrap();
            let result = barriers::fence_in(&transaction, namespace, "account", &older).await;
            assert_eq!(result.err().map(|error| error.seen()), seen.map(Some));
        }
        barriers::install(&mut client).await.unwrap();
    }
}

/// A name, a number and a pair, each with the start of its recorded period.
fn recorded_jobs() -> [(Key, SystemTime); 3] {
    let start = |millis| SystemTime::UNIX_EPOCH + ms(millis);
    [
        ("nightly".into(), start(1_772_334_000_000)),
        ((-42).into(), start(1_772_334_000_001)),
        ((7, -42).into(), start(0)),
    ]
}

async fn is_due(locks: &Locks, key: &Key, start: SystemTime) -> bool {
    let period = Period::at(start, ms(1), ms(0)).unwrap().at_most_once();
    let job = locks.lock(key).acquire_if_due(period).await.unwrap();
    matches!(job, Job::Due { .. })
}

async fn record_periods() -> String {
    let database = Postgres::shared().database();
    let locks = Locks::connect(database.url()).await.unwrap();
    for (key, start) in recorded_jobs() {
        assert!(is_due(&locks, &key, start).await);
    }
    dump_database(database.url())
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn recorded_periods_stay_done_and_the_next_ones_are_due() {
    let sql = fixture("0.1.5/period_keys.sql", record_periods()).await;
    let database = Postgres::shared().database();
    let loader = postgres_client(database.url()).await;
    loader.batch_execute(&sql).await.unwrap();

    let locks = Locks::connect(database.url()).await.unwrap();
    for (key, start) in recorded_jobs() {
        assert_eq!(locks.last_period(&key).await.unwrap(), Some(start));
        assert!(!is_due(&locks, &key, start).await);
        assert!(is_due(&locks, &key, start + ms(1)).await);
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_name_maps_to_the_same_advisory_lock() {
    let database = Postgres::shared().database();
    let locks = Locks::connect(database.url()).await.unwrap();
    let _guard = locks.lock("job").acquire().await.unwrap();
    let key = database
        .sql(
            "SELECT classid, objid, objsubid FROM pg_locks WHERE locktype = 'advisory' \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database())",
        )
        .unwrap();
    assert_eq!(
        fixture("0.1.0-first/advisory_key.txt", async { key.clone() })
            .await
            .trim(),
        key
    );
}
