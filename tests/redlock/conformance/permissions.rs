//! The minimal ACL permissions, and the error when one is missing.
//!
//! `SET` acquires and recreates keys. `EVAL` extends and releases, with scripts that use `GET`,
//! `PTTL`, `PEXPIRE` and `DEL`. A lock on several resources needs no more. `INFO`, `SELECT` (for
//! database 0), `CLIENT`, `DELIFEQ` and `DELEX` may be forbidden, and the keys may be restricted to
//! a pattern. Fenced locks also need `INCR` and the keys of their counters.

use super::fixture::Fixture;
use super::steps;
use crate::fixture::soon;
use crate::support::flavours;
use quorumlock::{Answer, Error, FaultKind};
use quorumlock_masters::Flavour;
use std::time::Duration;

const MINIMAL: [&str; 7] = [
    "+set",
    "+get",
    "+pttl",
    "+pexpire",
    "+del",
    "+eval",
    "~quorumlock:member",
];
/// What fencing needs beside those.
const FENCING: [&str; 2] = ["+incr", "~quorumlock:fence:locks:*"];
const TTL: Duration = Duration::from_secs(10);

/// Servers where the user `worker` has these permissions on `locks:*`.
fn fixture(flavour: &Flavour, size: usize, permissions: &[&str]) -> Fixture {
    let user = [
        "ACL", "SETUSER", "worker", "reset", "on", ">secret", "~locks:*", "-@all",
    ];
    let words: Vec<&str> = user.iter().chain(permissions).copied().collect();
    Fixture::servers(flavour, size)
        .with_command(&words)
        .with_urls("minimal permissions", |server| {
            format!("redis://worker:secret@{}", server.address())
        })
        .prefixed("locks:")
}

#[tokio::test]
#[ignore = "slow"]
async fn conformance_with_the_least_rights() {
    for flavour in flavours() {
        let permissions = [&MINIMAL[..], &FENCING].concat();
        steps::run(&fixture(&flavour, 3, &permissions)).await;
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
        for missing in MINIMAL {
            let permissions: Vec<&str> = MINIMAL
                .into_iter()
                .filter(|permission| *permission != missing)
                .collect();
            let fixture = fixture(&flavour, 1, &permissions);
            let error = first_error(&fixture).await;
            let reported = faults(&error);
            assert!(
                !reported.is_empty()
                    && reported.iter().all(|kind| *kind == FaultKind::NoPermission),
                "{flavour:?} without {missing}: {reported:?}, {error}"
            );
            fixture.delete(fixture.all(), "a");
        }
    }
}

/// Acquires, extends a lock whose key is about to expire, and releases, until something fails.
async fn first_error(fixture: &Fixture) -> Error {
    let client = fixture.client().await;
    let guard = match client.lock("a").ttl(TTL).without_watchdog().acquire().await {
        Ok(guard) => guard,
        Err(error) => return error,
    };
    fixture.call(0, &[b"PEXPIRE".as_slice(), &fixture.key("a"), b"5000"]);
    if let Err(error) = guard.extend(TTL).await {
        return error;
    }
    guard
        .release()
        .await
        .expect_err("every permission is needed for something")
}

/// Without a fencing permission, a fenced lock fails with `NoPermission` and leaves no key.
/// Unfenced locks still work.
#[tokio::test]
async fn case_36_the_rights_of_fencing_are_missed_by_name() {
    for flavour in flavours() {
        for missing in FENCING {
            let permissions: Vec<&str> = MINIMAL
                .into_iter()
                .chain(FENCING)
                .filter(|permission| *permission != missing)
                .collect();
            let fixture = fixture(&flavour, 3, &permissions);
            let client = fixture.client().await;
            let error = client.lock("a").fenced().acquire().await.unwrap_err();
            let reported = faults(&error);
            assert!(
                reported.len() > 1 && reported.iter().all(|kind| *kind == FaultKind::NoPermission),
                "{flavour:?} without {missing}: {reported:?}, {error}"
            );
            let guard = client.lock("a").acquire().await.unwrap();
            guard.release().await.unwrap();
            let gone = || fixture.keys().is_empty();
            assert!(soon(gone).await, "{:?}", fixture.keys());
        }
    }
}

/// A key outside the user's pattern is an immediate permission error.
#[tokio::test]
async fn case_36_keys_outside_the_pattern_end_the_wait() {
    for flavour in flavours() {
        let fixture = fixture(&flavour, 3, &MINIMAL).prefixed("others:");
        let client = fixture.client().await;
        let error = client.lock("a").ttl(TTL).acquire().await.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
        assert!(
            faults(&error)
                .iter()
                .all(|kind| *kind == FaultKind::NoPermission),
            "{error}"
        );
        assert!(fixture.keys().is_empty());
    }
}
