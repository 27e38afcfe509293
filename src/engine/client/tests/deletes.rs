//! Every key that may exist is deleted, and a release reports only what the masters have confirmed.

use super::*;
use crate::error::ErrorKind;

fn outcome(report: &mut Receiver<Report>) -> ReleaseOutcome {
    report.try_recv().unwrap().0
}

#[test]
fn a_failed_attempt_is_rolled_back_wherever_its_key_may_have_been_set() {
    for (fenced, reply, may_be_set) in [
        (false, None, true),
        (false, Some("ERR unknown"), false),
        (true, Some("OOM no room"), false),
        // The script sets the key before it increments the counter.
        (true, Some("ERR value is not an integer"), true),
    ] {
        let mut fixture = Fixture::new(1);
        let request = AcquireRequest {
            fenced,
            ..fixture.request("a", None)
        };
        let (_, mut result) = fixture.attempt(request);
        assert_eq!(fixture.written(0), 1);
        match reply {
            Some(reply) => fixture.reply(0, vec![error(reply)]),
            None => fixture.wait(TIMEOUT),
        }

        assert!(result.try_recv().unwrap().is_err());
        let rollback = Vec::from_iter(may_be_set.then_some("Delete a"));
        assert_eq!(fixture.commands(0), rollback, "{reply:?}");
    }
}

#[test]
fn a_release_withdraws_a_recreation_that_is_not_yet_written() {
    let mut fixture = Fixture::new(3);
    let lock = fixture.hold("a");
    let _result = fixture.extend(&lock, TTL);
    fixture.exchange_each([EXTENDED, EXTENDED, MISSING]);

    let _report = fixture.release(&lock);
    assert_eq!(fixture.commands(2), ["Release a"]);
}

#[test]
fn a_recreated_key_is_deleted_although_its_master_missed_the_attempt_and_the_release() {
    let mut fixture = Fixture::new(3);
    fixture.reset(2);
    let (_, mut result) = fixture.acquire("a");
    (0..2).for_each(|master| fixture.exchange(master, &Value::Okay));
    let (lock, _) = result.try_recv().unwrap().unwrap();

    fixture.connect(2);
    let _extended = fixture.extend(&lock, TTL);
    fixture.exchange_each([EXTENDED, EXTENDED, MISSING]);
    fixture.exchange(2, &Value::Okay);

    fixture.reset(2);
    let _report = fixture.release(&lock);
    fixture.connect(2);
    assert_eq!(fixture.commands(2), ["Release a"]);
}

#[test]
fn a_release_does_not_wait_for_a_master_that_is_down_but_its_delete_does() {
    for is_down_first in [true, false] {
        let mut fixture = Fixture::new(1);
        let lock = fixture.hold("a");
        let go_down = |fixture: &mut Fixture| {
            let down = Status::Down(Fault::new(FaultKind::Unreachable));
            fixture.client.link_mut(0).set_status(down, fixture.now);
        };

        if is_down_first {
            go_down(&mut fixture);
        }
        let mut report = fixture.release(&lock);
        if !is_down_first {
            go_down(&mut fixture);
        }
        fixture.client.advance(fixture.now);
        assert_eq!(outcome(&mut report), ReleaseOutcome::Unconfirmed);

        fixture.connect(0);
        assert_eq!(fixture.commands(0), ["Release a"]);
    }
}

#[test]
fn a_rejected_delete_is_repeated_for_as_long_as_an_extension_keeps_its_key() {
    let mut fixture = Fixture::new(1);
    let lock = fixture.grant("a", TTL / 10);
    let _extended = fixture.extend(&lock, TTL);
    fixture.exchange(0, &Value::Int(1));

    let _report = fixture.release(&lock);
    for _ in 0..10 {
        fixture.exchange(0, &error("BUSY running a script"));
        fixture.wait(TTL / 10);
    }
    assert_eq!(fixture.commands(0), ["Release a"]);
}

#[test]
fn a_key_of_our_own_that_cannot_be_deleted_is_not_reported_as_another_holder() {
    let mut fixture = Fixture::new(1);
    let lock = fixture.hold("a");
    let _report = fixture.release(&lock);
    fixture.exchange(0, &error("NOPERM no scripts"));

    let (_, mut result) = fixture.acquire("a");
    assert_eq!(fixture.commands(0), ["Release a", "SET a NX PX 30000"]);
    fixture.reply(0, vec![error("NOPERM no scripts"), Value::Nil]);
    let refused = result.try_recv().unwrap().err().unwrap();
    assert_eq!(refused.kind, ErrorKind::Unreachable);
}

#[test]
fn a_repeated_release_counts_the_deletes_of_the_first() {
    let mut fixture = Fixture::new(1);
    let lock = fixture.hold("a");
    let mut first = fixture.release(&lock);
    assert_eq!(fixture.written(0), 1);
    fixture.wait(TIMEOUT);
    assert_eq!(outcome(&mut first), ReleaseOutcome::Unconfirmed);

    // The second delete finds nothing, because the first has run after all.
    let mut second = fixture.release(&lock);
    assert_eq!(fixture.written(0), 1);
    let link = fixture.client.link_mut(0);
    for deleted in [1, 0] {
        link.handle_replies(vec![Value::Int(deleted)], true, fixture.now);
    }
    fixture.client.advance(fixture.now);
    assert_eq!(outcome(&mut second), ReleaseOutcome::WasOurs);
}

#[test]
fn a_release_by_token_starts_its_timeout_only_once_a_quorum_has_had_time_to_connect() {
    for (connects, expected) in [
        (true, ReleaseOutcome::WasOurs),
        (false, ReleaseOutcome::Unconfirmed),
    ] {
        let mut fixture = Fixture::starting(3);
        let keys = fixture.request("a", None).keys;
        let (caller, mut report) = oneshot::channel();
        let release = Release {
            claim: fixture.core.claim_by_token(keys, "token", TTL).unwrap(),
            ttl: TTL,
            patient: true,
            caller,
        };
        fixture.send(Request::Release(release, None));
        fixture.wait(CONNECT_TIMEOUT.saturating_sub(TIMEOUT / 2));
        assert!(report.is_empty());

        for master in (0..2).filter(|_| connects) {
            fixture.connect(master);
            fixture.exchange(master, &Value::Int(1));
        }
        fixture.wait(2 * TIMEOUT);
        assert_eq!(outcome(&mut report), expected);
    }
}

#[test]
fn ending_a_claim_withdraws_its_unwritten_set() {
    let mut fixture = Fixture::new(1);
    let (claim, _result) = fixture.acquire("a");
    claim.end();
    assert_eq!(
        (fixture.written(0), fixture.client.links()[0].backlog()),
        (0, 0)
    );
}

#[test]
fn a_delete_that_overtook_its_set_is_sent_again() {
    for (deleted, repeats) in [(0, 1), (1, 0)] {
        let mut fixture = Fixture::new(1);
        let (claim, _result) = fixture.acquire("a");
        assert_eq!(fixture.written(0), 1);
        fixture.send(Request::RollBack(claim));
        assert_eq!(fixture.written(0), 1);
        fixture.reply(0, vec![Value::Okay]);
        fixture.reply(0, vec![Value::Int(deleted)]);
        assert_eq!(fixture.written(0), repeats);
    }
}

#[test]
fn a_late_record_is_removed_in_the_batch_of_its_delete_however_long_that_waits() {
    let mut fixture = Fixture::new(1);
    let locks = Vec::from_iter((0..1_000).map(|number| fixture.grant(&number.to_string(), TTL)));

    // The last of these is the last delete that fits into the first batch.
    let recorded = [0, 1, HIGH_WATER_MARK / 2 - 3];
    for number in recorded {
        let claim = &locks[number].claim;
        claim.record.set("holder".into()).unwrap();
        claim.is_record_late.store(true, Ordering::Relaxed);
    }
    for lock in locks {
        fixture.release(&lock);
    }
    fixture.wait(TIMEOUT);
    fixture.client.advance(fixture.now);

    let batches = std::iter::from_fn(|| fixture.client.poll_batch(0, fixture.now));
    let records = batches.map(|batch| {
        let sent = batch.pipeline.get_packed_pipeline();
        let sent = String::from_utf8_lossy(&sent);
        sent.matches("quorumlock:holder:").count()
    });
    assert_eq!(Vec::from_iter(records), [recorded.len(), 0]);
}

/// Releases pass no gate, so their number can exceed every limit of the client.
#[test]
fn every_release_of_a_large_burst_is_reported() {
    let mut fixture = Fixture::new(1);
    // Deletes of different keys are not merged for a proxy, so each has its own reply.
    fixture.client.link_mut(0).may_be_proxy = true;

    let names = (0..=2 * HIGH_WATER_MARK).map(|number| number.to_string());
    let locks = Vec::from_iter(names.map(|name| fixture.hold(&name)));
    let reports = Vec::from_iter(locks.iter().map(|lock| fixture.release(lock)));

    while let commands @ 1.. = fixture.written(0) {
        fixture.reply(0, vec![Value::Int(1); commands]);
    }
    for mut report in reports {
        assert_eq!(report.try_recv().unwrap().0, ReleaseOutcome::WasOurs);
    }
}
