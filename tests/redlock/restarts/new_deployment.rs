//! Masters that were declared new are usable at once, unless a master is down or the restart policy forbids it.

use super::{SHORT_MAX_TTL, faults, is_quarantined, marker, secs, settings, until};
use crate::fixture::{GENEROUS, connect_all_with, connect_with};
use quorumlock::{Answer, ErrorKind, FaultKind, MasterAnswer, Membership, Released, Restarts};
use quorumlock_masters::{Fleet, Stopwatch, eventually};
use std::assert_matches;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_new_deployment_is_used_at_once() {
    for count in [1, 3, 5] {
        let fleet = Fleet::start(count);
        let redlock = connect_all_with(settings(fleet.urls(), secs(60))).await;
        let guard = redlock.lock("a").try_acquire().await.unwrap();
        assert!(eventually(GENEROUS, || fleet.holders("a").len() == count));
        assert_eq!(redlock.memberships(), vec![Membership::Member; count]);
        for server in fleet.iter() {
            let words = marker(server);
            assert_eq!(
                (&*words[0], &*words[2], &*words[3]),
                ("member", "0", "60000")
            );
        }
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

/// Clients that meet a new deployment at the same moment, each with a resource of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_new_deployment_is_used_at_once_by_all_who_meet_it() {
    let fleet = Fleet::start(3);
    let urls = fleet.urls();
    let watch = Stopwatch::start();
    let clients = (0..8).map(|client| {
        let urls = urls.clone();
        tokio::spawn(async move {
            let redlock = connect_with(settings(&urls, secs(60))).await;
            let lock = redlock.lock(format!("a{client}")).wait(secs(20));
            let guard = lock.acquire().await.unwrap();
            guard.release().await.unwrap()
        })
    });
    for client in clients.collect::<Vec<_>>() {
        assert_eq!(client.await.unwrap(), Released::WasOurs);
    }
    assert!(watch.elapsed() < secs(20), "{:?}", watch.elapsed());
    let redlock = connect_all_with(settings(&urls, secs(60))).await;
    assert_eq!(redlock.memberships(), [Membership::Member; 3]);
}

/// With a master down, a new deployment looks like one that lost data, so it waits for the maximum
/// TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_new_deployment_with_a_master_down_is_used_after_t() {
    let fleet = Fleet::start(3);
    fleet[2].kill();
    let redlock = connect_with(settings(fleet.urls(), SHORT_MAX_TTL)).await;
    let waiting = |is| matches!(is, Membership::Undecided { left: Some(_) });
    if !waiting(redlock.memberships()[0]) {
        // The machine was so slow that the maximum TTL has passed already.
        until(&redlock, 0, |is| is == Membership::Member).await;
    }
    let lock = redlock.lock("a").ttl(SHORT_MAX_TTL).wait(GENEROUS);
    let guard = lock.clone().acquire().await.unwrap();
    assert_eq!(fleet.holders("a"), [0, 1]);
    guard.release().await.unwrap();
    // The third master was never admitted, so it is quarantined.
    fleet[2].restart();
    until(&redlock, 2, is_quarantined).await;
    until(&redlock, 2, |is| is == Membership::Member).await;
    let guard = lock.acquire().await.unwrap();
    assert!(eventually(GENEROUS, || fleet.holders("a") == [0, 1, 2]));
    guard.release().await.unwrap();
}

/// Strict mode exempts no new deployment: it waits for the maximum TTL or a manual admission.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_strict_waits_for_t_or_for_an_admission_by_hand() {
    let fleet = Fleet::start(3);
    let redlock = connect_with(settings(fleet.urls(), secs(60)).restarts(Restarts::Strict)).await;
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert_eq!(faults(&error), [Some(FaultKind::NotAdmitted); 3], "{error}");
    assert_eq!(fleet.total_keys(), 0, "a SET that cannot win is not sent");
    let waiting = tokio::spawn(redlock.lock("a").wait(GENEROUS).acquire());
    let operator = connect_with(settings(fleet.urls(), secs(60)).restarts(Restarts::Off)).await;
    for answer in operator.admit_masters(&[]).await.unwrap() {
        assert_matches!(answer.answer(), Answer::Granted, "{answer:?}");
    }
    // An existing handle rereads the marker on reconnect; a new one sees it at once.
    waiting.abort();
    let redlock = connect_with(settings(fleet.urls(), secs(60)).restarts(Restarts::Strict)).await;
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    guard.release().await.unwrap();

    let fleet = Fleet::start(3);
    let redlock =
        connect_with(settings(fleet.urls(), SHORT_MAX_TTL).restarts(Restarts::Strict)).await;
    let guard = redlock
        .lock("a")
        .ttl(SHORT_MAX_TTL)
        .wait(GENEROUS)
        .acquire()
        .await;
    guard.unwrap().release().await.unwrap();
}

/// Manual admission takes effect at once, and only for the named master.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_masters_are_admitted_by_hand_one_by_one() {
    let fleet = Fleet::start(3);
    let operator = connect_with(settings(fleet.urls(), secs(60)).restarts(Restarts::Off)).await;
    let answers = operator.admit_masters(&[0, 2]).await.unwrap();
    let granted = |of: &MasterAnswer| matches!(of.answer(), Answer::Granted);
    let granted: Vec<bool> = answers.iter().map(granted).collect();
    assert_eq!(granted, [true, false, true]);
    assert_eq!(marker(&fleet[1]), [""]);
    let redlock = connect_with(settings(fleet.urls(), secs(60))).await;
    until(&redlock, 0, |is| is == Membership::Member).await;
    until(&redlock, 2, |is| is == Membership::Member).await;
    until(&redlock, 1, is_quarantined).await;
    let error = operator.admit_masters(&[3]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
    fleet[1].kill();
    let error = operator.admit_masters(&[1]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
}
