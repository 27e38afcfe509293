//! Fencing tokens under [`Restarts::Off`], as in development.

use super::{command, flush, next_token, ordinary, undeclared};
use crate::fixture::{builder_for, connect_all_with};
use crate::support::user_without;
use futures_util::future::join_all;
use quorumlock::{Builder, Redlock, Restarts};

fn off(urls: Vec<String>) -> Builder {
    builder_for(urls).prefix("locks:").restarts(Restarts::Off)
}

/// The next tokens of a single name, and of two that are locked together.
async fn tokens(redlock: &Redlock) -> Vec<u64> {
    let single = next_token(redlock, "a").await;
    let guard = redlock
        .lock_all(["b", "c"])
        .fenced()
        .acquire()
        .await
        .unwrap();
    let pair = Vec::from_iter(guard.fences());
    guard.release().await.unwrap();
    Vec::from_iter([single].iter().chain(&pair).map(|it| it.number()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_increase_after_a_flush_or_an_empty_restart() {
    for (count, missing) in [(1, &[][..]), (3, &[]), (1, &["~quorumlock:floor:*"])] {
        let fleet = undeclared(count);
        let connect = || connect_all_with(off(user_without(&fleet, missing)));
        let redlock = connect().await;
        let first = tokens(&redlock).await;

        flush(&fleet);
        let second = tokens(&redlock).await;
        fleet.iter().for_each(|server| server.restart());
        let third = tokens(&connect().await).await;

        for name in 0..3 {
            let history = [first[name], second[name], third[name]];
            assert!(
                history.is_sorted_by(|a, b| a < b),
                "{missing:?}: {history:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_continues_from_what_is_stored() {
    let fleet = undeclared(1);
    let redlock = connect_all_with(off(fleet.urls())).await;
    command(&fleet[0], "SET quorumlock:fence:locks:old 41");
    assert_eq!(next_token(&redlock, "old").await.number(), 42);

    let names = Vec::from_iter((0..1_000).map(|number| number.to_string()));
    let round = || join_all(names.iter().map(|name| next_token(&redlock, name)));
    let (first, second) = (round().await, round().await);
    for (first, second) in first.iter().zip(&second) {
        assert!(first.number() > 1 << 50 && second.number() == first.number() + 1);
    }
    let stored = fleet[0].get("quorumlock:fence:locks:0").unwrap();
    assert_eq!(stored, second[0].to_string().as_bytes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_starts_at_1_without_jumps_or_on_an_admitted_server() {
    let fleet = undeclared(1);
    let redlock = connect_all_with(off(fleet.urls()).fence_jump(false)).await;
    assert_eq!(next_token(&redlock, "a").await.number(), 1);

    drop(
        ordinary(fleet.urls())
            .await
            .lock("b")
            .acquire()
            .await
            .unwrap(),
    );
    let redlock = connect_all_with(off(fleet.urls())).await;
    assert_eq!(next_token(&redlock, "c").await.number(), 1);
}
