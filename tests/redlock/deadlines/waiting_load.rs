//! Waiters put little load on the masters (case 27).
//!
//! A waiter whose queue answers late goes ahead, so only virtual time bounds the attempts of many
//! handles. Real servers show what each attempt costs, and what is sent besides.

use crate::fixture::{PROMPTLY, paused};
use crate::support::{connect_all, eventually, ms, secs};
use quorumlock::Redlock;
use quorumlock_masters::{Fleet, Stopwatch};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const WAITERS: usize = 50;

/// What a handle sends while `a` is held or waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// A step of an attempt that is sent at most once, named by its text.
    Step(&'static str),
    /// A reading that follows each `SET`, and that a handle repeats each second while it may hold a lock.
    Check(&'static str),
    Queue,
    /// A socket looks for a ledger and for replicas every 10 s.
    Poll,
    /// The holder's extensions and record, and what a socket sends once.
    Other,
}

const LEDGER_POLL: &str = "quorumlock:bypassed";
const SET: Kind = Kind::Step(r#""SET" "a""#);
const TTL_READ: Kind = Kind::Step(r#""PTTL" "a""#);

impl Kind {
    /// Takes a command as `MONITOR` shows it.
    fn of(command: &str) -> Self {
        const KINDS: [Kind; 10] = [
            Kind::Step(r#""SUBSCRIBE" "quorumlock:roll:"#),
            SET,
            Kind::Check(r#""GET" "quorumlock:member""#),
            Kind::Check(r#""INFO" "memory""#),
            // The rollback, for a master that was not needed to refuse the attempt.
            Kind::Step("return redis.call('DEL',KEYS[1])"),
            Kind::Step(r#""UNSUBSCRIBE" "quorumlock:roll:"#),
            Kind::Step(r#""GET" "a""#),
            TTL_READ,
            Kind::Step(r#""SUBSCRIBE" "quorumlock:free:"#),
            Kind::Step(r#""UNSUBSCRIBE" "quorumlock:free:"#),
        ];
        let is_sent = |kind: &Self| matches!(kind, Self::Step(text) | Self::Check(text) if command.contains(text));

        if command.contains("quorumlock:queue:") {
            Self::Queue
        } else if command.contains(LEDGER_POLL) || command == r#""INFO" "replication""# {
            Self::Poll
        } else {
            KINDS.into_iter().find(is_sent).unwrap_or(Self::Other)
        }
    }
}

/// The commands that one master was sent from the first `SET` on, without handshakes and those that
/// scripts run.
#[derive(Debug)]
struct Load {
    counts: BTreeMap<Kind, u64>,
    sockets: u64,
}

impl Load {
    /// Takes the lines of a `MONITOR` that began before the first connection.
    fn of(lines: &[String]) -> Self {
        let mut counts = BTreeMap::new();
        let mut sockets = BTreeSet::new();

        for line in lines {
            let (_, line) = line.split_once('[').unwrap();
            let (sender, command) = line.split_once("] ").unwrap();
            if sender.ends_with("lua") {
                continue;
            }

            // The first poll ends a handshake. Waiters subscribe on a connection that never polls.
            if command.contains(LEDGER_POLL) {
                sockets.insert(sender);
            }
            let is_past_handshake =
                sockets.contains(sender) || command.contains("quorumlock:free:");

            let kind = Kind::of(command);
            if is_past_handshake && (kind == SET || counts.contains_key(&SET)) {
                *counts.entry(kind).or_default() += 1;
            }
        }

        let sockets = sockets.len() as u64;
        Self { counts, sockets }
    }

    /// `attempts` are those of all handles: one that probes another master subscribes here too.
    fn assert_bounded(&self, waiting_handles: u64, attempts: u64, elapsed: Duration) {
        let every =
            |period: Duration| u64::try_from(elapsed.as_millis() / period.as_millis()).unwrap() + 1;
        let replaced = self.sockets - waiting_handles - 1;

        for (&kind, &count) in &self.counts {
            let limit = match kind {
                Kind::Step(_) => attempts,
                // The holder checks, and so does a waiter whose attempt takes a second.
                Kind::Check(_) => 2 * attempts + every(secs(1)),
                // Subscribing to its turn makes a waiter renew its place early.
                Kind::Queue => waiting_handles * every(ms(900)) + attempts,
                Kind::Poll => 2 * self.sockets * every(secs(10)),
                // Each socket may probe the delete command, and a replacement is admitted again.
                Kind::Other => self.sockets + 10 * replaced + 4 * every(secs(10)),
            };
            assert!(
                count <= limit,
                "{kind:?} exceeds {limit}, for {attempts} attempts in {elapsed:?}: {self:#?}"
            );
        }
        assert!(self.counts.contains_key(&SET), "nothing was counted");
    }
}

fn finished_attempts(handles: &[Redlock]) -> u64 {
    handles.iter().map(|handle| handle.attempts().made).sum()
}

/// Lets [`WAITERS`] tasks wait on `handles` for `span`, and checks the load of each master.
///
/// Returns those loads, and the number of attempts.
async fn wait_on_servers(masters: usize, handles: u64, span: Duration) -> (Vec<Load>, u64) {
    let fleet = Fleet::start(masters);
    let monitors = Vec::from_iter(fleet.iter().map(|server| server.monitor().unwrap()));
    let watch = Stopwatch::start();

    let holder = connect_all(fleet.urls()).await;
    let guard = holder.lock("a").acquire().await.unwrap();
    fleet.assert_key_on_all("a", PROMPTLY);

    let mut clients = Vec::new();
    for _ in 0..handles {
        clients.push(connect_all(fleet.urls()).await);
    }
    let locks = clients
        .iter()
        .cycle()
        .map(|client| client.lock("a").acquire());
    let mut waiters = JoinSet::from_iter(locks.take(WAITERS));
    sleep(span).await;

    // The limits are read last, so that they cover every line. Each handle may be in an attempt.
    let loads = Vec::from_iter(monitors.into_iter().map(|it| Load::of(&it.stop())));
    let attempts = finished_attempts(&clients);
    let begun = holder.attempts().made + attempts + handles;
    for load in &loads {
        load.assert_bounded(handles, begun, watch.elapsed());
    }

    // Only a quorum is certain: a master whose delete is late denies the next holder.
    guard.release().await.unwrap();
    let is_taken = || fleet.holders("a").len() > masters / 2;
    assert!(eventually(PROMPTLY, is_taken).await, "nobody took the lock");

    waiters.shutdown().await;
    fleet.assert_no_key("a", PROMPTLY);
    (loads, attempts)
}

/// Only the head of the local queue makes attempts, and once it is subscribed on a quorum its
/// pauses grow to five seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_27_fifty_waiters_of_one_process_try_as_often_as_one() {
    let check = async |masters| {
        let (loads, attempts) = wait_on_servers(masters, 1, secs(5)).await;
        assert!((3..40).contains(&attempts), "{attempts} attempts");
        loads
    };
    let (sole, _) = tokio::join!(check(1), check(3));

    // Among several masters, a late reply makes the next attempt read them all again.
    assert!(sole[0].counts[&TTL_READ] <= 4, "{sole:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn case_27_fifty_waiting_clients_have_a_bounded_command_rate() {
    let (_, attempts) = wait_on_servers(3, WAITERS as u64, secs(12)).await;
    assert!(
        attempts > WAITERS as u64,
        "nobody waits: {attempts} attempts"
    );
}

#[tokio::test(start_paused = true)]
async fn case_27_clients_behind_the_first_in_line_try_every_five_seconds() {
    let masters = paused().await;
    let _guard = masters.lock("a").acquire().await.unwrap();

    let mut clients = Vec::new();
    for _ in 0..WAITERS {
        clients.push(masters.another().await.unwrap());
    }
    let _waiters = JoinSet::from_iter(clients.iter().map(|client| client.lock("a").acquire()));
    sleep(secs(12)).await;

    let mut attempts = Vec::from_iter(clients.iter().map(|client| client.attempts().made));
    attempts.sort_unstable();
    let first_in_line = attempts.pop().unwrap();
    assert!(first_in_line < 40, "{first_in_line} attempts");
    assert_eq!(attempts, [3; WAITERS - 1]);
}
