//! The limits on names and sets: what is at them works, what is beyond them is bad input.

use crate::support::secs;
use quorumlock::config::{MAX_KEY_BYTES, MAX_SET_SIZE};
use quorumlock::{Redlock, Released};
use quorumlock_masters::Server;

#[tokio::test]
async fn names_and_sets_at_the_limit_are_locked() {
    let server = Server::start();
    let builder = Redlock::builder()
        .master(server.url())
        .attempt_timeout(secs(20));
    let redlock = builder.connect().await.unwrap();
    let names = (0..MAX_SET_SIZE).map(|number| number.to_string());
    for lock in [
        redlock.lock(vec![b'x'; MAX_KEY_BYTES]),
        redlock.lock_all(names),
    ] {
        let guard = lock.ttl(secs(60)).try_acquire().await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

#[tokio::test]
async fn oversized_input_is_refused_without_being_read_to_its_end() {
    let server = Server::start();
    let redlock = Redlock::connect([server.url()]).await.unwrap();
    let megabyte = "x".repeat(1 << 20);
    for (lock, limit) in [
        (redlock.lock(vec![0; MAX_KEY_BYTES + 1]), "4 MiB"),
        (redlock.lock(vec![0; 100 << 20]), "4 MiB"),
        (
            redlock.lock_all((0..=MAX_SET_SIZE).map(|n| n.to_string())),
            "20000",
        ),
        (redlock.lock_all((0_u64..).map(u64::to_be_bytes)), "20000"),
        (
            redlock.lock_all((0..).map(|n| format!("{n}{megabyte}"))),
            "16 MiB",
        ),
    ] {
        let error = lock.acquire().await.unwrap_err();
        assert!(
            error.is_bad_input() && error.to_string().contains(limit),
            "{error}"
        );
    }
    assert!(server.keys().is_empty());
}
