//! What a status and a refusal say about permits, readers, waiters and periods.

use super::{day, runs, two_clients, waiting};
use crate::fixture::GENEROUS;
use crate::support::{completes, connect_all, ms, patient, secs, user_without};
use futures_util::future::join_all;
use quorumlock::{FaultKind, Redlock, Restarts, Status, Verdict};
use quorumlock_masters::Fleet;
use std::assert_matches;

async fn until(redlock: &Redlock, name: &str, holds: impl Fn(&Status) -> bool) {
    completes(async {
        while !holds(&redlock.status(name).await.unwrap()) {
            tokio::time::sleep(ms(5)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_status_lists_the_taken_permits() {
    let (fleet, one, other) = two_clients().await;
    let slots = async || {
        let status = other.status("gpu").await.unwrap();
        let permits = status.permits().unwrap().into_iter();
        (
            permits.map(|(slot, _)| slot).collect::<Vec<_>>(),
            status.verdict(),
        )
    };
    assert_eq!(slots().await, (vec![], Verdict::Free));
    let first = one.lock("gpu").acquire().await.unwrap();
    assert!(slots().await.0.is_empty());
    let _second = one.lock("gpu").permits(2).acquire().await.unwrap();
    let _last = one.lock("gpu#slot:255").acquire().await.unwrap();
    // The remains of a refused attempt are no permit.
    let stray = ["SET", "gpu#slot:7", "token", "PX", "60000"];
    fleet[0].command(&stray).unwrap();
    assert_eq!(slots().await.0, [0, 1, 255]);
    first.release().await.unwrap();
    let taken = vec![1, 255];
    assert_eq!(
        slots().await,
        (taken.clone(), Verdict::Permits { slots: taken })
    );
    let _waiter = waiting(other.lock("gpu#slot:1")).await;
    until(&one, "gpu#slot:1", |status| status.waiters().unwrap() == 1).await;
    let _first = one.lock("gpu").acquire().await.unwrap();
    let _waiter = waiting(other.lock("gpu").permits(2)).await;
    until(&one, "gpu", |status| status.waiters().unwrap() == 1).await;
}

#[tokio::test]
async fn readers_and_a_waiting_writer_are_named() {
    let (fleet, one, other) = two_clients().await;
    let third = connect_all(fleet.urls()).await;
    let read = || one.lock("doc").shared().acquire();
    let readers = tokio::try_join!(read(), read()).unwrap();
    for wait in [ms(0), ms(500)] {
        let refused = other.lock("doc").wait(wait).acquire().await.unwrap_err();
        assert!(
            refused.to_string().contains("is held by 2 readers"),
            "{refused}"
        );
    }
    until(&third, "doc", |status| {
        status.waiting_writers().unwrap() == 0
    })
    .await;
    let writer = waiting(other.lock("doc")).await;
    until(&third, "doc", |status| {
        let marked = fleet.holders("doc#writers").len() == 3;
        marked && (status.waiting_writers().unwrap(), status.waiters().unwrap()) == (1, 1)
    })
    .await;
    let refusal = async || {
        let refused = third.lock("doc").shared().try_acquire().await;
        refused.unwrap_err().to_string()
    };
    assert!(refusal().await.contains("is reserved for a waiting writer"));
    drop(readers);
    let _writer = completes(writer).await.unwrap();
    fleet.assert_no_key("doc#writers", GENEROUS);
    assert!(refusal().await.contains("is held by another client"));
}

#[tokio::test]
async fn a_status_has_the_last_recorded_period() {
    let (_fleet, one, other) = two_clients().await;
    let last = async || other.status("job").await.unwrap().last_period().unwrap();
    assert_eq!(last().await, None);
    for number in [3, 4] {
        assert!(runs(one.lock("job"), day(number)).await.unwrap());
    }
    assert_eq!(last().await, Some(day(4).start()));
}

#[tokio::test]
async fn what_an_acl_forbids_is_unknown() {
    let fleet = Fleet::start(1);
    let missing = ["~quorumlock:queue:locks:*", "~quorumlock:done:locks:*"];
    let builder = patient().masters(user_without(&fleet, &missing));
    let redlock = builder.prefix("locks:").connect().await.unwrap();
    let _permit = redlock.lock("gpu#slot:2").acquire().await.unwrap();
    let status = redlock.status("gpu").await.unwrap();
    assert_eq!(status.verdict(), Verdict::Permits { slots: vec![2] });
    assert_eq!(status.waiting_writers().unwrap(), 0);
    for fault in [status.waiters().err(), status.last_period().err()] {
        assert_eq!(fault.unwrap().kind(), FaultKind::NoPermission);
    }
    let refused = redlock.lock("job").forget_period().await.unwrap_err();
    assert!(
        refused.to_string().contains("~quorumlock:done:locks:*"),
        "{refused}"
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn a_leader_is_unknown_after_a_majority_has_restarted() {
    for masters in [1, 3] {
        let fleet = Fleet::start(masters);
        let builder = || {
            Redlock::builder()
                .masters(fleet.urls())
                .attempt_timeout(secs(20))
                .connect_timeout(secs(20))
        };
        let connected = connect_all(fleet.urls()).await;
        let _leadership = connected.election("k").campaign("me").await.unwrap();
        fleet[..=masters / 2].iter().for_each(|it| it.restart());
        until(&connected, "k", |status| status.answered() == masters).await;
        let read_only = builder().restarts(Restarts::ReadOnly).build().unwrap();
        let check = async |redlock: &Redlock| {
            let status = redlock.status_all(["k"]).await.unwrap().remove(0);
            assert_eq!(status.verdict(), Verdict::Unknown, "{status:?}");
            let doubt = status.masters()[0].doubt().unwrap().kind();
            assert_matches!(
                doubt,
                FaultKind::Quarantined | FaultKind::NotAdmitted,
                "{status:?}"
            );
            let error = redlock.election("k").leader().await.unwrap_err();
            assert!(error.is_unreachable(), "{error}");
        };
        check(&connected).await;
        let tasks = if masters == 1 { 1_000 } else { 1 };
        join_all((0..tasks).map(|_| check(&read_only))).await;
    }
}
