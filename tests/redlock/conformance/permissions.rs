//! The minimal ACL permissions, and the error when one is missing.
//!
//! `SET` acquires and heals; `EVAL` extends and releases, and the scripts use `GET`, `PTTL`,
//! `PEXPIRE` and `DEL`; a set of resources needs no more. Nothing else is needed: `INFO`, `SELECT` (for database 0), `CLIENT`,
//! `DELIFEQ` and `DELEX` may be forbidden, and the keys may be bounded by a pattern. Fenced locks
//! need `INCR` as well, and the keys of counters.

use super::site::Site;
use super::steps;
use crate::support::flavours;
use quorumlock::{Answer, Error, FaultKind};
use quorumlock_masters::Flavour;
use std::time::Duration;

const LEAST: [&str; 6] = ["+set", "+get", "+pttl", "+pexpire", "+del", "+eval"];
/// What fencing needs beside those.
const FENCING: [&str; 2] = ["+incr", "~quorumlock:fence:locks:*"];
const TTL: Duration = Duration::from_secs(10);

/// Servers where the user `worker` has these permissions on `locks:*`.
fn site(flavour: &Flavour, size: usize, rights: &[&str]) -> Site {
    let user = [
        "ACL", "SETUSER", "worker", "reset", "on", ">secret", "~locks:*", "-@all",
    ];
    let words: Vec<&str> = user.iter().chain(rights).copied().collect();
    Site::servers(flavour, size)
        .after(&words)
        .by("least rights", |server| {
            format!("redis://worker:secret@{}", server.address())
        })
        .prefixed("locks:")
}

#[tokio::test]
async fn conformance_with_the_least_rights() {
    for flavour in flavours() {
        let rights = [&LEAST[..], &FENCING].concat();
        steps::run(&site(&flavour, 3, &rights)).await;
    }
}

/// Every failed master's fault.
fn faults(error: &Error) -> Vec<FaultKind> {
    let failed = error
        .masters()
        .iter()
        .filter_map(|master| match master.answer() {
            Answer::Failed(fault) => Some(fault.kind()),
            _ => None,
        });
    failed.collect()
}

/// Removing any permission causes a permission error.
#[tokio::test]
async fn case_36_each_of_the_least_rights_is_needed_and_missed_by_name() {
    for flavour in flavours() {
        for missing in LEAST {
            let rights: Vec<&str> = LEAST
                .into_iter()
                .filter(|right| *right != missing)
                .collect();
            let site = site(&flavour, 1, &rights);
            let error = first_error(&site).await;
            let reported = faults(&error);
            assert!(
                !reported.is_empty()
                    && reported.iter().all(|kind| *kind == FaultKind::NoPermission),
                "{flavour:?} without {missing}: {reported:?}, {error}"
            );
            site.delete(site.all(), "a");
        }
    }
}

/// Acquires, extends a lock whose key is about to expire, and releases, until something fails.
async fn first_error(site: &Site) -> Error {
    let client = site.client().await;
    let guard = match client.lock("a").ttl(TTL).without_watchdog().acquire().await {
        Ok(guard) => guard,
        Err(error) => return error,
    };
    site.call(0, &[b"PEXPIRE".as_slice(), &site.key("a"), b"5000"]);
    if let Err(error) = guard.extend(TTL).await {
        return error;
    }
    guard
        .release()
        .await
        .expect_err("every right is needed for something")
}

/// Without what fencing needs, a fenced lock is refused by name, and leaves nothing; others work.
#[tokio::test]
async fn case_36_the_rights_of_fencing_are_missed_by_name() {
    for flavour in flavours() {
        for missing in FENCING {
            let rights: Vec<&str> = LEAST
                .into_iter()
                .chain(FENCING)
                .filter(|right| *right != missing)
                .collect();
            let site = site(&flavour, 3, &rights);
            let client = site.client().await;
            let error = client.lock("a").fenced().acquire().await.unwrap_err();
            let reported = faults(&error);
            assert!(
                reported.len() > 1 && reported.iter().all(|kind| *kind == FaultKind::NoPermission),
                "{flavour:?} without {missing}: {reported:?}, {error}"
            );
            let guard = client.lock("a").acquire().await.unwrap();
            guard.release().await.unwrap();
            let gone = || site.keys().is_empty();
            assert!(super::site::eventually(gone).await, "{:?}", site.keys());
        }
    }
}

/// A key outside the user's pattern is an immediate permission error.
#[tokio::test]
async fn case_36_keys_outside_the_pattern_end_the_wait() {
    for flavour in flavours() {
        let site = site(&flavour, 3, &LEAST).prefixed("others:");
        let client = site.client().await;
        let error = client.lock("a").ttl(TTL).acquire().await.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
        assert!(
            faults(&error)
                .iter()
                .all(|kind| *kind == FaultKind::NoPermission),
            "{error}"
        );
        assert!(site.keys().is_empty());
    }
}
