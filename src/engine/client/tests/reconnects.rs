//! What a new socket is sent, and whether its master still counts. It may lead to an empty server.

use super::*;

#[test]
fn r25_a_queued_set_is_not_sent_on_the_next_connection() {
    let mut fixture = Fixture::new(1);
    let _attempt = fixture.acquire("a");
    fixture.reconnect(0);
    assert_eq!(fixture.commands(0), NOTHING);
    assert_eq!(fixture.client.links()[0].backlog(), 0);
}

/// A rival may have the lock on the two others, of which one then restarts empty.
#[test]
fn a_master_that_restarts_during_a_probe_does_not_vote() {
    let mut fixture = Fixture::new(3);
    let request = AcquireRequest {
        fanout: Fanout::ProbeFirst,
        ..fixture.request("a", None)
    };
    let (_, mut result) = fixture.attempt(request);
    let probed = (0..3).find(|master| fixture.written(*master) > 0).unwrap();
    let (restarted, intact) = ((probed + 1) % 3, (probed + 2) % 3);

    fixture.restart(restarted);
    fixture.reply(probed, vec![Value::Okay]);
    assert_eq!(fixture.commands(restarted), NOTHING);

    fixture.exchange(intact, &Value::Nil);
    assert_eq!(refusal(&mut result), AcquireOutcome::Refused);
}

#[test]
fn a_master_that_reconnects_during_a_preflight_gives_no_fencing_token() {
    // Two masters have lately been slower than the timeout.
    let mut fixture = Fixture::new(3);
    let _slow = fixture.acquire("slow");
    (0..3).for_each(|master| assert_eq!(fixture.written(master), 1));
    fixture.now = fixture.now.plus(2 * TIMEOUT);
    (0..3).for_each(|master| fixture.reply(master, vec![Value::Nil]));
    fixture.exchange(2, &Value::Int(0));

    let mut result = fixture.acquire_fenced("a");
    for master in 0..3 {
        assert_eq!(fixture.commands(master), ["Preflight a"]);
    }
    fixture.reconnect(2);
    fixture.exchange(2, &Value::Int(0));
    fixture.wait(TIMEOUT * 3 / 4);
    (0..2).for_each(|master| fixture.reply(master, vec![Value::Int(0)]));

    // The vote has a whole timeout of its own.
    (0..3).for_each(|master| assert_eq!(fixture.written(master), 1));
    fixture.wait(TIMEOUT * 3 / 4);
    for master in [2, 0, 1] {
        assert!(result.is_empty(), "before master {master}");
        fixture.reply(master, vec![Value::Int(1)]);
    }
    assert!(result.try_recv().unwrap().is_ok());
}

#[test]
fn a_raise_is_not_sent_on_the_next_connection() {
    let mut fixture = Fixture::new(3);
    let mut result = fixture.acquire_fenced("a");
    fixture.exchange(2, &Value::Nil);
    fixture.exchange(0, &Value::Int(7));
    fixture.exchange(1, &Value::Int(1));
    assert_eq!(fixture.commands(1), ["Raise a quorumlock:fence:a 7"]);

    fixture.reconnect(1);
    assert!(result.try_recv().unwrap().is_err());
    assert_eq!(fixture.commands(1), ["Release a"]);
}

#[test]
fn a_recreation_is_not_sent_on_the_next_connection() {
    let mut fixture = Fixture::new(3);
    let lock = fixture.hold("a");
    let _result = fixture.extend(&lock, TTL);
    fixture.exchange_each([EXTENDED, EXTENDED, MISSING]);
    assert_eq!(fixture.commands(2), ["SET a NX PX 30000"]);

    // A new extension must first prove the quorum again.
    fixture.reconnect(2);
    assert_eq!(fixture.commands(2), ["Extend a 30000"]);
}

#[test]
fn a_recreation_does_not_wait_for_a_connection() {
    let mut fixture = Fixture::new(3);
    let lock = fixture.hold("a");
    let _result = fixture.extend(&lock, TTL);
    fixture.exchange(2, &MISSING);
    fixture.reset(2);
    fixture.exchange_each([EXTENDED, EXTENDED]);

    fixture.connect(2);
    assert_eq!(fixture.commands(2), ["Extend a 30000"]);
}

/// A request that itself makes the server close its socket would otherwise do that forever.
#[test]
fn an_extension_waits_for_the_next_connection_and_is_repeated_once() {
    for (resets, is_extended) in [(0, true), (1, true), (2, false)] {
        let mut fixture = Fixture::new(1);
        let lock = fixture.hold("a");
        fixture.reset(0);
        let mut result = fixture.extend(&lock, TTL);

        // These resets come before it is written, and do not count.
        fixture.connect(0);
        (0..2).for_each(|_| fixture.reconnect(0));
        for _ in 0..resets {
            assert_eq!(fixture.commands(0), ["Extend a 30000"]);
            fixture.reconnect(0);
            fixture.reconnect(0);
        }
        if is_extended {
            fixture.exchange(0, &EXTENDED);
        }

        let (outcome, _) = result.try_recv().unwrap().unwrap();
        assert_extended_or_unsure(outcome, is_extended);
    }
}

#[test]
fn a_socket_is_replaced_if_another_might_not_get_its_error() {
    for (code, is_floored, is_replaced) in [
        ("READONLY", false, true),
        ("NOAUTH", false, true),
        ("MOVED 1 127.0.0.1:1", false, true),
        ("CLUSTERDOWN", false, true),
        ("MASTERDOWN", false, true),
        ("NOREPLICAS", false, true),
        ("CROSSSLOT", false, true),
        // The ACL may have changed since the handshake found the floors accessible.
        ("NOPERM", true, true),
        ("NOPERM", false, false),
        ("LOADING", true, false),
        ("OOM", false, false),
    ] {
        for may_retire in [true, false] {
            let mut fixture = Fixture::new(1);
            fixture.client.link_mut(0).floors = is_floored;
            let _result = fixture.acquire_fenced("a");
            assert_eq!(fixture.written(0), 1);

            let link = fixture.client.link_mut(0);
            let fault = link.handle_replies(vec![error(code)], may_retire, fixture.now);
            assert_eq!(fault.is_some(), is_replaced && may_retire, "{code}");
        }
    }
}

#[test]
fn a_rejection_keeps_the_socket_and_shows_a_failed_confirmation() {
    for rejection in [
        "OOM no room",
        "LOADING wait",
        "MISCONF no disk",
        "BUSY wait",
    ] {
        for (replicas, is_unconfirmed) in [(0, true), (1, false)] {
            let mut fixture = connected_groups(1);
            let _attempt = fixture.acquire("a");
            assert_eq!(fixture.written(0), 3);

            let replies = vec![error(rejection), Value::Okay, Value::Int(replicas)];
            let link = fixture.client.link_mut(0);
            let fault = link.handle_replies(replies, true, fixture.now);
            assert!(fault.is_none(), "{rejection}, {replicas} replicas");
            assert_eq!(link.unconfirmed.is_some(), is_unconfirmed, "{rejection}");
        }
    }
}
