//! Steps the client by hand, without sockets or a runtime.

mod checks;
mod deletes;
mod holding;
mod races;
mod reconnects;
mod slow_attempts;

use super::*;
use crate::answer::Answer;
use crate::config::group::GroupConfig;
use crate::engine::shared::{
    AcquireRequest, AttemptResult, Core, Entry, Extended, LockState, QueueUpdate, Release, Report,
    Settings,
};
use crate::master::commands::parse;
use crate::master::{DeleteCommand, Fault, FaultKind, Group, Key, Keys, Script};
use crate::quorum::{
    AcquireOutcome, AdmissionConfig, Drift, ExtendOutcome, Fanout, Kind, MarkerEditor,
    ReleaseOutcome, RestartPolicy, Retry, Verdict, WaitBudget, WaitPolicy,
};
use crate::sys::clock;
use redis::Value;
use std::assert_matches;
use tokio::sync::oneshot::Receiver;

const TTL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The replies to an extension: the key is ours, has another token, or does not exist.
const EXTENDED: Value = Value::Int(1);
const NOT_OURS: Value = Value::Int(0);
const MISSING: Value = Value::Int(-1);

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
            max_ttl: TTL,
            drift: Drift::default(),
            policy: RestartPolicy::Off,
            roll_call: crate::quorum::ROLL_CALL,
        };
        let settings = Settings {
            fence_jump: true,
            keeps_ledger: true,
            is_external: false,
            takes_locks: true,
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
        client.handle_verdicts(vec![voter; masters], true, false, Moment::ZERO);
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

    /// Breaks the master's socket. Its replacement is still connecting.
    fn reset(&mut self, master: usize) {
        let lost = Status::Reconnecting(Fault::new(FaultKind::ConnectionLost));
        self.client.link_mut(master).set_status(lost, self.now);
        self.client.advance(self.now);
    }

    fn reconnect(&mut self, master: usize) {
        self.reset(master);
        self.connect(master);
    }

    fn change_voter(&mut self, master: usize, change: impl FnOnce(&mut Voter)) {
        let links = self.client.links();
        let mut voters = Vec::from_iter((0..links.len()).map(|index| links.voter(index).clone()));
        change(&mut voters[master]);
        self.client.handle_verdicts(voters, true, false, self.now);
    }

    /// The master comes back without its data, and is quarantined.
    fn restart(&mut self, master: usize) {
        self.reconnect(master);
        let verdict = Verdict::QuarantinedUntil(self.now.plus(TTL));
        self.change_voter(master, |voter| voter.verdict = verdict);
    }

    fn request(&self, name: &str, deadline: Option<Moment>) -> AcquireRequest {
        let keys = Keys::One(Key::from(name.as_bytes()));
        let policy = deadline.map_or(WaitPolicy::Forever, |end| {
            WaitPolicy::AtMost(self.now.until(end))
        });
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
            budget: WaitBudget::begin(policy, TIMEOUT, &self.core.roll_calls(), self.now),
            deadline,
            fanout: Fanout::All,
            skips_slow: false,
            awaits_counters: false,
        }
    }

    fn acquire_by(
        &mut self,
        name: &str,
        deadline: Option<Moment>,
    ) -> (Arc<Claim>, Receiver<AttemptResult>) {
        self.attempt(self.request(name, deadline))
    }

    /// Starts an attempt. A fenced one finds all counters intact.
    fn attempt(&mut self, request: AcquireRequest) -> (Arc<Claim>, Receiver<AttemptResult>) {
        let claim = Claim::of(&request, crate::sys::random::token());
        let (caller, result) = oneshot::channel();
        let acquire = Acquire {
            request,
            claim: Arc::clone(&claim),
            caller,
        };
        self.send(Request::Acquire(acquire));

        if let Some(Event::Restore(acquire)) = self.client.poll_event() {
            let counters = Counters {
                start: None,
                intact: self.core.all_masters(),
                may_repeat: false,
                floor: None,
                bounded: Members::NONE,
                is_hurried: false,
            };
            self.client.begin_attempt(acquire, Some(counters), self.now);
        }
        (claim, result)
    }

    fn acquire_fenced(&mut self, name: &str) -> Receiver<AttemptResult> {
        let request = AcquireRequest {
            fenced: true,
            ..self.request(name, None)
        };
        self.attempt(request).1
    }

    /// A lock that every master has granted, and that its caller has not received yet.
    fn grant(&mut self, name: &str, ttl: Duration) -> Arc<LockState> {
        let request = AcquireRequest {
            lease: self.core.lease(ttl).unwrap(),
            ..self.request(name, None)
        };
        let (_, mut result) = self.attempt(request);
        for master in self.core.all_masters().iter() {
            self.exchange(master, &Value::Okay);
        }
        result.try_recv().unwrap().unwrap().0
    }

    fn hold(&mut self, name: &str) -> Arc<LockState> {
        let lock = self.grant(name, TTL);
        lock.activate();
        lock
    }

    fn extend(&mut self, lock: &Arc<LockState>, ttl: Duration) -> Receiver<Extended> {
        let (caller, result) = oneshot::channel();
        self.send(Request::Extend(Extend {
            lock: Arc::clone(lock),
            lease: self.core.lease(ttl).unwrap(),
            caller: Some(caller),
        }));
        result
    }

    fn release(&mut self, lock: &Arc<LockState>) -> Receiver<Report> {
        let (caller, report) = oneshot::channel();
        let release = Release {
            claim: Arc::clone(&lock.claim),
            ttl: lock.end(),
            patient: false,
            caller,
        };
        self.send(Request::Release(release, Some(Arc::clone(lock))));
        report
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

    /// Writes the next batch, and returns its [commands](describe).
    fn commands(&mut self, master: usize) -> Vec<String> {
        let batch = self.batch(master);
        let commands = batch.iter().flat_map(|batch| batch.pipeline.cmd_iter());
        commands.map(describe).collect()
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
        assert!(commands > 0, "nothing is written to master {master}");
        self.reply(master, vec![value.clone(); commands]);
    }

    /// One [exchange](Self::exchange) with each master in turn.
    fn exchange_each(&mut self, values: impl IntoIterator<Item = Value>) {
        for (master, value) in values.into_iter().enumerate() {
            self.exchange(master, &value);
        }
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

/// A command without its token. A script has its name in place of `EVAL`, the text and the number of
/// keys.
fn describe(cmd: &redis::Cmd) -> String {
    use Script::{AcquireFenced, AcquireFloored, Delete, Preflight, Raise, Release, Spread};

    let mut words = Vec::from_iter(cmd.args_iter().filter_map(|arg| match arg {
        redis::Arg::Simple(word) => Some(String::from_utf8_lossy(word).into_owned()),
        _ => None,
    }));
    if words[0] == "EVAL" {
        let fencing = [AcquireFenced, AcquireFloored, Raise, Spread];
        let others = [Script::Extend, Delete, Release, Preflight];
        let mut scripts = fencing.iter().chain(&others);
        let script = scripts.find(|script| script.text() == words[1]);
        let name = script.map_or("EVAL".to_owned(), |script| format!("{script:?}"));
        words.splice(..3, [name]);
    }

    let token_length = crate::sys::random::token().as_str().len();
    words.retain(|word| word.len() != token_length);
    words.join(" ")
}

const NOTHING: [&str; 0] = [];

fn error(text: &str) -> Value {
    redis::parse_redis_value(format!("-{text}\r\n").as_bytes()).unwrap()
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[track_caller]
fn assert_extended_or_unsure(outcome: ExtendOutcome, is_extended: bool) {
    if is_extended {
        assert_matches!(outcome, ExtendOutcome::Extended { .. });
    } else {
        assert_eq!(outcome, ExtendOutcome::Unsure);
    }
}

fn refusal(result: &mut Receiver<AttemptResult>) -> AcquireOutcome {
    result.try_recv().unwrap().err().unwrap().summary.outcome
}

#[test]
fn a_cycle_is_decided_at_the_quorum_and_leaves_nothing() {
    let mut fixture = Fixture::new(3);
    let (_, mut result) = fixture.acquire("a");
    fixture.exchange(0, &Value::Okay);
    assert!(result.try_recv().is_err());
    fixture.exchange(1, &Value::Okay);
    let (lock, _) = result.try_recv().unwrap().unwrap();
    fixture.exchange(2, &Value::Okay);
    assert_eq!(lock.grants(), 3);

    let mut report = fixture.release(&lock);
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

#[test]
fn fenced_attempts_give_back_their_share_of_the_capacity() {
    let mut fixture = Fixture::new(1);
    for _ in 0..HIGH_WATER_MARK {
        let _result = fixture.acquire_fenced("a");
        fixture.exchange(0, &Value::Nil);
    }

    let _last = fixture.acquire_fenced("a");
    assert_eq!(fixture.written(0), 1, "the capacity is used up");
}

/// A client with one master and one lock, whose first extension is due.
fn holding() -> (Fixture, Arc<LockState>) {
    let mut fixture = Fixture::new(1);
    let lock = fixture.hold("held");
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

/// Locks and releases for two minutes. The first group confirms after each of `delays` in turn, in
/// milliseconds, and all other replies come at once. Returns the erratic masters.
fn erratic_groups(delays: &[u64]) -> Vec<usize> {
    let mut fixture = connected_groups(3);
    for delay in delays.iter().cycle().take(120) {
        let (_, mut granted) = fixture.acquire("a");
        (0..3).for_each(|master| assert_eq!(fixture.written(master), 3));
        for (master, delay) in [(2, 0), (1, 0), (0, *delay)] {
            fixture.wait(Duration::from_millis(delay));
            fixture.reply(master, vec![Value::Okay, Value::Okay, Value::Int(1)]);
        }

        let (lock, _) = granted.try_recv().unwrap().unwrap();
        let _report = fixture.release(&lock);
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

#[test]
fn silent_replicas_are_named_while_the_marker_is_read_again() {
    let mut fixture = connected_groups(1);
    let _attempt = fixture.acquire("a");
    assert_eq!(fixture.written(0), 3);
    fixture.reply(0, vec![Value::Okay, Value::Okay, Value::Int(0)]);
    fixture
        .client
        .handle_verdicts(vec![Voter::UNKNOWN], false, false, fixture.now);
    let fault = fixture
        .client
        .links()
        .check_voter(0, fixture.now)
        .unwrap_err();
    assert_eq!(fault.kind(), FaultKind::Unconfirmed);
}

/// A merged request must be a single command, so merging these would drop one of each pair.
#[test]
fn a_request_of_several_commands_is_not_merged_with_its_neighbours() {
    let send_pair = |fixture: &mut Fixture| {
        let pair = Command::Many(vec![redis::cmd("TIME"), redis::cmd("PING")]);
        let link = fixture.client.link_mut(0);
        link.send(pair, Replay::Never, ReplyTo::Nobody, None);
    };

    let mut fixture = Fixture::new(1);
    send_pair(&mut fixture);
    let _attempts = ["a", "b", "c", "d"].map(|name| fixture.acquire_fenced(name));
    send_pair(&mut fixture);

    let commands = fixture.commands(0);
    assert_eq!(commands.len(), 5, "{commands:?}");
    assert_eq!([&commands[..2], &commands[3..]], [["TIME", "PING"]; 2]);
}
