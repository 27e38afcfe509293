//! When a held lock is extended, and when its loss is announced.

use super::*;
use crate::quorum::Loss;
use tokio::sync::oneshot::error::TryRecvError;

/// The future of an acquisition may never be polled again.
#[test]
fn a_lock_is_extended_only_once_its_caller_has_it() {
    for is_received in [true, false] {
        let mut fixture = Fixture::new(1);
        let lock = fixture.grant("a", TTL / 10);
        fixture.wait(TTL / 20);
        assert_eq!(fixture.commands(0), NOTHING);

        if is_received {
            lock.activate();
            fixture.wait(millis(20));
            assert_eq!(fixture.commands(0), ["Extend a 3000"]);
        } else {
            fixture.wait(TTL / 20);
            assert_eq!(fixture.commands(0), NOTHING);
            assert_eq!(lock.loss(), Some(Loss::Expired));
        }
    }
}

#[test]
fn a_lock_that_its_caller_receives_after_the_engine_has_failed_is_lost() {
    let mut fixture = Fixture::new(1);
    let lock = fixture.grant("a", TTL / 10);
    fixture.core.mark_failed();
    lock.activate();
    assert_eq!(lock.loss(), Some(Loss::WatchdogDied));
}

#[test]
fn an_extension_that_waits_for_a_connection_ends_with_the_validity() {
    let mut fixture = Fixture::new(1);
    let lock = fixture.grant("a", TTL / 10);
    fixture.reset(0);
    let mut result = fixture.extend(&lock, TTL);

    fixture.wait(TTL / 10);
    assert!(result.try_recv().unwrap().is_none());
    fixture.connect(0);
    assert_eq!(fixture.commands(0), NOTHING);
}

#[test]
fn a_panic_fails_the_attempts_that_are_running_or_waiting() {
    let mut fixture = Fixture::new(1);
    let (_, running) = fixture.acquire("a");
    let lost = Status::Reconnecting(Fault::new(FaultKind::ConnectionLost));
    fixture.client.link_mut(0).set_status(lost, fixture.now);
    let (_, waiting) = fixture.acquire("b");

    fixture.client.handle_panic();
    for mut result in [running, waiting] {
        assert_eq!(result.try_recv().err(), Some(TryRecvError::Closed));
    }
    fixture.wait(TTL);
}

/// Rule R15. A timer does not count the time that the host was suspended, so it still has its whole
/// span to run afterwards.
#[test]
fn a_suspended_host_learns_of_its_loss_within_250_ms_of_resuming() {
    let mut fixture = Fixture::new(1);
    let (claim, mut result) = fixture.acquire("held");
    fixture.exchange(0, &Value::Okay);
    let (lock, _) = result.try_recv().unwrap().unwrap();
    lock.activate();

    // By then the watchdog's timer is the only one.
    fixture.wait(TTL / 6);
    let timer = fixture.now.until(fixture.client.poll_timeout(fixture.now));
    assert!(timer <= Duration::from_millis(250), "{timer:?}");
    assert!(!claim.is_ended());

    let resumed = fixture.now.plus(TTL);
    fixture.client.advance(resumed.plus(timer));
    assert!(claim.is_ended(), "the loss was not announced");
    assert_eq!(lock.loss(), Some(Loss::Expired));
}

/// Counting again would start a lost counter at 1, as if it were intact.
#[test]
fn the_key_of_a_fenced_lock_is_recreated_without_its_counter() {
    let mut fixture = Fixture::new(3);
    let mut result = fixture.acquire_fenced("a");
    (0..3).for_each(|master| assert_eq!(fixture.written(master), 1));
    (0..3).for_each(|master| fixture.reply(master, vec![Value::Int(7)]));
    let (lock, _) = result.try_recv().unwrap().unwrap();

    let _extended = fixture.extend(&lock, TTL);
    fixture.exchange_each([EXTENDED, EXTENDED, MISSING]);
    assert_eq!(fixture.commands(2), ["SET a NX PX 30000"]);
}
