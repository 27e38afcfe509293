//! Spreads locks over the shards of a Cluster, with a prefix and a handle for each shard.
//!
//! `docs/capacity.md` explains the recipe. To try it without a Cluster:
//! `eval "$(quorumlock masters start)"`, then `cargo run --example shards`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorumlock::config::MasterList;
use quorumlock::{Error, Redlock};
use sha2::{Digest, Sha256};
use std::time::Duration;

/// Every client must have the same list, in the same order.
pub const PREFIXES: [&str; 3] = ["{locks-0}:", "{locks-1}:", "{locks-2}:"];

/// The index of the name's shard, among `count` shards.
pub fn shard_of(name: &str, count: usize) -> usize {
    let digest = Sha256::digest(name);
    let number = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
    number as usize % count
}

/// Runs `work` during a change from two prefixes to three, and excludes the clients of both lists.
///
/// # Errors
/// One of the locks was not acquired, or was lost.
pub async fn while_both_held<T>(
    handles: &[Redlock],
    name: &str,
    work: impl Future<Output = T>,
) -> Result<T, Error> {
    let (old, new) = (shard_of(name, 2), shard_of(name, 3));
    let under_old = handles[old].lock(name).while_held(|_| work);
    if old == new {
        return under_old.await; // A second request would wait for the first.
    }
    handles[new].lock(name).while_held(|_| under_old).await?
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let masters: MasterList = masters.parse()?;

    let mut handles = Vec::new();
    for prefix in PREFIXES {
        let builder = Redlock::builder().masters(masters.clone()).prefix(prefix);
        handles.push(builder.connect().await?);
    }

    for name in ["order:3", "order:5", "order:7"] {
        let shard = shard_of(name, handles.len());
        let lock = handles[shard].lock(name).wait(Duration::from_secs(5));
        lock.while_held(async |_| println!("{name} is on shard {shard}"))
            .await?;
    }

    let work = async { println!("order:7 is locked for two prefixes and for three") };
    while_both_held(&handles, "order:7", work).await?;

    // Wait for in-flight deletes before the process exits.
    for handle in handles {
        handle.close(Duration::from_secs(1)).await;
    }
    Ok(())
}
