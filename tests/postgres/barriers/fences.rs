//! Stale holders are rejected, in any order and at any isolation level.

use super::accounts::{LEVELS, Ledger};
use quorumlock::Fence;
use quorumlock::guarded::Proof;
use quorumlock::postgres::barriers::{self, Once, Refused};
use quorumlock::postgres::tokio_postgres::{Client, IsolationLevel};
use quorumlock_masters::{PgBouncer, Postgres};
use std::assert_matches;
use std::time::Duration;

fn proof(fence: u64, token: &str) -> Proof {
    Proof::of("account:7", Fence::new(fence).unwrap(), token)
}

/// Runs the fencing check, and then inserts the fencing token as a debit, to record the order of
/// writes.
async fn write(client: &mut Client, level: IsolationLevel, proof: &Proof) -> Result<(), Refused> {
    let build = client.build_transaction().isolation_level(level);
    let writing = build.start().await?;
    barriers::fence(&writing, "account:7", proof).await?;
    let number = i32::try_from(proof.fence().number()).unwrap();
    writing
        .execute("INSERT INTO debits (amount) VALUES ($1)", &[&number])
        .await?;
    Ok(writing.commit().await?)
}

/// The same, retried from the start after each conflict.
async fn write_with_retry(
    client: &mut Client,
    level: IsolationLevel,
    proof: &Proof,
) -> Result<(), Refused> {
    loop {
        match write(client, level, proof).await {
            Err(Refused::TryAgain(_)) => {}
            done => return done,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn an_older_holder_is_refused_with_the_number_seen() {
    for level in LEVELS {
        let ledger = Ledger::open().await;
        let mut client = ledger.client().await;
        for (fence, token, seen) in [
            (5, "a", None),
            (5, "a", None),
            (5, "b", Some(5)),
            (4, "a", Some(5)),
            (9, "b", None),
            (5, "a", Some(9)),
            (9, "b", None),
        ] {
            let written = write(&mut client, level, &proof(fence, token)).await;
            let refused = written.err().map(|error| error.seen().unwrap().number());
            assert_eq!(refused, seen, "{fence} of {token}");
        }
        assert_eq!(ledger.state().1, 4, "what is refused leaves nothing");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_second_writer_waits_for_the_first_and_is_judged_by_it() {
    for level in LEVELS {
        for (first, second, passes) in [(33, 34, true), (34, 33, false)] {
            let ledger = Ledger::open().await;
            let (mut one, mut other) = (ledger.client().await, ledger.client().await);
            let writing = one.transaction().await.unwrap();
            let first = proof(first, "first");
            let fenced = barriers::fence(&writing, "account:7", &first).await;
            fenced.unwrap();
            let second = proof(second, "second");
            let waiting = tokio::spawn(async move {
                let first_try = write(&mut other, level, &second).await;
                (
                    first_try,
                    write_with_retry(&mut other, level, &second).await,
                )
            });
            ledger.until_waiting(1);
            writing.commit().await.unwrap();
            let (first_try, retried) = waiting.await.unwrap();
            match level {
                IsolationLevel::ReadCommitted => assert_eq!(first_try.is_ok(), passes),
                _ => assert_matches!(first_try, Err(Refused::TryAgain(_))),
            }
            assert_eq!(retried.is_ok(), passes, "{retried:?}");
            assert_eq!(retried.is_err_and(|error| error.is_stale()), !passes);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn no_write_follows_a_newer_holders() {
    for level in LEVELS {
        let ledger = Ledger::open().await;
        let mut writers = Vec::new();
        for writer in 0..8 {
            let mut client = ledger.client().await;
            writers.push(tokio::spawn(async move {
                let mut refused = 0;
                for round in 0..20 {
                    // Nearly in order, and each number once.
                    let fence = 1 + round * 8 + (writer + round * 3) % 8;
                    let written = write_with_retry(&mut client, level, &proof(fence, "t")).await;
                    assert!(
                        written.as_ref().err().is_none_or(Refused::is_stale),
                        "{written:?}"
                    );
                    refused += usize::from(written.is_err());
                }
                refused
            }));
        }
        let mut refused = 0;
        for writer in writers {
            refused += writer.await.unwrap();
        }
        // The serial number is assigned after the fencing check, so it orders the writes.
        let rows = ledger
            .database
            .sql("SELECT amount FROM debits ORDER BY id")
            .unwrap();
        let written: Vec<u32> = rows.lines().map(|row| row.parse().unwrap()).collect();
        assert!(written.is_sorted(), "{written:?}");
        assert_eq!(written.len() + refused, 160);
        assert!(refused > 0, "nobody was late: this run shows nothing");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn each_resource_has_numbers_of_its_own_whatever_its_name() {
    let ledger = Ledger::open().await;
    let mut client = ledger.client().await;
    let transaction = client.transaction().await.unwrap();
    for name in [&b"a"[..], b"\xff\x00", b"\\xff00", "\u{fc}'; --".as_bytes()] {
        let proof = Proof::of(name, Fence::FIRST, "t");
        barriers::fence(&transaction, name, &proof).await.unwrap();
    }
    let proof = Proof::of("a", Fence::FIRST, "t");
    let other = barriers::fence(&transaction, "b", &proof)
        .await
        .unwrap_err();
    assert_matches!(other, Refused::OtherResource { .. }, "{other}");
    assert!(!other.is_stale());
    transaction.commit().await.unwrap();
    let known = ledger
        .database
        .sql("SELECT count(*) FROM quorumlock.fences");
    assert_eq!(known.unwrap(), "4");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres, pgbouncer"]
async fn works_through_a_pooler() {
    let ledger = Ledger::open().await;
    let pooler = PgBouncer::start(Postgres::shared(), "transaction");
    let mut clients = [
        ledger.client_through(&pooler).await,
        ledger.client_through(&pooler).await,
    ];
    for (client, fence, passes) in [(0, 33, true), (1, 34, true), (0, 33, false)] {
        let writing = clients[client].transaction().await.unwrap();
        let fenced = barriers::fence(&writing, "account:7", &proof(fence, "t")).await;
        assert_eq!(fenced.is_ok(), passes, "{fenced:?}");
        let key = fence.to_string();
        if passes {
            let first = barriers::once(&writing, &key, "").await.unwrap();
            assert_eq!(first, Once::First);
            writing.commit().await.unwrap();
        }
    }
}

/// If `forget` waited for the holder's row, other writers would wait behind both of them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn cleaning_up_waits_for_no_holder_that_is_at_work() {
    let ledger = Ledger::open().await;
    let (mut holder, janitor) = (ledger.client().await, ledger.client().await);
    let written = write(&mut holder, LEVELS[0], &proof(33, "t")).await;
    written.unwrap();
    let old = "INSERT INTO quorumlock.fences VALUES ('old', 1, 't', now()); \
               UPDATE quorumlock.fences SET shown = now() - interval '40 days'";
    ledger.database.sql(old).unwrap();
    let writing = holder.transaction().await.unwrap();
    let fenced = barriers::fence(&writing, "account:7", &proof(34, "t")).await;
    fenced.unwrap();
    janitor
        .batch_execute("SET lock_timeout = '1s'")
        .await
        .unwrap();
    let month = Duration::from_secs(30 * 86_400);
    assert_eq!(barriers::forget(&janitor, month).await.unwrap(), 1);
    writing.commit().await.unwrap();
    let late = write(&mut holder, LEVELS[0], &proof(33, "t")).await;
    assert!(late.unwrap_err().is_stale(), "nothing of it was forgotten");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_fence_is_as_old_as_its_latest_write() {
    let ledger = Ledger::open().await;
    let mut client = ledger.client().await;
    let old =
        "INSERT INTO quorumlock.fences VALUES ('account:7', 33, 't', now() - interval '40 days')";
    ledger.database.sql(old).unwrap();
    let written = write(&mut client, LEVELS[0], &proof(34, "t")).await;
    written.unwrap();

    let month = Duration::from_secs(30 * 86_400);
    assert_eq!(barriers::forget(&client, month).await.unwrap(), 0);
    let late = write(&mut client, LEVELS[0], &proof(33, "t")).await;
    assert!(late.unwrap_err().is_stale());
}
