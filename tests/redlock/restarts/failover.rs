//! Data losses that the restart marker alone does not reveal.
//!
//! A promoted replica keeps its `run_id`, so clients also record its replication ID, the *lineage*.

use super::{SHORT_MAX_TTL, command, faults, is_quarantined, secs, settings, until};
use crate::fixture::{GENEROUS, connect_all_with, connect_with};
use quorumlock::{FaultKind, Membership, Redlock, Released, Restarts};
use quorumlock_masters::{Fault, FaultRule, Fleet, Network, ScriptedMaster, Server, eventually};

pub(super) fn pair() -> Fleet {
    Fleet::with(2, |_| {
        Server::builder().args(["--repl-diskless-sync", "no"])
    })
    .unwrap()
}

pub(super) fn follow(replica: &Server, primary: &Server) {
    command(replica, &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    let info = || command(replica, "INFO replication").text();
    assert!(eventually(GENEROUS, || info().contains("link_status:up")));
}

async fn assert_refused(redlock: &Redlock) {
    let error = redlock.lock("a").fenced().try_acquire().await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_and_back_is_quarantined() {
    // A new client, and two that stay connected.
    for connected in [None, Some(Restarts::Watchful), Some(Restarts::Guarded)] {
        let servers = pair();
        let (primary, replica, urls) = (&servers[0], &servers[1], [servers[0].url()]);
        follow(replica, primary);
        let first =
            connect_with(settings(&urls, secs(60)).restarts(connected.unwrap_or_default())).await;
        assert!(eventually(GENEROUS, || super::marker(replica)[0] == "member"));
        command(replica, "REPLICAOF NO ONE");
        let _held = first
            .lock("a")
            .fenced()
            .try_acquire()
            .await
            .unwrap()
            .into_parts();
        follow(primary, replica);
        command(primary, "REPLICAOF NO ONE");
        assert!(!primary.exists("a"));
        let second = match connected {
            Some(_) => first,
            None => connect_with(settings(&urls, secs(60))).await,
        };
        assert_refused(&second).await;
        until(&second, 0, is_quarantined).await;
        // Later clients find the lineage recorded, and leave the quarantine as it is.
        let marker = super::marker(primary);
        assert_refused(&connect_with(settings(&urls, secs(60))).await).await;
        assert_eq!(super::marker(primary), marker);
    }
}

/// The server had no replica when the client connected, and has none after the failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watchful_client_notices_a_failover_to_a_later_replica_and_back() {
    let servers = pair();
    let (primary, replica) = (&servers[0], &servers[1]);
    let builder = settings([primary.url()], secs(60)).restarts(Restarts::Watchful);
    let redlock = connect_all_with(builder).await;

    follow(replica, primary);
    command(replica, "REPLICAOF NO ONE");
    command(primary, "SET a holder EX 60");
    follow(primary, replica);
    command(primary, "REPLICAOF NO ONE");
    assert!(primary.exists("quorumlock:member") && !primary.exists("a"));

    assert_refused(&redlock).await;
}

/// Its next failover would go unnoticed. A server that was never promoted needs no such key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_server_grants_nothing_until_its_lineage_is_permitted() {
    let servers = pair();
    let (primary, replica) = (&servers[0], &servers[1]);
    let connect = |server: &Server| connect_with(settings([server.url()], SHORT_MAX_TTL));
    follow(replica, primary);
    for server in servers.iter() {
        let rules = "resetkeys ~a ~quorumlock:member ~quorumlock:fence:*";
        command(server, &format!("ACL SETUSER default {rules}"));
    }
    drop(connect(primary).await.lock("a").acquire().await.unwrap());

    command(replica, "REPLICAOF NO ONE");
    let redlock = connect(replica).await;
    let error = redlock
        .lock("a")
        .wait(GENEROUS)
        .acquire()
        .await
        .unwrap_err();
    assert_eq!(faults(&error), [Some(FaultKind::NoPermission)], "{error}");
    assert!(!error.is_wait_timeout(), "{error}");
    assert!(error.to_string().contains("~quorumlock:lineage"), "{error}");
    redlock.admit_masters(&[]).await.unwrap_err();

    command(replica, "ACL SETUSER default ~quorumlock:lineage");
    until(&redlock, 0, |it| it == Membership::Member).await;
    drop(redlock.lock("a").wait(GENEROUS).acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attaching_a_replica_starts_no_quarantine() {
    let servers = pair();
    let redlock =
        connect_with(settings([servers[0].url()], secs(60)).restarts(Restarts::Watchful)).await;
    follow(&servers[1], &servers[0]);
    drop(redlock.lock("a").try_acquire().await.unwrap());
}

/// Since Redis 7, such a primary has the same `INFO replication` as a promoted replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_from_a_snapshot_counts_from_the_start_but_a_promotion_does_not() {
    let info = |server: &Server, name: &str| {
        let text = command(server, "INFO").text();
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().to_owned()
    };
    let number = |server: &Server, name| info(server, name).parse::<u64>().unwrap();
    let with_replica = async || {
        let builder = || Server::builder().args(["--repl-diskless-sync", "no"]);
        let primary = builder().start().unwrap();
        let upstream = ["--replicaof", "127.0.0.1", &primary.port().to_string()];
        let replica = builder().args(upstream).start().unwrap();
        connect_all_with(settings([primary.url()], SHORT_MAX_TTL)).await;
        assert!(eventually(GENEROUS, || super::marker(&replica)[0] == "member"));
        (primary, replica)
    };
    let (old, promoted) = with_replica().await;
    let (restarted, _replica) = with_replica().await;
    command(&restarted, "SAVE");
    restarted.restart();
    assert_ne!(info(&restarted, "second_repl_offset:"), "-1");
    // The uptime is rounded, so a value of three proves two seconds, which exceeds the maximum TTL.
    assert!(eventually(GENEROUS, || number(
        &restarted,
        "uptime_in_seconds:"
    ) >= 3));

    // Resetting the statistics removes the proof, but the first client has recorded the lineage.
    for _ in 0..2 {
        let redlock = connect_with(settings([restarted.url()], SHORT_MAX_TTL)).await;
        let guard = redlock.lock("a").try_acquire().await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        command(&restarted, "CONFIG RESETSTAT");
    }

    // FAILOVER promotes its target without a REPLICAOF in the target's statistics.
    assert!(eventually(GENEROUS, || old.command(&["FAILOVER"]).is_ok()));
    assert!(eventually(GENEROUS, || info(&promoted, "role:") == "master"));
    for forgets in [false, true] {
        if forgets {
            command(&promoted, "DEL quorumlock:lineage");
            command(&promoted, "CONFIG RESETSTAT");
        }
        let now = number(&promoted, "server_time_usec:") / 1_000;
        let redlock = connect_with(settings([promoted.url()], SHORT_MAX_TTL)).await;
        let since = || super::marker(&promoted)[2].parse::<u64>().unwrap();
        assert!(
            eventually(GENEROUS, || since() >= now),
            "{} < {now}",
            since()
        );
        drop(redlock);
    }
}

/// The documented limit: nothing tells the holder that its primary was replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_primary_outlasts_the_quarantine() {
    let servers = pair();
    follow(&servers[1], &servers[0]);
    let holder = connect_with(settings([servers[0].url()], 3 * SHORT_MAX_TTL)).await;
    assert!(eventually(GENEROUS, || super::marker(&servers[1])[0] == "member"));
    command(&servers[1], "REPLICAOF NO ONE");
    let first = holder.lock("a").wait(GENEROUS).acquire().await.unwrap();
    let other = connect_with(settings([servers[1].url()], 3 * SHORT_MAX_TTL)).await;
    let second = other.lock("a").wait(GENEROUS).acquire().await.unwrap();
    assert!(first.is_held() && second.is_held());
    assert!(other.diagnose(Restarts::Guarded).await.unwrap()[0].replicated);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_are_detected_where_scripts_may_not_call_info() {
    let master = ScriptedMaster::start();
    let refusal = Fault::error("ERR This Redis command is not allowed from script");
    master.rule(FaultRule::on("EVAL", refusal).containing("INFO"));
    let before = connect_with(settings([master.url()], secs(60))).await;
    assert_eq!(before.memberships(), [Membership::Member]);
    master.set_info("run_id", "restarted");
    master.set_info("uptime_in_seconds", "0");
    let after = connect_with(settings([master.url()], secs(60))).await;
    let error = after.lock("a").try_acquire().await.unwrap_err();
    assert_eq!(faults(&error), [Some(FaultKind::Quarantined)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handle_that_saw_all_masters_restart_empty_quarantines_them() {
    for (count, claimed_by_another) in [(1, false), (3, false), (3, true)] {
        let network = Network::start(count);
        let witness = connect_all_with(settings(network.relay_urls(), secs(60))).await;
        let _held = witness
            .lock("a")
            .fenced()
            .try_acquire()
            .await
            .unwrap()
            .into_parts();
        network.relays.iter().for_each(|relay| relay.refuse(true));
        network.iter().for_each(Server::restart);
        if claimed_by_another {
            connect_all_with(settings(network.urls(), secs(60))).await;
        }
        network.heal();
        for master in 0..count {
            until(&witness, master, is_quarantined).await;
        }
        assert_refused(&witness).await;
        assert_refused(&connect_with(settings(network.urls(), secs(60))).await).await;
    }
}
