//! Running clients are upgraded from the last release one at a time, under that release's ACLs.
//! Nothing pauses, repeats or goes back.
//!
//! In stage N, the first N clients use this binary. A stage ends when every client has made
//! progress in it, and the clients do not stop between stages.

use super::groups::{PREFIX, create_user};
use super::stored::PERIOD;
use super::{released, released_acl, server_with_users};
use crate::support::{PATIENCE, Said, WAIT_LIMIT, bare, output, run};
use quorumlock_masters::{Cluster, Fleet, Group, SentinelGroup, Server, Stopwatch};
use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use tempfile::TempDir;

const CLIENTS: usize = 3;
/// How often each client must finish each task in a stage.
const ROUNDS: usize = 3;
/// For how many periods each job must run in a stage.
const PERIODS: usize = 2;
/// Far above any token that these clients count up to, and far below the clock in microseconds.
const TOKEN_LIMIT: u64 = 1 << 31;

/// `mkdir` fails if another holder is inside.
const CRITICAL_SECTION: &str =
    "mkdir held && echo $QUORUMLOCK_FENCE >>tokens && sleep 0.05 && rmdir held";

#[test]
#[ignore = "long: release_binary"]
fn clients_are_upgraded_on_one_server() {
    upgrade_on_masters(1);
}

#[test]
#[ignore = "long: release_binary"]
fn clients_are_upgraded_on_three_masters() {
    upgrade_on_masters(3);
}

#[test]
#[ignore = "long: release_binary"]
fn clients_are_upgraded_with_sentinel() {
    let group = Group::with(2, &Server::builder().undeclared());
    let group = SentinelGroup::around(group, &Server::builder());
    create_user(&group, &released_acl("group.acl"));
    create_user(group.sentinels(), &released_acl("sentinel.acl"));

    let url = group.url() + "&sentinel_username=app&sentinel_password=PASSWORD";
    upgrade(&Deployment::new(
        &url,
        "app:PASSWORD",
        "locks:",
        &group[..1],
    ));
}

#[test]
#[ignore = "long: release_binary"]
fn clients_are_upgraded_in_a_cluster() {
    let cluster = Cluster::with(2, &Server::builder().undeclared());
    create_user(&cluster, &released_acl("cluster.acl"));

    let primary = std::slice::from_ref(&cluster[cluster.primary(PREFIX)]);
    upgrade(&Deployment::new(
        &cluster.url(),
        "app:PASSWORD",
        PREFIX,
        primary,
    ));
}

fn upgrade_on_masters(count: usize) {
    let fleet = Fleet::with(count, |_| server_with_users().undeclared()).unwrap();
    let urls = fleet.urls().join(",");
    upgrade(&Deployment::new(
        &urls,
        "quorumlock:change-me",
        "locks:",
        &fleet,
    ));
}

fn upgrade(deployment: &Deployment<'_>) {
    output(deployment.configure(released()), ["masters", "admit"]).expect(0);
    let markers = deployment.markers();

    thread::scope(|scope| {
        // A failed assertion drops the receiver, which stops the clients.
        let (sender, outcomes) = channel();
        for client in 0..CLIENTS {
            // The lock has a loop of its own, so that somebody is always waiting for it.
            for tasks in [
                &[Task::Contend][..],
                &[Task::Try, Task::Periodic, Task::AtMostOnce],
            ] {
                let sender = sender.clone();
                scope.spawn(move || deployment.repeat(client, tasks, &sender));
            }
        }
        drop(sender);

        for stage in 0..=CLIENTS {
            deployment.stage.store(stage, Ordering::SeqCst);
            await_progress(stage, &outcomes);
            deployment.assert_clients_share_job_records(stage);
            assert_eq!(deployment.markers(), markers, "in stage {stage}");
        }

        deployment.is_stopping.store(true, Ordering::SeqCst);
        outcomes.iter().for_each(|outcome| outcome.check());
    });

    assert_eq!(deployment.markers(), markers);
    for log in ["tokens", "periodic", "at-most-once"] {
        deployment.assert_increasing(log);
    }
}

/// Checks the clients' outcomes until each has done every task in this stage, and the jobs have run.
fn await_progress(stage: usize, outcomes: &Receiver<Outcome>) {
    let mut missing = Vec::new();
    for client in 0..CLIENTS {
        let tasks = Task::ALL.map(|task| Progress::Finished { client, task });
        missing.extend(tasks.repeat(ROUNDS));
    }
    missing.extend(
        [Task::Periodic, Task::AtMostOnce]
            .map(Progress::Ran)
            .repeat(PERIODS),
    );

    let mut since_progress = Stopwatch::start();
    while !missing.is_empty() {
        let left = WAIT_LIMIT.checked_sub(since_progress.elapsed());
        let Some(outcome) = left.and_then(|left| outcomes.recv_timeout(left).ok()) else {
            panic!("stage {stage} has stalled without {missing:?}");
        };
        outcome.check();
        if outcome.stage != stage {
            continue;
        }

        for progress in outcome.progress() {
            if let Some(index) = missing.iter().position(|awaited| *awaited == progress) {
                missing.remove(index);
                since_progress = Stopwatch::start();
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// A client has run a task, or skipped it because its period was recorded.
    Finished { client: usize, task: Task },
    /// Any client has run it.
    Ran(Task),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    /// Waits for the fenced lock that all clients want.
    Contend,
    /// Tries once for a fenced lock with an unused name, so it fails where the others would wait.
    Try,
    Periodic,
    AtMostOnce,
}

impl Task {
    const ALL: [Self; 4] = [Self::Contend, Self::Try, Self::Periodic, Self::AtMostOnce];

    fn arguments(self, client: usize, round: usize) -> Vec<String> {
        let wait = format!("--wait {}s", WAIT_LIMIT.as_secs());
        let (options, script) = match self {
            Self::Contend => (format!("contended --fenced {wait}"), CRITICAL_SECTION),
            Self::Try => (format!("try-{client}-{round} --fenced --no-wait"), "true"),
            Self::Periodic => (
                format!("periodic --once-per 1s {wait}"),
                "echo $QUORUMLOCK_PERIOD_START >>periodic",
            ),
            Self::AtMostOnce => (
                format!("at-most-once --once-per 1s --at-most-once {wait}"),
                "echo $QUORUMLOCK_PERIOD_START >>at-most-once",
            ),
        };
        run(&options, &["sh", "-c", script])
    }
}

/// A finished command of a client's loop.
#[derive(Debug)]
struct Outcome {
    /// The stage in which it started.
    stage: usize,
    client: usize,
    task: Task,
    said: Said,
}

impl Outcome {
    fn progress(&self) -> Vec<Progress> {
        let Self { client, task, .. } = *self;
        let mut progress = vec![Progress::Finished { client, task }];
        if self.said.report()["outcome"] == "exited" {
            progress.push(Progress::Ran(task));
        }
        progress
    }

    fn check(&self) {
        assert_eq!(self.said.code(), 0, "{self:?}");

        let report = self.said.report();
        match self.task {
            Task::Contend | Task::Try => {
                assert!(report["fence"].as_u64().unwrap() < TOKEN_LIMIT, "{self:?}");
                assert_eq!(report["fence_may_repeat"], false, "{self:?}");
                assert_eq!(report["released"], true, "{self:?}");
            }
            Task::Periodic | Task::AtMostOnce => {
                assert_eq!(report["period"]["may_repeat"], false, "{self:?}");
                assert_eq!(report["period"]["recorded"], true, "{self:?}");
            }
        }
    }
}

/// The servers, and what their clients share.
struct Deployment<'a> {
    urls: String,
    prefix: &'a str,
    /// The servers that grant the locks.
    primaries: &'a [Server],
    /// The commands' working directory, with the logs that they write while they hold a lock.
    folder: TempDir,
    stage: AtomicUsize,
    is_stopping: AtomicBool,
}

impl<'a> Deployment<'a> {
    fn new(urls: &str, login: &str, prefix: &'a str, primaries: &'a [Server]) -> Self {
        Self {
            urls: urls.replace("//", &format!("//{login}@")),
            prefix,
            primaries,
            folder: tempfile::tempdir().unwrap(),
            stage: AtomicUsize::new(0),
            is_stopping: AtomicBool::new(false),
        }
    }

    fn configure(&self, mut binary: Command) -> Command {
        binary
            .args(["--masters", &self.urls, "--prefix", self.prefix])
            .args(["--timeout", PATIENCE, "--json"])
            .current_dir(&self.folder);
        binary
    }

    fn command(&self, client: usize, stage: usize) -> Command {
        self.configure(if client < stage { bare() } else { released() })
    }

    /// Runs a client's tasks in turn, each with the binary that it has at that time.
    fn repeat(&self, client: usize, tasks: &[Task], outcomes: &Sender<Outcome>) {
        for (round, &task) in tasks.iter().cycle().enumerate() {
            let stage = self.stage.load(Ordering::SeqCst);
            let said = output(self.command(client, stage), task.arguments(client, round));
            let outcome = Outcome {
                stage,
                client,
                task,
                said,
            };
            if outcomes.send(outcome).is_err() || self.is_stopping.load(Ordering::SeqCst) {
                return;
            }
        }
    }

    /// Each client runs a job of each kind, which the next one must skip.
    ///
    /// The loops alone would not show that in both directions, since the faster binary can win
    /// every period.
    fn assert_clients_share_job_records(&self, stage: usize) {
        for (kind, flag) in [("periodic", ""), ("at-most-once", "--at-most-once")] {
            for first in 0..CLIENTS {
                let options = format!("{kind}-{stage}-{first} {PERIOD} {flag} --no-wait");
                for (client, expected) in [(first, "ran\n"), ((first + 1) % CLIENTS, "")] {
                    let arguments = run(&options, &["echo", "ran"]);
                    let said = output(self.command(client, stage), arguments);
                    assert_eq!(said.expect(0).out, expected, "{options}: {said:?}");
                }
            }
        }
    }

    /// Each primary's restart marker, which a quarantine or a roll call would replace permanently.
    ///
    /// No command need fail for either: a roll call delays even a single try, and the other masters
    /// outvote one in quarantine.
    fn markers(&self) -> Vec<String> {
        let marker = |server: &Server| {
            // In a Cluster, the name ends with the hash tag.
            let name = server.command(&["KEYS", "quorumlock:member*"]).unwrap();
            let marker = server
                .get(name.text())
                .unwrap_or_else(|| panic!("no marker: {name:?}"));
            String::from_utf8(marker).unwrap()
        };
        self.primaries.iter().map(marker).collect()
    }

    /// Asserts that no token or period in this log repeats or goes back.
    fn assert_increasing(&self, log: &str) {
        let text = fs::read_to_string(self.folder.path().join(log)).unwrap();
        let numbers = Vec::from_iter(text.lines().map(|line| line.parse::<u64>().unwrap()));
        let is_increasing = numbers.is_sorted_by(|earlier, later| earlier < later);
        assert!(is_increasing, "{log}: {numbers:?}");
    }
}
