//! After a restart of a sole server, a holder puts its keys back during the quarantine.

use super::failover::{follow, pair};
use super::{
    command, hold_a, is_quarantined, marker, next_token, ordinary, quarantine_of, secs, settings,
    until,
};
use crate::fixture::{GENEROUS, builder_for, connect_with};
use crate::support::eventually;
use futures_util::future::join_all;
use quorumlock::{Guard, Lock, QuarantineCause, Redlock, Released, Restarts};
use quorumlock_masters::{Close, Fleet, Relay, Server};
use tokio::time::sleep;

/// Restarts `server` with the data of its latest snapshot, if it has one.
async fn restart(server: &Server) {
    server.kill();
    sleep(secs(1)).await;
    server.restart();
}

/// Makes the holder behind `relay` miss what `events` do.
async fn cut_off(relay: &Relay, events: impl AsyncFnOnce()) {
    relay.refuse(true);
    relay.cut(Close::Reset);
    events().await;
    relay.refuse(false);
}

/// Requires that the next extension finds the lock gone, and that its key stays away.
async fn assert_lost(holder: &Redlock, guard: &Guard, server: &Server) {
    until(holder, 0, is_quarantined).await;
    assert!(guard.extend(secs(30)).await.unwrap_err().is_lost());
    assert!(!server.exists("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_lock_survives_two_restarts_that_are_empty_or_from_one_snapshot() {
    const KINDS: [fn(Lock) -> Lock; 5] = [
        |lock| lock,
        Lock::without_watchdog,
        |lock| lock.fenced(),
        Lock::shared,
        |lock| lock.label("job"),
    ];
    let check = async |policy: &str, kind, has_snapshot: bool| {
        let fleet = Fleet::with(1, |_| {
            Server::builder().args(["--maxmemory-policy", policy])
        });
        let fleet = fleet.unwrap();
        let holder = ordinary(fleet.urls()).await;
        if has_snapshot {
            command(&fleet[0], "SAVE");
        }
        let guard = hold_a(&holder, kind).await;

        for _ in 0..2 {
            restart(&fleet[0]).await;
            let mut is_reported = || {
                holder
                    .take_notices()
                    .concat()
                    .contains("put 1 held lock back")
            };
            assert!(
                eventually(GENEROUS, &mut is_reported).await,
                "{policy} {has_snapshot}"
            );
            assert!(fleet[0].exists("a") && guard.is_held());
        }
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    };

    let plain = KINDS
        .iter()
        .flat_map(|kind| [false, true].map(|it| check("noeviction", *kind, it)));
    join_all(plain.chain([check("volatile-lru", KINDS[0], false)])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_keeps_its_term_and_the_next_token_is_higher() {
    let fleet = Fleet::start(1);
    let connect = || connect_with(settings(fleet.urls(), secs(8)));
    let candidate = connect().await;
    let term = candidate.election("a").campaign("first").await.unwrap();
    restart(&fleet[0]).await;

    // The rival waits out the quarantine, and then meets the leader.
    let rival = connect().await;
    drop(rival.lock("b").wait(secs(60)).acquire().await.unwrap());
    let leader = rival.election("a").leader().await.unwrap().unwrap();
    assert!(term.is_held() && leader.term() == term.term());

    let guard = term.into_guard();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert!(next_token(&rival, "a").await > guard.fence().unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extensions_right_after_a_restart_succeed_for_a_thousand_locks_a_set_and_a_permit() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let singles = (0..1_000).map(|number| holder.lock(format!("a{number}")));
    let others = [holder.lock_all(["a", "z"]), holder.lock("p").permits(2)];
    let guards = join_all(singles.chain(others).map(Lock::acquire)).await;
    let guards = Vec::from_iter(guards.into_iter().map(Result::unwrap));

    restart(&fleet[0]).await;
    until(&holder, 0, is_quarantined).await;
    for result in join_all(guards.iter().map(|guard| guard.extend(secs(30)))).await {
        result.unwrap();
    }
}

/// One of them writes the quarantine, and the others go by its record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_handles_reclaim_and_a_new_client_names_the_cause() {
    let fleet = Fleet::start(1);
    let handles = join_all((0..20).map(|_| ordinary(fleet.urls()))).await;
    let take = |(number, redlock): (usize, &Redlock)| redlock.lock(number.to_string()).acquire();
    let _guards = join_all(handles.iter().enumerate().map(take)).await;

    restart(&fleet[0]).await;
    assert!(
        eventually(GENEROUS, || (0..20)
            .all(|it| fleet[0].exists(it.to_string())))
        .await
    );
    assert_eq!(
        quarantine_of(&ordinary(fleet.urls()).await).await,
        QuarantineCause::Restart
    );

    // Release 0.2 knows only this form.
    let admission = marker(&fleet[0])[1..3].join(" ");
    let cause = fleet[0].get("quorumlock:cause").unwrap();
    assert_eq!(cause, format!("{admission};restart").as_bytes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_from_a_snapshot_gets_the_extensions_that_it_has_missed() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let guard = hold_a(&holder, |lock| lock.ttl(secs(20)).without_watchdog()).await;
    command(&fleet[0], "SAVE");
    guard.extend(secs(60)).await.unwrap();

    restart(&fleet[0]).await;
    assert!(eventually(GENEROUS, || fleet[0].pttl("a") > Some(secs(20))).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_release_stands_before_the_restart_and_after_the_reclaim() {
    let check = async |is_forced_first: bool| {
        let fleet = Fleet::start(1);
        let holder = ordinary(fleet.urls()).await;
        let guard = hold_a(&holder, |lock| lock).await;

        if is_forced_first {
            command(&fleet[0], "DEL a");
            guard.extend(secs(30)).await.unwrap_err();
            restart(&fleet[0]).await;
        } else {
            restart(&fleet[0]).await;
            until(&holder, 0, is_quarantined).await;
            guard.extend(secs(30)).await.unwrap();
            command(&fleet[0], "DEL a");

            // A new socket is no reason for another pass.
            command(&fleet[0], "CLIENT KILL TYPE pubsub");
            sleep(secs(2)).await;
        }
        assert_lost(&holder, &guard, &fleet[0]).await;
    };
    tokio::join!(check(true), check(false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_comes_back_after_a_late_objection() {
    let fleet = Fleet::start(1);
    let relay = Relay::to(fleet[0].address());
    let holder = ordinary([relay.url()]).await;
    let guard = hold_a(&holder, Lock::without_watchdog).await;

    cut_off(&relay, async || {
        fleet[0].restart();
        let rival = hold_a(&ordinary(fleet.urls()).await, |lock| lock).await;
        rival.release().await.unwrap();
    })
    .await;
    assert_lost(&holder, &guard, &fleet[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_comes_back_after_an_admission_or_the_end_of_its_validity() {
    let check = async |is_admitted: bool| {
        let fleet = Fleet::start(1);
        let relay = Relay::to(fleet[0].address());
        let holder = ordinary([relay.url()]).await;
        let ttl = secs(if is_admitted { 60 } else { 2 });
        let guard = holder.lock("a").ttl(ttl).acquire().await.unwrap();
        let witness = ordinary(fleet.urls()).await;

        cut_off(&relay, async || {
            fleet[0].restart();
            until(&witness, 0, is_quarantined).await;
            if is_admitted {
                let operator = builder_for(fleet.urls()).restarts(Restarts::Off);
                connect_with(operator)
                    .await
                    .admit_masters(&[0])
                    .await
                    .unwrap();
            } else {
                guard.lost().await;
            }
        })
        .await;

        until(&holder, 0, |it| it != quorumlock::Membership::Unknown).await;
        assert!(guard.extend(secs(30)).await.unwrap_err().is_lost());
        assert!(!fleet[0].exists("a"));
    };
    tokio::join!(check(true), check(false));
}

/// A relay stands for the name. The old primary still has the key, and will grant it again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_comes_back_on_a_promoted_replica_or_another_running_server() {
    let check = async |is_replica: bool| {
        let servers = pair();
        let (old, new) = (&servers[0], &servers[1]);
        command(new, "DEL quorumlock:member");
        match is_replica {
            true => follow(new, old),
            false => sleep(secs(4)).await,
        }
        let name = Relay::to(old.address());
        let holder = ordinary([name.url()]).await;

        command(new, "REPLICAOF NO ONE");
        let guard = hold_a(&holder, |lock| lock).await;
        name.move_to(new.address());
        name.cut(Close::Reset);
        assert_lost(&holder, &guard, new).await;
    };
    tokio::join!(check(true), check(false));
}

/// It does not record what it has replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_comes_back_in_a_quarantine_of_release_0_2() {
    let fleet = Fleet::start(1);
    let relay = Relay::to(fleet[0].address());
    let holder = ordinary([relay.url()]).await;
    let guard = hold_a(&holder, |lock| lock).await;
    let witness = ordinary(fleet.urls()).await;

    cut_off(&relay, async || {
        fleet[0].restart();
        until(&witness, 0, is_quarantined).await;
        command(&fleet[0], "SCRIPT FLUSH");
    })
    .await;
    assert_lost(&holder, &guard, &fleet[0]).await;
}
