//! A held set: extended, recreated and lost as a whole (cases 3, 8, 12, 13 with several resources).

use super::{await_everywhere, creates, extends, ms};
use crate::fixture::{
    SOON, assert_no_locks, connect_relayed, default_timeouts, prolong, release_with_retry, within,
};
use quorumlock::{Answer, ErrorKind, Lock, Loss, Redlock, Released, RunError};
use quorumlock_masters::{Network, Rule, eventually, pause};
use std::assert_matches;
use std::time::Duration;

const SET: [&str; 3] = ["c", "a", "b"];
const TTL: Duration = ms(1_500);
const PERIOD: Duration = ms(500);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watchdog_extends_the_whole_set() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock_all(SET).ttl(TTL).acquire().await.unwrap();
    await_everywhere(&network, &SET);
    tokio::time::sleep(TTL * 2).await;
    assert!(guard.is_held(), "{:?}", guard.loss());
    for server in network.iter() {
        for key in SET {
            let left = server.pttl(key).unwrap();
            assert!(left > TTL / 3, "{key} has {left:?} left");
        }
    }
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&network, SOON);
}

/// Requests the set, fenced or not; holding behaves the same.
fn request_set(redlock: &Redlock, fenced: bool) -> Lock {
    let request = redlock.lock_all(SET);
    if fenced { request.fenced() } else { request }
}

/// Losing one resource on a quorum loses the set, and nothing is extended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_13_one_stolen_resource_loses_the_whole() {
    for fenced in [false, true] {
        case_13(fenced).await;
    }
}

async fn case_13(fenced: bool) {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let request = request_set(&redlock, fenced).ttl(TTL).wait(SOON);
    let outcome = request.run(|held| {
        let network = &network;
        async move {
            await_everywhere(network, &SET);
            for master in [0, 2] {
                let steal = ["SET", "b", "thief", "PX", "60000"];
                drop(network[master].command(&steal).unwrap());
            }
            tokio::time::sleep(SOON).await;
            panic!("lost work goes on: {:?}", held.loss());
        }
    });
    let outcome: Result<(), _> = outcome.await;
    let Err(RunError::Lost {
        loss: Some(Loss::NotOurs { missing, foreign }),
        output: None,
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    assert_eq!((missing, foreign), (0, 2));
    // Our keys are deleted, and the stolen ones remain.
    let ours = || network.holders("a").len() + network.holders("c").len();
    assert!(eventually(SOON, || ours() == 0));
    assert!(eventually(SOON, || network.holders("b") == [0, 2]));
}

/// A master that lacks one key reports the set as missing, and extends none of the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_03_an_extension_of_a_set_creates_nothing_that_was_lost() {
    for fenced in [false, true] {
        case_03(fenced).await;
    }
}

async fn case_03(fenced: bool) {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let request = request_set(&redlock, fenced).ttl(TTL).without_watchdog();
    let guard = request.acquire().await.unwrap();
    await_everywhere(&network, &SET);
    network.clear_logs();
    for master in 0..2 {
        drop(network[master].command(&["DEL", "a"]).unwrap());
    }
    let error = guard.extend(ms(20_000)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    assert_matches!(
        error.loss(),
        Some(Loss::NotOurs {
            missing: 2,
            foreign: 0
        }),
        "{error}"
    );
    for master in 0..2 {
        for key in ["b", "c"] {
            let left = network[master].pttl(key);
            assert!(left.is_none_or(|left| left <= TTL), "{key}: {left:?}");
        }
    }
    let others = connect_relayed(&network).await;
    drop(network[2].command(&["DEL", "a"]).unwrap());
    let winner = others.lock("a").try_acquire().await.unwrap();
    assert!(guard.extend(TTL).await.unwrap_err().is_lost());
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    pause(ms(100));
    assert_eq!(network.holders("a").len(), 3);
    let created = network.sent(|sent| creates(sent) && sent.mentions(guard.token()));
    assert!(created.is_empty(), "the loser sent {created:?}");
    winner.release().await.unwrap();
    assert_no_locks(&network, SOON);
}

/// One script recreates the missing keys, whether a master has lost the whole set or one key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heal_gives_back_what_is_missing() {
    const LONG: Duration = ms(6_000);
    let network = Network::start(5);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock_all(SET).ttl(LONG).acquire().await.unwrap();
    await_everywhere(&network, &SET);
    network.clear_logs();
    network[3].kill();
    network[3].restart();
    drop(network[4].command(&["DEL", "a"]).unwrap());
    let whole = |master: usize| SET.iter().all(|key| network[master].exists(key));
    // The fifth master's remaining keys must not have expired by then.
    let recreated = || whole(3) && whole(4);
    assert!(eventually(ms(4_500), recreated), "never recreated");
    for master in 3..5 {
        for key in SET {
            assert_eq!(network[master].get(key).unwrap(), guard.token().as_bytes());
            let left = network[master].pttl(key).unwrap();
            assert!(left <= LONG && left > ms(4_500), "{key}: {left:?} left");
        }
    }
    assert!(guard.is_held(), "{:?}", guard.loss());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&network, SOON);
}

/// If another client takes one key before the script arrives, that master recreates none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extension_recreates_no_key_if_another_client_took_one() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let request = redlock.lock_all(SET).ttl(ms(10_000)).without_watchdog();
    let guard = request.acquire().await.unwrap();
    await_everywhere(&network, &SET);
    network.clear_logs();
    let forgets = &network[2];
    drop(forgets.command(&["DEL", "a"]).unwrap());
    network.relays[2].answers(Rule::Hold);
    guard.extend(ms(10_000)).await.unwrap();
    assert!(network.relays[2].wait_for(SOON, extends).is_some());
    // The reply that reports the missing key is still in flight.
    let stranger = ["SET", "b", "stranger", "PX", "60000"];
    pause(ms(50));
    drop(forgets.command(&stranger).unwrap());
    network.relays[2].heal();
    assert!(
        network.relays[2].wait_for(SOON, creates).is_some(),
        "no attempt to recreate the keys"
    );
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert!(redlock.close(SOON).await.is_empty());
    assert!(!forgets.exists("a") && !forgets.exists("c"));
    assert_eq!(forgets.get("b").unwrap(), b"stranger");
    let sets = forgets.command(&["INFO", "commandstats"]).unwrap().text();
    let sets = sets.lines().find(|line| line.starts_with("cmdstat_set:"));
    // Three SETs for the restart marker, three for the acquisition and one by the other client.
    assert!(sets.unwrap().contains("calls=7,"), "{sets:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_08_release_of_a_set_while_its_extension_is_answered_late() {
    for fenced in [false, true] {
        case_08(fenced).await;
    }
}

async fn case_08(fenced: bool) {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let guard = request_set(&redlock, fenced)
        .ttl(TTL)
        .acquire()
        .await
        .unwrap();
    await_everywhere(&network, &SET);
    for key in SET {
        prolong(&network, key);
    }
    network.all_were_sent(SOON, extends);
    network.clear_logs();
    network.answers(Rule::Hold);
    network.all_were_sent(SOON, extends);
    guard.release().await.unwrap_err();
    assert_no_locks(&network, SOON);
    network
        .relays
        .iter()
        .for_each(quorumlock_masters::Relay::heal);
    assert_eq!(release_with_retry(&guard).await, Released::WasOurs);
    drop(guard);
    pause(PERIOD * 5);
    for relay in &network.relays {
        let mut released = relay.log().into_iter();
        assert!(released.any(|sent| sent.mentions("'DEL'")));
        let late: Vec<_> = released
            .filter(|sent| creates(sent) || extends(sent))
            .collect();
        assert!(late.is_empty(), "after the release: {late:?}");
    }
    assert_no_locks(&network, Duration::ZERO);
}

/// The loss is signalled in time when masters are stopped or black-holed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_12_a_set_is_lost_in_time() {
    for fenced in [false, true] {
        case_12(fenced).await;
    }
}

async fn case_12(fenced: bool) {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = request_set(&redlock, fenced)
        .ttl(TTL)
        .acquire()
        .await
        .unwrap();
    await_everywhere(&network, &SET);
    for relay in &network.relays[..2] {
        relay.requests(Rule::Drop);
    }
    let loss = within(TTL + SOON, "the loss", guard.lost()).await;
    assert!(!guard.is_held() && guard.loss() == Some(loss));
    assert_eq!(loss, Loss::Expired);
    drop(guard);
    assert_no_locks(&network, SOON);
}

/// An unanswered extension is not a loss, and the next one succeeds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_11_a_failed_extension_of_a_set_changes_nothing() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let request = redlock.lock_all(SET).ttl(ms(10_000)).without_watchdog();
    let guard = request.acquire().await.unwrap();
    await_everywhere(&network, &SET);
    network.answers(Rule::Hold);
    let error = guard.extend(ms(10_000)).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    let silent = |answer: &quorumlock::MasterAnswer| matches!(answer.answer(), Answer::Failed(_));
    assert!(error.masters().iter().all(silent), "{error}");
    network
        .relays
        .iter()
        .for_each(quorumlock_masters::Relay::heal);
    assert!(guard.is_held());
    guard.extend(ms(10_000)).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&network, SOON);
}
