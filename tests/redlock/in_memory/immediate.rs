//! `steal` and `recover` take effect before they return, in real and in paused time.

use futures_util::future::join_all;
use quorumlock::{InMemory, Loss, Membership, Redlock};
use std::assert_matches;
use std::time::Duration;

async fn steal_many(masters: InMemory) {
    join_all((0..200).map(async |number| {
        let name = number.to_string();
        let guard = masters.lock(&name).acquire().await.unwrap();
        masters.steal(&name).unwrap();
        assert!(!guard.is_held(), "{name}");
        assert_matches!(guard.loss(), Some(Loss::NotOurs { .. }));
    }))
    .await;
    assert_eq!(masters.stats().lost, 200);
}

async fn recover_repeatedly(masters: InMemory) {
    let handles = [masters.handle(), masters.another().await.unwrap()];
    let faults: [fn(&InMemory, usize); 2] = [InMemory::fail, InMemory::hang];
    for round in 0..12 {
        (0..3).for_each(|master| faults[round % 2](&masters, master));
        // In the other rounds, the handles may not have noticed the fault yet.
        if round % 3 != 0 {
            for handle in &handles {
                let request = handle.lock("refused").ttl(Duration::from_millis(500));
                request.try_acquire().await.unwrap_err();
            }
        }
        (0..3).for_each(|master| masters.recover(master));
        join_all((0..20).map(async |task| {
            let request = handles[task % 2].lock(format!("{round}:{task}"));
            drop(request.try_acquire().await.unwrap());
        }))
        .await;
    }
}

async fn paused() -> InMemory {
    Redlock::builder().in_memory_paused(3).await.unwrap()
}

#[tokio::test]
async fn stolen_guard_is_lost_when_steal_returns() {
    steal_many(Redlock::in_memory(3).await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn stolen_guard_is_lost_when_steal_returns_in_paused_time() {
    steal_many(paused().await).await;
}

#[tokio::test]
async fn single_try_succeeds_after_recover() {
    recover_repeatedly(Redlock::in_memory(3).await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn single_try_succeeds_after_recover_in_paused_time() {
    recover_repeatedly(paused().await).await;
}

#[tokio::test]
async fn minority_is_a_member_when_recover_returns() {
    let masters = Redlock::in_memory(3).await.unwrap();
    for _ in 0..20 {
        masters.fail(0);
        drop(masters.lock("a").acquire().await.unwrap());
        masters.recover(0);
        assert_eq!(masters.memberships(), [Membership::Member; 3]);
    }
}
