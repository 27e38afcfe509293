//! sqlx's advisory locks against ours, by the same name in one database, and the recipe for its transactions.

use crate::driver::{Driver, installed};
use crate::{SOON, ms};
use quorumlock::Released;
use quorumlock::postgres::{Held, Locks, barriers};
use quorumlock_masters::Postgres;
use std::process::Command;

/// The lock name that `Driver` sends with every command.
const NAME: &str = "job";

/// Asserts that a single try finds the lock held by another session.
async fn assert_excluded(ours: &Locks) {
    let error = ours.lock(NAME).try_acquire().await.unwrap_err();
    assert!(error.is_held() && !error.held_by_this_handle(), "{error}");
}

/// Reading the driver's answer blocks a thread, while our sessions need another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs sqlx, postgres"]
async fn advisory_locks_of_sqlx_and_ours_exclude_each_other_by_name() {
    let program = installed("sqlx/debug/sqlx-driver");
    let server = Postgres::start();
    let mut theirs = Driver::start(Command::new(program), &server.url()).unwrap();
    let ours = Locks::connect(server.url()).await.unwrap();

    assert_eq!(theirs.call("wait", ms(0)), "yes");
    assert_excluded(&ours).await;
    let waiting = tokio::spawn(ours.lock(NAME).wait(SOON).acquire());
    assert_eq!(theirs.call("release", ms(0)), "yes");
    let guard = waiting.await.unwrap().unwrap();

    assert_eq!(theirs.call("try", ms(0)), "no");
    theirs.ask("wait", ms(0));
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_eq!(theirs.answer(), "yes", "sqlx did not get what we released");
    assert_excluded(&ours).await;
    assert_eq!(theirs.call("release", ms(0)), "yes");
    let guard = ours.lock(NAME).try_acquire().await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

#[tokio::test]
#[ignore = "needs sqlx, postgres"]
async fn the_sqlx_recipe_debits_once_and_rejects_a_stale_holder() {
    let server = Postgres::start();
    let accounts = "CREATE TABLE accounts AS SELECT 7 AS id, 1000 AS balance";
    server.sql(&format!("{}{accounts}", barriers::SQL)).unwrap();
    let url = format!(
        "{}?ssl-mode=disable&statement-cache-capacity=9",
        server.url()
    );
    let debit = |held: &Held, payment: &str| {
        let fence = held.fence().unwrap().number().to_string();
        let mut recipe = Command::new(installed("sqlx/debug/sqlx-recipe"));
        let output = recipe.args([&url, &fence, held.token(), payment]).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let lock = Locks::connect(&url)
        .await
        .unwrap()
        .lock("account:7")
        .fenced();
    let first = lock.clone().acquire().await.unwrap();
    assert_eq!(debit(&first.held(), "payment:1"), "true");
    first.release().await.unwrap();
    let second = lock.acquire().await.unwrap();
    assert_eq!(debit(&second.held(), "payment:1"), "false");
    assert_eq!(debit(&first.held(), "payment:2"), "QL001");
    assert_eq!(server.sql("SELECT balance FROM accounts").unwrap(), "900");
}
