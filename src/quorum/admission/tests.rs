//! Unit tests of admission against modelled masters.
//!
//! The lab's model checker covers interleavings. These tests cover what it omits: settings, other
//! numbers of masters, forbidden or invalid markers, stale replies and exact times.

mod answers;
mod attendance;
mod editor;
mod identity;
mod ledger;
#[cfg(feature = "client")]
mod max_ttl;
mod objection;
mod presence;
mod put_back;
mod roll_call;

use super::super::Drift;
use super::*;

/// The maximum TTL.
const T: Duration = Duration::from_secs(60);
/// T and the default drift, 1 % and 2 ms.
const QUARANTINE: Duration = Duration::from_millis(60_602);
const NOW: Moment = Moment::from_nanos(5_000_000_000_000);

fn config(masters: usize, policy: RestartPolicy) -> AdmissionConfig {
    AdmissionConfig {
        masters,
        max_ttl: T,
        drift: Drift::default(),
        policy,
        roll_call: ROLL_CALL,
    }
}

/// A server that has been up for ten seconds. In these tests, the `run_id` of the running process
/// is "now", and that of its predecessor is "before".
fn facts(run_id: &str) -> ServerFacts {
    ServerFacts {
        run_id: run_id.parse().unwrap(),
        time: ServerTime::from_millis(1_000_000_000),
        uptime: Duration::from_secs(10),
        promoted: false,
    }
}

fn member(run_id: &str, since: ServerTime) -> Marker {
    Marker {
        state: MarkerState::Member,
        run_id: run_id.parse().unwrap(),
        since,
        max_ttl: T,
        by_roll_call: false,
    }
}

/// A marker of the running process that is older than the quarantine.
fn old(state: MarkerState) -> Option<Marker> {
    let marker = member("now", ServerTime::LONG_AGO);
    Some(Marker { state, ..marker })
}

fn inherited() -> Option<Marker> {
    Some(member("before", ServerTime::ZERO))
}

fn with_another_max_ttl() -> Option<Marker> {
    Some(Marker {
        max_ttl: T / 2,
        ..member("now", ServerTime::ZERO)
    })
}

/// What a client remembers if it has just seen this `membership`.
fn knowing(membership: Option<Marker>) -> Remembered {
    Remembered {
        membership,
        contact: NOW,
        ..Remembered::default()
    }
}

/// The marker that the machine is told of, if it is about the running process.
fn accepted(editor: MarkerEditor, seen: &Observation, mut known: Remembered) -> Option<Marker> {
    editor.read(seen, &mut known, NOW).marker.own()
}

/// A reading that goes by the marker alone.
fn reading(server: ServerFacts, marker: Option<Marker>, max_ttl: Duration, at: Moment) -> Reading {
    let config = AdmissionConfig {
        max_ttl,
        ..config(3, RestartPolicy::Usual)
    };
    let editor: MarkerEditor = MarkerEditor::new(config, None);
    editor.read(
        &Observation::new(server, marker),
        &mut Remembered::default(),
        at,
    )
}

/// The marker that `order` leaves, without any other evidence.
fn result(order: &Order, stored: Option<Marker>, server: &ServerFacts) -> Option<Marker> {
    let current = reading(*server, stored, order.max_ttl, NOW).marker;
    order.apply::<Full>(current, server).or(stored)
}

/// A client, and the masters that it can reach.
struct Fixture {
    admission: Admission,
    servers: Vec<(ServerFacts, Option<Marker>)>,
}

impl Fixture {
    fn new(masters: usize, policy: RestartPolicy, markers: Vec<Option<Marker>>) -> Self {
        let mut admission = Admission::new(config(masters, policy));
        for master in 0..markers.len() {
            admission.handle_connected(master);
        }
        let servers = markers.into_iter().map(|m| (facts("now"), m)).collect();
        Self { admission, servers }
    }

    fn answer(&mut self, master: usize, order: &Order, now: Moment) {
        let (server, marker) = &mut self.servers[master];
        *marker = result(order, *marker, server);
        let reading = reading(*server, *marker, order.max_ttl, now);
        self.admission.handle_answer(master, &reading);
    }

    /// Answers the master's next request, which must be a read.
    fn read(&mut self, master: usize) {
        let order = self.admission.poll(master, NOW).unwrap();
        assert_eq!(order.write, Write::Look, "master {master}");
        self.answer(master, &order, NOW);
    }

    fn next_write(&mut self, master: usize) -> Option<Write> {
        self.admission.poll(master, NOW).map(|order| order.write)
    }

    /// Runs all pending operations and returns the writes by master.
    fn settle(&mut self, now: Moment) -> Vec<(usize, Write)> {
        let mut written = Vec::new();
        let (mut asked, mut requests) = (true, 0);
        while asked {
            asked = false;
            for master in 0..self.servers.len() {
                while let Some(order) = self.admission.poll(master, now) {
                    if order.write != Write::Look {
                        assert_eq!(order.run_id, Some(self.servers[master].0.run_id));
                        written.push((master, order.write));
                    }
                    self.answer(master, &order, now);
                    asked = true;
                    requests += 1;
                    assert!(requests < 100, "the machine never stops sending requests");
                }
            }
        }
        written.sort_unstable();
        written
    }

    fn pass(&mut self, span: Duration) {
        for (server, _) in &mut self.servers {
            server.time = server.time.plus(span);
            server.uptime += span;
        }
    }

    /// Lets the time pass until a roll call has ended, and returns that moment with the writes.
    fn end_roll_call(&mut self) -> (Moment, Vec<(usize, Write)>) {
        let end = self.admission.next_due(NOW).unwrap();
        self.pass(end.since(NOW));
        (end, self.settle(end))
    }

    fn votes(&self, now: Moment) -> Vec<usize> {
        self.admission.votes(now).iter().collect()
    }
}

#[test]
fn unmarked_masters_of_any_number_vote_after_a_roll_call() {
    for masters in 1..=7 {
        let each = |write| Vec::from_iter((0..masters).map(|master| (master, write)));
        let mut fixture = Fixture::new(masters, RestartPolicy::Usual, vec![None; masters]);
        assert_eq!(fixture.settle(NOW), each(Write::Claim));
        assert!(fixture.votes(NOW).is_empty() && fixture.admission.awaits_roll_call(NOW));

        let (end, written) = fixture.end_roll_call();
        assert_eq!(end, NOW.plus(ROLL_CALL + Drift::default().of(ROLL_CALL)));
        assert_eq!(written, each(Write::Commit));
        assert_eq!(fixture.votes(end), (0..masters).collect::<Vec<_>>());
        assert!(!fixture.admission.awaits_roll_call(end));
    }
}

#[test]
fn a_claim_needs_more_than_twice_the_minority() {
    let check = |masters: usize, answering: usize, claims: bool| {
        let mut fixture = Fixture::new(masters, RestartPolicy::Usual, vec![None; answering]);
        let written = fixture.settle(NOW);
        let claimed = written.iter().any(|(_, write)| *write == Write::Claim);
        assert_eq!(claimed, claims, "{answering} of {masters}");
    };
    check(3, 2, false);
    check(3, 3, true);
    check(4, 2, false);
    check(4, 3, true);
    check(5, 4, false);
    check(5, 5, true);
    check(6, 4, false);
    check(6, 5, true);
}

#[test]
fn an_old_deployment_is_used_after_one_reading_and_no_write() {
    let markers = vec![Some(member("now", ServerTime::ZERO)); 3];
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers);
    for master in 0..3 {
        let order = fixture.admission.poll(master, NOW).unwrap();
        assert_eq!(order.write, Write::Look);
        fixture.answer(master, &order, NOW);
    }
    assert!((0..3).all(|master| fixture.admission.poll(master, NOW).is_none()));
    assert_eq!(fixture.votes(NOW), [0, 1, 2]);
}

#[test]
fn a_restarted_master_waits_for_t_and_the_drift_by_the_clients_clock() {
    let intact = Some(member("now", ServerTime::ZERO));
    for leftover in [None, Some(member("before", ServerTime::ZERO))] {
        let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![intact, intact, leftover]);
        assert_eq!(fixture.settle(NOW), [(2, Write::Quarantine)]);
        assert_eq!(fixture.votes(NOW), [0, 1]);
        // The server's clock may be slower, so drift is added to the remaining time.
        let end = NOW.plus(QUARANTINE + Drift::default().of(QUARANTINE));
        assert_eq!(
            fixture.admission.verdict(2, NOW),
            Verdict::QuarantinedUntil(end)
        );
        assert_eq!(fixture.admission.next_due(NOW), Some(end));
        assert_eq!(fixture.votes(end.minus(Duration::from_nanos(1))), [0, 1]);
        assert_eq!(fixture.votes(end), [0, 1, 2]);
    }
}

#[test]
fn old_processes_without_a_marker_are_used_at_once_with_one_down() {
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![None; 2]);
    fixture.pass(QUARANTINE);
    fixture.settle(NOW);
    assert_eq!(fixture.votes(NOW), [0, 1]);
    // A promoted replica may have lost data just now.
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![None; 2]);
    fixture.pass(QUARANTINE);
    fixture.servers[1].0.promoted = true;
    fixture.settle(NOW);
    assert_eq!(fixture.votes(NOW), [] as [usize; 0]);
}

/// A lock on a quorum of three may have its only other key on one master.
#[test]
fn an_old_empty_server_is_quarantined_if_any_other_master_may_have_a_lock() {
    let editor = MarkerEditor::<Full>::new(config(3, RestartPolicy::Usual), None);
    let mut empty = Observation::new(facts("now"), None);
    empty.server.uptime = 2 * QUARANTINE;
    empty.never_deleted = true;
    let order = Order {
        write: Write::Quarantine,
        run_id: Some(empty.server.run_id),
        max_ttl: T,
        quarantine: QUARANTINE,
        roll_call: ROLL_CALL,
    };

    for locks in [[false, false], [true, false], [false, true], [true, true]] {
        let others = locks.map(|has_expiring_keys| Observation {
            has_expiring_keys,
            ..empty
        });
        let seen = editor.corroborate(empty, others);
        let marker = editor.edit(0, order, &seen, &[], NOW).unwrap();

        let is_quarantined = marker.since.plus(QUARANTINE) > empty.server.time;
        assert_eq!(is_quarantined, locks.contains(&true), "{locks:?}");
    }
}

#[test]
fn strict_waits_until_the_processes_are_old() {
    let mut fixture = Fixture::new(3, RestartPolicy::Strict, vec![None; 3]);
    assert_eq!(fixture.settle(NOW), [0, 1, 2].map(|m| (m, Write::Seen)));
    assert_eq!(fixture.votes(NOW), [] as [usize; 0]);
    let due = fixture.admission.next_due(NOW).unwrap();
    for now in [NOW, due] {
        let until = Some(due);
        assert_eq!(
            fixture.admission.verdict(0, now),
            Verdict::Undecided { until }
        );
    }
    fixture.pass(due.since(NOW));
    // After the first admission the deployment is not new. The others are old enough that their
    // quarantine ends at once.
    let expected = [
        (0, Write::Seen),
        (1, Write::Quarantine),
        (2, Write::Quarantine),
    ];
    assert_eq!(fixture.settle(due), expected);
    assert_eq!(fixture.votes(due), [0, 1, 2]);
}

#[test]
fn a_server_clock_set_back_only_delays_the_admission_of_a_seen_master() {
    let mut fixture = Fixture::new(3, RestartPolicy::Strict, vec![None; 3]);
    fixture.settle(NOW);
    let due = fixture.admission.next_due(NOW).unwrap();
    // The servers' clocks have not advanced, so they do not admit, and the client must not spin.
    // The third is skipped because the first two no longer make a quorum with it.
    assert_eq!(fixture.settle(due), [(0, Write::Seen), (1, Write::Seen)]);
    assert_eq!(fixture.votes(due), [] as [usize; 0]);
    assert!(fixture.admission.next_due(due).is_some());
}

#[test]
fn with_the_policy_off_nothing_is_sent_and_all_masters_vote() {
    let mut fixture = Fixture::new(3, RestartPolicy::Off, vec![None; 3]);
    assert_eq!(fixture.settle(NOW), []);
    assert_eq!(fixture.votes(NOW), [0, 1, 2]);
    assert_eq!(fixture.admission.verdict(0, NOW), Verdict::Unwatched);
}

#[test]
fn a_forbidden_marker_keeps_only_that_master_from_voting() {
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![None; 3]);
    fixture.admission.handle_unreadable(2);
    assert_eq!(fixture.admission.verdict(2, NOW), Verdict::Away);
    // An unreadable master is no evidence of a new deployment.
    let written: Vec<_> = [0, 1]
        .into_iter()
        .filter_map(|master| {
            let look = fixture.admission.poll(master, NOW)?;
            fixture.answer(master, &look, NOW);
            Some(look.write)
        })
        .collect();
    assert_eq!(written, [Write::Look, Write::Look]);
    assert_eq!(fixture.settle(NOW), [(0, Write::Seen), (1, Write::Seen)]);
    let due = fixture.admission.next_due(NOW).unwrap();
    fixture.pass(due.since(NOW));
    fixture.settle(due);
    assert_eq!(fixture.votes(due), [0, 1]);
}

#[test]
fn an_unusable_marker_is_reported_and_its_ttl_is_not_contradicted() {
    let other = Duration::from_secs(1);
    let theirs = Marker {
        max_ttl: other,
        ..member("now", ServerTime::ZERO)
    };
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![Some(theirs), None, None]);
    assert_eq!(fixture.settle(NOW), []);
    assert_eq!(
        fixture.admission.verdict(0, NOW),
        Verdict::BadMarker(InvalidMarker::OtherTtl(other))
    );
    assert_eq!(fixture.servers[0].1, Some(theirs));
    fixture
        .admission
        .handle_invalid_marker(0, MarkerError::State.into());
    assert_eq!(
        fixture.settle(NOW),
        [(1, Write::Quarantine), (2, Write::Quarantine)]
    );
    assert_eq!(
        fixture.admission.verdict(0, NOW),
        Verdict::BadMarker(InvalidMarker::Text)
    );
}

#[test]
fn an_empty_master_waits_only_if_at_least_half_of_the_markers_have_another_max_ttl() {
    let (theirs, ours) = (with_another_max_ttl(), old(MarkerState::Member));
    for (markers, is_disputed) in [
        (vec![None, theirs, ours], true),
        (vec![None, theirs, ours, ours], false),
        (vec![None, theirs, ours, inherited()], false),
    ] {
        let mut fixture = Fixture::new(4, RestartPolicy::Usual, markers.clone());
        (0..markers.len()).for_each(|master| fixture.read(master));
        assert_eq!(fixture.next_write(0).is_none(), is_disputed);

        let conflict = Verdict::BadMarker(InvalidMarker::OtherTtl(T / 2));
        assert_eq!(fixture.admission.verdict(0, NOW) == conflict, is_disputed);
        assert_eq!(fixture.admission.verdict(2, NOW), Verdict::Counts);
        assert_eq!(fixture.votes(NOW), [0; 0]);
    }
}

#[test]
fn what_an_empty_master_gets_depends_on_the_others() {
    for (markers, expected) in [
        (vec![None, None, None], Some(Write::Claim)),
        (vec![None, None, inherited()], Some(Write::Quarantine)),
        (vec![None, None], Some(Write::Seen)),
        // Alone with it, a client cannot know whether its maximum TTL is right.
        (vec![None], None),
    ] {
        let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers.clone());
        (0..markers.len()).for_each(|master| fixture.read(master));
        assert_eq!(fixture.next_write(0), expected, "{markers:?}");
    }
}

#[test]
fn a_marker_of_an_earlier_process_that_was_never_admitted_counts_as_missing() {
    for state in [MarkerState::Seen, MarkerState::Fresh] {
        let left = Marker {
            state,
            ..member("before", ServerTime::LONG_AGO)
        };
        let markers = vec![Some(left), Some(member("now", ServerTime::ZERO))];
        let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers);

        fixture.read(0);
        assert_eq!(fixture.admission.view(0).known, Known::Missing);
        assert_eq!(fixture.settle(NOW), [(0, Write::Quarantine)]);
    }
}

#[test]
fn a_claim_is_committed_only_once_no_other_master_would_be_quarantined_for_it() {
    let (fresh, seen) = (old(MarkerState::Fresh), old(MarkerState::Seen));
    let just_seen = seen.map(|marker| Marker {
        since: facts("now").time,
        ..marker
    });

    for (masters, markers, commits) in [
        (3, vec![fresh, fresh], true),
        // With one master away, nobody would claim the empty one.
        (5, vec![fresh, fresh, fresh, None], true),
        // No quorum is ready.
        (3, vec![fresh], false),
        (3, vec![fresh, just_seen], false),
        (3, vec![fresh, inherited()], false),
        (3, vec![fresh, with_another_max_ttl()], false),
        // These wait for a claim, and for the admission of a master that is old enough.
        (3, vec![fresh, fresh, None], false),
        (3, vec![fresh, fresh, just_seen], false),
        (5, vec![fresh, fresh, seen], false),
    ] {
        let mut fixture = Fixture::new(masters, RestartPolicy::Usual, markers.clone());
        (0..markers.len()).for_each(|master| fixture.read(master));
        let expected = commits.then_some(Write::Commit);
        assert_eq!(fixture.next_write(0), expected, "{markers:?}");
    }

    // A master whose marker is forbidden is no more ready than one that is unread.
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![fresh, None]);
    fixture.read(0);
    assert_eq!(fixture.next_write(0), None);
    fixture.admission.handle_unreadable(1);
    assert_eq!(fixture.next_write(0), None);

    // But the commit does not wait until that master is claimed, which it never is.
    let mut fixture = Fixture::new(4, RestartPolicy::Usual, vec![fresh; 4]);
    fixture.admission.handle_unreadable(3);
    (0..3).for_each(|master| fixture.read(master));
    assert!(fixture.admission.is_new());
    assert_eq!(fixture.next_write(0), Some(Write::Commit));
}

#[test]
fn the_earliest_quarantines_decide_when_a_quorum_votes() {
    let since = |seconds| facts("now").time.minus(Duration::from_secs(seconds));
    let markers = [20, 1, 40].map(|seconds| Some(member("now", since(seconds))));
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers.into());
    fixture.settle(NOW);

    let end = |master| fixture.admission.view(master).due();
    assert_eq!(fixture.admission.next_due(NOW), end(2));
    assert_eq!(fixture.admission.votes_from(NOW), end(0));
    assert_eq!(fixture.admission.votes_from(end(2).unwrap()), end(0));
    assert_eq!(fixture.admission.votes_from(end(0).unwrap()), None);
}

#[test]
fn fewer_than_a_quorum_is_no_vote_at_all() {
    let marker = Some(member("now", ServerTime::ZERO));
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![marker]);
    fixture.settle(NOW);
    assert_eq!(fixture.admission.verdict(0, NOW), Verdict::Counts);
    assert_eq!(fixture.votes(NOW), [] as [usize; 0]);
}

#[test]
fn a_max_ttl_longer_than_the_time_since_1970_does_not_quarantine_a_new_deployment() {
    let century = Duration::from_secs(100 * 365 * 24 * 60 * 60);
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![None; 3]);
    fixture.admission = Admission::new(AdmissionConfig {
        max_ttl: century,
        ..config(3, RestartPolicy::Usual)
    });
    for master in 0..3 {
        fixture.admission.handle_connected(master);
    }
    fixture.settle(NOW);
    let (end, _) = fixture.end_roll_call();
    assert_eq!(fixture.votes(end), [0, 1, 2]);
}

#[test]
fn a_marker_timestamp_in_the_future_is_clamped_to_now() {
    let server = facts("now");
    let ahead = member("now", server.time.plus(Duration::from_secs(3_600)));
    let look = Order::new(Write::Look, None, &config(3, RestartPolicy::Usual));
    assert_eq!(
        result(&look, Some(ahead), &server),
        Some(member("now", server.time))
    );
}

/// The master votes at once under any maximum TTL, but its counters remain suspect.
#[test]
fn a_manual_admission_does_not_vouch_for_fencing_counters() {
    let server = facts("now");
    let check = |current: Option<Marker>, since| {
        let order = Order::new(Write::AdmitByHand, None, &config(3, RestartPolicy::Strict));
        let admitted = result(&order, current, &server);
        assert_eq!(admitted, Some(member("now", since)), "{current:?}");
        let fixture = &mut Fixture::new(1, RestartPolicy::Usual, vec![admitted]);
        assert_eq!(fixture.settle(NOW), []);
        assert_eq!(fixture.votes(NOW), [0]);
    };
    let under_another_ttl = |since| Marker {
        max_ttl: Duration::from_secs(1),
        ..member("now", since)
    };
    let (old, young) = (server.time.minus(QUARANTINE), server.time.minus(T));
    check(None, old);
    check(Some(under_another_ttl(ServerTime::ZERO)), ServerTime::ZERO);
    check(Some(under_another_ttl(old)), old);
    check(Some(under_another_ttl(young)), old);
    for since in [ServerTime::ZERO, old, server.time] {
        check(Some(member("before", since)), old);
    }
}

/// A handle that acquires nothing sees who votes, and leaves every master as it was.
#[test]
fn the_read_only_policy_writes_no_marker() {
    let intact = Some(member("now", ServerTime::ZERO));
    let leftover = Some(member("before", ServerTime::ZERO));
    for markers in [
        vec![None; 3],
        vec![intact, intact, None],
        vec![intact, leftover, intact],
    ] {
        let mut fixture = Fixture::new(3, RestartPolicy::ReadOnly, markers);
        assert_eq!(fixture.settle(NOW), []);
        let votes = fixture
            .servers
            .iter()
            .filter(|(_, marker)| *marker == intact)
            .count();
        assert_eq!(fixture.votes(NOW).len(), votes);
    }
}
