//! Servers that are not independent masters: replicas, and one server with two addresses.

use super::{fault, faults, ms, secs, without_quarantine};
use crate::fixture::{SHORTLY, connect, connect_with};
use crate::support::{await_admission, between_polls};
use quorumlock::{Error, ErrorKind, FaultKind, KeyState, Redlock, Released};
use quorumlock_masters::{Fleet, Relay, Server, Stopwatch, eventually};
use std::assert_matches;

/// Makes one server a replica of another, and waits until it follows.
fn replicate(of: &Server, replica: &Server) {
    let port = of.port().to_string();
    replica.command(&["REPLICAOF", "127.0.0.1", &port]).unwrap();
    let follows = || {
        let info = replica.command(&["INFO", "replication"]).unwrap().text();
        info.contains("master_link_status:up")
    };
    assert!(eventually(secs(20), follows), "{}", replica.log());
}

#[track_caller]
fn check_replica(error: &Error, index: usize, of: &Server) {
    let fault = fault(error, index).unwrap_or_else(|| panic!("{error}"));
    assert_eq!(fault.kind(), FaultKind::Replica, "{error}");
    let port = of.port().to_string();
    assert!(fault.to_string().contains(&port), "{fault}");
}

/// A holder's socket is subscribed.
fn disconnect_clients(server: &Server) {
    for kind in ["normal", "pubsub"] {
        server.command(&["CLIENT", "KILL", "TYPE", kind]).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_33_a_replica_is_no_master() {
    let fleet = Fleet::start(3);
    replicate(&fleet[0], &fleet[1]);
    let redlock = connect_with(without_quarantine(fleet.urls())).await;
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    // The replica gets the key by replication, which does not count as a vote.
    assert!(eventually(SHORTLY, || fleet.holders("a") == [0, 1, 2]));
    assert_eq!(guard.grants(), 2);
    let status = redlock.status("a").await.unwrap();
    let replica = status.masters()[1].state();
    assert_matches!(replica, KeyState::Failed(fault) if fault.kind() == FaultKind::Replica);
    guard.extend(secs(30)).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    fleet.assert_no_key("a", SHORTLY);

    fleet[2].kill();
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    check_replica(&error, 1, &fleet[0]);
    fleet.assert_no_key("a", SHORTLY);

    // Promoted, it is a master and joins by itself.
    fleet[1].command(&["REPLICAOF", "NO", "ONE"]).unwrap();
    let guard = redlock.lock("a").wait(secs(10)).acquire().await.unwrap();
    assert_eq!(fleet.holders("a"), [0, 1]);
    guard.release().await.unwrap();
    fleet.assert_no_key("a", SHORTLY);
}

/// A replica of an empty server would reply 0 to a compare-and-delete. That must count as a
/// failure, not as proof that the lock was lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_33_a_replicas_zero_does_not_say_that_the_lock_was_lost() {
    let fleet = Fleet::start(4);
    let redlock = connect(&fleet.urls()[..3]).await;
    let guard = redlock.lock("a").without_watchdog();
    let guard = guard.try_acquire().await.unwrap();
    for replica in &fleet[1..3] {
        replicate(&fleet[3], replica);
        // As a sentinel does when it turns a server into a replica.
        disconnect_clients(replica);
    }
    let failed = async || {
        let status = redlock.status("a").await.unwrap();
        status
            .masters()
            .iter()
            .filter(|of| matches!(of.state(), KeyState::Failed(fault) if fault.kind() == FaultKind::Replica))
            .count()
    };
    let watch = Stopwatch::start();
    while failed().await < 2 {
        assert!(watch.elapsed() < secs(10), "the replicas are not noticed");
        between_polls().await;
    }
    let error = guard.release().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    check_replica(&error, 1, &fleet[3]);
    check_replica(&error, 2, &fleet[3]);
    fleet.assert_no_key("a", SHORTLY);
}

/// A delete for a master that is temporarily a replica is sent after its promotion, so the key does
/// not stay until its TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_33_pending_deletes_reach_a_demoted_master_after_promotion() {
    let fleet = Fleet::start(3);
    let redlock = connect(fleet.urls()).await;
    await_admission(&redlock).await;
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    assert!(eventually(SHORTLY, || fleet.holders("a") == [0, 1, 2]));
    // Its new primary is unreachable, so it keeps its data.
    let demoted = &fleet[1];
    demoted.command(&["REPLICAOF", "127.0.0.1", "1"]).unwrap();
    disconnect_clients(demoted);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert!(eventually(SHORTLY, || fleet.holders("a") == [1]));
    // Several attempts to connect find a replica.
    tokio::time::sleep(ms(1_500)).await;
    demoted.command(&["REPLICAOF", "NO", "ONE"]).unwrap();
    fleet.assert_no_key("a", SHORTLY);
}

/// A master that is demoted while connected refuses writes, and the other two still form a quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_33_a_master_that_becomes_a_replica_stops_nothing() {
    let fleet = Fleet::start(3);
    let redlock = connect(fleet.urls()).await;
    await_admission(&redlock).await;
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    assert!(eventually(SHORTLY, || fleet.holders("a") == [0, 1, 2]));
    replicate(&fleet[0], &fleet[1]);
    guard.extend(secs(30)).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    fleet.assert_no_key("a", SHORTLY);
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    assert_eq!(guard.grants(), 2);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    fleet[2].kill();
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    let reported = faults(&error)[1];
    assert_matches!(
        reported,
        Some(FaultKind::ReadOnly | FaultKind::Replica),
        "{error}"
    );
    fleet.assert_no_key("a", SHORTLY);
}

fn by_name(server: &Server) -> String {
    format!("redis://localhost:{}", server.port())
}

/// Asserts that connecting fails, and that the error names both entries by host and port.
async fn check_refused(urls: &[String]) {
    let error = Redlock::connect(urls).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
    let text = error.to_string();
    let named = urls
        .iter()
        .map(|url| url.trim_start_matches("redis://").trim_end_matches("/1"))
        .filter(|address| text.contains(*address))
        .count();
    assert!(named >= 2, "both are named: {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_34_the_same_server_twice_is_refused() {
    let fleet = Fleet::start(2);
    let relay = Relay::to(fleet[0].address());
    let (one, other) = (fleet[0].url(), fleet[1].url());
    check_refused(&[one.clone(), by_name(&fleet[0]), other.clone()]).await;
    check_refused(&[one.clone(), one.clone(), one.clone()]).await;
    check_refused(&[one.clone(), format!("{one}/1"), other.clone()]).await;
    check_refused(&[one.clone(), relay.url(), other.clone()]).await;
    check_refused(&[relay.url(), other.clone(), by_name(&fleet[0])]).await;
    let local = Server::builder().unix_socket().start().unwrap();
    let socket = format!("unix://{}", local.socket().unwrap().display());
    let error = Redlock::connect([local.url(), one.clone(), socket.clone()]).await;
    let text = error.unwrap_err().to_string();
    assert!(text.contains(&local.address().to_string()), "{text}");
    assert!(
        text.contains(socket.trim_start_matches("unix://")),
        "{text}"
    );
    assert_eq!(fleet.total_keys(), 0);
    // The refused handles have closed their connections.
    assert!(eventually(SHORTLY, || relay.connections().open == 0));
    let redlock = connect([one, other]).await;
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    drop((redlock, guard));
    fleet.assert_no_key("a", SHORTLY);
}

/// A database number that does not exist is a permanent error, so the wait ends at once with the
/// cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_that_leads_nowhere_ends_the_wait_at_once() {
    let fleet = Fleet::start(3);
    let urls: Vec<String> = fleet
        .iter()
        .map(|server| format!("{}/99", server.url()))
        .collect();
    let redlock = Redlock::connect(urls.iter().map(String::as_str))
        .await
        .unwrap();
    let watch = Stopwatch::start();
    let error = redlock.lock("a").acquire().await.unwrap_err();
    assert!(watch.elapsed() < secs(3), "{:?}", watch.elapsed());
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert_eq!(faults(&error), [Some(FaultKind::WrongPlace); 3], "{error}");
}

#[test]
fn two_groups_of_the_same_sentinels_are_two_masters() {
    let fleet = Fleet::start(1);
    let group = |name| format!("redis+sentinel://{}/{name}?replicas=2", fleet[0].address());
    let build = |names: [&'static str; 2]| Redlock::builder().masters(names.map(group)).build();
    build(["one", "other"]).unwrap();
    build(["one", "one"]).unwrap_err();
}
