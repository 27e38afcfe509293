//! A master that returns gets the keys of the held locks at once, at a bounded cost (R17).

use crate::fixture::{PROMPTLY, SOON, connect_relayed, paused, stored};
use crate::support::{ms, secs};
use quorumlock::{Guard, InMemory, Redlock};
use quorumlock_masters::{Network, eventually};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The default.
const TTL: Duration = secs(30);
/// What the allowance for drift leaves of it.
const VALIDITY: Duration = ms(29_698);

fn has_key(masters: &InMemory, master: usize, guard: &Guard) -> bool {
    let name = str::from_utf8(guard.resources().next().unwrap()).unwrap();
    stored(masters, master, name).as_deref() == Some(guard.token())
}

fn was_extended_within(guard: &Guard, span: Duration) -> bool {
    guard.remaining() + span >= VALIDITY
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_lock_survives_outages_of_one_master_after_another() {
    for begin_outage in [InMemory::fail, InMemory::hang] {
        let masters = paused().await;
        let guard = masters.lock("a").acquire().await.unwrap();

        // More returns than a hold has early extensions for contenders.
        for master in (0..3).cycle().take(15) {
            begin_outage(&masters, master);
            sleep(TTL + secs(1)).await;
            masters.recover(master);

            sleep(ms(1_200)).await;
            assert!(guard.is_held(), "{:?}", guard.loss_error());
            assert!(has_key(&masters, master, &guard), "master {master}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_restarts_empty_gets_the_key_long_before_the_next_extension() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(secs(60)).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);

    network[0].kill();
    network[0].restart();
    assert!(eventually(SOON, || network[0].exists("a")));

    network[1].kill();
    guard.extend(secs(60)).await.unwrap();
}

/// Nothing announces the end of such a refusal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_refused_the_key_gets_it_when_it_has_memory_again() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let limit_memory = |bytes| network[0].command(&["CONFIG", "SET", "maxmemory", bytes]);

    limit_memory("1").unwrap();
    let _guard = redlock.lock("a").ttl(secs(60)).acquire().await.unwrap();
    let refusals = || network.relays[0].log_of("SET").len();
    assert!(eventually(SOON, || refusals() >= 2));
    assert!(!network[0].exists("a"));

    limit_memory("0").unwrap();
    assert!(eventually(SOON, || network[0].exists("a")));
}

/// Fills master 0 and takes 50 locks, which it refuses. Fails if it is tried with more than one of them
/// a second while `other_work` runs again and again.
async fn assert_one_try_a_second(network: &Network, redlock: &Redlock, other_work: impl AsyncFn()) {
    const LOCKS: usize = 50;
    network[0]
        .command(&["CONFIG", "SET", "maxmemory", "1"])
        .unwrap();
    network.relays[0].clear_log();
    let began = network.relays[0].elapsed();
    let mut guards = Vec::new();
    for name in 0..LOCKS {
        let lock = redlock.lock(name.to_string()).ttl(secs(60));
        guards.push(lock.acquire().await.unwrap());
    }

    // The pass begins first, so that it has only these locks.
    let sets = || network.relays[0].log_of("SET").len();
    assert!(eventually(SOON, || sets() > LOCKS));
    let five_tries = async {
        while sets() < LOCKS + 5 {
            other_work().await;
            sleep(ms(50)).await;
        }
    };
    timeout(secs(30), five_tries).await.unwrap();

    let tries = (sets() - LOCKS) as u64;
    let lasted = network.relays[0].elapsed().saturating_sub(began);
    assert!(tries <= lasted.as_secs() + 1, "{tries}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_master_that_extends_an_older_key_is_tried_with_one_lock_a_second() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let older = redlock.lock("older").acquire().await.unwrap();
    network.assert_key_on_all("older", PROMPTLY);

    let extend_twice = async || {
        let (first, second) = tokio::join!(older.extend(TTL), older.extend(TTL));
        first.and(second).unwrap();
    };
    assert_one_try_a_second(&network, &redlock, extend_twice).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_master_that_has_a_rivals_key_is_tried_with_one_lock_a_second() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    network[0].command(&["SET", "a", "rival"]).unwrap();

    let meet_the_rival = async || {
        let guard = redlock.lock_all(["a", "b"]).acquire().await.unwrap();
        guard.extend(TTL).await.unwrap();
        guard.release().await.unwrap();
    };
    assert_one_try_a_second(&network, &redlock, meet_the_rival).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_hold_outlasts_any_number_of_contenders_on_a_master() {
    let masters = paused().await;
    let guard = masters.lock("a").acquire().await.unwrap();

    // Each contender meets one regular extension, and goes half a second later.
    for round in 0..5 {
        let until_extension = guard.remaining().saturating_sub(TTL * 2 / 3);
        sleep(until_extension).await;
        let contend = ["SET", "a", "contender", "PX", "800"];
        masters.command(0, &contend).unwrap();

        sleep(secs(2)).await;
        assert!(has_key(&masters, 0, &guard), "round {round}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_flapping_master_costs_at_most_a_thousand_extensions_a_second() {
    const LOCKS: usize = 3_000;
    let masters = paused().await;
    let acquisitions = (0..LOCKS).map(|name| masters.lock(name.to_string()).acquire());
    let guards = JoinSet::from_iter(acquisitions).join_all().await;
    let guards = Vec::from_iter(guards.into_iter().map(Result::unwrap));
    sleep(secs(1)).await;

    // Thirty returns in six seconds, all before the first regular extension.
    let mut extensions = 0;
    for _ in 0..30 {
        masters.fail(0);
        masters.recover(0);
        sleep(ms(200)).await;

        let was_extended = |guard: &&Guard| was_extended_within(guard, ms(200));
        extensions += guards.iter().filter(was_extended).count();
    }
    assert!((LOCKS..=2 * LOCKS).contains(&extensions), "{extensions}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_lock_does_not_wait_for_the_cost_of_locks_that_were_released() {
    let masters = paused().await;
    let leader = masters.lock("leader").acquire().await.unwrap();
    let acquisitions = (0..5_000).map(|name| masters.lock(name.to_string()).acquire());
    let burst = JoinSet::from_iter(acquisitions).join_all().await;

    masters.fail(0);
    masters.recover(0);
    sleep(ms(1_200)).await;
    drop(burst);

    // The master returns again without the key, long before the first regular extension.
    masters.command(0, &["DEL", "leader"]).unwrap();
    masters.fail(0);
    masters.recover(0);
    sleep(ms(1_200)).await;
    assert!(has_key(&masters, 0, &leader));
}

/// A quorum of one or two masters is all of them, so no key is ever recreated.
#[tokio::test(start_paused = true)]
async fn a_reconnect_extends_nothing_on_fewer_than_three_masters() {
    let masters = Redlock::builder().in_memory_paused(2).await.unwrap();
    let guard = masters.lock("a").acquire().await.unwrap();
    sleep(secs(5)).await;

    masters.fail(0);
    masters.recover(0);
    sleep(secs(2)).await;
    assert!(guard.is_held() && !was_extended_within(&guard, secs(2)));
}
