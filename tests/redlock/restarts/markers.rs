//! The contents of restart markers, and masters whose marker is missing, foreign or unreadable.

use super::{faults, is_quarantined, marker, ms, secs, settings, until};
use crate::fixture::{GENEROUS, connect_all_with, connect_with, default_timeouts};
use crate::support::{completes, patient};
use quorumlock::{ErrorKind, FaultKind, Membership, Restarts};
use quorumlock_masters::{Fleet, Network, Rule, Server, eventually};

/// A flush is detected at the next reconnect, or at once in watchful mode.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_watchful_handle_sees_a_flush_without_a_broken_connection() {
    let fleet = Fleet::start(3);
    let watchful =
        connect_with(settings(fleet.urls(), secs(60)).restarts(Restarts::Watchful)).await;
    let guard = watchful.lock("a").try_acquire().await.unwrap();
    guard.release().await.unwrap();
    fleet[0].command(&["FLUSHALL"]).unwrap();
    let guard = watchful.lock("a").try_acquire().await.unwrap();
    assert_eq!(
        guard.grants(),
        2,
        "the grant of the one that was flushed is void"
    );
    guard.release().await.unwrap();
    until(&watchful, 0, is_quarantined).await;
    assert_eq!(marker(&fleet[0])[0], "member");
    // Two that are flushed at once are no quorum, and nothing is left of what they granted.
    fleet[1].command(&["FLUSHALL"]).unwrap();
    let error = watchful.lock("a").try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    let reported = faults(&error);
    assert_eq!(reported[0], Some(FaultKind::Quarantined), "{error}");
    assert_eq!(reported[1], Some(FaultKind::Quarantined), "{error}");
    fleet.assert_no_key("a", GENEROUS);
}

/// A flushed master's fenced grant is void, although its integer reply resembles a set's denial. No
/// fencing token repeats.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_watchful_handle_voids_the_count_of_a_flushed_master() {
    for resources in [&["a"][..], &["a", "b"]] {
        let fleet = Fleet::start(3);
        let watchful =
            connect_with(settings(fleet.urls(), secs(60)).restarts(Restarts::Watchful)).await;
        // Nothing reconnects here, so only the per-lock marker check can detect the flush.
        let lock = watchful.lock_all(resources).fenced().without_watchdog();
        let guard = lock.clone().try_acquire().await.unwrap();
        guard.release().await.unwrap();
        for server in &fleet[..2] {
            server.command(&["FLUSHALL"]).unwrap();
        }
        fleet[2].pause();
        let given = lock.wait(ms(300)).acquire().await.map(|of| of.fence());
        assert!(given.is_err(), "{given:?} was given before: {resources:?}");
        fleet[2].resume();
    }
}

/// Without a per-lock marker check, the next client to connect detects the flush for all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_flush_is_seen_at_the_next_connection() {
    let fleet = Fleet::start(3);
    let first = connect_all_with(settings(fleet.urls(), secs(60))).await;
    fleet[0].command(&["FLUSHALL"]).unwrap();
    assert_eq!(first.memberships(), [Membership::Member; 3]);
    let next = connect_all_with(settings(fleet.urls(), secs(60))).await;
    assert!(is_quarantined(next.memberships()[0]), "{next:?}");
    assert_eq!(next.memberships()[1..], [Membership::Member; 2]);
}

/// A cluster node must be named as such; "not admitted yet" would suggest that waiting helps.
#[tokio::test]
async fn a_node_of_a_cluster_says_why_it_is_not_admitted() {
    let fleet = Fleet::with(1, |_| crate::support::cluster_node(Server::builder())).unwrap();
    let redlock = connect_with(settings(fleet.urls(), secs(60))).await;
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert_eq!(faults(&error), [Some(FaultKind::WrongPlace)], "{error}");
    assert!(error.to_string().contains("node of a cluster"), "{error}");
}

/// A promoted replica has the marker of another process, and may lack what was not replicated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_promoted_replica_is_kept_out() {
    let fleet = Fleet::start(3);
    let first = connect_with(settings(fleet.urls(), secs(60))).await;
    assert!(first.close(GENEROUS).await.is_empty());
    let to = fleet[0].address();
    let (host, port) = (to.ip().to_string(), to.port().to_string());
    fleet[1].command(&["REPLICAOF", &host, &port]).unwrap();
    assert!(eventually(GENEROUS, || marker(&fleet[1]) == marker(&fleet[0])));
    fleet[1].command(&["REPLICAOF", "NO", "ONE"]).unwrap();
    let redlock = connect_all_with(settings(fleet.urls(), secs(60))).await;
    assert!(is_quarantined(redlock.memberships()[1]), "{redlock:?}");
}

/// A different maximum TTL or an invalid marker is a configuration error that names the cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_another_max_ttl_is_a_bad_configuration() {
    let fleet = Fleet::start(3);
    let first = connect_with(settings(fleet.urls(), secs(60))).await;
    first
        .lock("a")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    let other = connect_with(settings(fleet.urls(), secs(30))).await;
    let lock = other.lock("a").ttl(secs(1)).wait(secs(20));
    let error = lock.acquire().await.unwrap_err();
    assert!(error.is_bad_configuration(), "{error}");
    assert_eq!(faults(&error), [Some(FaultKind::BadMarker); 3], "{error}");
    let text = error.to_string();
    assert!(text.contains("60s") && text.contains("30s"), "{text}");
    assert!(eventually(GENEROUS, || fleet.total_keys() == 0));
    // After a manual fix, the handle that reported the error uses the master.
    let operator = patient().masters(fleet.urls()).next_max_ttl(secs(30));
    operator
        .build()
        .unwrap()
        .set_max_ttl(secs(30))
        .await
        .unwrap();
    until(&other, 0, |is| is == Membership::Member).await;
    until(&other, 1, |is| is == Membership::Member).await;
    let guard = other.lock("a").ttl(secs(1)).wait(GENEROUS).acquire().await;
    guard.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_what_is_no_marker_gives_no_vote() {
    let fleet = Fleet::start(3);
    let first = connect_with(settings(fleet.urls(), secs(60))).await;
    assert!(first.close(GENEROUS).await.is_empty());
    fleet[0]
        .command(&["SET", "quorumlock:member", "nonsense"])
        .unwrap();
    fleet[1].command(&["DEL", "quorumlock:member"]).unwrap();
    fleet[1]
        .command(&["RPUSH", "quorumlock:member", "x"])
        .unwrap();
    let redlock = connect_with(settings(fleet.urls(), secs(60))).await;
    assert_eq!(redlock.memberships()[..2], [Membership::BadMarker; 2]);
    let error = redlock.lock("a").wait(ms(300)).acquire().await.unwrap_err();
    assert!(error.is_bad_configuration(), "{error}");
    assert!(error.to_string().contains("quorumlock:member"), "{error}");
}

#[tokio::test]
async fn a_master_whose_marker_is_being_read_is_reported_as_such() {
    let network = Network::start(3);
    let holder = default_timeouts::connect_all(network.urls()).await;
    let _guard = holder.lock("a").acquire().await.unwrap();
    network.assert_key_on_all("a", GENEROUS);
    // With `INFO`, the handshake would complete the reading.
    let hide_info = ["ACL", "SETUSER", "default", "-info"];
    network[2].command(&hide_info).unwrap();
    network.relays[2].answers(Rule::Delay(ms(200)));
    let redlock =
        connect_with(default_timeouts::builder_for(network.relay_urls()).attempt_timeout(GENEROUS))
            .await;
    let error = completes(async {
        loop {
            let error = redlock.lock("a").try_acquire().await.unwrap_err();
            match faults(&error)[2] {
                Some(FaultKind::NotAdmitted) => break error,
                Some(_) => tokio::time::sleep(ms(20)).await,
                // The moment has passed, and a new connection brings it back.
                None => network.relays[2].cut(Default::default()),
            }
        }
    })
    .await;
    let text = error.to_string();
    assert!(
        error.is_held() && text.contains("the check for a restart is still running"),
        "{text}"
    );
}

#[tokio::test]
async fn a_read_only_handle_admits_no_master() {
    let fleet = super::undeclared(3);
    let builder = settings(fleet.urls(), secs(60)).restarts(Restarts::ReadOnly);
    let reader = builder.build().unwrap();
    reader.status("a").await.unwrap();
    reader.close(GENEROUS).await;
    assert!(fleet.iter().all(|it| !it.exists("quorumlock:member")));

    // So the first client that locks still chooses the maximum TTL.
    let first = connect_all_with(settings(fleet.urls(), secs(5))).await;
    drop(first.lock("a").try_acquire().await.unwrap());
}
