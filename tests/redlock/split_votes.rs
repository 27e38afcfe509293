//! Simultaneous single tries elect a winner, and the winner takes the masters that it missed.

use crate::fixture::{GENEROUS, connect_all_with, connect_with, default_timeouts};
use crate::support::{ms, secs};
use quorumlock::{Builder, ErrorKind, Redlock};
use quorumlock_masters::{Fleet, Relay, Rule, eventually};

fn long_timeouts(urls: Vec<String>) -> Builder {
    let builder = default_timeouts::builder_for(urls).max_ttl(secs(600));
    builder.attempt_timeout(GENEROUS).connect_timeout(GENEROUS)
}

/// Sets the key `a` on the first masters, one token each.
fn occupy(fleet: &Fleet, tokens: &[&str]) {
    for (server, token) in fleet.iter().zip(tokens) {
        server
            .command(&["SET", "a", token, "PX", "600000"])
            .unwrap();
    }
}

/// Three hosts, each beside one master and 10 ms from the others.
#[tokio::test]
#[ignore = "long"]
async fn every_one_of_a_thousand_ticks_has_a_winner() {
    let fleet = Fleet::start(3);
    let (mut hosts, mut relays) = (Vec::new(), Vec::new());
    for host in 0..3 {
        let mut urls = fleet.urls();
        for master in (0..3).filter(|master| *master != host) {
            let relay = Relay::to(fleet[master].address());
            relay.both(Rule::Delay(ms(10)));
            urls[master] = relay.url();
            relays.push(relay);
        }
        hosts.push(connect_all_with(long_timeouts(urls)).await);
    }
    let mut jobs = tokio::task::JoinSet::new();
    for job in 0..50 {
        let hosts = hosts.clone();
        jobs.spawn(async move {
            for tick in 0..20 {
                let attempt = |host: usize| hosts[host].lock(format!("{job}:{tick}")).try_acquire();
                let results: [_; 3] = tokio::join!(attempt(0), attempt(1), attempt(2)).into();
                assert_eq!(results.iter().flatten().count(), 1, "{results:?}");
            }
        });
    }
    jobs.join_all().await;
    assert!(hosts.iter().any(|host| host.attempts().split > 0));
}

#[tokio::test]
async fn a_holder_costs_one_attempt_and_a_lasting_split_is_named() {
    let fleet = Fleet::start(3);
    let redlock = connect_all_with(long_timeouts(fleet.urls())).await;
    occupy(&fleet, &["one", "one"]);
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(error.is_held() && !error.is_split(), "{error}");
    assert_eq!(redlock.attempts().made, 1);

    occupy(&fleet, &["one", "two"]);
    for lock in [redlock.lock("a"), redlock.lock_all(["a", "b"]).fenced()] {
        let error = lock.try_acquire().await.unwrap_err();
        assert!(
            error.is_split() && error.kind() == ErrorKind::Held,
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_holder_that_lost_a_master_is_not_a_split() {
    let fleet = Fleet::start(3);
    let redlock = connect_all_with(long_timeouts(fleet.urls())).await;
    occupy(&fleet, &["one", "one"]);
    fleet[1].kill();
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(error.is_held() && !error.is_split(), "{error}");
}

/// The first regular extension is 200 s away.
#[tokio::test]
async fn a_winner_takes_the_masters_that_a_contender_rolled_back() {
    let fleet = Fleet::start(5);
    let redlock = connect_all_with(long_timeouts(fleet.urls())).await;
    occupy(&fleet, &["contender", "contender"]);
    let guard = redlock.lock("a").ttl(secs(600)).acquire().await.unwrap();
    redlock.status("a").await.unwrap();
    assert_eq!(guard.grants(), 3);
    for server in &fleet[..2] {
        server.command(&["DEL", "a"]).unwrap();
    }
    assert!(eventually(secs(10), || guard.grants() == 5));
    fleet[4].kill();
    guard.extend(secs(1)).await.unwrap();
}

#[tokio::test]
async fn a_single_try_waits_for_a_connecting_master_that_can_decide_it() {
    for obstacle in [
        &["SET", "a", "stale", "PX", "60000"][..],
        &["CONFIG", "SET", "min-replicas-to-write", "1"],
    ] {
        let network = quorumlock_masters::Network::start(3);
        connect_all_with(long_timeouts(network.urls())).await;
        network[0].command(obstacle).unwrap();
        network.relays[2].both(Rule::Hold);
        let builder = Redlock::builder()
            .masters(network.relay_urls())
            .max_ttl(secs(600));
        let redlock = builder.connect_timeout(secs(30)).build().unwrap();
        let arrive = async {
            while redlock.attempts().made == 0 {
                tokio::time::sleep(ms(5)).await;
            }
            network.relays[2].both(Rule::Delay(ms(50)));
        };
        let _guard = tokio::join!(redlock.lock("a").try_acquire(), arrive)
            .0
            .unwrap();
    }
}

#[tokio::test]
async fn a_distant_master_does_not_make_a_split_look_held() {
    let fleet = Fleet::start(3);
    let distant = Relay::to(fleet[2].address());
    let urls = vec![fleet[0].url(), fleet[1].url(), distant.url()];
    let redlock = connect_all_with(long_timeouts(urls)).await;
    distant.answers(Rule::Delay(ms(150)));
    occupy(&fleet, &["one", "two"]);
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(error.is_split(), "{error}");
}

/// The first regular extension is 200 s away.
#[tokio::test]
async fn a_holder_takes_a_master_that_reconnects() {
    let network = quorumlock_masters::Network::start(3);
    connect_all_with(long_timeouts(network.urls())).await;
    network.relays[2].refuse(true);
    let redlock = connect_with(long_timeouts(network.relay_urls())).await;
    let guard = redlock.lock("a").ttl(secs(600)).acquire().await.unwrap();
    assert_eq!(guard.grants(), 2);
    network.relays[2].refuse(false);
    assert!(eventually(secs(10), || guard.grants() == 3));
}
