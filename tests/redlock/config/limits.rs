//! The limits on names and sets: what is at them works, what is beyond them is bad input.

use crate::support::secs;
use quorumlock::config::{MAX_KEY_BYTES, MAX_SET_SIZE};
use quorumlock::{Parts, Period, Redlock, Released, Verdict};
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
    let long = "x".repeat(60_000);
    for (lock, limit) in [
        (redlock.lock(vec![0; 65_537]), "64 KiB"),
        (redlock.lock(vec![0; 65_537]).shared(), "64 KiB"),
        (redlock.lock(vec![0; 65_536]).permits(2), "64 KiB"),
        (redlock.lock_all([vec![0], vec![0; 65_537]]), "64 KiB"),
        (redlock.lock(vec![0; 100 << 20]), "64 KiB"),
        (
            redlock.lock_all((0..=MAX_SET_SIZE).map(|n| n.to_string())),
            "20000",
        ),
        (redlock.lock_all((0_u64..).map(u64::to_be_bytes)), "20000"),
        (
            redlock.lock_all((0..).map(|n| format!("{n}{long}"))),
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

#[tokio::test]
async fn the_prefix_counts_towards_the_limit_of_every_call_that_holds_a_name() {
    let server = Server::start();
    let builder = Redlock::builder().master(server.url()).prefix("p");
    let redlock = builder.connect().await.unwrap();
    let name = vec![b'x'; 65_536];
    let today = Period::current(secs(86_400), secs(0)).unwrap();

    for error in [
        redlock.lock(&name).try_acquire().await.unwrap_err(),
        redlock.lock(&name).acquire_if_due(today).await.unwrap_err(),
        redlock.election(&name).campaign("me").await.unwrap_err(),
        redlock.adopt(Parts::new(&name, "t")).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("64 KiB"), "{error}");
    }
    assert!(server.keys().is_empty());
}

#[tokio::test]
async fn a_longer_name_that_is_stored_can_be_inspected_and_released() {
    const TOKEN: &str = "00112233445546778899aabbccddeeff";
    let server = Server::start();
    let redlock = crate::support::connect_all([server.url()]).await;
    let name = "x".repeat(100_000);
    let store = |name| server.command(&["SET", name, TOKEN, "EX", "60"]).unwrap();

    store(&name);
    let held = Verdict::Held {
        token: TOKEN.into(),
        masters: 1,
    };
    assert_eq!(redlock.status(&name).await.unwrap().verdict(), held);
    let all = redlock.status_all([&name, "a"]).await.unwrap();
    assert_eq!(all[0].verdict(), held);
    let released = redlock.release(&name, TOKEN).await;
    assert_eq!(released.unwrap(), Released::WasOurs);

    store(&name);
    store("a");
    let released = redlock.release_all([&name, "a"], TOKEN).await;
    assert_eq!(released.unwrap(), Released::WasOurs);

    store(&name);
    redlock.force_release(&name).await.unwrap();
    assert!(server.keys().is_empty());
}
