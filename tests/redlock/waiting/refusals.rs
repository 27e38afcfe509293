//! A waiter reports each refused attempt, and the conflict when it times out (R14).

use super::queue::queued;
use super::{block_on, eventually, ms};
use crate::fixture::SOON;
use crate::support::{connect_all, patient};
use quorumlock::{ErrorKind, Redlock};
use quorumlock_masters::{Fleet, Network, Rule};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
fn wait_reports_each_refusal_to_its_caller() {
    block_on(async {
        let fleet = Fleet::start(3);
        let holder = connect_all(fleet.urls()).await;
        let waiter = connect_all(fleet.urls()).await;
        let guard = holder.lock("a").acquire().await.unwrap();
        let reported = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&reported);
        let lock = waiter.lock("a").wait(SOON);
        let lock = lock.on_refusal(move |error| heard.lock().unwrap().push(error.clone()));
        let waiting = tokio::spawn(lock.acquire());
        assert!(eventually(ms(5_000), || !reported.lock().unwrap().is_empty()).await);
        assert!(guard.release().await.is_ok());
        assert!(waiting.await.unwrap().is_ok());
        for error in reported.lock().unwrap().iter() {
            assert_eq!(error.kind(), ErrorKind::Held, "{error}");
            assert_eq!(error.masters().len(), 3, "{error}");
        }
    });
}

/// A waiter behind a local holder contacts no master, so it has no answers to report.
#[test]
fn a_wait_that_ends_behind_our_own_hold_says_that_it_is_held() {
    block_on(async {
        let fleet = Fleet::start(3);
        let long = Duration::from_secs(600);
        let builder = patient().masters(fleet.urls()).retry(long, long);
        let redlock = builder.connect().await.unwrap();
        let guard = redlock.lock("a").acquire().await.unwrap();
        let head = tokio::spawn(redlock.lock("a").acquire());
        queued(&redlock, 1).await;
        let error = redlock.lock("a").wait(ms(50)).acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
        assert!(error.is_held() && !error.is_unreachable(), "{error}");
        assert!(error.held_by_this_handle(), "{error}");
        assert!(guard.release().await.is_ok());
        assert!(head.await.unwrap().is_ok());
    });
}

/// Even on a slow network, a waiter awaits the probed master's reply before asking the others.
#[test]
fn on_a_slow_network_one_denial_is_enough_too() {
    block_on(async {
        let fleet = Fleet::start(3);
        let direct = fleet.urls();
        let network = Network::around(fleet);
        let holder = Redlock::connect(direct).await.unwrap();
        let guard = holder.lock("a").acquire().await.unwrap();
        let builder = Redlock::builder().masters(network.relay_urls());
        let waiter = builder.retry(ms(5), ms(20)).without_wake_ups();
        let waiter = waiter.connect().await.unwrap();
        network.answers(Rule::Delay(ms(40)));
        let waiting = tokio::spawn(waiter.lock("a").acquire());
        let heard = eventually(SOON, || waiter.attempts().refused_by_one > 0).await;
        assert!(heard, "{:?}", waiter.attempts());
        assert!(guard.release().await.is_ok());
        assert!(waiting.await.unwrap().is_ok());
    });
}

/// A key that loses its expiry during a wait is a permanent error.
#[test]
fn a_key_that_stops_expiring_ends_the_wait() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_all(fleet.urls()).await;
        for server in fleet.iter() {
            let set = ["SET", "a", "another", "PX", "700"];
            server.command(&set).unwrap();
        }
        let waiting = tokio::spawn(redlock.lock("a").wait(SOON * 5).acquire());
        tokio::time::sleep(ms(100)).await;
        for server in fleet.iter() {
            server.command(&["PERSIST", "a"]).unwrap();
        }
        let error = waiting.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotALock, "{error}");
    });
}
