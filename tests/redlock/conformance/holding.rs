//! Steps: acquiring, excluding, extending, losing, recreating keys.

use super::fixture::Fixture;
use crate::fixture::{SOON, soon, within};
use crate::support::ms;
use quorumlock::quorum::Drift;
use quorumlock::{ErrorKind, Loss, Released, RunError};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);

pub(crate) async fn acquires_on_all(fixture: &Fixture) {
    let client = fixture.client().await;
    let guard = client.lock("acquired").ttl(TTL).acquire().await.unwrap();
    assert!(guard.is_held());
    assert!(guard.remaining() + Drift::default().of(TTL) <= TTL);
    assert!(guard.remaining() > TTL / 2);
    assert!(soon(|| fixture.with_token("acquired", guard.token()) == fixture.size()).await);
    for master in fixture.all() {
        assert!((5_000..=10_000).contains(&fixture.pttl(master, "acquired")));
    }
    // The last grant may be counted after its key is visible.
    let mut grants = guard.grants();
    within(SOON, "the last grant", async {
        while grants < fixture.size() {
            tokio::time::sleep(ms(1)).await;
            grants = guard.grants();
        }
    })
    .await;
    assert_eq!(grants, fixture.size());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn excludes_others(fixture: &Fixture) {
    let (one, other) = (fixture.client().await, fixture.client().await);
    let guard = one.lock("excluded").acquire().await.unwrap();
    assert!(soon(|| fixture.with_token("excluded", guard.token()) == fixture.size()).await);
    for client in [&one, &other] {
        let error = client.lock("excluded").try_acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Held, "{error}");
        assert!(error.is_held() && error.denied() >= fixture.quorum() && error.failed() == 0);
        assert_eq!(error.masters().len(), fixture.size());
    }
    assert_eq!(
        fixture.with_token("excluded", guard.token()),
        fixture.size()
    );
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    let next = other.lock("excluded").try_acquire().await.unwrap();
    drop(next);
}

pub(crate) async fn waits_for_the_holder(fixture: &Fixture) {
    let (one, other) = (fixture.client().await, fixture.client().await);
    let guard = one.lock("waited").acquire().await.unwrap();
    let error = other
        .lock("waited")
        .wait(ms(500))
        .acquire()
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
    assert!(error.is_held() && !error.is_unreachable());
    let waiter = async {
        within(SOON, "the waiter", other.lock("waited").acquire())
            .await
            .unwrap()
    };
    let holder = async {
        tokio::time::sleep(ms(50)).await;
        guard.release().await.unwrap()
    };
    let (next, released) = tokio::join!(waiter, holder);
    assert_eq!(released, Released::WasOurs);
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn extends_and_never_shortens(fixture: &Fixture) {
    let client = fixture.client().await;
    let lock = client.lock("extended").ttl(ms(2_000)).without_watchdog();
    let guard = lock.acquire().await.unwrap();
    let left = guard.extend(TTL).await.unwrap();
    assert!(left > TTL / 2 && guard.remaining() > TTL / 2, "{left:?}");
    assert!(
        soon(|| fixture
            .all()
            .all(|master| fixture.pttl(master, "extended") > 5_000))
        .await
    );
    // A shorter one succeeds and changes nothing.
    assert!(guard.extend(ms(1_000)).await.unwrap() > TTL / 2);
    for master in fixture.all() {
        assert!(
            fixture.pttl(master, "extended") > 5_000,
            "an extension brought the expiry nearer"
        );
    }
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn expires_in_time(fixture: &Fixture) {
    let client = fixture.client().await;
    let lock = client.lock("expired").ttl(ms(200)).without_watchdog();
    let guard = lock.acquire().await.unwrap();
    assert_eq!(within(SOON, "the loss", guard.lost()).await, Loss::Expired);
    assert!(!guard.is_held() && guard.remaining().is_zero());
    assert!(
        soon(|| fixture.keys().is_empty()).await,
        "a server kept the key beyond its TTL"
    );
    let error = guard.extend(TTL).await.unwrap_err();
    assert!(
        error.is_lost() && error.loss() == Some(Loss::Expired),
        "{error}"
    );
    assert!(
        fixture.keys().is_empty(),
        "an extension created what was lost"
    );
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
}

pub(crate) async fn reports_a_stolen_key(fixture: &Fixture) {
    let client = fixture.client().await;
    let guard = client.lock("stolen").ttl(TTL).acquire().await.unwrap();
    assert!(soon(|| fixture.with_token("stolen", guard.token()) == fixture.size()).await);
    fixture.steal(fixture.all(), "stolen", "thief");
    let error = guard.extend(TTL).await.unwrap_err();
    assert!(error.is_lost(), "{error}");
    let Some(Loss::NotOurs {
        missing: 0,
        foreign,
    }) = guard.loss()
    else {
        panic!("{:?}", guard.loss());
    };
    assert!(foreign >= fixture.blocking().len());
    assert!(!guard.is_held() && error.loss() == guard.loss());
    assert_eq!(
        within(SOON, "the loss", guard.lost()).await,
        guard.loss().unwrap()
    );
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    drop(guard);
    drop(client);
    assert_eq!(fixture.with_token("stolen", "thief"), fixture.size());
    fixture.delete(fixture.all(), "stolen");
}

pub(crate) async fn reports_a_missing_key(fixture: &Fixture) {
    let client = fixture.client().await;
    let guard = client.lock("gone").ttl(TTL).acquire().await.unwrap();
    assert!(soon(|| fixture.with_token("gone", guard.token()) == fixture.size()).await);
    fixture.delete(fixture.blocking(), "gone");
    let error = guard.extend(TTL).await.unwrap_err();
    let Some(Loss::NotOurs {
        missing,
        foreign: 0,
    }) = error.loss()
    else {
        panic!("{error}");
    };
    assert!(missing >= fixture.blocking().len());
    for master in fixture.blocking() {
        assert_eq!(
            fixture.value(master, "gone"),
            None,
            "an extension created what was lost"
        );
    }
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
}

pub(crate) async fn recreates_keys_on_a_minority(fixture: &Fixture) {
    let client = fixture.client().await;
    let guard = client.lock("recreated").ttl(TTL).acquire().await.unwrap();
    assert!(soon(|| fixture.with_token("recreated", guard.token()) == fixture.size()).await);
    fixture.delete(fixture.minority(), "recreated");
    guard.extend(TTL).await.unwrap();
    assert!(
        soon(|| fixture.with_token("recreated", guard.token()) == fixture.size()).await,
        "a master that had lost the key was not given it again"
    );
    for master in fixture.all() {
        assert!((5_000..=12_000).contains(&fixture.pttl(master, "recreated")));
    }
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn is_watched_beyond_its_ttl(fixture: &Fixture) {
    let client = fixture.client().await;
    let guard = client.lock("watched").ttl(ms(900)).acquire().await.unwrap();
    let outcome = tokio::time::timeout(ms(1_000), guard.lost()).await;
    assert!(outcome.is_err(), "lost: {outcome:?}");
    assert!(guard.is_held());
    assert_eq!(fixture.with_token("watched", guard.token()), fixture.size());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn works_under_the_lock(fixture: &Fixture) {
    let client = fixture.client().await;
    let seen = client.lock("worked").ttl(TTL).run(|held| async move {
        assert!(held.is_held());
        held.token().to_owned()
    });
    let token = seen.await.unwrap();
    assert_eq!(token.len(), 32);
    let stolen = client.lock("worked").ttl(ms(900)).run(|held| async move {
        assert!(soon(|| fixture.with_token("worked", held.token()) == fixture.size()).await);
        fixture.steal(fixture.all(), "worked", "thief");
        std::future::pending::<()>().await;
    });
    match within(SOON, "the work of a lost lock", stolen)
        .await
        .unwrap_err()
    {
        RunError::Lost {
            loss: Some(Loss::NotOurs { .. }),
            output: None,
        } => {}
        other => panic!("{other:?}"),
    }
    assert_eq!(fixture.with_token("worked", "thief"), fixture.size());
    fixture.delete(fixture.all(), "worked");
}
