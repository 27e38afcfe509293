//! A handle works from any runtime: one after another, two at once, and after the one that built it has ended.

use crate::fixture::{SHORTLY, SOON, connect_with};
use crate::support::patient;
use quorumlock::{Guard, Redlock, Released};
use quorumlock_masters::{Fleet, Relay, Stopwatch, eventually, pause};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc::{Receiver, Sender, channel};

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn multi_thread() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
}

/// Acquires and releases, without waiting for the timeout of a [`patient`] handle.
async fn cycle(redlock: &Redlock) {
    let watch = Stopwatch::start();
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    assert!(guard.is_held());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert!(watch.elapsed() < SOON, "{:?}", watch.elapsed());
}

/// This happens to a handle in a `static` that several `#[tokio::test]` functions share.
#[test]
fn a_static_handle_serves_one_runtime_after_another() {
    static HANDLE: OnceLock<Redlock> = OnceLock::new();
    let fleet = Fleet::start(3);
    let first = current_thread();
    first.block_on(async {
        let redlock = connect_with(patient().masters(fleet.urls())).await;
        HANDLE.set(redlock).unwrap();
        cycle(HANDLE.get().unwrap()).await;
    });
    drop(first);
    for make in [current_thread, multi_thread, current_thread, multi_thread] {
        let runtime = make();
        for _ in 0..3 {
            runtime.block_on(cycle(HANDLE.get().unwrap()));
        }
        runtime.block_on(async {
            let spawned = tokio::spawn(cycle(HANDLE.get().unwrap()));
            spawned.await.unwrap();
        });
    }
    fleet.assert_no_key("a", SHORTLY);
    let redlock = HANDLE.get().unwrap();
    let left = current_thread().block_on(redlock.close(SHORTLY));
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn a_handle_built_outside_any_runtime_serves_the_first_that_comes() {
    let fleet = Fleet::start(3);
    let redlock = patient().masters(fleet.urls()).build().unwrap();
    current_thread().block_on(cycle(&redlock));
    multi_thread().block_on(cycle(&redlock));
    fleet.assert_no_key("a", SHORTLY);
}

/// The caller's runtime shuts down, and the watchdog continues on the engine thread.
#[test]
fn a_guard_outlives_the_runtime_that_acquired_it() {
    let fleet = Fleet::start(3);
    let ttl = Duration::from_millis(600);
    for make in [current_thread, multi_thread] {
        let runtime = make();
        let (redlock, guard, dropped) = runtime.block_on(async {
            let redlock = connect_with(patient().masters(fleet.urls())).await;
            let guard = redlock.lock("a").ttl(ttl).acquire().await.unwrap();
            let dropped = redlock.lock("b").acquire().await.unwrap();
            (redlock, guard, dropped)
        });
        drop(runtime);
        // Two TTLs later it is held all the same.
        pause(ttl * 2);
        assert!(guard.is_held(), "{:?}", guard.loss());
        drop(dropped);
        fleet.assert_no_key("b", SHORTLY);
        let next = make();
        next.block_on(async {
            guard.extend(Duration::from_secs(5)).await.unwrap();
            assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
            cycle(&redlock).await;
        });
        fleet.assert_no_key("a", SHORTLY);
    }
}

/// A runtime that ends while attempts and releases are under way leaves nothing behind.
#[test]
fn a_runtime_that_ends_in_the_middle_leaves_no_key() {
    let fleet = Fleet::start(3);
    let redlock = patient().masters(fleet.urls()).build().unwrap();
    for round in 0..20_u64 {
        let runtime = multi_thread();
        for task in 0..8 {
            let lock = redlock.lock(format!("a{task}"));
            runtime.spawn(async move {
                loop {
                    let guard = lock.clone().acquire().await.unwrap();
                    drop(guard.release().await);
                }
            });
        }
        runtime.block_on(async { tokio::time::sleep(Duration::from_millis(5 + round)).await });
        runtime.shutdown_timeout(Duration::ZERO);
        assert!(
            eventually(SHORTLY, || fleet.total_keys() == 0),
            "round {round}: {:?}",
            fleet.iter().map(|server| server.keys()).collect::<Vec<_>>()
        );
    }
    current_thread().block_on(cycle(&redlock));
    fleet.assert_no_key("a", SHORTLY);
}

/// How a turn ends: with a release that was answered, or with a guard that is dropped.
#[derive(Clone, Copy)]
enum Ending {
    Released,
    Dropped,
}

/// One of two players: on its turn, acquires at the first try, releases and passes the turn.
async fn play(redlock: Redlock, mut turn: Receiver<u32>, other: Sender<u32>, ending: Ending) {
    while let Some(round) = turn.recv().await {
        let guard = redlock
            .lock("a")
            .try_acquire()
            .await
            .unwrap_or_else(|error| panic!("round {round}: {error}"));
        match ending {
            Ending::Released => {
                let released = guard.release().await.unwrap();
                assert_eq!(released, Released::WasOurs, "round {round}");
            }
            Ending::Dropped => drop(guard),
        }
        if round == 0 {
            return;
        }
        // The other player still receives, because only round 0 ends the game.
        other.send(round - 1).await.unwrap();
    }
}

/// Two runtimes live at once, on two threads, and take turns on one resource.
fn alternate(rounds: u32, ending: Ending, make: [fn() -> Runtime; 2]) {
    let fleet = Fleet::start(3);
    let redlock = patient().masters(fleet.urls()).build().unwrap();
    let (to_first, first) = channel(1);
    let (to_second, second) = channel(1);
    to_first.try_send(rounds).unwrap();
    thread::scope(|scope| {
        let ends = [(first, to_second), (second, to_first)];
        for (make, (turn, other)) in make.into_iter().zip(ends) {
            let redlock = redlock.clone();
            scope.spawn(move || make().block_on(play(redlock, turn, other, ending)));
        }
    });
    drop(redlock);
    fleet.assert_no_key("a", SHORTLY);
}

#[test]
#[ignore = "slow"]
fn r21_alternating_runtimes_reacquire_after_release() {
    alternate(1_000, Ending::Released, [current_thread, current_thread]);
    alternate(1_000, Ending::Released, [multi_thread, current_thread]);
}

#[test]
#[ignore = "slow"]
fn r21_alternating_runtimes_reacquire_after_drop() {
    alternate(1_000, Ending::Dropped, [current_thread, current_thread]);
    alternate(1_000, Ending::Dropped, [current_thread, multi_thread]);
}

/// A release cancelled in a new runtime still sends its deletes, and a retry reports that the lock
/// was ours.
#[test]
fn a_release_cancelled_in_a_new_runtime_is_known_to_the_next_call() {
    let fleet = Fleet::start(3);
    let first = current_thread();
    let guard = first.block_on(async {
        let redlock = connect_with(patient().masters(fleet.urls())).await;
        // `status` waits for every master, whereas an acquisition waits only for a quorum.
        assert_eq!(redlock.status("a").await.unwrap().answered(), 3);
        let guard = redlock.lock("a").acquire().await.unwrap();
        granted_by_all(&guard).await;
        guard
    });
    drop(first);
    current_thread().block_on(async {
        let dropped = async {
            let release = guard.release();
            tokio::pin!(release);
            std::future::poll_fn(|cx| std::task::Poll::Ready(release.as_mut().poll(cx).is_ready()))
                .await
        };
        fleet.iter().for_each(quorumlock_masters::Server::pause);
        assert!(!dropped.await);
        fleet.iter().for_each(quorumlock_masters::Server::resume);
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    });
    fleet.assert_no_key("a", SHORTLY);
}

#[test]
fn a_release_succeeds_after_the_runtime_that_connected_has_shut_down() {
    let fleet = Fleet::start(3);
    let (relays, first_runtime) = (relays_of(&fleet), multi_thread());
    let redlock = first_runtime.block_on(async {
        Redlock::connect(relays.iter().map(Relay::url))
            .await
            .unwrap()
    });
    current_thread().block_on(async {
        // `status` waits for every master, whereas an acquisition waits only for a quorum.
        assert_eq!(redlock.status("a").await.unwrap().answered(), 3);
        let guard = redlock.lock("a").acquire().await.unwrap();
        granted_by_all(&guard).await;
        first_runtime.shutdown_background();
        // Refuse new connections; the engine's existing ones stay open.
        relays.iter().for_each(|relay| relay.refuse(true));
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    });
    fleet.assert_no_key("a", SHORTLY);
}

/// Waits until all three masters have granted.
async fn granted_by_all(guard: &Guard) {
    let watch = Stopwatch::start();
    while guard.grants() < 3 {
        assert!(watch.elapsed() < SHORTLY, "{} granted", guard.grants());
        tokio::task::yield_now().await;
    }
}

fn relays_of(fleet: &Fleet) -> Vec<Relay> {
    let relays = fleet.iter().map(|server| Relay::to(server.address()));
    relays.collect()
}
