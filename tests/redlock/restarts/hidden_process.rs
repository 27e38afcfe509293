//! Restart detection under an ACL without `INFO`, without scripts of its own, or without the marker.

use super::failover::follow;
use super::{
    command, faults, flush, is_quarantined, marker, next_token, ordinary, quarantine_of, secs,
    until,
};
use crate::fixture::{GENEROUS, builder_for, connect_with, within};
use crate::support::eventually;
use quorumlock::{FaultKind, Membership, QuarantineCause, Redlock, Restarts, Verdict};
use quorumlock_masters::{Fleet, Server};
use std::assert_matches;

/// The built-in role of some managed services.
const NOT_DANGEROUS: &str = "~* +@all -@dangerous";

/// A server with the user `app`, who survives its restarts.
fn with_user(rules: &str) -> (Fleet, [String; 1]) {
    let user = format!("--user app on >secret {rules}");
    let settings = |_| Server::builder().undeclared().args(user.split(' '));
    let fleet = Fleet::with(1, settings).unwrap();
    let url = format!("redis://app:secret@{}", fleet[0].address());
    (fleet, [url])
}

/// Saves a snapshot, takes a fenced lock that no client will extend, and crashes.
async fn crash_with_a_lock(fleet: &Fleet, redlock: Redlock) {
    next_token(&redlock, "b").await;
    command(&fleet[0], "SAVE");
    let guard = redlock.lock("a").fenced().acquire().await.unwrap();
    let _detached = guard.into_parts();
    drop(redlock);

    fleet[0].restart();
    assert!(fleet[0].exists("quorumlock:member") && !fleet[0].exists("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_is_quarantined_without_info() {
    let (fleet, url) = with_user(NOT_DANGEROUS);
    crash_with_a_lock(&fleet, ordinary(url.clone()).await).await;

    let cause = quarantine_of(&ordinary(url.clone()).await).await;
    assert_eq!(cause, QuarantineCause::MissingScript);

    // Later clients leave the quarantine as it is, with or without `INFO`.
    let since = marker(&fleet[0]).remove(2);
    quarantine_of(&ordinary(url).await).await;
    quarantine_of(&ordinary(fleet.urls()).await).await;
    assert_eq!(marker(&fleet[0])[2], since);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_info_an_idle_client_tells_a_flush_from_an_empty_restart() {
    let (fleet, url) = with_user(NOT_DANGEROUS);
    let redlock = ordinary(url).await;
    let first = next_token(&redlock, "a").await;

    flush(&fleet);
    assert!(next_token(&redlock, "a").await > first);

    fleet[0].restart();
    until(&redlock, 0, is_quarantined).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_with_and_without_info_share_a_master_without_a_pause() {
    for is_restricted_first in [true, false] {
        let (fleet, restricted) = with_user(NOT_DANGEROUS);
        let mut urls = [restricted, [fleet[0].url()]];
        if !is_restricted_first {
            urls.reverse();
        }

        // A watchful client would object to any marker that it took for another admission.
        let first = builder_for(urls[0].clone()).restarts(Restarts::Watchful);
        let first = connect_with(first).await;
        let mut last = next_token(&first, "a").await;
        let since = marker(&fleet[0]).remove(2);

        let second = ordinary(urls[1].clone()).await;
        let third = ordinary(urls[0].clone()).await;
        for client in [&second, &first, &third, &second] {
            let token = next_token(client, "a").await;
            assert!(token > last);
            last = token;
        }
        assert_eq!(marker(&fleet[0])[2], since);
    }
}

/// The script's record is idle, so a cache evicts it first. An older ACL does not allow it at all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_script_a_user_with_info_goes_by_the_uptime() {
    for has_restarted in [false, true] {
        let (fleet, url) = with_user(NOT_DANGEROUS);
        next_token(&ordinary(url).await, "b").await;
        command(&fleet[0], "DEL quorumlock:script");

        if has_restarted {
            // The marker is dated from the start of the roll call, and an uptime has whole seconds.
            tokio::time::sleep(secs(2)).await;
            command(&fleet[0], "SAVE");
            fleet[0].restart();
        }
        let result = ordinary(fleet.urls()).await.lock("a").try_acquire().await;
        assert_eq!(result.is_err(), has_restarted, "{result:?}");
    }
}

/// A script survives that, so it must not outweigh what `INFO` shows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_with_info_notices_a_failover_and_back_after_one_without() {
    let (fleet, url) = with_user(NOT_DANGEROUS);
    let (primary, replica) = (&fleet[0], &Server::start());
    command(primary, "CONFIG SET repl-diskless-sync no");
    command(replica, "CONFIG SET repl-diskless-sync no");
    follow(replica, primary);
    next_token(&ordinary(url).await, "b").await;
    let holder = ordinary(fleet.urls()).await;
    assert!(eventually(GENEROUS, || marker(replica) == marker(primary)).await);

    command(replica, "REPLICAOF NO ONE");
    let _detached = holder.lock("a").acquire().await.unwrap().into_parts();
    drop(holder);
    follow(primary, replica);
    command(primary, "REPLICAOF NO ONE");

    let cause = quarantine_of(&ordinary(fleet.urls()).await).await;
    assert_eq!(cause, QuarantineCause::Failover);
}

/// The operator's marker comes with a new script, or the next client would quarantine the server again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admission_by_a_user_with_info_is_obeyed_by_those_without() {
    let (fleet, url) = with_user(NOT_DANGEROUS);
    crash_with_a_lock(&fleet, ordinary(url.clone()).await).await;

    let operator = connect_with(builder_for(fleet.urls()).restarts(Restarts::Off)).await;
    operator.admit_masters(&[]).await.unwrap();
    drop(ordinary(url).await.lock("c").try_acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_marker_alone_reveals_an_empty_server() {
    let (fleet, url) = with_user("~* +@all -@dangerous -script -time");
    let holder = ordinary(url.clone()).await;
    let guard = holder.lock("a").fenced().acquire().await.unwrap();
    assert!(!guard.fence_may_repeat());
    assert_eq!(holder.memberships(), [Membership::Unwatched]);
    let notices = holder.take_notices();
    assert!(
        notices.iter().any(|it| it.contains("SCRIPT LOAD")),
        "{notices:?}"
    );

    fleet[0].restart();
    quarantine_of(&ordinary(url).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_without_a_marker_grants_nothing_until_that_is_permitted() {
    let (fleet, url) = with_user("~app:* +@all");
    let redlock = ordinary(url.clone()).await;
    let error = redlock
        .lock("app:a")
        .wait(secs(5))
        .acquire()
        .await
        .unwrap_err();
    assert_eq!(faults(&error), [Some(FaultKind::NoPermission)]);
    let text = error.to_string();
    assert!(
        text.contains("~quorumlock:member") && text.contains("`off`"),
        "{text}"
    );

    // A client that takes no lock is not refused, nor one without restart detection.
    let unwatched = connect_with(builder_for(url).restarts(Restarts::Off)).await;
    let guard = unwatched.lock("app:a").try_acquire().await.unwrap();
    let status = redlock.status("app:a").await.unwrap();
    assert_matches!(status.verdict(), Verdict::Held { .. }, "{status:?}");
    let adopted = redlock.adopt(guard.into_parts()).await.unwrap();
    adopted.release().await.unwrap();

    command(&fleet[0], "ACL SETUSER app ~quorumlock:member");
    assert!(eventually(GENEROUS, || redlock.memberships() != [Membership::Unknown]).await);
    let lock = redlock.lock("app:a").try_acquire();
    drop(within(GENEROUS, "a lock", lock).await.unwrap());
}
