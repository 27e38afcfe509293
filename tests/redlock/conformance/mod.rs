//! One list of steps (`steps.rs`), run on every kind of master: Redis 6 to 8, Valkey 9, scripted
//! imitations of them, and in-memory masters (feature `testing`). `access.rs` repeats it for each
//! way of connecting.
//!
//! `tests/servers/install` installs the oldest and the newest servers.
//!
//! `permissions.rs` has the minimal ACL.

mod access;
mod fences;
mod fixture;
mod holding;
mod inspection;
mod memory;
mod permissions;
mod releasing;
mod sets;
mod steps;

use fixture::{Fixture, Imitation};
use quorumlock::Released;
use quorumlock_masters::Flavour;
use std::time::Duration;

/// The numbers of masters, which tolerate zero, one and two failures.
const SIZES: [usize; 3] = [1, 3, 5];

/// All steps on all sizes of deployment of one kind of server.
async fn on_servers(flavour: Flavour) {
    for size in SIZES {
        let fixture = Fixture::servers(&flavour, size);
        steps::run(&fixture).await;
    }
}

async fn on_imitations(imitation: Imitation) {
    for size in SIZES {
        steps::run(&Fixture::scripted(imitation, size)).await;
    }
}

/// Asserts that a release uses the native `command`, which is the reason to test this server
/// version.
async fn releases_with(flavour: &Flavour, command: &str) {
    let fixture = Fixture::servers(flavour, 1);
    let client = fixture.client().await;
    let guard = client.lock("a").acquire().await.unwrap();
    fixture.call(0, &["CONFIG", "RESETSTAT"]);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    let calls = fixture.call(0, &["INFO", "commandstats"]).text();
    assert!(
        calls.contains(&format!("cmdstat_{command}:calls=1,")),
        "{flavour:?} lacks {command}; run tests/servers/install\n{calls}"
    );
}

#[tokio::test]
#[ignore = "needs redis-6"]
async fn conformance_of_redis_6() {
    on_servers(Flavour::redis_6()).await;

    // Read locks set an absolute expiry where they can, which Redis 6.0 cannot.
    let fixture = Fixture::servers(&Flavour::redis_6(), 1);
    let reader = fixture
        .client()
        .await
        .lock("a")
        .shared()
        .ttl(Duration::from_secs(50));
    let _readers = [
        reader.clone().try_acquire().await.unwrap(),
        reader.try_acquire().await.unwrap(),
    ];
    assert!((40_000..=50_001).contains(&fixture.pttl(0, "a")));
}

#[tokio::test]
async fn conformance_of_redis_7() {
    on_servers(Flavour::Redis).await;
}

#[tokio::test]
#[ignore = "needs redis-8"]
async fn conformance_of_redis_8() {
    releases_with(&Flavour::Redis8, "delex").await;
    on_servers(Flavour::Redis8).await;
}

#[tokio::test]
#[ignore = "needs valkey-9"]
async fn conformance_of_valkey_9() {
    releases_with(&Flavour::Valkey9, "delifeq").await;
    on_servers(Flavour::Valkey9).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn conformance_of_scripted_masters_with_scripts() {
    on_imitations(Imitation::Redis7).await;
}

#[tokio::test]
#[ignore = "long"]
async fn conformance_of_scripted_masters_with_delex() {
    on_imitations(Imitation::Redis84).await;
}

#[tokio::test]
#[ignore = "long"]
async fn conformance_of_scripted_masters_with_delifeq() {
    on_imitations(Imitation::Valkey9).await;
}
