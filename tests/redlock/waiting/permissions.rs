//! Missing pub/sub permissions are reported and disable only release notifications (R11).

use super::{block_on, eventually, fast_polling, keeps_polling, listening, ms, without_polling};
use crate::fixture::{SOON, connect, connect_with};
use crate::support::completes;
use crate::support::connect_all;
use quorumlock::{FaultKind, Released, WakeUps};
use quorumlock_masters::{Fleet, Server};

/// The minimal ACL permissions for a lock.
const MINIMAL: [&str; 6] = ["+set", "+get", "+pttl", "+pexpire", "+del", "+eval"];

/// Creates a user with these permissions beyond the minimum, and returns its URL.
fn user(server: &Server, more: &[&str]) -> String {
    let base = ["ACL", "SETUSER", "u", "reset", "on", ">pw", "~*", "-@all"];
    let words: Vec<&str> = base.iter().chain(&MINIMAL).chain(more).copied().collect();
    server.command(&words).unwrap();
    format!("redis://u:pw@{}", server.address())
}

/// The total number of connections that a server has accepted.
fn connected(server: &Server) -> u64 {
    let info = server.command(&["INFO", "stats"]).unwrap().text();
    let line = info
        .lines()
        .find_map(|line| line.strip_prefix("total_connections_received:"));
    line.unwrap().trim().parse().unwrap()
}

#[test]
fn denied_subscription_is_reported_and_waiters_poll() {
    block_on(async {
        for more in [&[][..], &["+subscribe"], &["+subscribe", "&other:*"]] {
            let fleet = Fleet::start(3);
            let holder = connect_all(fleet.urls()).await;
            let urls = fleet.iter().map(|server| user(server, more)).collect();
            let redlock = connect_with(fast_polling(urls)).await;
            let guard = holder.lock("a").acquire().await.unwrap();
            let waiting = tokio::spawn(redlock.lock("a").acquire());
            let forbidden = |one: &WakeUps| matches!(one, WakeUps::Off(fault) if fault.kind() == FaultKind::NoPermission);
            let reported = eventually(SOON, || redlock.wake_ups().iter().all(forbidden)).await;
            assert!(reported, "{more:?}: {:?}", redlock.wake_ups());
            // What is forbidden is not tried again and again.
            let before: Vec<_> = fleet.iter().map(connected).collect();
            tokio::time::sleep(ms(500)).await;
            for (server, before) in fleet.iter().zip(before) {
                let tries = connected(server) - before;
                assert!(tries <= 2, "{tries} connections");
            }
            keeps_polling(&redlock).await;
            guard.release().await.unwrap();
            let guard = completes(waiting).await.unwrap().unwrap();
            assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
            fleet.assert_no_key("a", SOON);
        }
    });
}

#[test]
fn one_master_that_forbids_it_leaves_the_others_to_wake() {
    block_on(async {
        let fleet = Fleet::start(3);
        let holder = connect_all(fleet.urls()).await;
        let rights: &[&str] = &["+subscribe", "+unsubscribe", "&quorumlock:free:*"];
        let urls = [
            user(&fleet[0], rights),
            user(&fleet[1], &[]),
            user(&fleet[2], rights),
        ];
        let redlock = connect_with(without_polling(urls.into())).await;
        let guard = holder.lock("a").acquire().await.unwrap();
        let waiting = tokio::spawn(redlock.lock("a").acquire());
        let as_expected = || {
            let wake_ups = redlock.wake_ups();
            matches!(wake_ups[..], [WakeUps::On, WakeUps::Off(_), WakeUps::On])
        };
        assert!(
            eventually(SOON, as_expected).await,
            "{:?}",
            redlock.wake_ups()
        );
        tokio::time::sleep(ms(400)).await;
        guard.release().await.unwrap();
        let guard = completes(waiting).await.unwrap().unwrap();
        guard.release().await.unwrap();
        fleet.assert_no_key("a", SOON);
    });
}

/// A forbidden PUBLISH does not change a release's result. Waiters find the free lock by polling.
#[test]
fn release_succeeds_without_publish_permission() {
    block_on(async {
        for more in [&[][..], &["+publish"], &["+publish", "&other:*"]] {
            let fleet = Fleet::start(3);
            let holder = connect(fleet.iter().map(|server| user(server, more))).await;
            let builder = fast_polling(fleet.urls());
            let redlock = builder.long_pause(ms(10)).connect().await.unwrap();
            let guard = holder.lock("a").acquire().await.unwrap();
            let waiting = tokio::spawn(redlock.lock("a").acquire());
            listening(&redlock).await;
            keeps_polling(&redlock).await;
            assert_eq!(
                guard.release().await.unwrap(),
                Released::WasOurs,
                "{more:?}"
            );
            let guard = completes(waiting).await.unwrap().unwrap();
            guard.release().await.unwrap();
            fleet.assert_no_key("a", SOON);
        }
    });
}

/// With the documented permissions, both publishing and subscribing work.
#[test]
fn with_the_rights_that_are_named_waiters_are_woken() {
    block_on(async {
        let fleet = Fleet::start(3);
        let rights = ["+publish", "+subscribe", "&quorumlock:free:*"];
        let (one, other) = (
            connect(fleet.iter().map(|server| user(server, &rights))).await,
            connect_with(without_polling(
                fleet.iter().map(|server| user(server, &rights)).collect(),
            ))
            .await,
        );
        for _ in 0..3 {
            let guard = one.lock("a").acquire().await.unwrap();
            let waiting = tokio::spawn(other.lock("a").acquire());
            listening(&other).await;
            tokio::time::sleep(ms(400)).await;
            guard.release().await.unwrap();
            let guard = completes(waiting).await.unwrap().unwrap();
            guard.release().await.unwrap();
        }
        fleet.assert_no_key("a", SOON);
    });
}

/// A subscription that a full server rejected is retried soon.
#[test]
fn a_server_that_is_full_is_asked_again_soon() {
    block_on(async {
        let fleet = Fleet::start(1);
        let redlock = connect_all(fleet.urls()).await;
        let set = ["SET", "a", "another", "PX", "60000"];
        fleet[0].command(&set).unwrap();
        fleet[0]
            .command(&["CONFIG", "SET", "maxclients", "2"])
            .unwrap();
        let crowd: Vec<_> = (0..3)
            .map(|_| std::net::TcpStream::connect(fleet[0].address()).unwrap())
            .collect();
        let waiting = tokio::spawn(redlock.lock("a").wait(SOON * 5).acquire());
        let off = |one: &WakeUps| matches!(one, WakeUps::Off(_));
        let reported = eventually(SOON, || redlock.wake_ups().iter().all(off)).await;
        assert!(reported, "{:?}", redlock.wake_ups());
        drop(crowd);
        let on = |one: &WakeUps| matches!(one, WakeUps::On);
        let again = eventually(SOON, || redlock.wake_ups().iter().all(on)).await;
        assert!(again, "{:?}", redlock.wake_ups());
        waiting.abort();
    });
}
