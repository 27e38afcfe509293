//! MONITOR on every kind of server: which commands an acquisition, an extension and a release are.

use super::{Operation, Sent, from_clients, ms, operation, token};
use crate::fixture::{SOON, soon};
use crate::support::flavours;
use quorumlock::{Guard, Redlock, Released};
use quorumlock_masters::{Flavour, Fleet, Monitor, Server};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);

/// Three servers of one kind, each under MONITOR, and a client that is connected to all.
struct Watched {
    flavour: Flavour,
    fleet: Fleet,
    monitors: Vec<Monitor>,
    client: Redlock,
}

impl Watched {
    async fn start(flavour: Flavour) -> Self {
        let fleet = Fleet::with(3, |_| Server::builder().flavour(flavour.clone())).unwrap();
        let client = Redlock::connect(fleet.urls()).await.unwrap();
        // Query all three, so that every handshake is complete.
        assert_eq!(client.status("k").await.unwrap().answered(), 3);
        let monitors = fleet
            .iter()
            .map(|server| server.monitor().unwrap())
            .collect();
        Self {
            flavour,
            fleet,
            monitors,
            client,
        }
    }

    /// Each server's commands for the lock, once there are exactly `count`.
    ///
    /// Only the connection that carried the SET counts. On a busy host, a replacement connection
    /// may repeat the delete.
    async fn commands(&self, count: usize) -> Vec<Vec<Vec<String>>> {
        let all = || self.monitors.iter().map(own).collect::<Vec<_>>();
        let came = soon(|| all().iter().all(|commands| commands.len() >= count)).await;
        let all = all();
        let exact = all.iter().all(|commands| commands.len() == count);
        assert!(came && exact, "{:?}: {all:#?}", self.flavour);
        all
    }

    /// The end of a test: nothing more is sent, and no key is left.
    async fn end(self, count: usize) {
        assert!(self.client.close(ms(2_000)).await.is_empty());
        self.commands(count).await;
        self.fleet.assert_no_key("k", SOON);
        assert_eq!(self.fleet.total_keys(), 0);
    }

    /// Asserts that `command` is this server version's compare-and-delete.
    fn check_delete(&self, command: &[String], guard: &Guard) {
        let token = guard.token();
        match self.flavour {
            Flavour::Valkey9 => assert_eq!(command, ["DELIFEQ", "k", token]),
            Flavour::Redis8 => assert_eq!(command, ["DELEX", "k", "IFEQ", token]),
            _ => {
                assert_eq!(command[0], "EVAL");
                assert_eq!(command[2..], ["1", "k", token]);
            }
        }
    }

    /// The commands that scripts ran on any server, except those of the restart check on a new
    /// connection.
    fn run_by_scripts(&self) -> Vec<String> {
        let lines = self.monitors.iter().flat_map(Monitor::lines);
        let is_restart_check = |line: &String| {
            let words = ["\"INFO\"", "\"TIME\"", "\"quorumlock:member\""];
            words.iter().any(|word| line.contains(word))
        };
        lines
            .filter(|line| line.contains(" lua] ") && !is_restart_check(line))
            .collect()
    }
}

/// The commands on the connection that sent the SET.
fn own(monitor: &Monitor) -> Vec<Vec<String>> {
    let sent = from_clients(monitor);
    let Some(set) = sent.iter().find(|sent| sent.words[0] == "SET").cloned() else {
        return Vec::new();
    };
    let (own, others): (Vec<_>, Vec<_>) = sent.into_iter().partition(|sent| sent.from == set.from);
    for other in without_notifications(others) {
        assert_eq!(
            operation(&other.words),
            Some(Operation::Delete),
            "{other:?}"
        );
    }
    without_notifications(own)
        .into_iter()
        .map(|sent| sent.words)
        .collect()
}

/// Removes the release notification that follows each native delete.
fn without_notifications(sent: Vec<Sent>) -> Vec<Sent> {
    let mut kept: Vec<Sent> = Vec::new();
    let mut behind_delete = false;
    for sent in sent {
        if sent.words[0] == "PUBLISH" {
            let deleted = kept.last().filter(|_| behind_delete).unwrap();
            assert!(deleted.words[0].starts_with("DEL"), "{deleted:?}");
            let (key, token) = (&deleted.words[1], token(&deleted.words));
            assert_eq!(sent.words[1..], [&format!("quorumlock:free:{key}"), token]);
            behind_delete = false;
        } else {
            behind_delete = true;
            kept.push(sent);
        }
    }
    kept
}

/// Runs the test on every installed kind of server.
async fn on_all<F: Future<Output = ()>>(run: impl Fn(Watched) -> F) {
    for flavour in flavours() {
        run(Watched::start(flavour).await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquisition_is_one_set_and_a_release_one_command() {
    on_all(|watched| async move {
        let guard = watched.client.lock("k").ttl(TTL).acquire().await.unwrap();
        for commands in watched.commands(1).await {
            assert_eq!(
                commands[0],
                ["SET", "k", guard.token(), "NX", "PX", "10000"]
            );
        }
        assert!(
            watched.run_by_scripts().is_empty(),
            "an acquisition ran a script"
        );
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        for commands in watched.commands(2).await {
            watched.check_delete(&commands[1], &guard);
        }
        let by_script = watched.run_by_scripts();
        assert_eq!(
            by_script.is_empty(),
            matches!(watched.flavour, Flavour::Valkey9 | Flavour::Redis8),
            "{by_script:#?}"
        );
        // Neither the dropped guard nor the second call sends anything more.
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        drop(guard);
        watched.end(2).await;
    })
    .await;
}

/// Only a release publishes, once per master: in its script or after the native delete.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_release_notifies_waiters_and_only_once() {
    on_all(|watched| async move {
        let reported = || {
            let publishes = |monitor: &Monitor| monitor.lines_of("PUBLISH").len();
            watched.monitors.iter().map(publishes).collect::<Vec<_>>()
        };
        for releases in 1..=3 {
            let guard = watched.client.lock("k").ttl(TTL).acquire().await.unwrap();
            // A SET that was not yet written when the lock is released is never sent.
            assert!(soon(|| guard.grants() == 3).await);
            watched.client.lock("k").try_acquire().await.unwrap_err();
            if releases % 2 == 0 {
                drop(guard);
            } else {
                assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
            }
            let all = || reported().iter().all(|count| *count >= releases);
            assert!(soon(all).await, "{:?}", reported());
        }
        // Two masters have a foreign key, so the third one's grant is rolled back.
        for server in &watched.fleet[..2] {
            server.command(&["SET", "k", "somebody"]).unwrap();
        }
        watched.client.lock("k").try_acquire().await.unwrap_err();
        let undone = || !watched.fleet[2].exists("k");
        assert!(soon(undone).await);
        for server in &watched.fleet[..2] {
            server.command(&["DEL", "k"]).unwrap();
        }
        assert!(watched.client.close(ms(2_000)).await.is_empty());
        assert_eq!(reported(), [3, 3, 3]);
        watched.fleet.assert_no_key("k", SOON);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_guard_is_one_command() {
    on_all(|watched| async move {
        let guard = watched.client.lock("k").ttl(TTL).acquire().await.unwrap();
        watched.commands(1).await;
        drop(guard);
        let commands = watched.commands(2).await;
        assert!(
            commands
                .iter()
                .all(|commands| commands[1].contains(&"k".to_owned()))
        );
        watched.end(2).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_by_hand_is_one_command() {
    on_all(|watched| async move {
        let guard = watched.client.lock("k").ttl(TTL).acquire().await.unwrap();
        watched.commands(1).await;
        guard.extend(TTL).await.unwrap();
        for commands in watched.commands(2).await {
            assert_eq!(commands[1][0], "EVAL");
            assert_eq!(commands[1][2..5], ["1", "k", guard.token()]);
        }
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        watched.end(3).await;
    })
    .await;
}

/// In back-to-back cycles, each SET is followed by its own delete before the next SET. A SET that
/// was still unwritten at the release is never sent, so the counts can differ by master.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cycles_are_sets_and_deletes_in_turn() {
    on_all(|watched| async move {
        for _ in 0..50 {
            let guard = watched
                .client
                .lock("k")
                .ttl(TTL)
                .try_acquire()
                .await
                .unwrap();
            assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        }
        assert!(watched.client.close(ms(2_000)).await.is_empty());
        let mut sets = 0;
        for commands in watched.monitors.iter().map(own) {
            for (place, command) in commands
                .iter()
                .enumerate()
                .filter(|(_, words)| words[0] == "SET")
            {
                let next = &commands[place + 1];
                assert_eq!(operation(next), Some(Operation::Delete), "{commands:#?}");
                assert_eq!(token(next), token(command), "{commands:#?}");
                sets += 1;
            }
        }
        assert!(sets >= 100, "a quorum of 50 holds is {sets} SETs");
        assert_eq!(watched.fleet.total_keys(), 0);
    })
    .await;
}
