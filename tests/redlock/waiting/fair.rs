//! Handles are served in their order of arrival, through a queue that cannot affect safety.

use super::{await_waiters_behind, calls, eventually, listening, ms, without_polling};
use crate::fixture::{connect_with, default_timeouts, paused, stored, within};
use crate::support::{block_on, completes, connect_all, secs, user_without};
use futures_util::future::select_all;
use quorumlock::{DisabledFeature, InMemory, Redlock};
use quorumlock_masters::{Flavour, Fleet, Network, Rule, Server};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use tokio::task::JoinSet;

const QUEUE: &str = "quorumlock:queue:a";

/// Waits until a running master has this many entries in the queue, and returns that master.
async fn queued(fleet: &Fleet, count: usize) -> &Server {
    let length = |server: &Server| Some(server.get(QUEUE)?.split(|byte| *byte == b' ').count());
    let find = || {
        fleet
            .iter()
            .find(|server| server.is_running() && length(server) == Some(count))
    };
    assert!(
        eventually(secs(10), || find().is_some()).await,
        "not {count} waiters"
    );
    find().unwrap()
}

/// Polls the waiters for a while, and returns whether none of them has finished.
async fn keep_waiting(waiters: &mut [impl Future + Unpin]) -> bool {
    waiters.is_empty()
        || tokio::time::timeout(ms(100), select_all(waiters))
            .await
            .is_err()
}

/// Runs in virtual time, because a busy host can make the queue's master look slow to one handle,
/// which then follows another queue.
#[tokio::test(start_paused = true)]
async fn handles_are_served_in_order_of_arrival() {
    let masters = paused().await;
    let mut guard = masters.lock("a").acquire().await.unwrap();

    let mut waiters = Vec::new();
    for _ in 0..5 {
        let lock = masters.another().await.unwrap().lock("a");
        waiters.push(Box::pin(lock.acquire()));
        assert!(keep_waiting(&mut waiters).await);
    }

    // The first in line is polled last, so without the queue another would take the free lock.
    while !waiters.is_empty() {
        let first = waiters.remove(0);
        guard.release().await.unwrap();
        assert!(keep_waiting(&mut waiters).await, "the first was overtaken");
        guard = within(ms(100), "the hand-over", first).await.unwrap();
    }
}

/// A single master is never slow, so all handles follow its queue.
#[tokio::test]
async fn a_real_server_serves_handles_in_order_of_arrival() {
    let fleet = Fleet::start(1);
    let guard = connect_all(fleet.urls())
        .await
        .lock("a")
        .acquire()
        .await
        .unwrap();
    fleet.assert_key_on_all("a", secs(10));
    let (order, mut tasks) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for number in 0..5 {
        let (lock, order) = (
            connect_all(fleet.urls()).await.lock("a"),
            Arc::clone(&order),
        );
        tasks.spawn(async move {
            let _guard = lock.acquire().await.unwrap();
            order.lock().unwrap().push(number);
        });
        queued(&fleet, number + 1).await;
        await_waiters_behind(&fleet, "a", number).await;
    }
    guard.release().await.unwrap();
    completes(tasks.join_all()).await;
    assert_eq!(*order.lock().unwrap(), [0, 1, 2, 3, 4]);
}

/// Counts the turns of two tasks of `busy` while `other` gets twenty.
async fn turns_during_twenty(busy: Redlock, other: Redlock) -> usize {
    let (turns, mut tasks) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
    for _ in 0..2 {
        let (lock, turns) = (busy.lock("a"), Arc::clone(&turns));
        tasks.spawn(async move {
            while let Ok(_guard) = lock.clone().acquire().await {
                turns.fetch_add(1, SeqCst);
                tokio::time::sleep(ms(10)).await;
            }
        });
    }
    assert!(eventually(secs(10), || turns.load(SeqCst) > 2).await);
    for _ in 0..20 {
        let _guard = completes(other.lock("a").acquire()).await.unwrap();
        tokio::time::sleep(ms(10)).await;
    }
    turns.load(SeqCst)
}

#[test]
fn two_busy_tasks_do_not_starve_a_distant_handle() {
    block_on(async {
        let network = Network::start(3);
        let (near, far) = (
            default_timeouts::connect_all(network.urls()).await,
            default_timeouts::connect_all(network.relay_urls()).await,
        );
        network.requests(Rule::Delay(ms(5)));
        let turns = turns_during_twenty(near, far).await;
        assert!(turns < 120, "{turns} turns; 40 would be exact");
    });
}

#[test]
fn in_memory_masters_are_fair_too() {
    block_on(async {
        let masters = Redlock::in_memory(3).await.unwrap();
        let turns = turns_during_twenty(masters.handle(), masters.another().await.unwrap()).await;
        assert!(turns < 120, "{turns} turns; 40 would be exact");
    });
}

/// The in-memory master that has the queue, and the waiters in it.
fn queue_of(masters: &InMemory) -> (usize, Vec<String>) {
    let read = |master| Some((master, stored(masters, master, QUEUE)?));
    let (master, queue) = (0..3).find_map(read).unwrap();
    let id = |entry: &str| entry.split_once(':').unwrap().0.to_owned();
    (master, queue.split(' ').map(id).collect())
}

#[tokio::test(start_paused = true)]
async fn waiters_keep_their_order_when_the_queue_moves_to_another_master() {
    let masters = paused().await;
    let _guard = masters.lock("a").acquire().await.unwrap();
    let mut waiters = JoinSet::new();
    for _ in 0..5 {
        waiters.spawn(masters.another().await.unwrap().lock("a").acquire());
        // Spread over several renewals, so that they renew in another order than they came.
        tokio::time::sleep(ms(400)).await;
    }
    let (first, mut before) = queue_of(&masters);
    masters.fail(first);
    tokio::time::sleep(secs(3)).await;
    let (second, after) = queue_of(&masters);
    assert!(second != first && after.len() == 5, "{after:?}");
    // The first to reach an empty queue stays first.
    before.retain(|id| *id != after[0]);
    assert_eq!(before, after[1..]);
}

#[tokio::test(start_paused = true)]
async fn stuck_waiters_cost_three_seconds_in_all() {
    let masters = paused().await;
    let guard = masters.lock("a").acquire().await.unwrap();
    let mut stuck = Vec::new();
    for _ in 0..6 {
        stuck.push(masters.another().await.unwrap().lock("a").acquire());
    }
    let last = masters.another().await.unwrap();
    let mut stuck = Box::pin(futures_util::future::join_all(stuck));
    assert!(tokio::time::timeout(ms(100), &mut stuck).await.is_err());
    let waiter = tokio::spawn(within(secs(3), "the wait", last.lock("a").acquire()));
    tokio::time::sleep(ms(100)).await;
    assert_eq!(queue_of(&masters).1.len(), 7);
    guard.release().await.unwrap();
    assert!(waiter.await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn a_release_with_a_waiter_makes_only_the_next_acquisition_queue() {
    for flavour in crate::support::flavours() {
        let fleet = Fleet::with(1, |_| Server::builder().flavour(flavour.clone())).unwrap();
        let (holder, other) = (
            connect_all(fleet.urls()).await,
            connect_all(fleet.urls()).await,
        );
        let guard = holder.lock("a").acquire().await.unwrap();
        let waiter = tokio::spawn(other.lock("a").acquire());
        queued(&fleet, 1).await;
        listening(&other).await;
        guard.release().await.unwrap();
        drop(waiter.await.unwrap().unwrap());
        assert!(other.close(secs(10)).await.is_empty());
        assert!(!fleet[0].exists(QUEUE));
        assert!(eventually(secs(10), || super::channels(&fleet[0]) == 0).await);
        let before = calls(&fleet[0], "time");
        for _ in 0..20 {
            holder.lock("a").run(async |_| ()).await.unwrap();
        }
        assert_eq!(
            calls(&fleet[0], "time") - before,
            2,
            "one join and one leave"
        );
    }
}

/// Gives all waiters their turn at once, and replaces the queue with something random.
const SCRAMBLE: &str = "
    for _, channel in ipairs(redis.call('PUBSUB', 'CHANNELS', '*#turn:*')) do redis.call('PUBLISH', channel, 'x') end
    local time = redis.call('TIME')
    local choice = time[2] % 4
    redis.call('DEL', KEYS[1])
    if choice == 0 then redis.call('SET', KEYS[1], 'abc:1:' .. time[1] .. '999') end
    if choice == 1 then redis.call('SET', KEYS[1], 'not a queue') end
    if choice == 2 then redis.call('RPUSH', KEYS[1], 'x') end";

#[test]
#[ignore = "slow"]
fn a_queue_that_answers_at_random_breaks_neither_exclusion_nor_progress() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (counter, mut tasks) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
        for _ in 0..6 {
            let (lock, counter) = (
                connect_all(fleet.urls()).await.lock("a"),
                Arc::clone(&counter),
            );
            tasks.spawn(async move {
                for _ in 0..25 {
                    let _guard = lock.clone().acquire().await.unwrap();
                    let read = counter.load(SeqCst);
                    tokio::time::sleep(ms(2)).await;
                    assert_eq!(counter.swap(read + 1, SeqCst), read, "two holders");
                }
            });
        }
        let finished = eventually(secs(60), || {
            for server in fleet.iter() {
                server.command(&["EVAL", SCRAMBLE, "1", QUEUE]).unwrap();
            }
            tasks.try_join_next().transpose().unwrap();
            tasks.is_empty()
        });
        assert!(finished.await);
        assert_eq!(counter.load(SeqCst), 150);
    });
}

#[test]
fn an_acl_without_the_queue_turns_fair_waiting_off_visibly() {
    block_on(async {
        let fleet = Fleet::start(3);
        let urls = user_without(&fleet, &["~quorumlock:queue:locks:*"]);
        let guard = connect_all(urls.clone())
            .await
            .lock("locks:a")
            .acquire()
            .await
            .unwrap();
        let other = connect_with(without_polling(urls)).await;
        let waiter = tokio::spawn(other.lock("locks:a").acquire());
        listening(&other).await;
        let reported = || other.disabled_features() == [DisabledFeature::FairWaiting];
        assert!(eventually(secs(10), reported).await);
        guard.release().await.unwrap();
        drop(completes(waiter).await.unwrap().unwrap());
    });
}

/// Without SETRANGE, each renewal rewrites the queue.
#[tokio::test]
async fn waiters_with_and_without_setrange_share_a_queue() {
    let fleet = Fleet::with(1, |_| Server::builder().flavour(Flavour::Redis)).unwrap();
    let server = &fleet[0];
    let urls = [user_without(&fleet, &["+setrange"]), fleet.urls()];

    let holder = connect_all(fleet.urls()).await;
    let guard = holder.lock("locks:a").acquire().await.unwrap();
    let (order, mut tasks) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for number in 0..4 {
        let redlock = connect_all(urls[number % 2].clone()).await;
        let order = Arc::clone(&order);
        tasks.spawn(async move {
            let _guard = redlock.lock("locks:a").acquire().await.unwrap();
            assert_eq!(redlock.disabled_features(), []);
            order.lock().unwrap().push(number);
        });
        assert!(eventually(secs(10), || server.exists("quorumlock:queue:locks:a")).await);
        await_waiters_behind(&fleet, "a", number).await;
    }

    // Two waiters renew in place, so this many renewals take longer than an entry lasts.
    assert!(eventually(secs(30), || calls(server, "setrange") >= 8).await);
    guard.release().await.unwrap();
    completes(tasks.join_all()).await;
    assert_eq!(*order.lock().unwrap(), [0, 1, 2, 3]);

    let log = server.command(&["ACL", "LOG"]).unwrap().text();
    assert!(!log.contains("setrange"), "{log}");
}
