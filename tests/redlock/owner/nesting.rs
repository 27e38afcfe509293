//! Nested acquisitions: which options are accepted, and when the lock is released.

use super::ms;
use super::{assert_free, is_on_quorum, kind};
use crate::fixture::{SOON, assert_no_keys, names};
use crate::support::connect_all;
use quorumlock::{BadInput, Error, ErrorKind, Guard, Owner, Redlock, Released};
use quorumlock_masters::{Fleet, Relay, eventually};
use std::assert_matches;
use std::error::Error as _;

/// Distinctive enough to search for in the relays' logs.
const NAME: &str = "ledger:7";

async fn acquire(owner: &Owner) -> Guard {
    owner.lock("a").acquire().await.unwrap()
}

/// Nothing at all is sent for a nested guard, neither when it comes nor when it goes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nested_acquisition_is_granted_at_once_and_sends_nothing() {
    let fleet = Fleet::start(3);
    let relays: Vec<Relay> = fleet
        .iter()
        .map(|master| Relay::to(master.address()))
        .collect();
    let redlock = Redlock::connect(relays.iter().map(Relay::url))
        .await
        .unwrap();
    let owner = redlock.owner();
    let outer = owner.lock(NAME).acquire().await.unwrap();
    // Wait until the outer guard's SETs have passed the relays.
    assert!(eventually(SOON, || fleet.holders(NAME).len() == 3));
    relays.iter().for_each(Relay::clear_log);

    for _ in 0..50 {
        let most = outer.remaining();
        let waiting = owner.lock(NAME).acquire().await.unwrap();
        let trying = owner.lock(NAME).try_acquire().await.unwrap();
        for nested in [&waiting, &trying] {
            assert_eq!(nested.token(), outer.token());
            assert!(nested.is_held() && nested.remaining() <= most);
        }
        assert_eq!(waiting.release().await.unwrap(), Released::WasOurs);
        assert_eq!(waiting.release().await.unwrap(), Released::WasOurs);
        drop(trying);
        // A released guard is invalid, although the owner still holds the lock.
        assert!(!waiting.is_held() && waiting.remaining().is_zero() && outer.is_held());
        assert_eq!(kind(waiting.extend(ms(100)).await), ErrorKind::Lost);
    }
    let sent: Vec<String> = relays
        .iter()
        .flat_map(Relay::log)
        .filter(|request| request.mentions(NAME))
        .map(|request| request.text())
        .collect();
    assert_eq!(sent, [""; 0]);

    assert_eq!(outer.release().await.unwrap(), Released::WasOurs);
    assert_no_keys(&fleet);
}

/// How a guard is released.
#[derive(Clone, Copy, Debug)]
enum Way {
    Release,
    Drop,
    DropElsewhere,
}

async fn release_by(guard: Guard, way: Way) {
    match way {
        Way::Release => assert_eq!(guard.release().await.unwrap(), Released::WasOurs),
        Way::Drop => drop(guard),
        Way::DropElsewhere => std::thread::spawn(move || drop(guard)).join().unwrap(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_guard_releases_in_whatever_order_they_go() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let orders = [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ];
    for way in [Way::Release, Way::Drop, Way::DropElsewhere] {
        for order in orders {
            let mut guards = Vec::new();
            for _ in 0..3 {
                guards.push(Some(acquire(&owner).await));
            }
            assert!(is_on_quorum(&fleet, "a"));
            let (last, others) = order.split_last().unwrap();
            for number in others {
                release_by(guards[*number].take().unwrap(), way).await;
                assert!(is_on_quorum(&fleet, "a"), "{way:?} {order:?}");
                assert!(guards.iter().flatten().all(Guard::is_held));
            }
            release_by(guards[*last].take().unwrap(), way).await;
            fleet.assert_no_key("a", SOON);
        }
    }
    // After the last release, the owner can acquire and nest again.
    let (first, again) = (acquire(&owner).await, acquire(&owner).await);
    assert_eq!(first.token(), again.token());
    drop((first, again));
    assert_free(&fleet, "a").await;
}

#[track_caller]
fn bad_input<T: std::fmt::Debug>(outcome: Result<T, Error>) -> BadInput {
    let error = outcome.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadInput, "{error}");
    error
        .source()
        .unwrap()
        .downcast_ref::<BadInput>()
        .unwrap()
        .clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nested_request_for_what_the_lock_has_not_is_bad_input() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let outer = owner.lock("a").ttl(ms(9_000)).acquire().await.unwrap();

    // A request without a TTL accepts the existing lock's.
    drop(owner.lock("a").acquire().await.unwrap());
    drop(owner.lock("a").ttl(ms(9_000)).acquire().await.unwrap());
    let longer = owner.lock("a").ttl(ms(9_001)).acquire().await;
    let expected = BadInput::NestedTtl {
        ttl: ms(9_001),
        outer: ms(9_000),
    };
    assert_eq!(bad_input(longer), expected);
    let fenced = owner.lock("a").fenced().try_acquire().await;
    assert_eq!(bad_input(fenced), BadInput::NestedFence);
    let never = owner.lock("a").min_validity(ms(9_000)).try_acquire().await;
    assert_matches!(bad_input(never), BadInput::ValidityOutOfReach { .. });
    let left = outer.remaining();
    tokio::time::sleep(ms(5)).await;
    let least = owner.lock("a").min_validity(left).try_acquire().await;
    assert_eq!(kind(least), ErrorKind::TooSlow);
    let no_ttl = owner.lock("a").ttl(ms(0)).try_acquire().await;
    assert_eq!(kind(no_ttl), ErrorKind::BadInput);

    // None of the refused ones is counted.
    outer.release().await.unwrap();
    assert_no_keys(&fleet);
    let fenced = owner.lock("b").fenced().acquire().await.unwrap();
    let again = owner.lock("b").fenced().acquire().await.unwrap();
    assert_eq!(again.fence(), fenced.fence());
    assert!(again.fence().is_some());
    drop((fenced, again));
    fleet.assert_no_key("b", SOON);
}

/// A subset nests in a held set, and is released with the whole set.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_of_a_set_nests_in_it() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let set = owner
        .lock_all(["b", "c", "a"])
        .fenced()
        .acquire()
        .await
        .unwrap();
    let fences: Vec<_> = set.fences().collect();
    assert!(is_on_quorum(&fleet, "a"));

    let one = owner.lock("c").fenced().acquire().await.unwrap();
    assert_eq!((names(&one), one.resource()), (vec![&b"c"[..]], &b"c"[..]));
    assert_eq!(one.fences().collect::<Vec<_>>(), [fences[1]]);
    assert_eq!(one.fence(), Some(fences[1]));
    assert_eq!(one.held().resource(), b"c");
    assert_eq!(one.held().fence(), Some(fences[1]));
    assert_eq!(one.proof().unwrap().resource(), b"c");
    let two = owner.lock_all(["a", "b"]).acquire().await.unwrap();
    assert_eq!(names(&two), [b"a", b"b"]);
    assert_eq!(two.fences().collect::<Vec<_>>(), [fences[2], fences[0]]);
    assert_eq!(two.token(), set.token());

    let beyond = owner.lock_all(["a", "d"]).try_acquire().await;
    assert_eq!(
        bad_input(beyond),
        BadInput::NestedInPart { key: b"a".to_vec() }
    );
    let alone = owner.lock("d").acquire().await.unwrap();
    let of_two = owner.lock_all(["d", "a"]).try_acquire().await;
    assert_eq!(
        bad_input(of_two),
        BadInput::NestedInPart { key: b"a".to_vec() }
    );
    assert_ne!(alone.token(), set.token());
    drop(alone);
    fleet.assert_no_key("d", SOON);

    drop(set);
    drop(two);
    assert!(one.is_held());
    for key in ["a", "b", "c"] {
        assert!(is_on_quorum(&fleet, key), "{key}");
    }
    assert_eq!(one.release().await.unwrap(), Released::WasOurs);
    for key in ["a", "b", "c"] {
        fleet.assert_no_key(key, SOON);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_owners_exclude_each_other() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let (one, two) = (redlock.owner(), redlock.owner());
    let held = acquire(&one).await;
    assert_eq!(kind(two.lock("a").try_acquire().await), ErrorKind::Held);
    assert_eq!(kind(redlock.lock("a").try_acquire().await), ErrorKind::Held);
    // A clone is the same owner.
    let nested = one.clone().lock("a").try_acquire().await.unwrap();
    drop((held, nested));
    let guard = two.lock("a").wait(SOON).acquire().await.unwrap();
    assert_eq!(kind(one.lock("a").try_acquire().await), ErrorKind::Held);
    drop(guard);
    assert_no_keys(&fleet);
}

/// A transfer applies to all guards, and none of them deletes the key afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_is_given_up_is_so_for_all_its_guards() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let (outer, nested) = (acquire(&owner).await, acquire(&owner).await);
    let third = acquire(&owner).await;
    let parts = nested.into_parts();
    assert!(!outer.is_held() && !third.is_held());
    let adopted = redlock.adopt(parts).await.unwrap();
    assert_eq!(outer.release().await.unwrap(), Released::NoLongerOurs);
    drop((outer, third));
    // It is not the owner's any more.
    assert_eq!(kind(owner.lock("a").try_acquire().await), ErrorKind::Held);
    assert!(adopted.is_held() && is_on_quorum(&fleet, "a"));
    assert_eq!(adopted.release().await.unwrap(), Released::WasOurs);
    drop(owner.lock("a").wait(SOON).acquire().await.unwrap());
    assert_no_keys(&fleet);
}

/// `run` nests as well.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_under_a_lock_runs_more_work_under_it() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let owner = redlock.owner();
    let inner = owner.clone();
    let outer = owner.lock("a").run(|held| async move {
        let token = held.token().to_owned();
        let nested = inner
            .lock("a")
            .run(|held| async move { held.token() == token });
        assert!(nested.await.unwrap());
        assert!(held.is_held(), "the nested one released");
    });
    outer.await.unwrap();
    assert_no_keys(&fleet);
}
