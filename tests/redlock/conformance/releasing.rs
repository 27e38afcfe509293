//! Steps: releasing, dropping, handing over, rolling back, closing.

use super::fixture::Fixture;
use crate::fixture::{SOON, soon, within};
use quorumlock::{ErrorKind, Loss, Parts, Released};
use std::assert_matches;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);

pub(crate) async fn releases_everywhere(fixture: &Fixture) {
    let client = fixture.client().await;
    // A client's next attempt is never denied by its own previous key.
    for _ in 0..20 {
        let guard = client
            .lock("released")
            .ttl(TTL)
            .try_acquire()
            .await
            .unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        assert_eq!(
            guard.release().await.unwrap(),
            Released::WasOurs,
            "it repeats its answer"
        );
        assert!(!guard.is_held() && guard.remaining().is_zero());
        assert!(guard.extend(TTL).await.unwrap_err().is_lost());
    }
}

pub(crate) async fn drops_in_the_background(fixture: &Fixture) {
    let client = fixture.client().await;
    for _ in 0..20 {
        drop(client.lock("dropped").ttl(TTL).try_acquire().await.unwrap());
    }
    assert!(soon(|| fixture.keys().is_empty()).await);
}

/// A late release must not delete the next holder's lock.
pub(crate) async fn spares_the_successor(fixture: &Fixture) {
    let (one, other) = (fixture.client().await, fixture.client().await);
    let lock = one
        .lock("succeeded")
        .ttl(Duration::from_millis(100))
        .without_watchdog();
    let late = lock.acquire().await.unwrap();
    let next = within(
        SOON,
        "the successor",
        other.lock("succeeded").ttl(TTL).acquire(),
    )
    .await
    .unwrap();
    assert!(!late.is_held(), "two holders");
    // Only a quorum is certain: elsewhere the old key may have expired just after the new SET
    // arrived.
    let count = || fixture.with_token("succeeded", next.token());
    assert!(soon(|| count() >= fixture.quorum()).await);
    let all = count();
    assert_eq!(late.release().await.unwrap(), Released::NoLongerOurs);
    drop(late);
    assert!(one.close(Duration::from_secs(3)).await.is_empty());
    assert!(
        count() >= all,
        "a late release deleted the successor's lock"
    );
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn spares_a_foreign_lock(fixture: &Fixture) {
    let (one, other) = (fixture.client().await, fixture.client().await);
    let guard = one.lock("foreign").ttl(TTL).acquire().await.unwrap();
    assert!(soon(|| fixture.with_token("foreign", guard.token()) == fixture.size()).await);
    let wrong = [
        &guard.token()[1..],
        "nobody",
        &format!("{}0", guard.token()),
    ]
    .map(str::to_owned);
    for token in wrong {
        assert_eq!(
            other.release("foreign", &token).await.unwrap(),
            Released::NoLongerOurs
        );
    }
    assert_eq!(fixture.with_token("foreign", guard.token()), fixture.size());
    // Any client with the owner token can release the lock.
    assert_eq!(
        other.release("foreign", guard.token()).await.unwrap(),
        Released::WasOurs
    );
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
}

/// Each delete command has its own reply to a key of another type.
pub(crate) async fn reports_a_key_that_changed_type(fixture: &Fixture) {
    let client = fixture.client().await;
    let guard = client.lock("retyped").ttl(TTL).acquire().await.unwrap();
    assert!(soon(|| fixture.with_token("retyped", guard.token()) == fixture.size()).await);
    fixture.delete(fixture.all(), "retyped");
    fixture.set_other_type(fixture.all(), "retyped");
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    assert!(client.close(Duration::from_secs(3)).await.is_empty());
    assert_eq!(fixture.keys().len(), fixture.size());
    fixture.delete(fixture.all(), "retyped");
}

pub(crate) async fn hands_over_and_adopts(fixture: &Fixture) {
    let (one, other) = (fixture.client().await, fixture.client().await);
    let guard = one.lock("adopted").ttl(TTL).acquire().await.unwrap();
    // A quorum has granted; giving the lock up withdraws a SET that is not written yet.
    assert!(soon(|| fixture.with_token("adopted", guard.token()) == fixture.size()).await);
    let parts = guard.into_parts();
    assert_eq!(parts.resource(), b"adopted");
    let token = parts.token().to_owned();
    assert_eq!(fixture.with_token("adopted", &token), fixture.size());
    let error = other
        .adopt(Parts::new("adopted", "nobody"))
        .await
        .unwrap_err();
    assert_matches!(
        error.loss(),
        Some(Loss::NotOurs { missing: 0, .. }),
        "{error}"
    );
    let guard = other.adopt(parts).await.unwrap();
    assert!(guard.is_held() && guard.token() == token && guard.remaining() > TTL / 2);
    assert!(
        one.lock("adopted")
            .try_acquire()
            .await
            .unwrap_err()
            .is_held()
    );
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    let error = other
        .adopt(Parts::new("adopted", &*token))
        .await
        .unwrap_err();
    assert_matches!(
        error.loss(),
        Some(Loss::NotOurs { foreign: 0, .. }),
        "{error}"
    );
    assert_eq!(
        other
            .adopt(Parts::new("adopted", ""))
            .await
            .unwrap_err()
            .kind(),
        ErrorKind::BadInput
    );
}

/// A refused attempt rolls back its minority grants and leaves the holder's keys alone.
pub(crate) async fn rolls_back_a_minority(fixture: &Fixture) {
    let client = fixture.client().await;
    fixture.steal(fixture.blocking(), "refused", "holder");
    for _ in 0..20 {
        let error = client
            .lock("refused")
            .ttl(TTL)
            .try_acquire()
            .await
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Held, "{error}");
    }
    assert!(
        soon(|| fixture.keys().len() == fixture.blocking().len()).await,
        "{:?}",
        fixture.keys()
    );
    assert_eq!(
        fixture.with_token("refused", "holder"),
        fixture.blocking().len()
    );
    fixture.delete(fixture.blocking(), "refused");
}

pub(crate) async fn outlives_forgotten_scripts(fixture: &Fixture) {
    let client = fixture.client().await;
    let forget = || {
        fixture
            .all()
            .for_each(|master| drop(fixture.call(master, &["SCRIPT", "FLUSH"])))
    };
    forget();
    let guard = client.lock("forgotten").ttl(TTL).acquire().await.unwrap();
    forget();
    guard.extend(TTL).await.unwrap();
    forget();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn closes(fixture: &Fixture) {
    let client = fixture.client().await;
    let kept = client.lock("kept").ttl(TTL).acquire().await.unwrap();
    drop(client.lock("closed").ttl(TTL).acquire().await.unwrap());
    let left = client.close(Duration::from_secs(2)).await;
    assert!(left.is_empty(), "{left:?}");
    assert!(
        fixture
            .all()
            .all(|master| fixture.value(master, "closed").is_none())
    );
    assert!(kept.is_held(), "a guard outlives the closing");
    let error = client.lock("closed").try_acquire().await.unwrap_err();
    assert!(error.is_closed(), "{error}");
    assert_eq!(kept.release().await.unwrap(), Released::WasOurs);
}
