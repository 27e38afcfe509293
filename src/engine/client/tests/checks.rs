//! The checks at the end of a batch, which decide whether its replies count.

use super::*;
use crate::error::ErrorKind;
use crate::master::commands::ledger::Ledger;
use crate::master::{AdmissionCheck, MarkerCheck};
use futures_util::{FutureExt, StreamExt};

const READ_MARKER: &str = "GET marker";

/// Requires that the master keeps this marker and, if any are given, these replication links.
fn admit(fixture: &mut Fixture, master: usize, marker: &str, links: Option<Vec<u64>>) {
    let marker = MarkerCheck {
        records: Vec::new(),
        needs_records: false,
        key: b"marker".to_vec(),
        text: marker.into(),
        replication_id: None,
        syncs: None,
        ledger: None,
    };
    let check = Arc::new(AdmissionCheck::new(marker, links, &Arc::default()));
    fixture.change_voter(master, |voter| voter.grant_check = Some(check));
}

fn text(text: &str) -> Value {
    Value::BulkString(text.into())
}

fn is_rechecked(fixture: &mut Fixture) -> bool {
    matches!(fixture.client.poll_event(), Some(Event::Recheck(0)))
}

#[test]
fn a_grant_counts_only_if_the_marker_is_unchanged_after_it() {
    let flushed = || Value::Nil;
    for (reply, marker, expected) in [
        (Value::Okay, text("one"), None),
        (Value::Okay, flushed(), Some(ErrorKind::Unreachable)),
        // A denial and an error say more than the failed check.
        (Value::Nil, flushed(), Some(ErrorKind::Held)),
        (error("WRONGTYPE"), flushed(), Some(ErrorKind::NotALock)),
    ] {
        let mut fixture = Fixture::new(1);
        admit(&mut fixture, 0, "one", None);
        let (_, mut result) = fixture.acquire("a");
        assert_eq!(fixture.commands(0), ["SET a NX PX 30000", READ_MARKER]);
        fixture.reply(0, vec![reply, marker]);

        let refused = result.try_recv().unwrap().err();
        assert_eq!(refused.map(|refusal| refusal.kind), expected);
        let was_discarded = expected == Some(ErrorKind::Unreachable);
        assert_eq!(is_rechecked(&mut fixture), was_discarded);
        let rollback = Vec::from_iter(was_discarded.then_some("Delete a"));
        assert_eq!(fixture.commands(0), rollback);
    }
}

/// An objection lasts for a quarantine after that contact.
#[test]
fn contact_with_a_process_takes_a_passed_check_or_the_end_of_its_socket() {
    let mut fixture = Fixture::new(1);
    admit(&mut fixture, 0, "one", None);
    let [passed, failed] = ["one", "two"].map(|marker| {
        fixture.wait(millis(10));
        let attempt = fixture.acquire(marker);
        assert_eq!(fixture.commands(0).last().unwrap(), READ_MARKER);
        fixture.reply(0, vec![Value::Okay, text(marker)]);
        (fixture.now, attempt)
    });
    assert_eq!(fixture.client.links()[0].contact, passed.0);

    fixture.wait(millis(10));
    fixture.reset(0);
    assert_eq!(fixture.client.links()[0].contact, failed.0);
}

#[test]
fn of_two_attempts_in_a_batch_only_that_of_the_current_admission_counts() {
    let mut fixture = Fixture::new(1);
    let [mut earlier, mut later] = ["one", "two"].map(|marker| {
        admit(&mut fixture, 0, marker, None);
        fixture.acquire(marker).1
    });
    assert_eq!(fixture.written(0), 3);

    fixture.reply(0, vec![Value::Okay, Value::Okay, text("two")]);
    assert!(earlier.try_recv().unwrap().is_err());
    assert!(later.try_recv().unwrap().is_ok());
}

#[test]
fn the_second_round_of_a_slow_attempt_is_checked_too() {
    let mut fixture = slow_attempts::patient(3);
    let _attempt = fixture.acquire("a");
    admit(&mut fixture, 0, "one", None);
    slow_attempts::grant_after(&mut fixture, 2 * TIMEOUT);
    assert_eq!(fixture.commands(0), ["Extend a 30000", READ_MARKER]);
}

#[test]
fn a_groups_extension_counts_only_with_its_marker_unless_it_is_the_only_master() {
    for (masters, is_extended) in [(1, true), (2, false)] {
        let mut fixture = connected_groups(masters);
        let confirmed = |reply| vec![reply, Value::Okay, Value::Int(1)];
        let (_, mut granted) = fixture.acquire("a");
        for master in 0..masters {
            assert_eq!(fixture.written(master), 3);
            fixture.reply(master, confirmed(Value::Okay));
        }
        let (lock, _) = granted.try_recv().unwrap().unwrap();

        admit(&mut fixture, 0, "one", None);
        let mut result = fixture.extend(&lock, TTL);
        for master in 0..masters {
            let mut replies = confirmed(Value::Int(1));
            replies.resize(fixture.written(master), text("two"));
            fixture.reply(master, replies);
        }

        let (outcome, _) = result.try_recv().unwrap().unwrap();
        assert_extended_or_unsure(outcome, is_extended);
        assert_eq!(is_rechecked(&mut fixture), !is_extended);
    }
}

/// A former primary may still answer, but cannot get its replicas to confirm.
#[test]
fn a_group_confirms_whatever_would_be_unsafe_from_a_former_primary() {
    let ping = || redis::cmd("PING");
    for (command, is_for_task, is_confirmed) in [
        (Command::Raise(ping().into()), false, true),
        (Command::Spread(ping().into()), false, true),
        (Command::one(ping()), true, true),
        (Command::Many(vec![ping()]), true, true),
        (Command::Checked(vec![ping()], None), true, true),
        (Command::one(ping()), false, false),
    ] {
        let mut fixture = connected_groups(1);
        let (responder, _replies) = futures_channel::mpsc::unbounded();
        let reply_to = match is_for_task {
            true => ReplyTo::Task(responder),
            false => ReplyTo::Nobody,
        };
        let link = fixture.client.link_mut(0);
        link.send(command, Replay::Never, reply_to, Some(TIMEOUT));

        let commands = fixture.commands(0);
        let waits = commands.iter().any(|command| command.starts_with("WAIT"));
        assert_eq!(waits, is_confirmed, "{commands:?}");
    }
}

#[test]
fn a_checked_query_fails_if_the_marker_has_changed() {
    for (marker, counts) in [("one", true), ("two", false)] {
        let mut fixture = Fixture::new(1);
        admit(&mut fixture, 0, "one", None);
        let check = fixture.client.links().voter(0).grant_check.clone();
        let query = Command::Checked(vec![redis::cmd("PING")], check);
        let (responder, mut replies) = futures_channel::mpsc::unbounded();
        let link = fixture.client.link_mut(0);
        link.send(query, Replay::Never, ReplyTo::Task(responder), None);

        assert_eq!(fixture.commands(0), ["PING", READ_MARKER]);
        fixture.reply(0, vec![Value::Okay, text(marker)]);
        let (_, reply) = replies.next().now_or_never().flatten().unwrap();
        assert_eq!(reply.is_ok(), counts);
    }
}

/// A sole group whose links are listed.
fn surveyed(replicas: u8) -> Fixture {
    let config = GroupConfig {
        replicas: Some(replicas),
        ..GroupConfig::default()
    };
    let mut fixture = Fixture::of_groups(vec![Arc::new(Group::new(config, b"").unwrap())]);
    fixture.connect(0);
    fixture.client.link_mut(0).lists_links = true;
    fixture
}

/// Answers the next batch as a primary at `offset` does, and returns whether it had a SET.
///
/// The links are IDs with the offset that each has acknowledged. `WAIT` succeeds. Before it, the
/// links are 1 and 2.
fn answer(fixture: &mut Fixture, offset: u64, links: [(u64, u64); 2]) -> bool {
    let commands = fixture.commands(0);
    assert!(!commands.is_empty());

    let mut ids = [1, 2];
    let replica = |(_, acknowledged)| format!("slave0:ip=a,state=online,offset={acknowledged}\n");
    let replies = commands.iter().map(|command| match &command[..3] {
        "WAI" => {
            ids = links.map(|(id, _)| id);
            Value::Int(2)
        }
        "CLI" => text(&ids.map(|id| format!("id={id} flags=S\n")).concat()),
        "INF" => text(&(links.map(replica).concat() + &format!("master_repl_offset:{offset}"))),
        "GET" => text("one"),
        _ => Value::Okay,
    });
    fixture.reply(0, replies.collect());
    commands[0].starts_with("SET")
}

/// `WAIT` counts a replica twice if it acknowledges and then reconnects.
#[test]
fn a_grant_is_held_back_until_a_majority_has_confirmed_it_on_older_links() {
    let reconnected = [(1, 200), (3, 200)];
    for loses_socket in [false, true] {
        let mut fixture = surveyed(4);
        let (_, mut result) = fixture.acquire("a");
        assert!(answer(&mut fixture, 100, reconnected));

        // Only the checks are repeated: at once, and then with pauses.
        assert!(!answer(&mut fixture, 100, reconnected));
        assert_eq!((fixture.written(0), result.is_empty()), (0, true));

        if loses_socket {
            // The key was set, whatever error has retired the socket.
            let demoted = parse::into_result(Some(error("READONLY demoted"))).unwrap_err();
            let link = fixture.client.link_mut(0);
            link.set_status(Status::Reconnecting(demoted), fixture.now);
            fixture.connect(0);
            assert!(result.try_recv().unwrap().is_err());
            assert_eq!(fixture.commands(0), ["Delete a"]);
        } else {
            fixture.wait(millis(20));
            assert!(!answer(&mut fixture, 100, [(1, 200), (2, 200)]));
            assert!(result.try_recv().unwrap().is_ok());
        }
    }
}

#[test]
fn a_held_grant_is_judged_by_a_newer_record_of_links_only_within_its_admission() {
    // The recorded link 1 stays silent. Link 2 has acknowledged the grant, and perhaps the batch
    // that follows the new record. The marker "on" is another admission, although "one" starts with it.
    for (marker, acknowledged, is_granted) in
        [("one", 400, true), ("one", 200, false), ("on", 400, false)]
    {
        let mut fixture = surveyed(2);
        admit(&mut fixture, 0, "one", Some(vec![1]));
        let (_, mut result) = fixture.acquire("a");
        answer(&mut fixture, 100, [(1, 0), (2, 200)]);
        assert!(result.is_empty());

        admit(&mut fixture, 0, marker, Some(vec![1, 2]));
        answer(&mut fixture, 300, [(1, 0), (2, acknowledged)]);
        let granted = result.try_recv().is_ok_and(|result| result.is_ok());
        assert_eq!(granted, is_granted, "{marker}, {acknowledged}");
    }
}

#[test]
fn masters_share_a_pipeline_only_if_it_has_the_same_commands() {
    type Difference = fn(&mut Fixture);
    let differences: [(Difference, bool); 7] = [
        (|_| (), true),
        (|fixture| admit(fixture, 0, "one", None), false),
        (|fixture| admit(fixture, 1, "one", None), false),
        (|fixture| fixture.client.link_mut(1).floors = true, false),
        (
            |fixture| fixture.client.link_mut(1).may_be_proxy = true,
            false,
        ),
        (
            |fixture| fixture.client.link_mut(1).lists_links = true,
            false,
        ),
        (
            |fixture| {
                fixture.client.link_mut(1).ledger = Ledger::Kept {
                    key: b"ledger"[..].into(),
                    found: None,
                    has_ended: false,
                    eviction: crate::quorum::Eviction::Volatile,
                };
            },
            false,
        ),
    ];
    for (number, (differ, is_shared)) in differences.into_iter().enumerate() {
        let mut fixture = Fixture::new(2);
        differ(&mut fixture);
        let _attempt = fixture.acquire_fenced("a");
        let [one, other] = [0, 1].map(|master| fixture.batch(master).unwrap());
        assert_eq!(Arc::ptr_eq(&one, &other), is_shared, "difference {number}");
    }

    // With the pipeline of a plain server, a group would not be asked to confirm its grant.
    let mut fixture = connected_groups(2);
    fixture.client.link_mut(0).group = Arc::default();
    let _attempt = fixture.acquire("a");
    assert_eq!([0, 1].map(|master| fixture.written(master)), [1, 3]);

    // These batches are equally long, and begin alike.
    let mut fixture = Fixture::new(3);
    let mut attempts = vec![fixture.acquire("a")];
    for (name, absent) in [("b", 1), ("c", 0)] {
        fixture.change_voter(absent, |voter| voter.verdict = Verdict::Away);
        attempts.push(fixture.acquire(name));
        fixture.change_voter(absent, |voter| voter.verdict = Verdict::Counts);
    }
    assert_eq!(fixture.commands(0)[1], "SET b NX PX 30000");
    assert_eq!(fixture.commands(1)[1], "SET c NX PX 30000");
}

/// Extends a lock on groups that are all in quarantine, and answers the extension, the write before
/// WAIT and the WAIT with `replies`. If it must fail, `expected` is the first master's fault.
fn check_extension(masters: usize, replies: &[Value; 3], expected: Option<FaultKind>) {
    let mut fixture = connected_groups(masters);
    let exchange = |fixture: &mut Fixture, replies: &[Value]| {
        for master in 0..masters {
            assert_eq!(fixture.written(master), replies.len());
            fixture.reply(master, replies.to_vec());
        }
    };
    let (_claim, mut granted) = fixture.acquire("a");
    exchange(&mut fixture, &[Value::Okay, Value::Okay, Value::Int(1)]);
    let (lock, _) = granted.try_recv().unwrap().unwrap();
    let quarantined = Voter {
        verdict: Verdict::QuarantinedUntil(Moment::MAX),
        ..Voter::UNKNOWN
    };
    fixture
        .client
        .handle_verdicts(vec![quarantined; masters], true, false, fixture.now);
    let mut result = fixture.extend(&lock, TTL);
    exchange(&mut fixture, replies);
    fixture.wait(TIMEOUT);
    let fault = match result.try_recv().unwrap().unwrap() {
        (ExtendOutcome::Extended { .. }, _) => None,
        (_, answers) => match &answers[0] {
            Answer::Failed(fault) => Some(fault.kind()),
            other => unreachable!("{other:?}"),
        },
    };
    assert_eq!(fault, expected, "{masters} masters, {replies:?}");
}

#[test]
fn a_group_extends_only_with_a_confirmed_write_and_in_quarantine_only_alone() {
    let (one, ok) = (|| Value::Int(1), || Value::Okay);
    let refused = error("OOM no room");
    for (masters, replies, expected) in [
        (1, [one(), ok(), one()], None),
        (
            1,
            [one(), ok(), Value::Int(0)],
            Some(FaultKind::Unconfirmed),
        ),
        (1, [one(), refused, one()], Some(FaultKind::Unconfirmed)),
        (3, [one(), ok(), one()], Some(FaultKind::Quarantined)),
    ] {
        check_extension(masters, &replies, expected);
    }
}

#[test]
fn a_master_gets_the_ttl_of_its_own_extension() {
    let mut fixture = Fixture::new(2);
    let lock = fixture.hold("a");
    let _short = fixture.extend(&lock, TTL / 10);
    assert_eq!(fixture.commands(0), ["Extend a 3000"]);

    // That round times out before the other master is sent anything.
    fixture.wait(TIMEOUT);
    let _long = fixture.extend(&lock, TTL);
    assert_eq!(fixture.commands(1), ["Extend a 30000"]);
}
