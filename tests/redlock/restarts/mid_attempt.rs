//! A master grants an attempt, restarts, and is given another holder's key before the attempt ends.

use super::command;
use crate::fixture::{GENEROUS, builder_for, connect_all_with, default_timeouts};
use crate::support::{block_on, eventually, ms, secs};
use quorumlock_masters::{Fleet, Relay, Rule};

/// The holder has masters 1 and 2. The rival gets 0, which restarts. The holder recreates its key
/// there and is cut off from 2, where the rival's delayed SET arrives after that key has expired.
#[test]
fn a_restart_during_a_slow_attempt_gives_no_second_holder() {
    block_on(async {
        let fleet = Fleet::start(3);
        let relays = || Vec::from_iter(fleet.iter().map(|master| Relay::to(master.address())));
        let (near, far) = (relays(), relays());
        let through =
            |relays: &[Relay]| default_timeouts::builder_for(relays.iter().map(Relay::url));
        let holder = connect_all_with(through(&near).attempt_timeout(secs(1))).await;
        let rival = connect_all_with(through(&far).attempt_timeout(secs(20))).await;
        command(&fleet[0], "SET a other");
        let lock = holder.lock("a").ttl(secs(2)).without_watchdog();
        let guard = lock.acquire().await.unwrap();
        assert!(eventually(GENEROUS, || fleet.holders("a").len() == 3).await);
        command(&fleet[0], "DEL a");

        // No new connection may overtake the delayed SET.
        far[2].refuse(true);
        far[2].requests(Rule::Hold);
        let attempt = tokio::spawn(rival.lock("a").ttl(secs(60)).try_acquire());
        assert!(eventually(GENEROUS, || fleet[0].exists("a")).await);
        fleet[0].restart();

        let extend_until = async |done: &dyn Fn() -> bool| {
            while !done() {
                guard.extend(secs(2)).await.unwrap();
                tokio::time::sleep(ms(100)).await;
            }
        };
        extend_until(&|| fleet[0].exists("a")).await;
        near[2].both(Rule::Hold);
        extend_until(&|| !fleet[2].exists("a")).await;
        far[2].heal();
        let second = attempt.await.unwrap();
        assert!(guard.is_held() && second.is_err(), "{second:?}");
    });
}

/// An attempt of up to a second is not verified, so the holder must not yet rely on the new process.
#[test]
fn a_short_lock_is_recreated_only_when_earlier_attempts_have_ended() {
    block_on(async {
        let fleet = Fleet::start(3);
        // A manual extension adds this timeout to the TTL, which is then about 250 ms.
        let holder = connect_all_with(builder_for(fleet.urls()).attempt_timeout(ms(200))).await;
        let lock = holder.lock("a").ttl(secs(60)).without_watchdog();
        let guard = lock.wait(GENEROUS).acquire().await.unwrap();
        fleet[0].kill();
        let watch = quorumlock_masters::Stopwatch::start();
        fleet[0].restart();
        while !fleet[0].exists("a") {
            drop(guard.extend(ms(50)).await);
            assert!(watch.elapsed() < GENEROUS, "never recreated");
            tokio::time::sleep(ms(20)).await;
        }
        assert!(watch.elapsed() >= ms(700), "{:?}", watch.elapsed());
    });
}
