//! The local wait queue: FIFO order, cancellation at any position, and single tries behind waiters
//! (R12).

use super::{block_on, calls, eventually, ms, without_polling};
use crate::fixture::{SOON, assert_emptied, connect_with, paused, takes};
use crate::support::connect_all;
use crate::support::{between_polls, completes};
use quorumlock::{ErrorKind, Redlock};
use quorumlock_masters::{Fleet, Stopwatch};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Who had the lock, in order.
type Turns = Arc<Mutex<Vec<usize>>>;

/// A task that waits, notes its turn, and releases at once.
fn take_turn(redlock: &Redlock, turns: &Turns, number: usize) -> JoinHandle<()> {
    let (lock, turns) = (redlock.lock("a"), Arc::clone(turns));
    tokio::spawn(async move {
        let guard = lock.acquire().await.unwrap();
        turns.lock().unwrap().push(number);
        guard.release().await.unwrap();
    })
}

/// Waits until this many waiters are queued.
pub(crate) async fn queued(redlock: &Redlock, count: usize) {
    let watch = Stopwatch::start();
    loop {
        let error = redlock.lock("a").try_acquire().await.unwrap_err();
        if error.waiters_ahead() == count {
            return;
        }
        assert!(watch.elapsed() < SOON, "{error}");
        tokio::time::sleep(ms(1)).await;
    }
}

#[test]
fn first_come_first_served_and_giving_up_anywhere_leaves_the_order() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_all(fleet.urls()).await;
        let guard = redlock.lock("a").acquire().await.unwrap();
        let turns = Turns::default();
        let mut tasks = Vec::new();
        for number in 0..12 {
            tasks.push(take_turn(&redlock, &turns, number));
            queued(&redlock, number + 1).await;
        }
        // The head, one in the middle, and the last.
        for gone in [0, 5, 11] {
            tasks[gone].abort();
        }
        queued(&redlock, 9).await;
        guard.release().await.unwrap();
        for task in tasks {
            let ended = task.await;
            assert!(!ended.is_err_and(|error| error.is_panic()));
        }
        assert_eq!(*turns.lock().unwrap(), [1, 2, 3, 4, 6, 7, 8, 9, 10]);
        fleet.assert_no_key("a", SOON);
    });
}

#[test]
fn a_try_behind_others_asks_no_master_and_says_how_many() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (holder, redlock) = (
            connect_all(fleet.urls()).await,
            connect_all(fleet.urls()).await,
        );
        let guard = holder.lock("a").acquire().await.unwrap();
        let waiting: Vec<_> = (0..3)
            .map(|_| tokio::spawn(redlock.lock("a").acquire()))
            .collect();
        queued(&redlock, 3).await;
        // By then the head of the queue has been denied and is backing off.
        let reported = async |redlock: &Redlock| {
            let error = redlock.lock("a").try_acquire().await.unwrap_err();
            error.denied() >= 2
        };
        let watch = Stopwatch::start();
        while !reported(&redlock).await {
            assert!(watch.elapsed() < SOON);
            between_polls().await;
        }
        tokio::time::sleep(ms(500)).await;
        let before: u64 = fleet.iter().map(|server| calls(server, "set")).sum();
        for _ in 0..1_000 {
            let error = redlock.lock("a").try_acquire().await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Held, "{error}");
            assert_eq!(error.waiters_ahead(), 3);
            assert!(error.is_held() && error.denied() >= 2, "{error}");
            assert!(
                error.to_string().contains("3 waiters of this process"),
                "{error}"
            );
        }
        let after: u64 = fleet.iter().map(|server| calls(server, "set")).sum();
        assert!(
            after - before <= 30,
            "{} SETs for tries in the queue",
            after - before
        );
        waiting.iter().for_each(JoinHandle::abort);
        drop(guard);
        fleet.assert_no_key("a", SOON);
    });
}

#[tokio::test(start_paused = true)]
async fn wait_timeout_in_the_queue_names_the_conflict() {
    let masters = paused().await;
    let redlock = masters.another().await.unwrap();
    let guard = masters.lock("a").acquire().await.unwrap();
    let head = tokio::spawn(redlock.lock("a").acquire());
    queued(&redlock, 1).await;
    for _ in 0..3 {
        let wait = redlock.lock("a").wait(ms(200)).acquire();
        let error = takes(ms(200), wait).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
        assert!(error.is_held() && !error.is_unreachable(), "{error}");
        assert_eq!(error.waiters_ahead(), 1, "{error}");
        assert!(error.denied() >= 2, "{error}");
    }
    // If the head waits for unreachable masters, so do the waiters behind it.
    (1..3).for_each(|master| masters.fail(master));
    let unreachable = async || {
        let lock = redlock.lock("a").wait(ms(50));
        let error = lock.acquire().await.unwrap_err();
        error.is_unreachable() && !error.is_held()
    };
    let began = Instant::now();
    while !unreachable().await {
        assert!(
            began.elapsed() < ms(8_000),
            "the head's error is not passed on"
        );
    }
    head.abort();
    drop(guard);
}

/// A task whose time is up leaves; those behind it move up.
#[tokio::test(start_paused = true)]
async fn timeouts_in_the_queue_leave_the_order() {
    let redlock = paused().await;
    let guard = redlock.lock("a").acquire().await.unwrap();
    let turns = Turns::default();
    let first = take_turn(&redlock, &turns, 1);
    queued(&redlock, 1).await;
    let bounded = tokio::spawn(redlock.lock("a").wait(ms(100)).acquire());
    queued(&redlock, 2).await;
    let last = take_turn(&redlock, &turns, 3);
    queued(&redlock, 3).await;
    assert!(bounded.await.unwrap().unwrap_err().is_wait_timeout());
    queued(&redlock, 2).await;
    guard.release().await.unwrap();
    first.await.unwrap();
    last.await.unwrap();
    assert_eq!(*turns.lock().unwrap(), [1, 3]);
    assert_emptied(&redlock).await;
}

/// A hand-over inside the process deletes and sets on the masters, with a token of its own.
#[test]
fn a_hand_over_in_the_process_releases_and_acquires_on_the_masters() {
    block_on(async {
        const TURNS: u64 = 200;
        let fleet = Fleet::start(3);
        let redlock = connect_all(fleet.urls()).await;
        let tokens = Arc::new(Mutex::new(std::collections::BTreeSet::new()));
        let tasks: Vec<_> = (0..4)
            .map(|_| {
                let (redlock, tokens) = (redlock.clone(), Arc::clone(&tokens));
                tokio::spawn(async move {
                    for _ in 0..TURNS / 4 {
                        let guard = redlock.lock("a").acquire().await.unwrap();
                        tokens.lock().unwrap().insert(guard.token().to_owned());
                        guard.release().await.unwrap();
                    }
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        assert!(redlock.close(SOON).await.is_empty());
        assert_eq!(tokens.lock().unwrap().len(), 200, "a token was passed on");
        for server in fleet.iter() {
            let sets = calls(server, "set");
            // Waiters behind a holder of the same handle send nothing.
            assert!(sets <= TURNS + TURNS / 4, "{sets} SETs");
            assert_eq!(channels_of(server), 0, "nobody else was waited for");
        }
        fleet.assert_no_key("a", SOON);
    });
}

fn channels_of(server: &quorumlock_masters::Server) -> usize {
    super::channels(server)
}

/// When the local holder loses its lock, the next waiter contacts the masters.
#[test]
fn a_hold_that_is_lost_lets_the_next_one_ask() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_with(without_polling(fleet.urls())).await;
        let lock = redlock.lock("a").ttl(ms(900));
        let guard = lock.acquire().await.unwrap();
        let waiting = tokio::spawn(redlock.lock("a").acquire());
        queued(&redlock, 1).await;
        for server in fleet.iter() {
            server.command(&["DEL", "a"]).unwrap();
        }
        let next = completes(waiting).await.unwrap().unwrap();
        // The waiter may have acquired the lock before the watchdog noticed the loss.
        assert!(eventually(SOON, || guard.loss().is_some()).await);
        next.release().await.unwrap();
        fleet.assert_no_key("a", SOON);
    });
}

/// Cancelling waits at any point, on two handles, leaks no queue entry or key.
#[test]
fn waits_that_are_dropped_anywhere_leave_nothing() {
    block_on(async {
        let fleet = Fleet::start(3);
        let handles = [
            connect_all(fleet.urls()).await,
            connect_all(fleet.urls()).await,
        ];
        let won = Arc::new(Mutex::new(0));
        let tasks: Vec<_> = (0..12_u64)
            .map(|number| {
                let handle = handles[usize::from(number % 2 == 0)].clone();
                let won = Arc::clone(&won);
                tokio::spawn(async move {
                    let mut rng = 0x9e37_79b9_7f4a_7c15_u64 ^ (number << 17);
                    for turn in 0..60 {
                        rng ^= rng << 13;
                        rng ^= rng >> 7;
                        rng ^= rng << 17;
                        // Some waits run to the end, however slow the machine is.
                        let cancel_after = if turn % 30 == 15 {
                            SOON * 10
                        } else {
                            Duration::from_micros(rng % 30_000)
                        };
                        let wait = handle.lock("a").acquire();
                        if let Ok(guard) = tokio::time::timeout(cancel_after, wait).await {
                            *won.lock().unwrap() += 1;
                            drop(guard.unwrap());
                        }
                    }
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        let won = *won.lock().unwrap();
        assert!(won > 20 && won < 720, "{won} of 720 were not dropped");
        for handle in &handles {
            let guard = handle.lock("a").wait(SOON).acquire().await.unwrap();
            guard.release().await.unwrap();
            assert!(handle.close(SOON).await.is_empty());
        }
        fleet.assert_no_key("a", SOON);
        for server in fleet.iter() {
            assert!(eventually(SOON, || super::channels(server) == 0).await);
        }
    });
}

/// A release also wakes a waiter in another runtime.
#[test]
fn waiter_in_another_runtime_is_notified() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_with(without_polling(fleet.urls())).await;
        for _ in 0..10 {
            let guard = redlock.lock("a").acquire().await.unwrap();
            let elsewhere = redlock.clone();
            let waiting = tokio::task::spawn_blocking(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .unwrap();
                runtime.block_on(async move {
                    let guard = elsewhere.lock("a").acquire().await.unwrap();
                    guard.release().await.unwrap();
                });
            });
            queued(&redlock, 1).await;
            guard.release().await.unwrap();
            completes(waiting).await.unwrap();
        }
        fleet.assert_no_key("a", SOON);
    });
}

/// When the head of the queue gives up, the next waiter takes over: it tries, subscribes and is
/// woken.
#[tokio::test(start_paused = true)]
async fn when_the_head_gives_up_the_next_one_asks() {
    let holder = without_polling(Vec::new())
        .in_memory_paused(3)
        .await
        .unwrap();
    let redlock = holder.another().await.unwrap();
    let guard = holder.lock("a").acquire().await.unwrap();
    let head = tokio::spawn(redlock.lock("a").wait(ms(200)).acquire());
    queued(&redlock, 1).await;
    let next = tokio::spawn(redlock.lock("a").acquire());
    queued(&redlock, 2).await;
    assert!(head.await.unwrap().unwrap_err().is_wait_timeout());
    tokio::time::sleep(ms(500)).await;
    guard.release().await.unwrap();
    let guard = completes(next).await.unwrap().unwrap();
    guard.release().await.unwrap();
    assert_emptied(&holder).await;
}

/// Closing also wakes waiters that are in a long backoff behind a local holder.
#[test]
fn closing_the_handle_ends_every_wait_in_the_queue() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_with(without_polling(fleet.urls())).await;
        let guard = redlock.lock("a").acquire().await.unwrap();
        let waiting: Vec<_> = (0..3)
            .map(|_| tokio::spawn(redlock.lock("a").acquire()))
            .collect();
        queued(&redlock, 3).await;
        assert!(redlock.close(SOON).await.is_empty());
        for task in waiting {
            assert!(completes(task).await.unwrap().unwrap_err().is_closed());
        }
        guard.release().await.unwrap();
        fleet.assert_no_key("a", SOON);
    });
}

/// Sixteen tasks share a lock evenly.
#[test]
fn tasks_of_one_process_share_evenly() {
    block_on(async {
        const TASKS: usize = 16;
        let fleet = Fleet::start(5);
        let redlock = connect_all(fleet.urls()).await;
        let served = Arc::new(Mutex::new([0_u32; TASKS]));
        let first = redlock.lock("a").acquire().await.unwrap();
        let tasks: Vec<_> = (0..TASKS)
            .map(|number| {
                let (redlock, served) = (redlock.clone(), Arc::clone(&served));
                tokio::spawn(async move {
                    while served.lock().unwrap().iter().sum::<u32>() < 480 {
                        let guard = redlock.lock("a").acquire().await.unwrap();
                        served.lock().unwrap()[number] += 1;
                        guard.release().await.unwrap();
                    }
                })
            })
            .collect();
        queued(&redlock, TASKS).await;
        drop(first);
        for task in tasks {
            task.await.unwrap();
        }
        let served = *served.lock().unwrap();
        let (least, most) = (served.iter().min().unwrap(), served.iter().max().unwrap());
        // Each task gets at least 90% of the most served one's turns, less two that the end of the
        // test may cut off.
        assert!(*least > 10 && *least + 2 >= *most * 9 / 10, "{served:?}");
        fleet.assert_no_key("a", SOON);
    });
}
