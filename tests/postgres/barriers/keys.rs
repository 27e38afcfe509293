//! Work under an idempotency key takes effect once, despite duplicates, crashes, rollbacks and
//! misuse.

use super::accounts::{LEVELS, Ledger};
use quorumlock::Fence;
use quorumlock::guarded::Proof;
use quorumlock::postgres::barriers::{self, Once, Refused};
use quorumlock::postgres::tokio_postgres::{Client, IsolationLevel};
use quorumlock_masters::Postgres;
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Barrier;

/// Debits the account once per key, retrying after conflicts, and returns the receipt.
async fn pay(client: &mut Client, level: IsolationLevel, key: &str) -> Result<String, Refused> {
    loop {
        match pay_or_fail(client, level, key).await {
            Err(Refused::TryAgain(_)) => {}
            done => return done,
        }
    }
}

async fn pay_or_fail(
    client: &mut Client,
    level: IsolationLevel,
    key: &str,
) -> Result<String, Refused> {
    let build = client.build_transaction().isolation_level(level);
    let payment = build.start().await?;
    if let Once::Again(receipt) = barriers::once(&payment, key, "7 pays 100").await? {
        return Ok(receipt.unwrap());
    }
    payment
        .execute(
            "UPDATE accounts SET balance = balance - 100 WHERE id = 7",
            &[],
        )
        .await?;
    let debit = "INSERT INTO debits (amount) VALUES (100) RETURNING id::text";
    let receipt: String = payment.query_one(debit, &[]).await?.get(0);
    barriers::store(&payment, key, &receipt).await?;
    payment.commit().await?;
    Ok(receipt)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn thirty_two_duplicates_at_once_have_one_effect() {
    let ledger = Ledger::open().await;
    let start = Arc::new(Barrier::new(32));
    let mut duplicates = Vec::new();
    for number in 0..32 {
        let (mut client, start) = (ledger.client().await, Arc::clone(&start));
        duplicates.push(tokio::spawn(async move {
            start.wait().await;
            pay(&mut client, LEVELS[number % 3], "payment:4821")
                .await
                .unwrap()
        }));
    }
    for duplicate in duplicates {
        assert_eq!(duplicate.await.unwrap(), "1", "all have the same receipt");
    }
    assert_eq!(ledger.state(), (900, 1));
}

/// The same with `commit_once`, which claims the key at the end of the transaction, in one
/// statement.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn of_those_who_ask_at_the_end_one_is_committed() {
    let ledger = Ledger::open().await;
    let mut duplicates = Vec::new();
    for _ in 0..32 {
        let mut client = ledger.client().await;
        duplicates.push(tokio::spawn(async move {
            let payment = client.transaction().await.unwrap();
            let debit = "UPDATE accounts SET balance = balance - 100 WHERE id = 7";
            payment.execute(debit, &[]).await.unwrap();
            let paid = barriers::commit_once(payment, "payment:4821", "7 pays 100", "of mine");
            paid.await.unwrap()
        }));
    }
    let mut first = 0;
    for duplicate in duplicates {
        match duplicate.await.unwrap() {
            Once::First => first += 1,
            Once::Again(receipt) => assert_eq!(receipt.as_deref(), Some("of mine")),
        }
    }
    assert_eq!((first, ledger.state().0), (1, 900));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_barrier_costs_the_statements_that_the_page_says() {
    let ledger = Ledger::open().await;
    let mut client = ledger.client().await;
    client
        .batch_execute("SET log_statement = 'all'")
        .await
        .unwrap();
    let pid = client.query_one("SELECT pg_backend_pid()", &[]).await;
    let mine = format!("[{}] LOG:", pid.unwrap().get::<_, i32>(0));
    let statements = || {
        let log = Postgres::shared().log();
        let mine = log.lines().filter(|line| line.contains(&mine));
        mine.filter(|line| line.contains("quorumlock.")).count()
    };
    let proof = Proof::of("account:7", Fence::FIRST, "t");
    let payment = client.transaction().await.unwrap();
    barriers::fence(&payment, "account:7", &proof)
        .await
        .unwrap();
    assert_eq!(statements(), 1);
    let once = barriers::commit_once(payment, "k", "p", "r").await.unwrap();
    assert_eq!((once, statements()), (Once::First, 2));
    let payment = client.transaction().await.unwrap();
    let again = barriers::once(&payment, "k", "p").await.unwrap();
    assert_eq!((again, statements()), (Once::Again(Some("r".into())), 3));
    let once = barriers::once(&payment, "new", "p").await.unwrap();
    barriers::store(&payment, "new", "r").await.unwrap();
    assert_eq!((once, statements()), (Once::First, 5));
}

/// The same payment, statement by statement.
const STEPS: [&str; 6] = [
    "BEGIN",
    "SELECT quorumlock.once('KEY', '7 pays 100')",
    "UPDATE accounts SET balance = balance - 100 WHERE id = 7",
    "INSERT INTO debits (amount) VALUES (100)",
    "SELECT quorumlock.store('KEY', 'of the one that crashed')",
    "COMMIT",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_crash_between_any_two_statements_leaves_one_effect() {
    let ledger = Ledger::open().await;
    for (steps_run, level) in (0..=STEPS.len()).flat_map(|steps| LEVELS.map(|level| (steps, level)))
    {
        let key = format!("after {steps_run} steps, {level:?}");
        let (balance, debits) = ledger.state();
        let (client, connection) = ledger.session().await;
        for step in &STEPS[..steps_run] {
            client
                .batch_execute(&step.replace("KEY", &key))
                .await
                .unwrap();
        }
        let mut other = ledger.client().await;
        let again = key.clone();
        let duplicate = tokio::spawn(async move { pay(&mut other, level, &again).await.unwrap() });
        let claimed = (2..STEPS.len()).contains(&steps_run);
        if claimed {
            ledger.until_waiting(1);
        }
        connection.abort();
        drop(client);
        let receipt = duplicate.await.unwrap();
        let was_done = steps_run == STEPS.len();
        assert_eq!(
            receipt == "of the one that crashed",
            was_done,
            "{key}: {receipt}"
        );
        assert_eq!(ledger.state(), (balance - 100, debits + 1), "{key}");
        ledger
            .database
            .sql("UPDATE accounts SET balance = 1000")
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn misuse_is_reported_and_leaves_nothing() {
    let ledger = Ledger::without_barriers();
    let mut client = ledger.client().await;
    let refused = pay_or_fail(&mut client, LEVELS[0], "k").await.unwrap_err();
    assert_matches!(refused, Refused::NotInstalled, "{refused}");
    let own = client.execute("UPDATE nowhere SET x = 1", &[]).await;
    let own = Refused::from(own.unwrap_err());
    assert_matches!(own, Refused::Server(_), "{own}");
    barriers::install(&mut client).await.unwrap();

    let early = client.transaction().await.unwrap();
    let refused = barriers::store(&early, "k", "r").await.unwrap_err();
    assert_matches!(refused, Refused::NotClaimed, "{refused}");
    let refused = barriers::once(&early, "k", "p").await.unwrap_err();
    assert!(
        refused
            .to_string()
            .ends_with("an earlier statement of the transaction has failed")
    );
    early.rollback().await.unwrap();

    pay(&mut client, LEVELS[0], "k").await.unwrap();
    let other = client.transaction().await.unwrap();
    let refused = barriers::once(&other, "k", "7 pays 200").await.unwrap_err();
    assert_matches!(refused, Refused::OtherPayload, "{refused}");
    other.rollback().await.unwrap();
    let twice = client.transaction().await.unwrap();
    let refused = barriers::store(&twice, "k", "another").await.unwrap_err();
    assert_matches!(refused, Refused::NotClaimed, "{refused}");
    twice.rollback().await.unwrap();

    let odd = client.transaction().await.unwrap();
    let refused = barriers::once(&odd, "a\0b", "p").await.unwrap_err();
    let reported = refused.to_string();
    assert!(reported.contains("invalid byte sequence"), "{reported}");
    odd.rollback().await.unwrap();

    for (setup, expected) in [
        (["SET default_transaction_read_only = on", ""], "standby"),
        (
            [
                "SET default_transaction_read_only = off",
                "CREATE ROLE stranger; SET ROLE stranger",
            ],
            "required privileges",
        ),
    ] {
        for statements in setup {
            client.batch_execute(statements).await.unwrap();
        }
        let refused = pay_or_fail(&mut client, LEVELS[0], "new")
            .await
            .unwrap_err();
        assert!(refused.to_string().contains(expected), "{refused}");
    }
    assert_eq!(ledger.state(), (900, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn what_is_forgotten_is_new_again() {
    let ledger = Ledger::open().await;
    let mut client = ledger.client().await;
    let day = Duration::from_secs(86_400);
    for (age, forgotten, balance) in [(day, 0, 900), (Duration::ZERO, 1, 800)] {
        pay(&mut client, LEVELS[0], "k").await.unwrap();
        assert_eq!(barriers::forget(&client, age).await.unwrap(), forgotten);
        pay(&mut client, LEVELS[0], "k").await.unwrap();
        assert_eq!(ledger.state().0, balance);
    }
}

/// Otherwise the key of a long transaction could expire as soon as it is committed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_key_is_as_old_as_its_claim_and_not_as_its_transaction() {
    let ledger = Ledger::open().await;
    let mut client = ledger.client().await;
    let payment = client.transaction().await.unwrap();
    let proof = Proof::of("account:7", Fence::FIRST, "t");
    barriers::fence(&payment, "account:7", &proof)
        .await
        .unwrap();
    let first = barriers::once(&payment, "k", "p").await.unwrap();
    assert_eq!(first, Once::First);
    // In PostgreSQL, `now()` is the start of the transaction.
    let later = "SELECT claimed > now() AND shown > now() FROM quorumlock.keys, quorumlock.fences";
    assert!(
        payment
            .query_one(later, &[])
            .await
            .unwrap()
            .get::<_, bool>(0)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn installations_at_the_same_time_do_not_meet() {
    let ledger = Ledger::without_barriers();
    let mut installing = Vec::new();
    for _ in 0..8 {
        let mut client = ledger.client().await;
        installing.push(tokio::spawn(
            async move { barriers::install(&mut client).await },
        ));
    }
    for installed in installing {
        installed.await.unwrap().unwrap();
    }
    pay(&mut ledger.client().await, LEVELS[0], "k")
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_result_is_stored_under_its_own_key_and_returned() {
    let ledger = Ledger::open().await;
    for (call, expected) in [
        ("once('plain', 'p')", "t|"),
        ("once('stored', 'p')", "t|"),
        ("store('stored', 'receipt 1')", "receipt 1"),
        ("once('known', 'p', 'receipt 2')", "t|receipt 2"),
        ("once('plain', 'p')", "f|"),
        ("once('stored', 'p')", "f|receipt 1"),
    ] {
        let query = format!("SELECT * FROM quorumlock.{call}");
        assert_eq!(ledger.database.sql(&query).unwrap(), expected, "{call}");
    }
}

/// Otherwise the work would be skipped as a repeat, although neither its payload nor its result is known.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_key_that_is_forgotten_during_a_claim_is_claimed_anew() {
    let ledger = Ledger::open().await;

    // The trigger runs after the claim has met the old key, and before it reads that key.
    let setup = "SELECT quorumlock.once('k', 'an old payment');
        UPDATE quorumlock.keys SET claimed = now() - interval '40 days';
        CREATE FUNCTION janitor() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN PERFORM quorumlock.forget('30 days'); RETURN NULL; END $$;
        CREATE TRIGGER janitor AFTER INSERT ON quorumlock.keys EXECUTE FUNCTION janitor()";
    ledger.database.sql(setup).unwrap();

    let mut client = ledger.client().await;
    for expected in [Once::First, Once::Again(Some("r".into()))] {
        let payment = client.transaction().await.unwrap();
        let once = barriers::commit_once(payment, "k", "p", "r").await;
        assert_eq!(once.unwrap(), expected);
    }
}
