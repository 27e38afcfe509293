//! A loss reaches all nested guards, and the owner cannot reacquire until they are dropped.

use super::{assert_free, ms};
use crate::fixture::{SOON, steal};
use crate::support::connect_all;
use quorumlock::{ErrorKind, Guard, Loss, Owner, Released, RunError};
use quorumlock_masters::Fleet;
use std::assert_matches;
use std::time::Duration;

const TTL: Duration = ms(900);

async fn acquire(owner: &Owner) -> Guard {
    owner.lock("a").ttl(TTL).acquire().await.unwrap()
}

fn end_theft(fleet: &Fleet) {
    for master in fleet.iter() {
        drop(master.command(&["DEL", "a"]).unwrap());
    }
}

async fn lost(guard: &Guard) -> Loss {
    let lost = tokio::time::timeout(SOON, guard.lost());
    lost.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_reaches_all_guards_and_blocks_the_owner_until_they_are_dropped() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let outer = acquire(&owner).await;
    let (one, two) = (acquire(&owner).await, acquire(&owner).await);
    let view = one.held();
    steal(&fleet, "a");
    for guard in [&outer, &one, &two] {
        assert_matches!(lost(guard).await, Loss::NotOurs { .. });
        assert!(!guard.is_held() && guard.remaining().is_zero());
    }
    assert!(!view.is_held() && view.loss() == outer.loss());
    end_theft(&fleet);

    let mut guards = vec![one, outer, two];
    while let Some(guard) = guards.pop() {
        for wait_limit in [Duration::ZERO, SOON] {
            let refused = owner.lock("a").ttl(TTL).wait(wait_limit).acquire().await;
            let error = refused.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
            assert_eq!(error.loss(), guard.loss());
            assert!(error.to_string().contains("drop all"), "{error}");
        }
        // Other clients can acquire the lost lock.
        assert_free(&fleet, "a").await;
        match guards.len() % 2 {
            0 => drop(guard),
            _ => assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs),
        }
    }
    let again = owner.lock("a").ttl(TTL).wait(SOON).acquire().await.unwrap();
    assert!(again.is_held() && again.token() != view.token());
    drop(again);
    fleet.assert_no_key("a", SOON);
}

/// An expired lock blocks nesting just as a stolen one does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_does_not_nest_in_what_has_run_out() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let request = owner.lock("a").ttl(ms(100)).without_watchdog();
    let outer = request.clone().acquire().await.unwrap();
    assert_eq!(lost(&outer).await, Loss::Expired);
    let error = request.clone().try_acquire().await.unwrap_err();
    assert_eq!(
        (error.kind(), error.loss()),
        (ErrorKind::Lost, Some(Loss::Expired))
    );
    drop(outer);
    drop(request.wait(SOON).acquire().await.unwrap());
    fleet.assert_no_key("a", SOON);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_cancels_all_work_that_is_nested() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let work = |owner: &Owner| {
        let request = owner.lock("a").ttl(TTL).wait(SOON);
        async {
            request
                .run(|_| std::future::pending::<()>())
                .await
                .unwrap_err()
        }
    };
    let outer = acquire(&owner).await;
    let thief = async {
        steal(&fleet, "a");
        lost(&outer).await
    };
    let ends = async { tokio::join!(work(&owner), work(&owner), thief) };
    let (one, two, loss) = tokio::time::timeout(SOON, ends).await.unwrap();
    for end in [one, two] {
        let RunError::Lost {
            loss: Some(reported),
            ..
        } = end
        else {
            panic!("{end}");
        };
        assert_eq!(reported, loss);
    }
    drop(outer);
    // What is not ours is left alone.
    assert_eq!(fleet.holders("a").len(), 3);
}

/// When one guard transfers the lock, the others are notified and their work is cancelled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn giving_up_the_lock_notifies_the_other_guards() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let (outer, inner, done) = (
        acquire(&owner).await,
        acquire(&owner).await,
        acquire(&owner).await,
    );
    // A released guard has nothing to transfer.
    assert_eq!(done.release().await.unwrap(), Released::WasOurs);
    drop(done.into_parts());
    assert!(outer.is_held() && inner.is_held());

    let work = owner.lock("a").ttl(TTL).run(|held| async move {
        assert!(held.is_held());
        std::future::pending::<()>().await;
    });
    let giving = async {
        tokio::time::sleep(ms(50)).await;
        inner.into_parts()
    };
    let ends = async { tokio::join!(work, giving) };
    let (end, parts) = tokio::time::timeout(SOON, ends).await.unwrap();
    let reported = matches!(
        end,
        Err(RunError::Lost {
            loss: Some(Loss::LetGo),
            ..
        })
    );
    assert!(reported, "{end:?}");
    assert_eq!(lost(&outer).await, Loss::LetGo);
    assert!(!outer.is_held());
    assert_eq!(outer.release().await.unwrap(), Released::NoLongerOurs);
    let adopted = redlock.adopt(parts).await.unwrap();
    assert_eq!(adopted.release().await.unwrap(), Released::WasOurs);
    assert_free(&fleet, "a").await;
}
