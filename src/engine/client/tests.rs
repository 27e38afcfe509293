//! Steps the client by hand, without sockets or a runtime.

mod races;

use super::*;
use crate::answer::Answer;
use crate::config::group::GroupConfig;
use crate::engine::shared::{
    AcquireRequest, AttemptResult, Core, Entry, LockState, QueueUpdate, Release, Settings,
};
use crate::master::{DeleteCommand, Fault, FaultKind, Group, Key, Keys};
use crate::quorum::{
    AcquireOutcome, AdmissionConfig, Drift, ExtendOutcome, Fanout, Kind, MarkerEditor,
    ReleaseOutcome, RestartPolicy, Retry, Verdict,
};
use crate::sys::clock;
use redis::Value;
use tokio::sync::oneshot::Receiver;

const TTL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

struct Fixture {
    client: Client,
    core: Arc<Core>,
    now: Moment,
}

impl Fixture {
    /// A client whose admitted masters are still connecting.
    fn starting(masters: usize) -> Self {
        Self::of_groups(vec![Arc::default(); masters])
    }

    fn of_groups(groups: Vec<Arc<Group>>) -> Self {
        let masters = groups.len();
        let admission = AdmissionConfig {
            masters,
            longest_ttl: TTL,
            drift: Drift::default(),
            policy: RestartPolicy::Off,
        };
        let settings = Settings {
            fence_jump: true,
            is_max_ttl_stated: true,
            quorum_config: QuorumConfig {
                masters,
                timeout: Some(TIMEOUT),
            },
            admission,
            markers: MarkerEditor::new(admission, None),
            groups,
            watchful: false,
            connect_timeout: CONNECT_TIMEOUT,
            wake_ups: false,
            fair: false,
            identify: false,
            prefix: Vec::new(),
            retry: Retry::new(TIMEOUT, TIMEOUT),
        };
        let (requests, _) = tokio::sync::mpsc::unbounded_channel();
        let core = Arc::new(Core::new(settings, vec![String::new(); masters], requests));
        let mut client = Client::new(
            &core.settings,
            &core.advisory,
            &core.telemetry,
            LockFactory::new(&core),
            Moment::ZERO,
        );
        let voter = Voter {
            verdict: Verdict::Counts,
            ..Voter::UNKNOWN
        };
        client.handle_verdicts(vec![voter; masters], true);
        Self {
            client,
            core,
            now: clock::now(),
        }
    }

    fn new(masters: usize) -> Self {
        let mut fixture = Self::starting(masters);
        (0..masters).for_each(|master| fixture.connect(master));
        fixture
    }

    fn send(&mut self, request: Request) {
        self.client.handle_request(request, self.now);
    }

    fn connect(&mut self, master: usize) {
        self.client.handle_connected(master, self.now);
        self.client.advance(self.now);
    }

    fn request(&self, name: &str, deadline: Option<Moment>) -> AcquireRequest {
        let keys = Keys::One(Key::from(name.as_bytes()));
        AcquireRequest {
            purpose: crate::telemetry::Purpose::Lock,
            resources: keys.clone(),
            keys,
            fenced: false,
            kind: Kind::Exclusive,
            slot: None,
            lease: self.core.lease(TTL).unwrap(),
            min_validity: Duration::ZERO,
            watchdog: true,
            max_hold: None,
            label: None,
            deadline,
            fanout: Fanout::All,
            skips_slow: false,
        }
    }

    fn acquire_by(
        &mut self,
        name: &str,
        deadline: Option<Moment>,
    ) -> (Arc<Claim>, Receiver<AttemptResult>) {
        let request = self.request(name, deadline);
        let claim = Claim::of(&request, crate::sys::random::token());
        let (caller, result) = oneshot::channel();
        let acquire = Acquire {
            request,
            claim: Arc::clone(&claim),
            caller,
        };
        self.send(Request::Acquire(acquire));
        (claim, result)
    }

    fn acquire(&mut self, name: &str) -> (Arc<Claim>, Receiver<AttemptResult>) {
        self.acquire_by(name, None)
    }

    fn batch(&mut self, master: usize) -> Option<Arc<Encoded>> {
        self.client.advance(self.now);
        self.client.poll_batch(master, self.now)
    }

    /// How many commands the next batch has.
    fn written(&mut self, master: usize) -> usize {
        self.batch(master).map_or(0, |batch| batch.pipeline.len())
    }

    fn reply(&mut self, master: usize, values: Vec<Value>) {
        self.client
            .link_mut(master)
            .handle_replies(values, true, self.now);
        self.client.advance(self.now);
    }

    /// Writes the next batch, and answers each of its commands with `value`.
    fn exchange(&mut self, master: usize, value: &Value) {
        let commands = self.written(master);
        assert!(commands > 0);
        self.reply(master, vec![value.clone(); commands]);
    }

    fn wait(&mut self, span: Duration) {
        let end = self.now.plus(span);
        while self.client.poll_timeout(self.now) <= end {
            self.now = self.now.max(self.client.poll_timeout(self.now));
            self.client.handle_time(self.now);
            self.client.advance(self.now);
        }
        self.now = end;
    }
}

fn refusal(result: &mut Receiver<AttemptResult>) -> AcquireOutcome {
    result.try_recv().unwrap().err().unwrap().summary.outcome
}

#[test]
fn a_cycle_is_decided_at_the_quorum_and_leaves_nothing() {
    let mut fixture = Fixture::new(3);
    let (claim, mut result) = fixture.acquire("a");
    fixture.exchange(0, &Value::Okay);
    assert!(result.try_recv().is_err());
    fixture.exchange(1, &Value::Okay);
    let (lock, _) = result.try_recv().unwrap().unwrap();
    fixture.exchange(2, &Value::Okay);
    assert_eq!(lock.grants(), 3);

    let (caller, mut report) = oneshot::channel();
    let release = Release {
        claim,
        ttl: lock.end(),
        patient: false,
        caller,
    };
    fixture.send(Request::Release(release, Some(Arc::clone(&lock))));
    (0..2).for_each(|master| fixture.exchange(master, &Value::Int(1)));
    assert_eq!(report.try_recv().unwrap().0, ReleaseOutcome::WasOurs);
    fixture.exchange(2, &Value::Int(1));
    assert_eq!(fixture.client.poll_timeout(fixture.now), Moment::MAX);
    assert_eq!(fixture.client.operations.iter().count(), 0);
    assert_eq!(Arc::strong_count(&lock), 1);
    assert!(
        fixture
            .client
            .links()
            .iter()
            .all(|link| link.backlog() == 0)
    );
}

#[test]
fn only_masters_in_step_share_a_pipeline() {
    let mut fixture = Fixture::new(4);
    fixture.client.link_mut(3).delete_command = DeleteCommand::DelIfEq;
    let _first = fixture.acquire("a");
    let [first, same, other_server] = [0, 1, 3].map(|master| fixture.batch(master).unwrap());
    assert!(Arc::ptr_eq(&first, &same) && !Arc::ptr_eq(&first, &other_server));
    let _second = fixture.acquire("b");
    let second = fixture.batch(0).unwrap();
    assert!(!Arc::ptr_eq(&first, &second));
    assert_eq!(fixture.written(2), 2);
}

#[test]
fn a_late_reply_does_not_count_for_the_next_operation_in_its_slot() {
    let mut fixture = Fixture::new(1);
    let (_, mut first) = fixture.acquire("a");
    assert_eq!(fixture.written(0), 1);
    fixture.wait(TIMEOUT);
    assert_eq!(refusal(&mut first), AcquireOutcome::TimedOut);
    let (_, mut second) = fixture.acquire("b");
    fixture.reply(0, vec![Value::Okay]);
    assert!(second.try_recv().is_err());
}

#[test]
fn a_burst_waits_for_capacity_but_not_beyond_its_deadline() {
    let mut fixture = Fixture::new(1);
    let _burst: Vec<_> = (0..HIGH_WATER_MARK + 9)
        .map(|index| fixture.acquire(&index.to_string()))
        .collect();
    let (_, mut hurried) = fixture.acquire_by("a", Some(fixture.now.plus(TIMEOUT / 10)));
    assert_eq!(fixture.client.links()[0].backlog(), HIGH_WATER_MARK);
    fixture.wait(TIMEOUT / 10);
    assert_eq!(refusal(&mut hurried), AcquireOutcome::CutShort);
    fixture.exchange(0, &Value::Okay);
    fixture.exchange(0, &Value::Okay);
    assert_eq!(fixture.written(0), 9);
}

/// A client with one master and one lock, whose first extension is due.
fn holding() -> (Fixture, Arc<LockState>) {
    let mut fixture = Fixture::new(1);
    let (_, mut result) = fixture.acquire("held");
    fixture.exchange(0, &Value::Okay);
    let (lock, _) = result.try_recv().unwrap().unwrap();
    lock.activate();
    fixture.now = fixture.now.plus(TTL / 3);
    (fixture, lock)
}

fn extensions(fixture: &Fixture) -> usize {
    let running = fixture.client.operations.iter();
    running
        .filter(|it| matches!(it, Running::Extend(_)))
        .count()
}

#[test]
fn renewals_of_queue_places_leave_room_for_extensions() {
    let (mut fixture, _lock) = holding();
    let mailbox = Arc::<crate::engine::shared::Mailbox>::default();
    for number in 0..WATCHDOG_MARK {
        let entry = Entry {
            key: number.to_string().into_bytes().into(),
            id: String::new(),
            joined: Members::NONE.into(),
            doubts_home: false.into(),
            is_submitted: true.into(),
        };
        fixture.send(Request::Queue(QueueUpdate {
            entry: Arc::new(entry),
            change: crate::master::commands::queue::Change::Stay(Duration::ZERO),
            deadline: Moment::ZERO,
            mailbox: Arc::clone(&mailbox),
        }));
    }
    fixture.client.advance(fixture.now);
    assert_eq!(extensions(&fixture), 1);
    let written = fixture.client.links()[0].backlog() - 1;
    assert_eq!(mailbox.take().len(), WATCHDOG_MARK - written);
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
    assert_eq!(lock.loss(), Some(crate::quorum::Loss::Expired));
}

#[test]
fn attempts_are_throttled_while_a_failed_extension_is_retried() {
    let (mut fixture, _lock) = holding();
    fixture.written(0);
    fixture.now = fixture.now.plus(TIMEOUT);
    fixture.client.handle_time(fixture.now);
    fixture.reply(0, vec![Value::Int(1)]);
    let _results = Vec::from_iter((0..100).map(|number| fixture.acquire(&number.to_string())));
    assert_eq!(fixture.client.links()[0].backlog(), THROTTLED_MARK);
    fixture.now = fixture.now.plus(TTL / 10 + TIMEOUT);
    fixture.client.advance(fixture.now);
    assert_eq!(
        fixture.client.links()[0].backlog(),
        100 + extensions(&fixture)
    );
}

#[test]
fn slow_turns_throttle_only_while_an_extension_is_near() {
    let (
        Fixture {
            mut client,
            now: due,
            ..
        },
        _lock,
    ) = holding();
    let mut after = |lag, now| {
        client.handle_lag(lag, now);
        client.requests_per_turn(now)
    };
    assert_eq!(after(TIMEOUT, due.minus(TTL / 4)), HIGH_WATER_MARK / 2);
    assert_eq!(after(TIMEOUT / 100, due), HIGH_WATER_MARK / 2);
    assert_eq!(after(TIMEOUT, due), THROTTLED_MARK / 2);
    assert_eq!(
        after(Duration::ZERO, due.plus(TTL / 4)),
        HIGH_WATER_MARK / 2
    );
}

#[test]
fn requests_wait_for_a_busy_quorum_at_most_a_millisecond() {
    for (in_flight, answered, at_once) in [(63, false, 1), (64, false, 0), (64, true, 1)] {
        let mut fixture = Fixture::new(1);
        let _busy = Vec::from_iter((0..in_flight).map(|index| fixture.acquire(&index.to_string())));
        assert_eq!(fixture.written(0), in_flight);
        let _next = fixture.acquire("a");
        if answered {
            fixture.reply(0, vec![Value::Okay; in_flight]);
        }
        assert_eq!(fixture.written(0), at_once);
        fixture.wait(Duration::from_millis(1));
        assert_eq!(fixture.written(0), 1 - at_once);
    }
}

#[test]
fn an_attempt_waits_for_a_quorum_at_most_for_the_connect_timeout() {
    for connects in [true, false] {
        let mut fixture = Fixture::starting(3);
        let (_, mut result) = fixture.acquire("a");
        fixture.connect(0);
        fixture.wait(CONNECT_TIMEOUT / 2);
        assert_eq!((fixture.written(0), result.is_empty()), (0, true));
        if connects {
            fixture.connect(1);
            assert_eq!(fixture.written(0), 1);
        } else {
            fixture.wait(CONNECT_TIMEOUT / 2);
            assert!(result.try_recv().unwrap().is_err());
        }
    }
}

#[test]
fn a_silent_socket_becomes_suspect_then_stalled_and_recovers() {
    let mut fixture = Fixture::new(1);
    let state = |fixture: &Fixture| {
        let link = &fixture.client.links()[0];
        (link.suspicion().is_some(), link.is_responsive())
    };
    let _attempt = fixture.acquire("a");
    assert_eq!((fixture.written(0), state(&fixture)), (1, (false, true)));
    fixture.wait(TIMEOUT / 4);
    assert_eq!(state(&fixture), (true, true));
    fixture.wait(TIMEOUT);
    assert_eq!(state(&fixture), (true, false));
    fixture.reply(0, vec![Value::Okay]);
    assert_eq!(state(&fixture), (false, true));
}

#[test]
fn a_long_pause_does_not_postpone_the_next_suspicion() {
    let mut fixture = Fixture::new(1);
    let _first = fixture.acquire("a");
    assert_eq!(fixture.written(0), 1);
    fixture.now = fixture.now.plus(5 * TIMEOUT); // no timer fires
    fixture.reply(0, vec![Value::Nil]);
    let _second = fixture.acquire("b");
    assert_ne!(fixture.written(0), 0);
    fixture.wait(TIMEOUT * 3 / 4);
    assert!(fixture.client.links()[0].suspicion().is_some());
}

#[test]
fn a_slow_path_is_suspected_only_once() {
    let mut fixture = Fixture::new(1);
    for (name, suspect) in [("a", true), ("b", false), ("c", false)] {
        let _attempt = fixture.acquire(name);
        assert_eq!(fixture.written(0), 1);
        fixture.wait(TIMEOUT * 7 / 10);
        assert_eq!(fixture.client.links()[0].suspicion().is_some(), suspect);
        fixture.reply(0, vec![Value::Nil]);
    }
}

#[test]
fn r25_a_queued_set_is_not_sent_on_the_next_connection() {
    let mut fixture = Fixture::new(1);
    let _attempt = fixture.acquire("a");
    let lost = Status::Reconnecting(Fault::new(FaultKind::ConnectionLost));
    fixture.client.link_mut(0).set_status(lost, fixture.now);
    fixture.client.handle_connected(0, fixture.now);
    assert_eq!(
        (fixture.written(0), fixture.client.links()[0].backlog()),
        (0, 0)
    );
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

/// A client of replicated masters, whose pipelines end with a write and a `WAIT`.
fn connected_groups(masters: usize) -> Fixture {
    let config = GroupConfig {
        replicas: Some(2),
        ..GroupConfig::default()
    };
    let group = Arc::new(Group::new(config, b"").unwrap());
    let mut fixture = Fixture::of_groups(vec![group; masters]);
    (0..masters).for_each(|master| fixture.connect(master));
    fixture
}

#[test]
fn a_late_record_is_removed_in_the_batch_of_its_delete_however_long_that_waits() {
    let mut fixture = Fixture::new(1);
    let locks = Vec::from_iter((0..1_000).map(|number| {
        let (_, mut granted) = fixture.acquire(&number.to_string());
        fixture.exchange(0, &Value::Okay);
        granted.try_recv().unwrap().unwrap().0
    }));

    // The last of these is the last delete that fits into the first batch.
    let recorded = [0, 1, HIGH_WATER_MARK / 2 - 3];
    for number in recorded {
        let claim = &locks[number].claim;
        claim.record.set("holder".into()).unwrap();
        claim.is_record_late.store(true, Ordering::Relaxed);
    }
    for lock in locks {
        let release = Release {
            claim: Arc::clone(&lock.claim),
            ttl: lock.end(),
            patient: false,
            caller: oneshot::channel().0,
        };
        fixture.send(Request::Release(release, Some(lock)));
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

/// Locks and releases for two minutes. The first group confirms after each of `delays` in turn, in
/// milliseconds, and all other replies come at once. Returns the erratic masters.
fn erratic_groups(delays: &[u64]) -> Vec<usize> {
    let mut fixture = connected_groups(3);
    for delay in delays.iter().cycle().take(120) {
        let (claim, mut granted) = fixture.acquire("a");
        (0..3).for_each(|master| assert_eq!(fixture.written(master), 3));
        for (master, delay) in [(2, 0), (1, 0), (0, *delay)] {
            fixture.wait(Duration::from_millis(delay));
            fixture.reply(master, vec![Value::Okay, Value::Okay, Value::Int(1)]);
        }

        let (lock, _) = granted.try_recv().unwrap().unwrap();
        let (caller, _report) = oneshot::channel();
        let release = Release {
            claim,
            ttl: lock.end(),
            patient: false,
            caller,
        };
        fixture.send(Request::Release(release, Some(lock)));
        (0..3).for_each(|master| fixture.exchange(master, &Value::Int(1)));
        fixture.wait(Duration::from_secs(1));
    }
    fixture.core.telemetry.erratic_masters().iter().collect()
}

#[test]
fn a_group_is_erratic_if_its_replicas_stall_but_not_if_they_are_distant() {
    assert!(erratic_groups(&[150, 170]).is_empty());
    assert_eq!(erratic_groups(&[150, 170, 600]), [0]);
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
        .handle_verdicts(vec![quarantined; masters], true);
    let ((caller, mut result), lease) = (oneshot::channel(), lock.lease());
    let caller = Some(caller);
    fixture.send(Request::Extend(Extend {
        lock,
        lease,
        caller,
    }));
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
    let refused = redis::parse_redis_value(b"-OOM no room\r\n").unwrap();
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
fn silent_replicas_are_named_while_the_marker_is_read_again() {
    let mut fixture = connected_groups(1);
    let _attempt = fixture.acquire("a");
    assert_eq!(fixture.written(0), 3);
    fixture.reply(0, vec![Value::Okay, Value::Okay, Value::Int(0)]);
    fixture.client.handle_verdicts(vec![Voter::UNKNOWN], false);
    let fault = fixture
        .client
        .links()
        .check_voter(0, fixture.now)
        .unwrap_err();
    assert_eq!(fault.kind(), FaultKind::Unconfirmed);
}
