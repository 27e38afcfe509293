//! Loss by silence: the signal comes in time, whatever becomes of the network (case 12, R15).
//!
//! `deadlines::holding` checks the exact moments in virtual time.

use super::support::{DropFlag, ms};
use crate::fixture::{PROMPTLY, SOON, connect_relayed, default_timeouts, soon, within};
use quorumlock::{ErrorKind, Guard, Loss, Redlock, RunError};
use quorumlock_masters::{Network, Rule, Stopwatch};
use std::pin::pin;
use std::time::Duration;

const TTL: Duration = ms(1_000);

/// The fault injected into two of three masters.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Failure {
    Stopped,
    Killed,
    Stolen,
    /// Bytes are dropped in both directions, and the connection stays open.
    BlackHoled,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_12_two_of_three_are_stopped() {
    two_of_three(Failure::Stopped).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_12_two_of_three_are_killed() {
    two_of_three(Failure::Killed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_12_two_of_three_are_stolen() {
    two_of_three(Failure::Stolen).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_12_two_of_three_vanish_without_a_reset() {
    two_of_three(Failure::BlackHoled).await;
}

async fn two_of_three(failure: Failure) {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let (begun, cancelled) = (DropFlag::default(), DropFlag::default());
    let run = tokio::spawn(run_for_ever(
        redlock.clone(),
        begun.clone(),
        cancelled.clone(),
    ));
    assert!(soon(|| begun.is_set()).await);
    // This handle's extension does not time out, so only the deadline can end the silence.
    let holder = connect_relayed(&network).await;
    let guard = holder.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    inject(&network, failure);
    let watch = Stopwatch::start();
    let (loss, ends) = lost_and_deadline(&guard, &watch).await;
    let took = watch.elapsed();
    assert!(!guard.is_held() && guard.remaining().is_zero());
    assert_eq!(guard.loss(), Some(loss));
    if failure == Failure::Stolen {
        let stolen = Loss::NotOurs {
            missing: 0,
            foreign: 2,
        };
        assert_eq!(loss, stolen);
    } else {
        assert_eq!(loss, Loss::Expired);
        let early = ends.saturating_sub(took);
        assert!(early < ms(30), "{failure:?}: given up {early:?} early");
    }

    let result = within(SOON, "the work", run).await.unwrap();
    assert!(result.unwrap_err().is_lost());
    assert!(cancelled.is_set(), "the work went on");
    let late = guard.extend(TTL).await.unwrap_err();
    assert_eq!(late.kind(), ErrorKind::Lost, "loss is final: {late}");
    drop(guard);
    recover(&network, failure);
}

/// Waits for the loss, and also returns the last observed deadline.
async fn lost_and_deadline(guard: &Guard, watch: &Stopwatch) -> (Loss, Duration) {
    let mut ends = Duration::ZERO;
    let mut lost = pin!(guard.lost());
    loop {
        let seen = watch.elapsed();
        let left = guard.remaining();
        if !left.is_zero() {
            ends = seen + left;
        }
        if let Ok(loss) = tokio::time::timeout(ms(5), &mut lost).await {
            return (loss, ends);
        }
        assert!(watch.elapsed() < TTL * 3, "the loss was never reported");
    }
}

/// Runs endless work, which says when it begins and when it is dropped.
async fn run_for_ever(
    redlock: Redlock,
    begun: DropFlag,
    cancelled: DropFlag,
) -> Result<(), RunError<()>> {
    let work = |_held| async move {
        let _cancelled = cancelled.on_drop();
        drop(begun.on_drop());
        std::future::pending().await
    };
    redlock.lock("b").ttl(TTL).run(work).await
}

fn inject(network: &Network, failure: Failure) {
    for index in 0..2 {
        match failure {
            Failure::Stopped => network[index].pause(),
            Failure::Killed => network[index].kill(),
            Failure::BlackHoled => network.relays[index].both(Rule::Drop),
            Failure::Stolen => {
                for key in ["a", "b"] {
                    let steal = ["SET", key, "thief", "PX", "60000"];
                    network[index].command(&steal).unwrap();
                }
            }
        }
    }
}

/// Restores the masters, and checks that our keys are gone and foreign ones intact.
fn recover(network: &Network, failure: Failure) {
    for index in 0..2 {
        match failure {
            Failure::Stopped => network[index].resume(),
            Failure::Killed => network[index].restart(),
            Failure::BlackHoled => network.relays[index].heal(),
            Failure::Stolen => {
                for key in ["a", "b"] {
                    assert_eq!(network[index].get(key).unwrap(), b"thief");
                    network[index].command(&["DEL", key]).unwrap();
                }
            }
        }
    }
    network.assert_no_key("a", PROMPTLY);
    network.assert_no_key("b", PROMPTLY);
}
