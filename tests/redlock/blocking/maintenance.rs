//! Statistics and maintenance calls work on a thread without a runtime.

use crate::fixture::{SOON, connect_blocking};
use crate::support::{ms, patient};
use quorumlock::blocking::Redlock;
use quorumlock::{Answer, MasterAnswer, Membership, Restarts};
use quorumlock_masters::{Fleet, MARKER, eventually};
use std::sync::mpsc;

fn granted(answers: &[MasterAnswer]) -> usize {
    let is_granted = |master: &&MasterAnswer| matches!(master.answer(), Answer::Granted);
    answers.iter().filter(is_granted).count()
}

#[test]
fn refusals_are_reported_and_counted() {
    let fleet = Fleet::start(3);
    let (holder, waiter) = (connect_blocking(&fleet), connect_blocking(&fleet));
    let guard = holder.election("a").campaign("one").unwrap().into_guard();
    let (sender, refusals) = mpsc::channel();
    let request = waiter.lock("a").on_refusal(move |error| {
        let _ = sender.send(error.denied());
    });
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| request.acquire().unwrap());
        assert!(refusals.recv().unwrap() > 0);
        guard.release().unwrap();
        assert!(waiting.join().unwrap().is_held());
    });
    assert_eq!(waiter.stats().acquired, 1);
    assert!(waiter.attempts().made >= 2);
    assert_eq!(waiter.wake_ups().len(), 3);
}

#[test]
fn masters_are_maintained() {
    let fleet = Fleet::start(3);
    let settings = patient().masters(fleet.urls());
    let redlock = Redlock::connect_with(settings.next_max_ttl(ms(90_000))).unwrap();
    // Connecting returns at the quorum.
    let all_vote = || redlock.memberships() == [Membership::Member; 3];
    assert!(eventually(SOON, all_vote));
    assert_eq!(granted(&redlock.admit_masters(&[]).unwrap()), 3);
    assert_eq!(
        granted(&redlock.repair_masters_accepting_loss().unwrap()),
        3
    );
    assert_eq!(granted(&redlock.repair_masters().unwrap()), 3);
    assert_eq!(redlock.diagnose(Restarts::Guarded).unwrap().len(), 3);
    redlock.set_max_ttl(ms(90_000)).unwrap();
    assert!(fleet[0].get(MARKER).unwrap().ends_with(b" 90000"));
    redlock.bound_fence_storage().unwrap();
    assert!(fleet[0].exists("quorumlock:floor:0"));
}

#[tokio::test]
async fn an_async_handle_is_shared() {
    let masters = quorumlock::Redlock::in_memory(3).await.unwrap();
    let _guard = Redlock::from(masters.handle()).lock("a").acquire().unwrap();
    let error = masters.handle().lock("a").try_acquire().await.unwrap_err();
    assert!(error.held_by_this_handle());
}
