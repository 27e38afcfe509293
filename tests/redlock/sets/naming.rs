//! Validation and ordering of sets, and the resource named in an error (case 31).

use super::{await_everywhere, creates, ms};
use crate::fixture::{SOON, assert_no_locks, names};
use crate::support::{connect_all, patient};
use quorumlock::{Answer, BadInput, Error, ErrorKind, Parts, Redlock, Released, Verdict};
use quorumlock_masters::{Fleet, ScriptedMaster, Stopwatch};
use std::error::Error as _;

fn bad_input(error: &Error) -> &BadInput {
    assert_eq!(error.kind(), ErrorKind::BadInput, "{error}");
    assert!(error.masters().is_empty(), "{error}");
    error.source().unwrap().downcast_ref().unwrap()
}

#[tokio::test]
async fn case_31_impossible_sets_are_refused_before_a_byte_is_sent() {
    let masters: Vec<_> = (0..3).map(|_| ScriptedMaster::start()).collect();
    let redlock = Redlock::builder()
        .masters(masters.iter().map(ScriptedMaster::url))
        .prefix("quorum")
        .connect()
        .await
        .unwrap();
    redlock.status("settled").await.unwrap();
    masters.iter().for_each(ScriptedMaster::clear_log);
    let twice = BadInput::SameResourceTwice {
        key: b"quoruma".to_vec(),
    };
    let check = async |set: &[&str], expected: &BadInput| {
        let request = redlock.lock_all(set);
        for error in [
            request.clone().acquire().await.unwrap_err(),
            request.try_acquire().await.unwrap_err(),
            redlock.adopt(Parts::of_all(set, "t")).await.unwrap_err(),
            redlock.release_all(set, "t").await.unwrap_err(),
            redlock.status_all(set).await.unwrap_err(),
        ] {
            assert_eq!(bad_input(&error), expected, "{set:?}");
        }
    };
    check(&[], &BadInput::EmptySet).await;
    check(&["a", "b", "a"], &twice).await;
    check(&["a", "a"], &twice).await;
    check(&["a", ""], &BadInput::EmptyResource).await;
    check(&[""], &BadInput::EmptyResource).await;
    check(&["a", "lock:a"], &BadInput::ReservedResource).await;
    for master in &masters {
        let sent = master.commands();
        assert!(sent.is_empty(), "{sent:?}");
    }
}

#[tokio::test]
async fn case_31_sets_of_any_bytes_in_the_callers_order() {
    let fleet = Fleet::start(3);
    let builder = Redlock::builder().masters(fleet.urls());
    let redlock = builder
        .attempt_timeout(crate::support::secs(20))
        .connect()
        .await
        .unwrap();
    crate::support::await_admission(&redlock).await;
    let long = vec![b'z'; 64 * 1024];
    let set: [&[u8]; 6] = [
        b"\x00\xff\x0a\x0d ",
        b"b with spaces",
        b"{tag}b",
        &long,
        b"{tag}a",
        b"\xff",
    ];
    let guard = redlock.lock_all(set).acquire().await.unwrap();
    assert_eq!(names(&guard), set);
    assert_eq!(guard.held().resources().collect::<Vec<_>>(), set);
    assert_eq!(guard.resource(), set[0]);
    let watch = Stopwatch::start();
    while guard.grants() < 3 {
        assert!(watch.elapsed() < SOON, "{} granted", guard.grants());
        tokio::task::yield_now().await;
    }
    let held = Verdict::Held {
        token: guard.token().as_bytes().to_vec(),
        masters: 3,
    };
    for status in redlock.status_all(set).await.unwrap() {
        assert_eq!(status.verdict(), held);
    }
    // In another order, and one at a time, they are the same resources.
    let mut reversed = set;
    reversed.reverse();
    for request in [redlock.lock_all(reversed), redlock.lock(&long)] {
        let error = request.try_acquire().await.unwrap_err();
        assert!(error.is_held(), "{error}");
    }
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&fleet, SOON);
}

/// A set of one is sent as that resource's ordinary lock.
#[tokio::test]
async fn a_set_of_one_is_the_plain_command() {
    let master = ScriptedMaster::start();
    let redlock = Redlock::connect([master.url()]).await.unwrap();
    let guard = redlock.lock_all(["a"]).acquire().await.unwrap();
    let sent = master.commands();
    let sent: Vec<_> = sent.iter().filter(|request| creates(request)).collect();
    assert_eq!(sent.len(), 1, "{sent:?}");
    let expected = format!("SET a {} NX PX 30000", guard.token());
    assert_eq!(sent[0].args.join(&b' '), expected.as_bytes());
    guard.release().await.unwrap();
}

/// R20: a denial names the conflicting resource, for each master and for the whole attempt.
#[tokio::test]
async fn a_denial_names_the_resource() {
    let fleet = Fleet::start(3);
    let redlock = patient()
        .masters(fleet.urls())
        .prefix("p:")
        .connect()
        .await
        .unwrap();
    redlock.status("warm").await.unwrap();
    let other_client = connect_all(fleet.urls()).await;
    let holder = other_client.lock("p:b").acquire().await.unwrap();
    await_everywhere(&fleet, &["p:b"]);
    for (set, fenced) in [(["a", "b", "c"], false), (["c", "b", "a"], true)] {
        let request = redlock.lock_all(set).wait(ms(500));
        let request = if fenced { request.fenced() } else { request };
        let error = request.clone().try_acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Held, "{error}");
        assert_eq!(
            error.conflicting_resource(),
            Some(b"b".as_slice()),
            "{error}"
        );
        let denied = |answer: &&quorumlock::MasterAnswer| matches!(answer.answer(), Answer::Denied);
        for answer in error.masters().iter().filter(denied) {
            assert_eq!(
                answer.conflicting_resource(),
                Some(b"b".as_slice()),
                "{error}"
            );
        }
        let text = error.to_string();
        assert!(text.starts_with("\"b\" (in the set of "), "{text}");
        let error = request.acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
        let text = error.to_string();
        assert!(text.contains("blocked by \"b\""), "{text}");
    }
    // If masters report different conflicts, the error names the most frequent.
    let other = ["SET", "p:a", "x", "PX", "60000"];
    drop(fleet[2].command(&other).unwrap());
    let request = redlock.lock_all(["c", "b", "a"]);
    let mut outvoted = 0;
    // Two denials decide; which of the three come first differs.
    for _ in 0..100 {
        let error = request.clone().try_acquire().await.unwrap_err();
        let named = |name: &[u8]| {
            let names = error
                .masters()
                .iter()
                .filter_map(|of| of.conflicting_resource());
            names.filter(|named| *named == name).count()
        };
        let third = error.masters()[2].conflicting_resource();
        assert!(third.is_none_or(|name| name == b"a"), "{error}");
        let most = named(b"a").max(named(b"b"));
        assert_eq!(
            named(error.conflicting_resource().unwrap()),
            most,
            "{error}"
        );
        outvoted += u32::from(named(b"a") < named(b"b"));
    }
    assert!(outvoted > 0);
    holder.release().await.unwrap();
    drop(fleet[2].command(&["DEL", "p:a"]).unwrap());
    assert_no_locks(&fleet, SOON);
}

/// A key that is not a lock is reported as such, and never overwritten.
#[tokio::test]
async fn a_key_that_is_no_lock_is_named() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    for non_lock in [["RPUSH", "b", "x"], ["SET", "b", "for ever"]] {
        for server in fleet.iter() {
            drop(server.command(&non_lock).unwrap());
        }
        let request = redlock.lock_all(["a", "b", "c"]);
        let error = request.acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotALock, "{error}");
        assert_eq!(error.conflicting_resource(), Some(b"b".as_slice()));
        for server in fleet.iter() {
            assert!(server.exists("b") && !server.exists("a") && !server.exists("c"));
            drop(server.command(&["DEL", "b"]).unwrap());
        }
    }
}
