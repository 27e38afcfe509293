//! Releasing and transferring a set, including a partly lost one.

use super::{await_everywhere, ms};
use crate::fixture::{SOON, assert_no_locks, default_timeouts};
use crate::support::connect_all;
use quorumlock::{Parts, Released, Verdict};
use quorumlock_masters::{Fleet, Network, Rule, eventually};

const SET: [&str; 3] = ["c", "a", "b"];

/// A master counts towards `WasOurs` only if all keys of the set had our token.
#[tokio::test]
async fn was_ours_means_all_of_it_on_a_quorum() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    redlock.status("warm").await.unwrap();
    let check = async |thefts: &[(usize, &str)], expected| {
        let guard = redlock.lock_all(SET).acquire().await.unwrap();
        await_everywhere(&fleet, &SET);
        for (master, key) in thefts {
            let steal = ["SET", key, "thief", "PX", "60000"];
            drop(fleet[*master].command(&steal).unwrap());
        }
        assert_eq!(guard.release().await.unwrap(), expected, "{thefts:?}");
        // Our keys are deleted everywhere, and the stolen ones remain.
        let stolen = || fleet.total_keys() == thefts.len();
        assert!(eventually(SOON, stolen), "{thefts:?}");
        for (master, key) in thefts {
            assert_eq!(fleet[*master].get(key).unwrap(), b"thief");
            drop(fleet[*master].command(&["DEL", key]).unwrap());
        }
    };
    check(&[], Released::WasOurs).await;
    check(&[(0, "a")], Released::WasOurs).await;
    check(&[(0, "a"), (1, "b")], Released::NoLongerOurs).await;
    check(&[(0, "a"), (1, "a"), (2, "c")], Released::NoLongerOurs).await;
}

/// A key of another type is left alone, and does not prevent deleting the others.
#[tokio::test]
async fn wrong_type_key_does_not_block_deletion() {
    let fleet = Fleet::start(1);
    let redlock = connect_all(fleet.urls()).await;
    let guard = redlock.lock_all(SET).acquire().await.unwrap();
    drop(fleet[0].command(&["DEL", "a"]).unwrap());
    drop(fleet[0].command(&["RPUSH", "a", "x"]).unwrap());
    assert!(guard.extend(ms(20_000)).await.unwrap_err().is_lost());
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    assert_eq!(fleet[0].keys(), [b"a"]);
}

#[tokio::test]
async fn a_set_is_handed_over_and_adopted() {
    let fleet = Fleet::start(3);
    let one = connect_all(fleet.urls()).await;
    let other = connect_all(fleet.urls()).await;
    let guard = one.lock_all(SET).acquire().await.unwrap();
    await_everywhere(&fleet, &SET);
    let parts = guard.into_parts();
    let named = SET.map(str::as_bytes);
    assert_eq!(parts.resources().collect::<Vec<_>>(), named);
    assert_eq!(parts.resource(), b"c");
    // Rebuilt from the names and the token alone, in another order.
    let rebuilt = Parts::of_all(["a", "b", "c"], parts.token());
    let adopted = other.adopt(rebuilt).await.unwrap();
    assert!(adopted.is_held());
    let held = Verdict::Held {
        token: adopted.token().as_bytes().to_vec(),
        masters: 3,
    };
    for status in other.status_all(SET).await.unwrap() {
        assert_eq!(status.verdict(), held);
    }
    // A larger set cannot be adopted, and the failure creates and deletes nothing.
    let more = Parts::of_all(["a", "b", "c", "d"], parts.token());
    assert!(one.adopt(more).await.unwrap_err().is_lost());
    assert_eq!(fleet.total_keys(), 9);
    drop(adopted.into_parts());
    let released = one.release_all(SET, parts.token()).await.unwrap();
    assert_eq!(released, Released::WasOurs);
    assert_no_locks(&fleet, SOON);
    let again = one.release_all(SET, parts.token()).await.unwrap();
    assert_eq!(again, Released::NoLongerOurs);
}

/// Dropped guards, and releases whose answers never come: no key is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_14_a_cut_release_of_a_set_is_finished() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    drop(redlock.lock_all(SET).acquire().await.unwrap());
    assert_no_locks(&network, SOON);

    let guard = redlock.lock_all(SET).acquire().await.unwrap();
    await_everywhere(&network, &SET);
    network.answers(Rule::Hold);
    let released = tokio::time::timeout(ms(20), guard.release()).await;
    assert!(released.is_err(), "{released:?}");
    network
        .relays
        .iter()
        .for_each(quorumlock_masters::Relay::heal);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&network, SOON);

    let guard = redlock.lock_all(SET).acquire().await.unwrap();
    await_everywhere(&network, &SET);
    network
        .relays
        .iter()
        .for_each(|relay| relay.requests(Rule::Hold));
    let released = tokio::time::timeout(ms(20), guard.release()).await;
    assert!(released.is_err(), "{released:?}");
    for relay in &network.relays {
        relay.cut(quorumlock_masters::Close::Reset);
        relay.heal();
    }
    assert_no_locks(&network, SOON);
    drop(guard);
    assert!(redlock.close(SOON).await.is_empty());
}

/// R21 for sets: a handle that alternates between two runtimes is never denied by its own released
/// keys, whichever resource the sets share.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn r21_sets_that_share_a_resource_keep_its_order() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    redlock.status("warm").await.unwrap();
    let elsewhere = redlock.clone();
    let (sender, turns) = std::sync::mpsc::channel::<tokio::sync::oneshot::Sender<()>>();
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        for done in turns {
            let set = elsewhere.lock_all(["b", "x"]);
            runtime.block_on(async { drop(set.try_acquire().await.unwrap()) });
            done.send(()).unwrap();
        }
    });
    for turn in 0..300 {
        // What they share is the last key of one and the first of the other, or the reverse.
        let set = if turn % 2 == 0 {
            ["a", "b"]
        } else {
            ["x", "z"]
        };
        drop(redlock.lock_all(set).try_acquire().await.unwrap());
        let (done, turn) = tokio::sync::oneshot::channel();
        sender.send(done).unwrap();
        turn.await.unwrap();
    }
    drop(sender);
    thread.join().unwrap();
    assert_no_locks(&fleet, SOON);
}
