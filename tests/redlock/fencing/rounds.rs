//! What a fenced acquisition sends, and what its second round refuses.

use super::{acquire_fenced, counter, counters, is_fenced_set, is_raise, ms, number, set_counter};
use crate::fixture::{SOON, assert_no_locks, connect_relayed, default_timeouts, soon};
use quorumlock::{Answer, ErrorKind, Released};
use quorumlock_masters::{MARKER, Network, Request, Rule};
use std::assert_matches;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;

/// In the common case one command to each master, and nothing later.
#[tokio::test]
async fn where_counters_agree_it_is_one_command_a_master() {
    let network = Network::start(5);
    let redlock = connect_relayed(&network).await;
    network.clear_logs();
    let guard = acquire_fenced(redlock.lock("a")).await;
    assert!(soon(|| guard.fence_durability() == Some(2)).await);
    // Long enough for the round's timeout and any background work.
    tokio::time::sleep(ms(1_200)).await;
    let others = |request: &Request| request.mentions("PEXPIRE") || request.mentions(MARKER);
    let evals = |request: &Request| request.name() == "EVAL" && !others(request);
    assert_eq!(network.counts(evals), [1; 5]);
    assert_eq!(network.counts(is_fenced_set), [1; 5]);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&network, SOON);
}

/// The second round goes once to each master whose grant counted and whose counter lags.
#[tokio::test]
async fn only_used_grants_are_raised() {
    let network = Network::start(5);
    let redlock = default_timeouts::connect_relayed(&network).await;
    for (server, number) in network.iter().zip([4, 0, 2, 9, 9]) {
        set_counter(server, "a", number);
    }
    // The last two grant after the decision, so their counters are ignored.
    for relay in &network.relays[3..] {
        relay.answers(Rule::Hold);
    }
    network.clear_logs();
    let guard = acquire_fenced(redlock.lock("a")).await;
    assert_eq!(number(&guard), 5);
    assert_eq!(network.counts(is_raise), [0, 1, 1, 0, 0]);
    assert!(soon(|| counters(&network, "a") == [5, 5, 5, 10, 10]).await);
    assert_eq!(guard.fence_durability(), Some(0));
    network
        .relays
        .iter()
        .for_each(quorumlock_masters::Relay::heal);
    assert!(soon(|| guard.grants() == 5).await);
    // These counters already exceed the token, so they are neither lowered nor counted.
    tokio::time::sleep(ms(1_200)).await;
    assert_eq!(counters(&network, "a"), [5, 5, 5, 10, 10]);
    assert_eq!(guard.fence_durability(), Some(0));
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&network, SOON);
}

/// Runs an attempt whose second round is held in the relays while `meanwhile` runs, and returns its
/// refusal.
async fn in_second_round(network: &Network, meanwhile: impl FnOnce()) -> quorumlock::Error {
    let redlock = default_timeouts::connect_relayed(network).await;
    for (server, number) in network.iter().zip([4, 0, 0]) {
        set_counter(server, "a", number);
    }
    network.answers(Rule::Hold);
    network.clear_logs();
    let request = redlock.lock("a").ttl(ms(10_000)).fenced();
    // A single try would retry, so take the first refusal of a wait.
    let (sender, mut refusals) = tokio::sync::mpsc::unbounded_channel();
    let request = request.on_refusal(move |error| sender.send(error.clone()).unwrap());
    let attempt = tokio::spawn(async move {
        tokio::select! {
            biased;
            error = refusals.recv() => Err(error.unwrap()),
            result = request.acquire() => result,
        }
    });
    assert!(soon(|| network.counts(is_fenced_set) == [1; 3]).await);
    assert!(soon(|| counters(network, "a") == [5, 1, 1]).await);
    network.requests(Rule::Hold);
    // The first and the second make the quorum.
    network.relays[0].answers(Rule::Pass);
    network.relays[1].answers(Rule::Pass);
    assert!(soon(|| network.counts(is_raise)[1] == 1).await);
    meanwhile();
    network
        .relays
        .iter()
        .for_each(quorumlock_masters::Relay::heal);
    attempt.await.unwrap().unwrap_err()
}

fn check_refused(network: &Network, error: &quorumlock::Error) {
    assert_eq!(error.kind(), ErrorKind::Held, "{error}");
    assert_matches!(error.masters()[1].answer(), Answer::Denied, "{error}");
    assert_eq!(counter(&network[0], "a"), 5);
}

/// A client cannot raise the counter on a master where the key has a new owner.
#[tokio::test]
async fn a_raise_is_refused_where_the_lock_has_passed_on() {
    let network = Network::start(3);
    let error = in_second_round(&network, || {
        let steal = ["SET", "a", "thief", "PX", "60000"];
        drop(network[1].command(&steal).unwrap());
    });
    let error = error.await;
    check_refused(&network, &error);
    assert_eq!(counter(&network[1], "a"), 1, "raised for a stale client");
    assert_eq!(network[1].get("a").unwrap(), b"thief");
    drop(network[1].command(&["DEL", "a"]).unwrap());
    assert_no_locks(&network, SOON);
}

/// A fencing token that was overtaken meanwhile is invalid, and no counter is lowered.
#[tokio::test]
async fn a_raise_is_refused_where_the_counter_has_passed() {
    for number in [5, 8] {
        let network = Network::start(3);
        let error = in_second_round(&network, || set_counter(&network[1], "a", number)).await;
        check_refused(&network, &error);
        assert_eq!(counter(&network[1], "a"), number);
        assert_no_locks(&network, SOON);
    }
}

/// An unanswered second round times out as unreachable and is rolled back.
#[tokio::test]
async fn a_second_round_that_is_not_answered_is_no_lock() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    for (server, number) in network.iter().zip([4, 0, 0]) {
        set_counter(server, "a", number);
    }
    network.answers(Rule::Hold);
    network.clear_logs();
    let request = redlock.lock("a").ttl(ms(5_000)).fenced();
    let attempt = tokio::spawn(request.try_acquire());
    assert!(soon(|| counters(&network, "a") == [5, 1, 1]).await);
    network.requests(Rule::Hold);
    network.relays[0].answers(Rule::Pass);
    network.relays[1].answers(Rule::Pass);
    assert!(soon(|| network.counts(is_raise)[1] == 1).await);
    let error = attempt.await.unwrap().unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    assert_matches!(error.masters()[1].answer(), Answer::Failed(_), "{error}");
    network
        .relays
        .iter()
        .for_each(quorumlock_masters::Relay::heal);
    assert_no_locks(&network, SOON);
}

/// Cancellation at any poll, even between rounds, leaves no key, and later fencing tokens still
/// increase.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_09_a_dropped_fenced_acquisition_leaves_no_key() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let (mut dropped, mut won, mut last) = (0, 0, 0);
    for polls in 1..=60_u64 {
        let delay = if polls % 3 == 0 { ms(3) } else { ms(0) };
        network.answers(Rule::Delay(delay));
        let ahead = usize::try_from(polls % 3).unwrap();
        set_counter(&network[ahead], "a", last + 5 + polls % 2);
        let mut acquiring = pin!(redlock.lock("a").fenced().wait(SOON).acquire());
        let mut left = polls % 7 + 1;
        let guard = poll_fn(|cx| {
            left -= 1;
            match acquiring.as_mut().poll(cx) {
                Poll::Ready(guard) => Poll::Ready(Some(guard.unwrap())),
                Poll::Pending if left == 0 => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            }
        });
        match guard.await {
            Some(guard) => {
                won += 1;
                assert!(number(&guard) > last);
                last = number(&guard);
            }
            None => dropped += 1,
        }
    }
    assert!(dropped > 5 && won > 5, "{dropped} dropped, {won} won");
    assert_no_locks(&network, SOON);
    assert!(network.counts(is_raise).iter().sum::<usize>() > 0);
}
