//! A client that learns of a loss only after every lost lock has expired starts no quarantine, if it
//! can know that.

use super::failover::{follow, pair};
use super::{SHORT_MAX_TTL, command, flush, marker, settings, undeclared, until};
use crate::fixture::GENEROUS;
use crate::support::eventually;
use quorumlock::{Membership, Redlock};
use quorumlock_masters::{Close, Relay, Server};

/// Connects, and takes a lock once any roll call has ended.
async fn used_client(url: String) -> Redlock {
    let redlock = settings([url], SHORT_MAX_TTL).connect().await.unwrap();
    lock_once(&redlock).await;
    redlock
}

async fn lock_once(redlock: &Redlock) {
    let guard = redlock.lock("a").wait(GENEROUS).acquire().await.unwrap();
    guard.release().await.unwrap();
}

/// Waits until clients take the start of `server` to be a quarantine ago. The uptime has whole seconds,
/// so they may date it two seconds late.
async fn until_old(server: &Server) {
    let is_old = || {
        let info = command(server, "INFO server").text();
        let mut lines = info.lines();
        let uptime = lines.find_map(|line| line.strip_prefix("uptime_in_seconds:"));
        uptime.unwrap().parse::<u64>().unwrap() > SHORT_MAX_TTL.as_secs() + 3
    };
    assert!(eventually(GENEROUS, is_old).await);
}

/// An objection would have replaced that marker.
fn is_admitted_by_roll_call(server: &Server) -> bool {
    let fields = marker(server);
    fields[0] == "member" && fields[3].starts_with('0')
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_returns_long_after_a_restart_does_not_object() {
    let check = async |is_first_to_notice: bool| {
        let fleet = undeclared(1);
        let relay = Relay::to(fleet[0].address());
        let absent = used_client(relay.url()).await;

        relay.refuse(true);
        fleet[0].restart();
        if !is_first_to_notice {
            used_client(fleet[0].url()).await;
        }

        until_old(&fleet[0]).await;
        relay.refuse(false);
        until(&absent, 0, |it| it == Membership::Member).await;
        assert!(is_admitted_by_roll_call(&fleet[0]), "{is_first_to_notice}");
    };
    tokio::join!(check(false), check(true));
}

/// Other clients may have been granted locks there until a moment ago.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_client_objects_if_its_address_moves_to_a_server_that_was_already_running() {
    let fleet = undeclared(2);
    let relay = Relay::to(fleet[0].address());
    until_old(&fleet[1]).await;
    let silent = used_client(relay.url()).await;

    relay.refuse(true);
    relay.cut(Close::Reset);
    tokio::time::sleep(SHORT_MAX_TTL * 2).await;
    relay.move_to(fleet[1].address());
    relay.refuse(false);

    assert!(eventually(GENEROUS, || marker(&fleet[1])[0] == "member").await);
    assert!(!is_admitted_by_roll_call(&fleet[1]));
    drop(silent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_client_does_not_object_long_after_the_flush_of_a_primary() {
    let servers = pair();
    follow(&servers[1], &servers[0]);
    let idle = used_client(servers[0].url()).await;

    // With this maximum TTL, the roll call itself lasts a whole quarantine.
    flush(&servers[..1]);
    used_client(servers[0].url()).await;
    assert!(is_admitted_by_roll_call(&servers[0]));

    lock_once(&idle).await;
    assert!(is_admitted_by_roll_call(&servers[0]));
}
