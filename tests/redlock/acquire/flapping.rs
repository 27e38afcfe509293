//! With flapping connections, no attempt is denied by a key left from an earlier one.

use super::{ms, secs};
use crate::fixture::{SHORTLY, connect, default_timeouts};
use crate::support::between_polls;
use quorumlock::{Guard, Redlock, Released};
use quorumlock_masters::{Close, Fleet, Relay, Stopwatch, eventually, pause};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Releases between two disconnects. Cutting on a timer could prevent all progress on a busy host.
const LOCKS_PER_CUT: u32 = 4;

/// State shared by the clients and the code that disconnects them.
#[derive(Default)]
struct Progress {
    /// The number of released locks.
    locks: AtomicU32,
    cuts: AtomicU32,
}

/// Cuts the relays in turn until it is dropped, by FIN and by RST.
struct Cutter {
    end: Arc<AtomicBool>,
    thread: Option<JoinHandle<u32>>,
}

impl Cutter {
    fn start(relays: Vec<Arc<Relay>>, every: Duration, progress: &Arc<Progress>) -> Self {
        let end = Arc::new(AtomicBool::new(false));
        let (ended, progress) = (Arc::clone(&end), Arc::clone(progress));
        let thread = thread::spawn(move || {
            let mut cuts = 0;
            for relay in relays.iter().cycle() {
                if ended.load(Ordering::Relaxed) {
                    break;
                }
                // Vary the interval, so that the cuts hit every phase of a lock cycle.
                pause(every + ms(u64::from(cuts * 7 % 11)));
                let how = [Close::Finish, Close::Reset][usize::from(cuts % 2 == 1)];
                relay.cut(how);
                cuts += 1;
                progress.cuts.store(cuts, Ordering::Relaxed);
                let enough = progress.locks.load(Ordering::Relaxed) + LOCKS_PER_CUT;
                while progress.locks.load(Ordering::Relaxed) < enough
                    && !ended.load(Ordering::Relaxed)
                {
                    pause(ms(1));
                }
            }
            cuts
        });
        Self {
            end,
            thread: Some(thread),
        }
    }

    /// Stops cutting, and returns the number of cuts.
    fn stop(mut self) -> u32 {
        self.end.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

impl Drop for Cutter {
    fn drop(&mut self) {
        self.end.store(true, Ordering::Relaxed);
    }
}

fn relays(fleet: &Fleet) -> Vec<Arc<Relay>> {
    let relay = |server: &quorumlock_masters::Server| Arc::new(Relay::to(server.address()));
    fleet.iter().map(relay).collect()
}

/// Releases, retrying if the replies were cut off.
async fn release(guard: &Guard) -> Released {
    let watch = Stopwatch::start();
    loop {
        match guard.release().await {
            Ok(released) => return released,
            Err(error) => assert!(watch.elapsed() < secs(10), "{error}"),
        }
        // Where no master is connected the error comes at once.
        tokio::time::sleep(ms(5)).await;
    }
}

/// The SET executes, but its reply is cut off after 0 to 4 bytes, first on one master and then on
/// two.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_18_truncated_reply_leaves_no_blocking_key() {
    let fleet = Fleet::start(3);
    let relays = relays(&fleet);
    let urls: Vec<_> = relays.iter().map(|relay| relay.url()).collect();
    let redlock = default_timeouts::connect(&urls).await;
    for bytes in 0..5 {
        let all_connected = async || redlock.status("a").await.unwrap().answered() == 3;
        let watch = Stopwatch::start();
        while !all_connected().await {
            assert!(watch.elapsed() < secs(10), "after {bytes} bytes");
            between_polls().await;
        }
        relays[2].cut_mid_answer(bytes);
        let guard = redlock.lock("a").try_acquire().await.unwrap();
        assert_eq!(release(&guard).await, Released::WasOurs);
        fleet.assert_no_key("a", SHORTLY);

        while !all_connected().await {
            assert!(watch.elapsed() < secs(10), "after {bytes} bytes");
            between_polls().await;
        }
        relays[1].cut_mid_answer(bytes);
        relays[2].cut_mid_answer(bytes);
        // Both keep the key of the first attempt; the retry on the new connections follows its delete.
        let guard = redlock.lock("a").try_acquire().await.unwrap();
        assert_eq!(release(&guard).await, Released::WasOurs);
        fleet.assert_no_key("a", SHORTLY);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_18_a_master_that_breaks_off_again_and_again_costs_no_attempt() {
    let fleet = Fleet::start(3);
    let relays = relays(&fleet);
    let urls = [fleet[0].url(), fleet[1].url(), relays[2].url()];
    let redlock = connect(&urls).await;
    let progress = Arc::new(Progress::default());
    let cutter = Cutter::start(vec![Arc::clone(&relays[2])], ms(10), &progress);
    let watch = Stopwatch::start();
    let mut cycles = 0;
    while watch.elapsed() < secs(4) || cycles < 100 {
        let lock = redlock.lock("a");
        let guard = lock.try_acquire().await.unwrap_or_else(|error| {
            panic!("cycle {cycles}: {error}");
        });
        if cycles % 3 == 0 {
            drop(guard);
        } else {
            assert_eq!(release(&guard).await, Released::WasOurs, "cycle {cycles}");
        }
        progress.locks.fetch_add(1, Ordering::Relaxed);
        cycles += 1;
    }
    assert!(cutter.stop() > 20, "too few cuts");
    fleet.assert_no_key("a", SHORTLY);
}

/// Back-to-back cycles while connections break in turn. A leaked key would block them for 30 s.
async fn cycles(redlock: Redlock, resource: String, least: Duration, progress: Arc<Progress>) {
    let watch = Stopwatch::start();
    let mut cycles = 0;
    let enough = || progress.cuts.load(Ordering::Relaxed) > 50;
    while watch.elapsed() < least || cycles < 10 || !enough() {
        let lock = redlock.lock(&resource).wait(secs(8));
        let guard = lock.acquire().await.unwrap_or_else(|error| {
            panic!("{resource}, cycle {cycles}: {error}");
        });
        match cycles % 3 {
            0 => drop(guard),
            _ => drop(release(&guard).await),
        }
        progress.locks.fetch_add(1, Ordering::Relaxed);
        cycles += 1;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn case_18_disconnecting_each_master_in_turn_leaves_no_orphan_key() {
    let fleet = Fleet::start(3);
    let relays = relays(&fleet);
    let urls: Vec<_> = relays.iter().map(|relay| relay.url()).collect();
    let redlock = connect(&urls).await;
    let progress = Arc::new(Progress::default());
    let cutter = Cutter::start(relays.clone(), ms(15), &progress);
    let task = |task| {
        let resource = format!("a{task}");
        tokio::spawn(cycles(
            redlock.clone(),
            resource,
            secs(5),
            Arc::clone(&progress),
        ))
    };
    let tasks: Vec<_> = (0..6).map(task).collect();
    for task in tasks {
        task.await.unwrap();
    }
    assert!(cutter.stop() > 50, "too few cuts");
    let left = || {
        fleet
            .iter()
            .map(|server| server.keys().len())
            .sum::<usize>()
    };
    assert!(
        eventually(secs(4), || left() == 0),
        "{} keys are left",
        left()
    );
}

/// A master that is killed and started again, empty, while locks come and go.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_18_a_master_that_crashes_again_and_again_costs_no_attempt() {
    let fleet = Arc::new(Fleet::start(3));
    let redlock = connect(fleet.urls()).await;
    let end = Arc::new(AtomicBool::new(false));
    let (crashing, ended) = (Arc::clone(&fleet), Arc::clone(&end));
    let crashes = thread::spawn(move || {
        for _ in 0..8 {
            pause(ms(60));
            crashing[2].kill();
            pause(ms(60));
            crashing[2].restart();
        }
        ended.store(true, Ordering::Relaxed);
    });
    let mut cycles = 0;
    while !end.load(Ordering::Relaxed) {
        let guard = redlock
            .lock("a")
            .try_acquire()
            .await
            .unwrap_or_else(|error| {
                panic!("cycle {cycles}: {error}");
            });
        assert_eq!(release(&guard).await, Released::WasOurs, "cycle {cycles}");
        cycles += 1;
    }
    crashes.join().unwrap();
    assert!(cycles > 20, "{cycles}");
    fleet.assert_no_key("a", SHORTLY);
}
