//! A restarted master is quarantined for the maximum TTL.

use super::{SHORT_MAX_TTL, faults, hold, is_quarantined, ms, secs, settings, until};
use crate::fixture::{GENEROUS, connect_with};
use crate::support::between_polls;
use quorumlock::{FaultKind, Membership, Released, Restarts};
use quorumlock_masters::{Fleet, Relay, Rule, Stopwatch, eventually};

/// Another client holds `a` on only M1 to M3 of five, and M1 restarts empty. Returns whether a new
/// client with this policy acquires `a`.
async fn emptied_under_a_holder(restarts: Restarts) -> (Fleet, Result<(), quorumlock::Error>) {
    let fleet = Fleet::start(5);
    let redlock = connect_with(settings(fleet.urls(), secs(60)).restarts(restarts)).await;
    let guard = redlock.lock("b").try_acquire().await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    hold(&fleet, &[0, 1, 2], "another", secs(50));
    fleet[0].restart();
    if restarts != Restarts::Off {
        until(&redlock, 0, is_quarantined).await;
    }
    let one_shot = connect_with(settings(fleet.urls(), secs(60)).restarts(restarts)).await;
    let outcome = match one_shot.lock("a").wait(ms(500)).acquire().await {
        Ok(guard) => {
            assert_eq!(fleet.holders("a"), [0, 1, 2, 3, 4]);
            assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
            Ok(())
        }
        Err(error) => Err(error),
    };
    (fleet, outcome)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_02_a_master_that_restarted_empty_gives_no_second_vote() {
    let (fleet, outcome) = emptied_under_a_holder(Restarts::Guarded).await;
    let error = outcome.unwrap_err();
    assert!(error.is_held(), "{error}");
    assert_eq!(faults(&error)[0], Some(FaultKind::Quarantined), "{error}");
    assert!(error.to_string().contains("quarantined"), "{error}");
    assert!(eventually(GENEROUS, || fleet.holders("a") == [1, 2]));
}

/// Control: without the quarantine, an emptied master allows a second holder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_02_without_the_protection_a_second_holder_wins() {
    let (_fleet, outcome) = emptied_under_a_holder(Restarts::Off).await;
    outcome.unwrap();
}

/// The holder's requests reach only three masters of five. Then one of those restarts empty.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_02_a_holder_of_exactly_a_quorum_stays_alone() {
    let fleet = Fleet::start(5);
    let relays: Vec<Relay> = fleet[3..]
        .iter()
        .map(|of| Relay::to(of.address()))
        .collect();
    let mut urls = fleet.urls();
    urls[3] = relays[0].url();
    urls[4] = relays[1].url();
    let holder = connect_with(settings(&urls, secs(60))).await;
    for master in 0..5 {
        until(&holder, master, |is| is == Membership::Member).await;
    }
    relays.iter().for_each(|relay| relay.requests(Rule::Hold));
    let guard = holder.lock("a").ttl(secs(60)).acquire().await.unwrap();
    fleet[0].restart();
    assert_eq!(fleet.holders("a"), [1, 2]);
    let other = connect_with(settings(fleet.urls(), secs(60))).await;
    let error = other.lock("a").wait(ms(500)).acquire().await.unwrap_err();
    assert!(error.is_held(), "{error}");
    assert!(guard.is_held());
    relays.iter().for_each(Relay::heal);
    drop(guard);
    fleet.assert_no_key("a", GENEROUS);
}

/// Quarantine blocks only new locks. Held ones are still extended, recreated and released there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_master_that_is_kept_out_serves_the_locks_that_are_held() {
    let fleet = Fleet::start(3);
    let redlock = connect_with(settings(fleet.urls(), secs(60))).await;
    let guard = redlock.lock("a").acquire().await.unwrap();
    fleet[0].restart();
    until(&redlock, 0, is_quarantined).await;
    // Wait until the restarted master answers again.
    let watch = Stopwatch::start();
    while redlock.status("a").await.unwrap().answered() < 3 {
        assert!(watch.elapsed() < GENEROUS, "it does not join again");
        between_polls().await;
    }
    // Extend until the key has been recreated there.
    while fleet.holders("a") != [0, 1, 2] {
        assert!(watch.elapsed() < GENEROUS, "the key is not recreated");
        guard.extend(secs(40)).await.unwrap();
        between_polls().await;
    }
    fleet[1].pause();
    guard.extend(secs(50)).await.unwrap();
    fleet[1].resume();
    let status = redlock.status("a").await.unwrap();
    assert!(is_quarantined(status.masters()[0].membership()));
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    fleet.assert_no_key("a", GENEROUS);
}

/// After the maximum TTL it votes again without intervention, for both existing and new handles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_master_votes_again_after_t() {
    let fleet = Fleet::start(3);
    let redlock = connect_with(settings(fleet.urls(), SHORT_MAX_TTL)).await;
    fleet[0].kill();
    let watch = Stopwatch::start();
    fleet[0].restart();
    assert!(crate::support::eventually(GENEROUS, || fleet[0].exists("quorumlock:member")).await);
    until(&redlock, 0, |is| is == Membership::Member).await;
    assert!(watch.elapsed() >= SHORT_MAX_TTL, "{:?}", watch.elapsed());
    let late = connect_with(settings(fleet.urls(), SHORT_MAX_TTL)).await;
    fleet[2].pause();
    for redlock in [redlock, late] {
        let guard = redlock
            .lock("a")
            .ttl(SHORT_MAX_TTL)
            .wait(GENEROUS)
            .acquire()
            .await
            .unwrap();
        assert_eq!(guard.grants(), 2);
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}
