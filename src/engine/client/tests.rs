//! Steps the client by hand, without sockets or a runtime.

use super::*;
use crate::answer::Answer;
use crate::config::group::GroupConfig;
use crate::engine::acquire::AttemptResult;
use crate::engine::{AcquireRequest, Settings};
use crate::master::{DeleteCommand, Fault, FaultKind, Group, Key, Keys, primitive_for};
use crate::quorum::{
    AcquireOutcome, AdmissionConfig, Drift, ExtendOutcome, Fanout, MarkerEditor, ReleaseOutcome,
    RestartPolicy, Retry, Verdict,
};
use crate::sys::clock;
use redis::Value;
use tokio::sync::oneshot::Receiver;

const TTL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

struct Rig {
    client: Client,
    core: Arc<Core>,
    now: Moment,
}

impl Rig {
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
            terms: QuorumConfig {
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
        let mut client = Client::new(&core);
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
        let mut rig = Self::starting(masters);
        (0..masters).for_each(|master| rig.connect(master));
        rig
    }

    fn send(&mut self, request: Request) {
        self.client.handle_request(request, self.now);
    }

    fn connect(&mut self, master: usize) {
        self.client.handle_connected(master, self.now);
        self.client.advance(self.now);
    }

    fn acquire_by(
        &mut self,
        name: &str,
        deadline: Option<Moment>,
    ) -> (Arc<Claim>, Receiver<AttemptResult>) {
        let keys = Keys::One(Key::from(name.as_bytes()));
        let token = self.core.tokens.draw();
        let request = AcquireRequest {
            resources: keys.clone(),
            keys: keys.clone(),
            fenced: false,
            shared: false,
            slot: None,
            lease: self.core.lease(TTL).unwrap(),
            min_validity: Duration::ZERO,
            watchdog: true,
            max_hold: None,
            label: None,
            deadline,
            approach: Fanout::All,
            skips_slow: false,
        };
        let primitive = primitive_for(&keys, &token, false);
        let claim = Claim::new(primitive, keys, token, 30_000);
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
    let mut rig = Rig::new(3);
    let (claim, mut result) = rig.acquire("a");
    rig.exchange(0, &Value::Okay);
    assert!(result.try_recv().is_err());
    rig.exchange(1, &Value::Okay);
    let (lock, _) = result.try_recv().unwrap().unwrap();
    rig.exchange(2, &Value::Okay);
    assert_eq!(lock.grants(), 3);

    let (caller, mut report) = oneshot::channel();
    let release = Release {
        claim,
        ttl: lock.end(),
        patient: false,
        caller,
    };
    rig.send(Request::Release(release, Some(Arc::clone(&lock))));
    (0..2).for_each(|master| rig.exchange(master, &Value::Int(1)));
    assert_eq!(report.try_recv().unwrap().0, ReleaseOutcome::WasOurs);
    rig.exchange(2, &Value::Int(1));
    assert_eq!(rig.client.poll_timeout(rig.now), Moment::MAX);
    assert_eq!(rig.client.operations.iter().count(), 0);
    assert_eq!(Arc::strong_count(&lock), 1);
    assert!(rig.client.links().iter().all(|link| link.backlog() == 0));
}

#[test]
fn only_masters_in_step_share_a_pipeline() {
    let mut rig = Rig::new(4);
    rig.client.link_mut(3).delete_command = DeleteCommand::DelIfEq;
    let _first = rig.acquire("a");
    let [first, same, other_server] = [0, 1, 3].map(|master| rig.batch(master).unwrap());
    assert!(Arc::ptr_eq(&first, &same) && !Arc::ptr_eq(&first, &other_server));
    let _second = rig.acquire("b");
    let second = rig.batch(0).unwrap();
    assert!(!Arc::ptr_eq(&first, &second));
    assert_eq!(rig.written(2), 2);
}

#[test]
fn a_late_reply_does_not_count_for_the_next_operation_in_its_slot() {
    let mut rig = Rig::new(1);
    let (_, mut first) = rig.acquire("a");
    assert_eq!(rig.written(0), 1);
    rig.wait(TIMEOUT);
    assert_eq!(refusal(&mut first), AcquireOutcome::TimedOut);
    let (_, mut second) = rig.acquire("b");
    rig.reply(0, vec![Value::Okay]);
    assert!(second.try_recv().is_err());
}

#[test]
fn a_burst_waits_for_capacity_but_not_beyond_its_deadline() {
    let mut rig = Rig::new(1);
    let _burst: Vec<_> = (0..HIGH_WATER_MARK + 9)
        .map(|index| rig.acquire(&index.to_string()))
        .collect();
    let (_, mut hurried) = rig.acquire_by("a", Some(rig.now.plus(TIMEOUT / 10)));
    assert_eq!(rig.client.links()[0].backlog(), HIGH_WATER_MARK);
    rig.wait(TIMEOUT / 10);
    assert_eq!(refusal(&mut hurried), AcquireOutcome::CutShort);
    rig.exchange(0, &Value::Okay);
    rig.exchange(0, &Value::Okay);
    assert_eq!(rig.written(0), 9);
}

#[test]
fn requests_wait_for_a_busy_quorum_at_most_a_millisecond() {
    for (in_flight, answered, at_once) in [(63, false, 1), (64, false, 0), (64, true, 1)] {
        let mut rig = Rig::new(1);
        let _busy = Vec::from_iter((0..in_flight).map(|index| rig.acquire(&index.to_string())));
        assert_eq!(rig.written(0), in_flight);
        let _next = rig.acquire("a");
        if answered {
            rig.reply(0, vec![Value::Okay; in_flight]);
        }
        assert_eq!(rig.written(0), at_once);
        rig.wait(Duration::from_millis(1));
        assert_eq!(rig.written(0), 1 - at_once);
    }
}

#[test]
fn an_attempt_waits_for_a_quorum_at_most_for_the_connect_timeout() {
    for connects in [true, false] {
        let mut rig = Rig::starting(3);
        let (_, mut result) = rig.acquire("a");
        rig.connect(0);
        rig.wait(CONNECT_TIMEOUT / 2);
        assert_eq!((rig.written(0), result.is_empty()), (0, true));
        if connects {
            rig.connect(1);
            assert_eq!(rig.written(0), 1);
        } else {
            rig.wait(CONNECT_TIMEOUT / 2);
            assert!(result.try_recv().unwrap().is_err());
        }
    }
}

#[test]
fn a_silent_socket_becomes_suspect_then_stalled_and_recovers() {
    let mut rig = Rig::new(1);
    let state = |rig: &Rig| {
        let link = &rig.client.links()[0];
        (link.suspicion().is_some(), link.is_responsive())
    };
    let _attempt = rig.acquire("a");
    assert_eq!((rig.written(0), state(&rig)), (1, (false, true)));
    rig.wait(TIMEOUT / 4);
    assert_eq!(state(&rig), (true, true));
    rig.wait(TIMEOUT);
    assert_eq!(state(&rig), (true, false));
    rig.reply(0, vec![Value::Okay]);
    assert_eq!(state(&rig), (false, true));
}

#[test]
fn r25_a_verdict_is_worth_nothing_on_the_next_connection() {
    let mut rig = Rig::new(1);
    let _attempt = rig.acquire("a");
    let lost = Status::Reconnecting(Fault::new(FaultKind::ConnectionLost));
    rig.client.link_mut(0).set_status(lost, rig.now);
    rig.client.handle_connected(0, rig.now);
    assert_eq!((rig.written(0), rig.client.links()[0].backlog()), (0, 0));
}

#[test]
fn ending_a_claim_withdraws_its_unwritten_set() {
    let mut rig = Rig::new(1);
    let (claim, _result) = rig.acquire("a");
    claim.end();
    assert_eq!((rig.written(0), rig.client.links()[0].backlog()), (0, 0));
}

#[test]
fn a_delete_that_overtook_its_set_is_sent_again() {
    for (deleted, repeats) in [(0, 1), (1, 0)] {
        let mut rig = Rig::new(1);
        let (claim, _result) = rig.acquire("a");
        assert_eq!(rig.written(0), 1);
        rig.send(Request::RollBack(claim));
        assert_eq!(rig.written(0), 1);
        rig.reply(0, vec![Value::Okay]);
        rig.reply(0, vec![Value::Int(deleted)]);
        assert_eq!(rig.written(0), repeats);
    }
}

fn connected_groups(masters: usize) -> Rig {
    let config = GroupConfig {
        replicas: Some(2),
        ..GroupConfig::default()
    };
    let group = Arc::new(Group::new(config, b"").unwrap());
    let mut rig = Rig::of_groups(vec![group; masters]);
    (0..masters).for_each(|master| rig.connect(master));
    rig
}

/// Extends a lock on groups that are all in quarantine, and answers the extension, the write before
/// WAIT and the WAIT with `replies`. If it must fail, `expected` is the first master's fault.
fn check_extension(masters: usize, replies: &[Value; 3], expected: Option<FaultKind>) {
    let mut rig = connected_groups(masters);
    let exchange = |rig: &mut Rig, replies: &[Value]| {
        for master in 0..masters {
            assert_eq!(rig.written(master), replies.len());
            rig.reply(master, replies.to_vec());
        }
    };
    let (_claim, mut granted) = rig.acquire("a");
    exchange(&mut rig, &[Value::Okay, Value::Okay, Value::Int(1)]);
    let (lock, _) = granted.try_recv().unwrap().unwrap();
    let quarantined = Voter {
        verdict: Verdict::QuarantinedUntil(Moment::MAX),
        ..Voter::UNKNOWN
    };
    rig.client.handle_verdicts(vec![quarantined; masters], true);
    let ((caller, mut result), lease) = (oneshot::channel(), lock.lease());
    let caller = Some(caller);
    rig.send(Request::Extend(Extend {
        lock,
        lease,
        caller,
    }));
    exchange(&mut rig, replies);
    rig.wait(TIMEOUT);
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
    let mut rig = connected_groups(1);
    let _attempt = rig.acquire("a");
    assert_eq!(rig.written(0), 3);
    rig.reply(0, vec![Value::Okay, Value::Okay, Value::Int(0)]);
    rig.client.handle_verdicts(vec![Voter::UNKNOWN], false);
    let fault = rig.client.links().check_voter(0, rig.now).unwrap_err();
    assert_eq!(fault.kind(), FaultKind::Unconfirmed);
}
