//! Release notifications: fast hand-overs, and the delay after a lost message (case 26).

use super::{
    block_on, calls, channels, connections, eventually, fast_polling, keeps_polling, listening, ms,
    without_polling,
};
use crate::fixture::{
    ROUNDING, SOON, assert_emptied, connect_with, default_timeouts, steal_in_memory, within,
};
use crate::support::completes;
use crate::support::connect_all;
use quorumlock::{Guard, Redlock, WakeUps};
use quorumlock_masters::{Flavour, Fleet, Network, Rule, Server, Stopwatch};
use std::time::Duration;

/// No subscription remains, and the pub/sub connections are closed.
async fn nothing_listens(fleet: &Fleet, handles: usize) {
    for server in fleet.iter() {
        let silent = eventually(SOON, || channels(server) == 0).await;
        assert!(silent, "something stays subscribed");
        let closed = eventually(SOON, || connections(server) <= handles).await;
        assert!(closed, "{} connections", connections(server));
    }
}

/// Hands the lock over so many times between two clients.
async fn hand_over(clients: [&Redlock; 2], times: usize) {
    let mut guard = clients[0].lock("a").acquire().await.unwrap();
    for turn in 1..=times {
        let waiter = tokio::spawn(clients[turn % 2].lock("a").acquire());
        // Usually long enough for a refusal. A release before that must work too.
        tokio::time::sleep(ms(2)).await;
        guard.release().await.unwrap();
        guard = completes(waiter).await.unwrap().unwrap();
    }
    guard.release().await.unwrap();
}

#[test]
#[ignore = "long"]
fn case_26_a_thousand_hand_overs_and_nothing_stays_subscribed() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (one, other) = (
            default_timeouts::connect_all(fleet.urls()).await,
            default_timeouts::connect_all(fleet.urls()).await,
        );
        hand_over([&one, &other], 1_000).await;
        fleet.assert_no_key("a", SOON);
        nothing_listens(&fleet, 2).await;
        let idle = |one: &WakeUps| matches!(one, WakeUps::Idle);
        assert!(eventually(SOON, || one.wake_ups().iter().all(idle)).await);
    });
}

/// A waiter that is subscribed on every master, behind a holder of another handle.
async fn waiter(
    holder: &Redlock,
    waiter: &Redlock,
) -> (
    Guard,
    tokio::task::JoinHandle<Result<Guard, quorumlock::Error>>,
) {
    let guard = holder.lock("a").acquire().await.unwrap();
    let waiting = tokio::spawn(waiter.lock("a").acquire());
    listening(waiter).await;
    (guard, waiting)
}

#[test]
fn case_26_killed_subscribers_wake_within_the_short_pause() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (one, other) = (
            default_timeouts::connect_all(fleet.urls()).await,
            connect_with(without_polling(fleet.urls())).await,
        );
        for _ in 0..5 {
            let (guard, waiting) = waiter(&one, &other).await;
            // Let the attempts that follow subscribing pass. The next is due when the keys expire.
            tokio::time::sleep(ms(400)).await;
            for server in fleet.iter() {
                server
                    .command(&["CLIENT", "KILL", "TYPE", "pubsub"])
                    .unwrap();
            }
            guard.release().await.unwrap();
            let guard = completes(waiting).await.unwrap().unwrap();
            guard.release().await.unwrap();
        }
        fleet.assert_no_key("a", SOON);
        nothing_listens(&fleet, 2).await;
    });
}

/// Every server version publishes a release, including that of a dropped guard.
#[test]
fn every_kind_of_server_wakes() {
    block_on(async {
        for flavour in Flavour::all_available() {
            let fleet = Fleet::with(3, |_| Server::builder().flavour(flavour.clone())).unwrap();
            let (one, other) = (
                connect_with(without_polling(fleet.urls())).await,
                connect_with(without_polling(fleet.urls())).await,
            );
            for dropped in [false, true, false, true] {
                let (guard, waiting) = waiter(&one, &other).await;
                // Let the attempts that follow subscribing pass.
                tokio::time::sleep(ms(400)).await;
                if dropped {
                    drop(guard);
                } else {
                    guard.release().await.unwrap();
                }
                let guard = completes(waiting).await.unwrap().unwrap();
                guard.release().await.unwrap();
            }
            fleet.assert_no_key("a", SOON);
            nothing_listens(&fleet, 2).await;
        }
    });
}

/// The pub/sub connection is open only while a task waits.
#[test]
fn a_pub_sub_connection_only_while_somebody_waits() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (one, other) = (
            default_timeouts::connect_all(fleet.urls()).await,
            default_timeouts::connect_all(fleet.urls()).await,
        );
        let (guard, waiting) = waiter(&one, &other).await;
        // Others that wait for the same or another resource share it.
        let second = one.lock("b").acquire().await.unwrap();
        let more: Vec<_> = ["a", "b", "b"]
            .map(|name| tokio::spawn(other.lock(name).acquire()))
            .into_iter()
            .collect();
        for server in fleet.iter() {
            assert!(eventually(SOON, || channels(server) == 2).await);
            assert!(connections(server) <= 2 + 3, "{}", connections(server));
        }
        waiting.abort();
        more.iter().for_each(tokio::task::JoinHandle::abort);
        nothing_listens(&fleet, 2).await;
        drop((guard, second));
        for key in ["a", "b"] {
            fleet.assert_no_key(key, SOON);
        }
    });
}

/// Sets the key on every master, as another Redlock client would.
fn set_foreign_lock(fleet: &Fleet, key: &str, ttl: Duration) {
    let ttl = ttl.as_millis().to_string();
    for server in fleet.iter() {
        let set = ["SET", key, "somebody", "NX", "PX", &ttl];
        server.command(&set).unwrap();
    }
}

/// Another library's unpublished release delays the waiter by at most one backoff.
#[tokio::test(start_paused = true)]
async fn release_without_notification_costs_at_most_one_backoff() {
    let builder = Redlock::builder().long_pause(ms(300));
    let masters = builder.in_memory_paused(3).await.unwrap();
    for _ in 0..5 {
        steal_in_memory(&masters, 3, "a");
        let waiting = tokio::spawn(masters.lock("a").acquire());
        // Without the cap, the pauses would have grown to seconds by then.
        tokio::time::sleep(ms(2_000)).await;
        listening(&masters).await;
        for master in 0..3 {
            masters.command(master, &["DEL", "a"]).unwrap();
        }
        let guard = within(ms(300) + ROUNDING, "the wait", waiting).await;
        guard.unwrap().unwrap().release().await.unwrap();
        assert_emptied(&masters).await;
    }
}

/// A forced release publishes a notification, but only if there was a holder.
#[test]
fn a_forced_release_wakes_those_who_wait() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (redlock, operator) = (
            connect_all(fleet.urls()).await,
            connect_all(fleet.urls()).await,
        );
        let reported = || fleet.iter().map(|server| calls(server, "publish"));
        operator.force_release("a").await.unwrap();
        assert!(reported().all(|count| count == 0));
        let stuck = operator.lock("a").ttl(Duration::from_secs(30));
        drop(stuck.acquire().await.unwrap().into_parts());
        fleet.assert_key_on_all("a", SOON);
        let waiting = tokio::spawn(redlock.lock("a").acquire());
        listening(&redlock).await;
        operator.force_release("a").await.unwrap();
        // The waiter still holds the lock, so it has published nothing.
        let guard = waiting.await.unwrap().unwrap();
        assert!(reported().all(|count| count == 1));
        guard.release().await.unwrap();
        fleet.assert_no_key("a", SOON);
    });
}

/// A crashed holder publishes nothing, but the waiter knows when its keys expire.
#[test]
fn a_crashed_holder_is_followed_as_soon_as_its_keys_have_expired() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_with(without_polling(fleet.urls())).await;
        let ttl = ms(2_500);
        let names: Vec<_> = (0..8).map(|number| format!("a{number}")).collect();
        for name in &names {
            set_foreign_lock(&fleet, name, ttl);
        }
        let waiting: Vec<_> = names
            .iter()
            .map(|name| tokio::spawn(redlock.lock(name).acquire()))
            .collect();
        for task in waiting {
            let guard = completes(task).await.unwrap().unwrap();
            guard.release().await.unwrap();
        }
        for name in &names {
            fleet.assert_no_key(name, SOON);
        }
    });
}

/// A stale key on only the probed master blocks no waiter.
#[test]
fn stale_key_on_one_master_does_not_block_woken_waiters() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (one, other) = (
            connect_all(fleet.urls()).await,
            connect_all(fleet.urls()).await,
        );
        for server in fleet.iter() {
            let key = "a";
            let set = ["SET", key, "somebody", "NX", "PX", "60000"];
            server.command(&set).unwrap();
            let guard = one.lock(key).acquire().await.unwrap();
            let waiting = tokio::spawn(other.lock(key).acquire());
            listening(&other).await;
            tokio::time::sleep(ms(20)).await;
            guard.release().await.unwrap();
            let guard = completes(waiting).await.unwrap().unwrap();
            guard.release().await.unwrap();
            server.command(&["DEL", key]).unwrap();
            fleet.assert_no_key(key, SOON);
        }
    });
}

/// The master that is asked first hangs or is down: the others are asked all the same.
#[test]
fn hand_overs_continue_with_one_silent_master() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (one, other) = (
            default_timeouts::connect_all(fleet.urls()).await,
            default_timeouts::connect_all(fleet.urls()).await,
        );
        for server in fleet.iter() {
            server.pause();
            hand_over([&one, &other], 20).await;
            server.resume();
            fleet.assert_no_key("a", SOON);
        }
    });
}

/// Without wake-ups nothing listens, and the short pauses find what became free.
#[test]
fn wake_ups_can_be_switched_off() {
    block_on(async {
        let fleet = Fleet::start(3);
        let builder = fast_polling(fleet.urls());
        let other = builder.without_wake_ups().connect().await.unwrap();
        let one = connect_all(fleet.urls()).await;
        let guard = one.lock("a").acquire().await.unwrap();
        let waiting = tokio::spawn(other.lock("a").acquire());
        keeps_polling(&other).await;
        for server in fleet.iter() {
            assert_eq!(channels(server), 0);
        }
        let disabled = |one: &WakeUps| matches!(one, WakeUps::Disabled);
        assert!(other.wake_ups().iter().all(disabled));
        guard.release().await.unwrap();
        let guard = completes(waiting).await.unwrap().unwrap();
        guard.release().await.unwrap();
        fleet.assert_no_key("a", SOON);
    });
}

/// Subscriptions for many resources are pipelined.
#[test]
fn many_channels_cost_no_round_trip_each() {
    const ALL: usize = 60;
    block_on(async {
        let fleet = Fleet::start(1);
        for number in 0..ALL {
            let set = ["SET", &format!("a{number}"), "another", "PX", "60000"];
            fleet[0].command(&set).unwrap();
        }
        let network = Network::around(fleet);
        let redlock = default_timeouts::connect_all(network.relay_urls()).await;
        network.answers(Rule::Delay(ms(100)));
        let watch = Stopwatch::start();
        let waiting: Vec<_> = (0..ALL)
            .map(|number| tokio::spawn(redlock.lock(format!("a{number}")).acquire()))
            .collect();
        // One after the other they would take six seconds.
        assert!(eventually(SOON, || channels(&network[0]) == ALL).await);
        assert!(watch.elapsed() < SOON, "{:?}", watch.elapsed());
        waiting.iter().for_each(tokio::task::JoinHandle::abort);
    });
}
