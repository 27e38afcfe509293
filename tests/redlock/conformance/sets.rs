//! Steps: several resources as one lock.

use super::site::{Site, eventually, within};
use quorumlock::{Answer, ErrorKind, Loss, Released};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);
const SET: [&str; 3] = ["set c", "set a", "set b"];

async fn is_everywhere(site: &Site, token: &str) -> bool {
    let all = |name: &&str| site.with_token(name, token) == site.size();
    eventually(|| SET.iter().all(all)).await
}

pub(crate) async fn takes_all_or_none(site: &Site) {
    let (one, other) = (site.client().await, site.client().await);
    let held = one.lock("set b").ttl(TTL).acquire().await.unwrap();
    assert!(eventually(|| site.with_token("set b", held.token()) == site.size()).await);
    let error = other
        .lock_all(SET)
        .ttl(TTL)
        .try_acquire()
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Held, "{error}");
    assert_eq!(
        error.conflicting_resource(),
        Some(b"set b".as_slice()),
        "{error}"
    );
    assert_eq!(site.keys().len(), site.size(), "{:?}", site.keys());
    assert_eq!(held.release().await.unwrap(), Released::WasOurs);
    assert!(eventually(|| site.keys().is_empty()).await);
    let guard = other.lock_all(SET).ttl(TTL).acquire().await.unwrap();
    assert!(is_everywhere(site, guard.token()).await);
    for name in SET {
        let error = one.lock(name).try_acquire().await.unwrap_err();
        assert!(error.is_held(), "{error}");
    }
    let mut turned = SET;
    turned.reverse();
    let waiter = one.lock_all(turned);
    let waiter = async { within("the waiter", waiter.acquire()).await.unwrap() };
    let (next, released) = tokio::join!(waiter, guard.release());
    assert_eq!(released.unwrap(), Released::WasOurs);
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn extends_all_or_none(site: &Site) {
    let client = site.client().await;
    let asked = client.lock_all(SET).ttl(TTL).without_watchdog();
    let guard = asked.acquire().await.unwrap();
    assert!(is_everywhere(site, guard.token()).await);
    guard.extend(Duration::from_secs(20)).await.unwrap();
    let extended = |name: &str| site.all().all(|at| site.pttl(at, name) > 12_000);
    assert!(eventually(|| SET.into_iter().all(extended)).await);
    site.delete(site.blocking(), "set a");
    let error = guard.extend(Duration::from_secs(40)).await.unwrap_err();
    let Some(Loss::NotOurs { foreign: 0, .. }) = error.loss() else {
        unreachable!("{error}");
    };
    for at in site.blocking() {
        assert!(site.value(at, "set a").is_none(), "created what was lost");
        assert!(site.pttl(at, "set c") <= 25_000, "extended a part");
    }
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
}

pub(crate) async fn heals_a_set(site: &Site) {
    let client = site.client().await;
    let asked = client.lock_all(SET).ttl(TTL).without_watchdog();
    let guard = asked.acquire().await.unwrap();
    assert!(is_everywhere(site, guard.token()).await);
    for at in site.minority() {
        site.delete(at..=at, "set b");
        if at % 2 == 0 {
            site.delete(at..=at, "set c");
        }
    }
    guard.extend(TTL).await.unwrap();
    assert!(is_everywhere(site, guard.token()).await, "not recreated");
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn loses_and_lets_go_of_a_set(site: &Site) {
    let client = site.client().await;
    let guard = client.lock_all(SET).ttl(TTL).acquire().await.unwrap();
    assert!(is_everywhere(site, guard.token()).await);
    site.steal(site.blocking(), "set a", "thief");
    let error = guard.extend(TTL).await.unwrap_err();
    assert!(error.is_lost(), "{error}");
    let denied = |answer: &&quorumlock::MasterAnswer| matches!(answer.answer(), Answer::Denied);
    assert!(error.masters().iter().filter(denied).count() >= site.blocking().len());
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    let gone = || site.keys().len() == site.blocking().len();
    assert!(eventually(gone).await, "{:?}", site.keys());
    site.delete(site.blocking(), "set a");
}
