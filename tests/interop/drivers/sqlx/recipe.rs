//! The recipe of `docs/postgres.md` for fencing and idempotency in an sqlx transaction.
//!
//! Arguments: the URL, the fencing token, the owner token and the payment.

use sqlx::{PgPool, query, query_scalar};

async fn debit(pool: &PgPool, fence: u64, token: &str, payment: &str) -> sqlx::Result<bool> {
    let mut tx = pool.begin().await?;
    query("SET LOCAL idle_in_transaction_session_timeout = '30s'")
        .execute(&mut *tx)
        .await?;
    query("SELECT quorumlock.fence('account:7', $1, $2)")
        .bind(fence.cast_signed())
        .bind(token)
        .execute(&mut *tx)
        .await?;
    let first = query_scalar("SELECT first FROM quorumlock.once($1, 'account 7 pays 100')")
        .bind(payment)
        .fetch_one(&mut *tx)
        .await?;
    if first {
        query("UPDATE accounts SET balance = balance - 100 WHERE id = 7")
            .execute(&mut *tx)
            .await?;
    }
    tx.commit().await?;
    Ok(first)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, url, fence, token, payment] = &Vec::from_iter(std::env::args())[..] else {
        return Err("expected URL FENCE TOKEN PAYMENT".into());
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(async {
        match debit(&PgPool::connect(url).await?, fence.parse()?, token, payment).await {
            Err(sqlx::Error::Database(error)) => print!("{}", error.code().unwrap_or_default()),
            result => print!("{}", result?),
        }
        Ok(())
    })
}
