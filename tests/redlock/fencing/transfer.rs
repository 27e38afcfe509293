//! Fencing tokens of sets and transferred locks, and manually raised counters.

use super::{acquire_fenced, counters, fence, number, set_counter};
use crate::fixture::{SOON, assert_no_locks, default_timeouts, soon};
use crate::support::{connect_all, patient};
use quorumlock::{BadInput, Error, ErrorKind, Fence, Parts, Released};
use quorumlock_masters::{Fleet, Network, Relay, Rule};
use std::error::Error as _;

/// Each resource has its own fencing token, returned in the caller's order.
#[tokio::test]
async fn each_resource_of_a_set_has_its_own_number() {
    let network = Network::start(3);
    let redlock = patient()
        .masters(network.relays.iter().map(Relay::url))
        .prefix("p:")
        .connect()
        .await
        .unwrap();
    redlock.status("warm").await.unwrap();
    // Counters that differ between masters, and differently for each resource.
    for (server, number) in network.iter().zip([1, 1, 1]) {
        set_counter(server, "p:a", number);
    }
    for (server, number) in network.iter().zip([20, 4, 20]) {
        set_counter(server, "p:b", number);
    }
    let guard = acquire_fenced(redlock.lock_all(["c", "a", "b"])).await;
    let fences: Vec<u64> = guard.fences().map(Fence::number).collect();
    assert_eq!(fences, [1, 2, 21]);
    assert_eq!(number(&guard), 1);
    for (name, fence) in [("c", 1), ("a", 2), ("b", 21)] {
        let proof = guard.proof_of(name).unwrap();
        assert_eq!(
            (proof.resource(), proof.fence().number()),
            (name.as_bytes(), fence)
        );
        assert_eq!(proof.token(), guard.token());
    }
    assert!(guard.proof_of("d").is_none());
    assert!(soon(|| counters(&network, "p:b") == [21, 21, 21]).await);
    assert!(soon(|| guard.fence_durability() == Some(1)).await);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    // A resource has the same counter alone as in a set.
    let one = acquire_fenced(redlock.lock("b")).await;
    assert_eq!(number(&one), 22);
    drop(one);
    assert_no_locks(&network, SOON);
}

#[tokio::test]
async fn parts_carry_the_numbers() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let guard = acquire_fenced(redlock.lock_all(["b", "a"])).await;
    let (token, fences) = (guard.token().to_owned(), [fence(1), fence(1)]);
    let parts = guard.into_parts();
    assert_eq!(parts.fences().collect::<Vec<_>>(), fences);
    let adopted = redlock.adopt(parts.clone()).await.unwrap();
    assert_eq!(adopted.fences().collect::<Vec<_>>(), fences);
    assert_eq!(adopted.fence_durability(), None);
    assert_eq!(adopted.proof().unwrap().token(), token);
    drop(adopted.into_parts());
    let rebuilt = Parts::of_all(["b", "a"], &*token).fenced(fences);
    let adopted = redlock.adopt(rebuilt).await.unwrap();
    assert_eq!(adopted.fence(), Some(fence(1)));
    let wrong = Parts::of_all(["b", "a"], &*token).fenced([fence(1)]);
    let error = redlock.adopt(wrong).await.unwrap_err();
    let reason: Option<&BadInput> = error.source().unwrap().downcast_ref();
    assert_eq!(reason, Some(&BadInput::FencesMismatch));
    assert_eq!(adopted.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&fleet, SOON);
}

#[tokio::test]
async fn a_counter_is_raised_to_a_number_seen() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    for at in [fence(41), fence(7), Fence::LARGEST] {
        redlock.raise_fence("a", at).await.unwrap();
        let lowest = counters(&network, "a").into_iter().min();
        assert_eq!(lowest, Some(at.number().max(41)), "nothing is lowered");
        if at < Fence::LARGEST {
            let guard = acquire_fenced(redlock.lock("a")).await;
            assert!(number(&guard) > at.number());
            guard.release().await.unwrap();
            for server in network.iter() {
                set_counter(server, "a", 41);
            }
        }
    }
    // Raising a counter fails if only a minority answers.
    for relay in &network.relays[1..] {
        relay.requests(Rule::Hold);
    }
    let error: Error = redlock.raise_fence("b", fence(3)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert_eq!(error.failed(), 2, "{error}");
    network.relays.iter().for_each(Relay::heal);
    redlock.raise_fence("b", fence(3)).await.unwrap();
    let error = redlock.raise_fence("", fence(3)).await.unwrap_err();
    assert!(error.is_bad_input());
    assert_no_locks(&network, SOON);
}
