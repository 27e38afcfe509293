//! Steps: holder inspection, forced release, binary names and error kinds.

use super::fixture::Fixture;
use crate::fixture::soon;
use quorumlock::{Answer, BadInput, ErrorKind, KeyState, Released, Verdict};
use std::assert_matches;
use std::error::Error as _;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);

pub(crate) async fn reports_the_holder(fixture: &Fixture) {
    let client = fixture.client().await;
    assert_eq!(client.status("job").await.unwrap().verdict(), Verdict::Free);
    let guard = client.lock("job").ttl(TTL).acquire().await.unwrap();
    let token = guard.token().as_bytes().to_vec();
    assert!(soon(|| fixture.with_token("job", guard.token()) == fixture.size()).await);
    let check = |masters| Verdict::Held {
        token: token.clone(),
        masters,
    };
    let status = client.status("job").await.unwrap();
    assert_eq!(status.verdict(), check(fixture.size()));
    assert_eq!(
        (status.quorum(), status.answered()),
        (fixture.quorum(), fixture.size())
    );
    for master in status.masters() {
        let KeyState::Held {
            token: seen,
            ttl_left,
        } = master.state()
        else {
            panic!("{master:?}");
        };
        assert!(*seen == token && *ttl_left <= TTL && *ttl_left > TTL / 2);
    }
    fixture.steal(fixture.minority(), "job", "thief");
    assert_eq!(
        client.status("job").await.unwrap().verdict(),
        check(fixture.quorum())
    );
    fixture.delete(fixture.minority(), "job");
    assert_eq!(
        client.status("job").await.unwrap().verdict(),
        check(fixture.quorum())
    );
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert!(soon(|| fixture.keys().is_empty()).await);
    assert_eq!(client.status("job").await.unwrap().verdict(), Verdict::Free);
}

pub(crate) async fn forces_a_release(fixture: &Fixture) {
    let client = fixture.client().await;
    let guard = client.lock("forced").ttl(TTL).acquire().await.unwrap();
    assert!(soon(|| fixture.with_token("forced", guard.token()) == fixture.size()).await);
    let answers = client.force_release("forced").await.unwrap();
    assert!(
        answers
            .iter()
            .all(|master| matches!(master.answer(), Answer::Granted)),
        "{answers:?}"
    );
    assert!(fixture.keys().is_empty());
    let answers = client.force_release("forced").await.unwrap();
    assert!(
        answers
            .iter()
            .all(|master| matches!(master.answer(), Answer::Denied)),
        "{answers:?}"
    );
    assert!(guard.extend(TTL).await.unwrap_err().is_lost());
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
}

pub(crate) async fn takes_any_bytes_as_a_name(fixture: &Fixture) {
    let client = fixture.client().await;
    // The limit of 64 KiB includes the prefix.
    let long = vec![b'x'; 63 * 1024];
    let every: Vec<u8> = (0..=255).collect();
    let names: [&[u8]; 9] = [
        b"\x00\xff\n\r ",
        b" ",
        b"two\nlines",
        b"*3\r\n$3\r\nDEL\r\n",
        b"{tag}",
        "Schlo\u{df} \u{1f512}".as_bytes(),
        b"quorumlock",
        &every,
        &long,
    ];
    for name in names {
        let guard = client.lock(name).ttl(TTL).acquire().await.unwrap();
        assert_eq!(guard.resource(), name);
        assert!(soon(|| fixture.with_token(name, guard.token()) == fixture.size()).await);
        let error = client.lock(name).try_acquire().await.unwrap_err();
        assert!(error.is_held() && error.to_string().len() < 2_000);
        guard.extend(TTL).await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

pub(crate) async fn distinguishes_error_kinds(fixture: &Fixture) {
    let client = fixture.client().await;
    let lock = || client.lock("odd").ttl(TTL);
    for case in ["another type", "no expiry"] {
        if case == "no expiry" {
            for master in fixture.all() {
                fixture.call(master, &[b"SET".as_slice(), &fixture.key("odd"), b"x"]);
            }
        } else {
            fixture.set_other_type(fixture.all(), "odd");
        }
        // Waiting for ever would not help, so it does not wait.
        let error = lock().acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotALock, "{case}: {error}");
        let status = client.status("odd").await.unwrap();
        assert!(
            status
                .masters()
                .iter()
                .all(|master| matches!(master.state(), KeyState::NotALock))
        );
        assert_eq!(
            client.release("odd", "x y").await.unwrap(),
            Released::NoLongerOurs
        );
        assert_eq!(
            fixture.keys().len(),
            fixture.size(),
            "a key that is not a lock was deleted"
        );
        fixture.delete(fixture.all(), "odd");
    }
    // On a minority, the key blocks no acquisition and is left alone.
    fixture.set_other_type(fixture.minority(), "odd");
    let guard = lock().try_acquire().await.unwrap();
    guard.extend(TTL).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert!(soon(|| fixture.keys().len() == fixture.minority().len()).await);
    fixture.delete(fixture.minority(), "odd");

    let bad = |error: quorumlock::Error| {
        assert!(
            error.is_bad_input() && error.masters().is_empty(),
            "{error}"
        );
        error
            .source()
            .unwrap()
            .downcast_ref::<BadInput>()
            .unwrap()
            .clone()
    };
    assert_eq!(
        bad(client.lock("").try_acquire().await.unwrap_err()),
        BadInput::EmptyResource
    );
    for ttl in [Duration::ZERO, Duration::from_micros(900)] {
        let cause = bad(lock().ttl(ttl).try_acquire().await.unwrap_err());
        assert_eq!(cause, BadInput::TtlBelowMillisecond { ttl });
    }
    let cause = bad(lock().ttl(Duration::MAX).try_acquire().await.unwrap_err());
    assert_matches!(cause, BadInput::TtlTooLong { .. });
    let cause = bad(lock().min_validity(TTL).try_acquire().await.unwrap_err());
    assert_matches!(cause, BadInput::ValidityOutOfReach { .. });
}
