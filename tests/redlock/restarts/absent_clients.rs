//! A client that learns of a loss only after every lost lock has expired starts no quarantine.

use super::failover::{follow, pair};
use super::{SHORT_MAX_TTL, command, flush, marker, settings, undeclared, until};
use crate::fixture::GENEROUS;
use crate::support::eventually;
use quorumlock::{Membership, Redlock};
use quorumlock_masters::{Relay, Server};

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

        // The uptime has whole seconds, so clients may date the start two seconds late.
        let has_run_for_long = || {
            let info = command(&fleet[0], "INFO server").text();
            let mut lines = info.lines();
            let uptime = lines.find_map(|line| line.strip_prefix("uptime_in_seconds:"));
            uptime.unwrap().parse::<u64>().unwrap() > SHORT_MAX_TTL.as_secs() + 3
        };
        assert!(eventually(GENEROUS, has_run_for_long).await);

        relay.refuse(false);
        until(&absent, 0, |it| it == Membership::Member).await;
        assert!(is_admitted_by_roll_call(&fleet[0]), "{is_first_to_notice}");
    };
    tokio::join!(check(false), check(true));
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
