//! A set is acquired atomically, with one command per master, in any resource order.

use super::{await_everywhere, creates, ms};
use crate::fixture::{SOON, assert_no_locks, default_timeouts};
use crate::support::{connect_all, patient};
use quorumlock::{ErrorKind, FaultKind, Redlock, Released};
use quorumlock_masters::{Fleet, Monitor, Network, Rule, Server, Stopwatch, eventually};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// Client commands from MONITOR, excluding handshakes.
fn of_clients(monitor: &Monitor) -> Vec<String> {
    let own = |line: &String| {
        !line.contains(" lua] ") && (line.contains("\"EVAL\"") || line.contains("\"SET\""))
    };
    let mut lines = monitor.lines();
    lines.retain(own);
    lines
}

#[tokio::test]
async fn a_set_is_one_command_a_master() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    redlock.status("warm").await.unwrap();
    let monitors: Vec<_> = fleet.iter().map(|of| of.monitor().unwrap()).collect();
    let set = ["c", "a", "b"];
    let request = redlock.lock_all(set).without_watchdog();
    let guard = request.acquire().await.unwrap();
    await_everywhere(&fleet, &set);
    for key in set {
        for server in fleet.iter() {
            assert_eq!(server.get(key).unwrap(), guard.token().as_bytes());
            assert!(server.pttl(key).is_some());
        }
    }
    let one = |monitor: &Monitor| of_clients(monitor).len() == 1;
    assert!(eventually(SOON, || monitors.iter().all(one)));
    guard.extend(ms(40_000)).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&fleet, SOON);
    for monitor in &monitors {
        let commands = of_clients(monitor);
        assert_eq!(commands.len(), 3, "{commands:#?}");
        for command in commands {
            assert!(command.contains(r#""3" "a" "b" "c""#), "{command}");
        }
    }
}

/// A conflict on one resource leaves all others in the set free.
#[tokio::test]
async fn a_partial_denial_leaves_nothing() {
    let network = Network::start(5);
    let redlock = default_timeouts::connect_relayed(&network).await;
    // Each master has one foreign key, so all deny the set, although each resource alone is free on
    // a quorum.
    for (master, key) in ["a", "b", "c", "b", "a"].into_iter().enumerate() {
        let theirs = ["SET", key, "theirs", "PX", "60000"];
        drop(network[master].command(&theirs).unwrap());
    }
    let error = redlock.lock_all(["c", "b", "a"]).try_acquire().await;
    let error = error.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Held, "{error}");
    assert!(eventually(SOON, || network.total_keys() == 5));
    // Where some masters grant all, those are rolled back.
    for master in 3..5 {
        drop(network[master].command(&["DEL", "a", "b"]).unwrap());
    }
    let error = redlock.lock_all(["c", "b", "a"]).try_acquire().await;
    assert_eq!(error.unwrap_err().kind(), ErrorKind::Held);
    assert!(eventually(SOON, || network.total_keys() == 3));
    // With a quorum free of all three keys, the set is granted. The other masters stay unchanged.
    drop(network[2].command(&["DEL", "c"]).unwrap());
    let guard = redlock.lock_all(["c", "b", "a"]).try_acquire().await;
    let guard = guard.unwrap();
    assert!(eventually(SOON, || guard.grants() == 3));
    assert_eq!(network[0].get("a").unwrap(), b"theirs");
    assert!(!network[0].exists("b") && !network[0].exists("c"));
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert!(eventually(SOON, || network.total_keys() == 2));
}

/// The script checks all keys first, so a conflict writes nothing.
#[tokio::test]
async fn a_denied_set_writes_nothing() {
    let fleet = Fleet::start(1);
    let redlock = connect_all(fleet.urls()).await;
    let holder = redlock.lock("c").acquire().await.unwrap();
    let monitor = fleet[0].monitor().unwrap();
    let request = redlock.lock_all(["a", "b", "c"]);
    for request in [request.clone(), request.fenced()] {
        let error = request.try_acquire().await.unwrap_err();
        assert_eq!(error.conflicting_resource(), Some(b"c".as_slice()));
    }
    let marker = |line: &String| line.contains("quorumlock:member");
    let mut evals = monitor.lines_of("EVAL");
    evals.retain(|line| !marker(line));
    assert_eq!(evals.len(), 2, "{evals:#?}");
    assert_eq!(holder.release().await.unwrap(), Released::WasOurs);
    let written = ["SET", "DEL", "INCR"]
        .map(|word| monitor.lines_of(word))
        .concat();
    let foreign = |line: &String| !line.contains(r#""c""#) && !marker(line);
    assert!(!written.iter().any(foreign), "{written:#?}");
}

/// Redis does not roll scripts back, so after an error the script deletes what it has set.
#[tokio::test]
async fn an_error_in_the_middle_undoes_what_was_set() {
    // A user that may look at every key, and may set only `a`.
    let user = [
        "ACL",
        "SETUSER",
        "worker",
        "reset",
        "on",
        ">secret",
        "~*",
        "+eval",
        "+get",
        "+del",
        "+pexpire",
        "+pttl",
        "(+set ~a ~quorumlock:member)",
    ];
    let fleet = Fleet::start(1);
    let server: &Server = &fleet[0];
    drop(server.command(&user).unwrap());
    let url = format!("redis://worker:secret@{}", server.address());
    let redlock = connect_all([url]).await;
    let monitor = server.monitor().unwrap();
    let request = redlock.lock_all(["a", "b"]);
    for (request, sets) in [(request.clone(), 1), (request.fenced(), 2)] {
        let error = request.try_acquire().await.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
        let quorumlock::Answer::Failed(fault) = error.masters()[0].answer() else {
            unreachable!("{error}");
        };
        assert_eq!(fault.kind(), FaultKind::NoPermission, "{error}");
        let set = || monitor.lines_of("SET").len() == sets;
        assert!(eventually(SOON, set), "not set: {:#?}", monitor.lines());
        assert_eq!(server.keys(), Vec::<Vec<u8>>::new());
    }
}

/// A master that is out of memory refuses a new set, but still extends and releases a held one.
#[tokio::test]
async fn case_36_out_of_memory_refuses_a_set_and_lets_it_live_on() {
    let fleet = Fleet::start(1);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let guard = redlock.lock_all(["a", "b"]).acquire().await.unwrap();
    let full = ["CONFIG", "SET", "maxmemory", "1"];
    drop(fleet[0].command(&full).unwrap());
    let error = redlock
        .lock_all(["c", "d"])
        .try_acquire()
        .await
        .unwrap_err();
    let quorumlock::Answer::Failed(fault) = error.masters()[0].answer() else {
        unreachable!("{error}");
    };
    assert_eq!(fault.kind(), FaultKind::OutOfMemory, "{error}");
    assert_eq!(fleet[0].keys().len(), 2);
    guard.extend(ms(50_000)).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_no_locks(&fleet, SOON);
}

/// Clients that name the same resources in opposite orders take turns, and none waits for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn opposite_orders_make_progress() {
    const TURNS: usize = 40;
    let fleet = Fleet::start(3);
    let mut clients = Vec::new();
    for set in [["a", "b", "c"], ["c", "b", "a"], ["b", "c", "a"]] {
        let redlock = patient().masters(fleet.urls()).retry(ms(1), ms(5));
        let redlock = redlock.connect().await.unwrap();
        clients.push(tokio::spawn(async move {
            for _ in 0..TURNS {
                let guard = redlock.lock_all(set).acquire().await.unwrap();
                assert!(guard.is_held());
                assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
            }
        }));
    }
    let watch = Stopwatch::start();
    for client in clients {
        client.await.unwrap();
    }
    let took = watch.elapsed();
    assert!(took < ms(30_000), "{took:?} for {} turns", 3 * TURNS);
    assert_no_locks(&fleet, SOON);
}

/// Sets that share no resource do not wait for each other; sets that share one do.
#[tokio::test]
async fn only_shared_resources_exclude() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let one = redlock.lock_all(["a", "b"]).acquire().await.unwrap();
    let two = redlock.lock_all(["c", "d"]).try_acquire().await.unwrap();
    let error = redlock.lock_all(["d", "e"]).try_acquire().await;
    assert!(error.unwrap_err().is_held());
    two.release().await.unwrap();
    // The client's own released keys never deny its next attempt (R21).
    let three = redlock.lock_all(["d", "e"]).try_acquire().await.unwrap();
    one.release().await.unwrap();
    let four = redlock.lock("b").try_acquire().await.unwrap();
    drop((three, four));
    assert_no_locks(&fleet, SOON);
}

/// Dropped after any number of polls, with answers that are late: no key is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_09_a_dropped_acquisition_of_a_set_leaves_no_key() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let (mut dropped, mut won) = (0, 0);
    for polls in 1..=60_u32 {
        let delay = if polls % 3 == 0 { ms(3) } else { ms(0) };
        network.answers(Rule::Delay(delay));
        let mut acquiring = pin!(redlock.lock_all(["a", "b", "c"]).acquire());
        let mut left = polls % 7 + 1;
        let guard = poll_fn(|cx| {
            left -= 1;
            match acquiring.as_mut().poll(cx) {
                Poll::Ready(guard) => Poll::Ready(Some(guard.unwrap())),
                Poll::Pending if left == 0 => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            }
        });
        match guard.await {
            Some(guard) => {
                won += 1;
                drop(guard);
            }
            None => dropped += 1,
        }
    }
    assert!(dropped > 5 && won > 5, "{dropped} dropped, {won} won");
    assert_no_locks(&network, SOON);
    let sets = network.sent(creates);
    assert!(sets.len() >= 3 * won, "{}", sets.len());
}

/// A waiting set reserves none of its resources. Otherwise a task that holds one and wants another
/// would deadlock with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_set_that_waits_keeps_nobody_from_the_rest() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let other_client = connect_all(fleet.urls()).await;
    for holder in [&redlock, &other_client] {
        let first = holder.lock("a").acquire().await.unwrap();
        // One that waits for the first resource alone, before the set.
        let ahead = tokio::spawn(redlock.lock("a").wait(SOON * 5).acquire());
        tokio::time::sleep(ms(50)).await;
        let set = redlock.lock_all(["a", "b"]).wait(SOON * 5);
        let waiting = tokio::spawn(set.acquire());
        tokio::time::sleep(ms(50)).await;
        for wait in [SOON, Duration::ZERO] {
            let second = redlock.lock("b").wait(wait).acquire().await.unwrap();
            assert_eq!(second.release().await.unwrap(), Released::WasOurs);
        }
        assert_eq!(first.release().await.unwrap(), Released::WasOurs);
        drop(ahead.await.unwrap().unwrap());
        drop(waiting.await.unwrap().unwrap());
    }
    assert_no_locks(&fleet, SOON);
}
