//! The recipe of `docs/capacity.md` and `examples/shards.rs`, on a real Cluster.
//!
//! `crates/python/tests/test_capacity.py` runs the page's Python and shell blocks.

#[path = "../../examples/shards.rs"]
#[expect(dead_code, unreachable_pub, reason = "written as a program of its own")]
mod recipe;

use crate::fixture::{GROUP_LIMIT, connect_with, within};
use crate::support::{block_on, eventually, ms, patient};
use quorumlock::Redlock;
use quorumlock_masters::{Cluster, Server};
use recipe::{PREFIXES, shard_of, while_both_held};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use tokio::task::JoinHandle;

const PAGE: &str = include_str!("../../docs/capacity.md");

/// Names for each way from two prefixes to three: 0 to 0, 1 and 2, and 1 to 0, 1 and 2.
const NAMES: [&str; 6] = [
    "order:3", "order:9", "order:7", "order:2", "order:5", "order:1",
];

/// The page's definition of a function, up to the next blank line.
fn definition(start: &str) -> &'static str {
    let rest = &PAGE[PAGE.find(start).expect(start)..];
    rest.split("\n\n").next().unwrap()
}

/// Asserts that a program, given names as arguments, prints the same numbers as the Rust example.
fn assert_hashes_like_rust(program: &str, script: &str) {
    let awkward = ["", "a b", "-n", "100%s", "a\\nb", "line\n", "zürich:東京"];
    let mut names = Vec::from(awkward.map(String::from));
    names.extend((0..30).map(|number| format!("order:{number}")));

    // With the largest count, nearly all bits of the hash are compared.
    for count in [2, 3, 4_000_000_007] {
        let output = Command::new(program)
            .args(["-c", script, &count.to_string()])
            .args(&names)
            .env("PYTHONUTF8", "1")
            .output()
            .unwrap();

        let printed = String::from_utf8_lossy(&output.stdout);
        let expected = names.iter().map(|name| shard_of(name, count).to_string());
        assert_eq!(
            Vec::from_iter(printed.lines()),
            Vec::from_iter(expected),
            "{output:?}"
        );
    }
}

#[test]
fn the_shell_hashes_like_rust() {
    let function = definition("shard_of() {");
    let script = format!("{function}\nfor name; do shard_of \"$name\" \"$0\"; done");
    assert_hashes_like_rust("bash", &script);
}

#[test]
#[ignore = "needs python3"]
fn python_hashes_like_rust() {
    let function = definition("def shard_of(");
    let calls = "for name in sys.argv[2:]: print(shard_of(name, int(sys.argv[1])))";
    let script = format!("import hashlib, sys\n{function}\n{calls}");
    assert_hashes_like_rust("python3", &script);
}

/// A Cluster with a shard for each prefix. The harness gives its last node almost no slots.
fn three_shards() -> Cluster {
    let cluster = Cluster::start(0);
    let slot = cluster.slot(PREFIXES[1]).to_string();
    let last = cluster[2].command(&["CLUSTER", "MYID"]).unwrap().text();
    for node in cluster.iter().rev() {
        let assign = ["CLUSTER", "SETSLOT", &slot, "NODE", &last];
        node.command(&assign).unwrap();
    }
    cluster
}

/// The handles of one process.
async fn connect(cluster: &Cluster) -> Vec<Redlock> {
    let mut handles = Vec::new();
    for prefix in PREFIXES {
        handles.push(connect_with(patient().master(cluster.url()).prefix(prefix)).await);
    }
    handles
}

#[test]
fn each_of_three_shards_gets_about_a_third_of_the_locks() {
    let cluster = three_shards();
    block_on(async {
        let handles = connect(&cluster).await;
        let mut guards = Vec::new();
        for name in (0..300).map(|number| format!("order:{number}")) {
            let lock = handles[shard_of(&name, handles.len())].lock(name);
            guards.push(lock.try_acquire().await.unwrap());
        }

        let locks_on = |node: &Server| {
            let keys = node.keys();
            keys.iter()
                .filter(|key| key.starts_with(b"{locks-"))
                .count()
        };
        let counts = Vec::from_iter(cluster.iter().map(locks_on));
        assert_eq!(counts.iter().sum::<usize>(), 300);
        assert!(
            counts.iter().all(|count| (80..=120).contains(count)),
            "{counts:?}"
        );
    });
}

/// The versions of an application that changes from two prefixes to three.
#[derive(Clone, Copy)]
enum Version {
    Two,
    Both,
    Three,
}

/// What the workers do under their locks.
#[derive(Default)]
struct Work {
    holders: [AtomicUsize; NAMES.len()],
    overlaps: AtomicUsize,
    jobs: AtomicUsize,
}

impl Work {
    async fn on(&self, name: usize) {
        let others = self.holders[name].fetch_add(1, SeqCst);
        self.overlaps.fetch_add(others, SeqCst);
        tokio::time::sleep(ms(50)).await;
        self.holders[name].fetch_sub(1, SeqCst);
        self.jobs.fetch_add(1, SeqCst);
    }

    async fn under(&self, version: Version, handles: &[Redlock], name: usize) {
        let under_one = |count| {
            let lock = handles[shard_of(NAMES[name], count)].lock(NAMES[name]);
            lock.while_held(|_| self.on(name))
        };
        let outcome = match version {
            Version::Two => under_one(2).await,
            Version::Both => while_both_held(handles, NAMES[name], self.on(name)).await,
            Version::Three => under_one(3).await,
        };
        outcome.unwrap();
    }

    async fn await_more_jobs(&self) {
        let goal = self.jobs.load(SeqCst) + 3 * NAMES.len();
        assert!(eventually(GROUP_LIMIT, || self.jobs.load(SeqCst) >= goal).await);
    }
}

/// A process that wants all names all the time.
struct Worker {
    is_stopping: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Worker {
    async fn start(cluster: &Cluster, version: Version, work: &Arc<Work>) -> Self {
        let handles = connect(cluster).await;
        let is_stopping = Arc::new(AtomicBool::new(false));
        let spawn = |name| {
            let (handles, work) = (handles.clone(), Arc::clone(work));
            let is_stopping = Arc::clone(&is_stopping);
            tokio::spawn(async move {
                while !is_stopping.load(SeqCst) {
                    work.under(version, &handles, name).await;
                }
            })
        };
        let tasks = (0..NAMES.len()).map(spawn).collect();
        Self { is_stopping, tasks }
    }

    async fn stop(self) {
        self.is_stopping.store(true, SeqCst);
        for task in self.tasks {
            within(GROUP_LIMIT, "the last job", task).await.unwrap();
        }
    }
}

/// Replaces three busy workers one at a time with each version in turn. Returns the overlaps.
async fn roll_out(cluster: &Cluster, versions: &[Version]) -> usize {
    let work = Arc::new(Work::default());
    let mut workers = Vec::new();
    for &version in versions {
        for _ in 0..3 {
            if workers.len() == 3 {
                Worker::stop(workers.remove(0)).await;
            }
            workers.push(Worker::start(cluster, version, &work).await);
            work.await_more_jobs().await;
        }
    }

    for worker in workers {
        worker.stop().await;
    }
    work.overlaps.load(SeqCst)
}

#[test]
#[ignore = "slow"]
fn a_change_from_two_prefixes_to_three_overlaps_only_without_both_locks() {
    let moves = NAMES.map(|name| (shard_of(name, 2), shard_of(name, 3)));
    assert_eq!(moves, [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1), (1, 2)]);

    let cluster = three_shards();
    block_on(async {
        let documented = [Version::Two, Version::Both, Version::Three];
        assert_eq!(roll_out(&cluster, &documented).await, 0);

        let shortcut = [Version::Two, Version::Three];
        assert!(roll_out(&cluster, &shortcut).await > 0);
    });
}
