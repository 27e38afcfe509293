//! Namespaces keep equal names apart, and leave the rows of the releases alone.

use super::accounts::Ledger;
use quorumlock::Fence;
use quorumlock::guarded::Proof;
use quorumlock::postgres::barriers::{self, Refused};
use std::assert_matches;

const RELEASED: &str = include_str!("../../compatibility/fixtures/0.1.0-first/barriers.sql");

async fn write(ledger: &Ledger, namespace: &str, name: &str, fence: u64) -> Result<(), Refused> {
    let mut client = ledger.client().await;
    let transaction = client.transaction().await?;
    let proof = Proof::of(name, Fence::new(fence).unwrap(), "token");
    barriers::fence_in(&transaction, namespace, name, &proof).await?;
    Ok(transaction.commit().await?)
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn each_namespace_has_its_own_holders() {
    let ledger = Ledger::open().await;
    let pairs = [
        ("", "a:b"),
        ("a", "a:b"),
        ("a", "b"),
        ("a:", "b"),
        ("a", ":b"),
        ("", r#"\x"a":b"#),
        ("", r#""a":b"#),
        (r#"a":"#, "b"),
        ("a", r#"":b"#),
    ];
    // The tokens fall, so two pairs that shared a row would be refused.
    for ((namespace, name), fence) in pairs.into_iter().zip((2..100).rev()) {
        write(&ledger, namespace, name, fence).await.unwrap();
        let stale = write(&ledger, namespace, name, 1).await.unwrap_err();
        assert_eq!(stale.seen(), Fence::new(fence), "{namespace} {name}");
    }
    let sql = |arguments| {
        let call = format!("SELECT quorumlock.fence({arguments})");
        ledger.database.sql(&call)
    };
    sql("'b', 1, 't', 'unused'").unwrap();
    for stale in ["'b', 1, 't', 'a'", "'a:b', 1, 't', ''", "'c', 1, 't', NULL"] {
        sql(stale).unwrap_err();
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn released_rows_stay_outside_any_namespace() {
    let ledger = Ledger::without_barriers();
    ledger.database.sql(RELEASED).unwrap();
    let missing = write(&ledger, "shop", "account", 1).await;
    assert_matches!(missing, Err(Refused::NotInstalled));
    for _ in 0..2 {
        let stale = write(&ledger, "", "account", 1).await.unwrap_err();
        assert_eq!(stale.seen(), Fence::new(7));
        barriers::install(&mut ledger.client().await).await.unwrap();
        write(&ledger, "shop", "account", 1).await.unwrap();
    }
}
