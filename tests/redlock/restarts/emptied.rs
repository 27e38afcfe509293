//! With default settings, masters that lose all their data give no second holder, repeat no fencing
//! token, and run no at-most-once job again.

use super::failover::{follow, pair};
use super::{
    command, flush, is_quarantined, marker, next_token, ordinary, quarantine_of, secs, undeclared,
    until,
};
use crate::fixture::{GENEROUS, builder_for, connect_all_with, connect_with};
use crate::support::{await_admission, eventually};
use quorumlock::{
    Guard, Lock, Membership, Period, PeriodState, QuarantineCause, Redlock, Restarts,
};
use quorumlock_masters::{Close, Fleet, Network, Rule, Stopwatch};
use std::time::{Duration, SystemTime};

/// Holds `a` on every master.
async fn hold(fleet: &Fleet, redlock: &Redlock, kind: fn(Lock) -> Lock) -> Guard {
    await_admission(redlock).await;
    let guard = kind(redlock.lock("a")).try_acquire().await.unwrap();
    assert!(eventually(GENEROUS, || guard.grants() == fleet.len()).await);
    guard
}

/// A rival that comes at once must find a quarantine, whether it was connected or not.
async fn assert_flush_is_quarantined(kind: fn(Lock) -> Lock) {
    let fleet = undeclared(3);
    let holder = ordinary(fleet.urls()).await;
    let connected = ordinary(fleet.urls()).await;
    let _guard = hold(&fleet, &holder, kind).await;

    flush(&fleet);
    let new = ordinary(fleet.urls()).await;
    let causes = tokio::join!(quarantine_of(&connected), quarantine_of(&new));
    assert_eq!(causes, (QuarantineCause::Flush, QuarantineCause::Flush));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_of_several_masters_gives_no_second_holder() {
    tokio::join!(
        assert_flush_is_quarantined(|lock| lock),
        assert_flush_is_quarantined(Lock::without_watchdog),
        assert_flush_is_quarantined(Lock::shared),
    );
}

/// Its work may go on until it checks the guard.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_objects_even_if_it_has_learned_of_its_loss() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let guard = hold(&fleet, &holder, |lock| lock).await;

    command(&fleet[0], "DEL a");
    assert!(guard.extend(secs(30)).await.unwrap_err().is_lost());
    flush(&fleet);
    quarantine_of(&ordinary(fleet.urls()).await).await;
}

/// The handle begins the roll call itself, before its lock is a second old.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_objects_to_its_own_roll_call() {
    let fleet = Fleet::start(3);
    let holder = ordinary(fleet.urls()).await;
    let _guard = hold(&fleet, &holder, |lock| lock).await;

    flush(&fleet);
    let error = holder.lock("b").try_acquire().await.unwrap_err();
    assert!(
        holder.memberships().into_iter().any(is_quarantined),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_adopter_of_a_lock_puts_it_back() {
    let fleet = Fleet::start(1);
    let first = ordinary(fleet.urls()).await;
    let parts = hold(&fleet, &first, |lock| lock).await.into_parts();
    let adopter = ordinary(fleet.urls()).await;
    let guard = adopter.adopt(parts).await.unwrap();

    flush(&fleet);
    assert!(eventually(GENEROUS, || fleet[0].exists("a")).await);
    assert_eq!(fleet[0].get("a").unwrap(), guard.token().as_bytes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_restart_gives_no_second_holder_if_a_new_client_is_quicker() {
    let fleet = undeclared(1);
    let relay = quorumlock_masters::Relay::to(fleet[0].address());
    let holder = ordinary([relay.url()]).await;
    let _guard = hold(&fleet, &holder, |lock| lock).await;

    relay.refuse(true);
    fleet[0].restart();
    let rival = ordinary(fleet.urls()).await;
    assert_ne!(marker(&fleet[0])[0], "");
    relay.refuse(false);
    assert_eq!(quarantine_of(&rival).await, QuarantineCause::Restart);
}

/// The client of a cron job, which takes one token and tries to claim today's period.
async fn run_daily(fleet: &Fleet) -> (u64, Result<PeriodState, quorumlock::Error>) {
    let redlock = ordinary(fleet.urls()).await;
    let guard = redlock.lock("job").fenced().try_acquire().await.unwrap();
    assert!(!guard.fence_may_repeat());

    let day = secs(86_400);
    let noon = SystemTime::UNIX_EPOCH + day * 20_000 + day / 2;
    let period = Period::at(noon, day, Duration::ZERO).unwrap();
    let state = guard.begin_period(period.at_most_once()).await;
    guard.release().await.unwrap();
    (guard.fence().unwrap().number(), state)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_restart_without_clients_repeats_no_token_and_no_job() {
    let fleet = undeclared(1);
    let operator = connect_with(builder_for(fleet.urls()).restarts(Restarts::Off)).await;
    operator.admit_masters(&[]).await.unwrap();
    let (mut last, state) = run_daily(&fleet).await;
    assert_eq!((last, state.unwrap()), (1, PeriodState::Due));

    for _ in 0..2 {
        fleet[0].restart();
        let (token, state) = run_daily(&fleet).await;
        assert!(token > last, "{token} follows {last}");
        last = token;

        let refusal = format!("{:#}", state.unwrap_err());
        assert!(
            refusal.contains("forget") && !refusal.contains("admit"),
            "{refusal}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_rise_over_a_flush_without_a_scan_or_a_note() {
    let fleet = undeclared(3);
    let redlock = ordinary(fleet.urls()).await;
    let first = next_token(&redlock, "a").await;
    let has_floor = || fleet.holders("quorumlock:repair").len() == 3;
    assert!(eventually(GENEROUS, has_floor).await);
    assert!(fleet.holders("quorumlock:fence:quorumlock:a").is_empty());
    assert_eq!(crate::support::calls(&fleet[0], "scan"), 0);
    redlock.close(GENEROUS).await;

    flush(&fleet);
    assert!(next_token(&ordinary(fleet.urls()).await, "a").await > first);
}

/// The holder is cut off during the roll call, and the server has closed its socket.
async fn after_missed_roll_call() -> (Network, Redlock, Guard) {
    let network = Network::start(1);
    let holder = ordinary(network.relay_urls()).await;
    let guard = hold(&network, &holder, Lock::without_watchdog).await;

    network.relays[0].refuse(true);
    network.relays[0].cut(Close::Reset);
    flush(&network);
    let rival = ordinary(network.urls()).await;
    drop(rival.lock("b").try_acquire().await.unwrap());
    (network, holder, guard)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_objection_starts_the_quarantine() {
    let (network, holder, _guard) = after_missed_roll_call().await;
    network.relays[0].refuse(false);
    until(&holder, 0, is_quarantined).await;
    quarantine_of(&ordinary(network.urls()).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_objection_leaves_a_manual_admission_alone() {
    let (network, holder, _guard) = after_missed_roll_call().await;
    let operator = connect_with(builder_for(network.urls()).restarts(Restarts::Off)).await;
    operator.admit_masters(&[]).await.unwrap();
    let admitted = marker(&network[0]);

    // The second check after the one that has looked for the key shows that nothing has followed.
    let relay = &network.relays[0];
    relay.refuse(false);
    let has_looked = || {
        let reads = relay.log_of("GET");
        reads.iter().skip_while(|read| read.args[1] != b"a").count() > 2
    };
    assert!(eventually(GENEROUS, has_looked).await);
    assert_eq!(marker(&network[0]), admitted);
    drop(holder.lock("b").try_acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_during_a_quarantine_stays_quarantined() {
    let fleet = Fleet::start(1);
    let idle = ordinary(fleet.urls()).await;
    fleet[0].restart();
    until(&idle, 0, is_quarantined).await;

    flush(&fleet);
    quarantine_of(&ordinary(fleet.urls()).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_is_quarantined_in_the_cautious_modes_and_with_replication_but_no_presence() {
    for restarts in [Restarts::Guarded, Restarts::Watchful, Restarts::Strict] {
        let servers = pair();
        if restarts == Restarts::Guarded {
            follow(&servers[1], &servers[0]);
            command(&servers[0], "ACL SETUSER default -subscribe");
        }
        let urls = [servers[0].url()];
        await_admission(&ordinary(urls.clone()).await).await;
        let idle = connect_all_with(builder_for(urls).restarts(restarts)).await;

        command(&servers[0], "FLUSHDB");
        assert_eq!(
            quarantine_of(&idle).await,
            QuarantineCause::Flush,
            "{restarts:?}"
        );
    }
}

/// An operator's command in the default mode must not let strict clients skip their quarantine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_strict_client_does_not_accept_a_roll_call_until_it_is_vouched_for() {
    let fleet = undeclared(1);
    let other = ordinary(fleet.urls()).await;
    drop(other.lock("b").try_acquire().await.unwrap());

    let strict = connect_with(builder_for(fleet.urls()).restarts(Restarts::Strict)).await;
    quarantine_of(&strict).await;
    other.admit_masters(&[]).await.unwrap();
    until(&strict, 0, |is| is == Membership::Member).await;
}

/// The first master answers the reading of the counters, so that the distant one seems dispensable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_fenced_try_uses_a_distant_master_if_a_near_one_is_full() {
    let fleet = undeclared(3);
    await_admission(&ordinary(fleet.urls()).await).await;

    let distant = quorumlock_masters::Relay::to(fleet[2].address());
    distant.both(Rule::Delay(Duration::from_millis(100)));
    let urls = [fleet[0].url(), fleet[1].url(), distant.url()];
    let redlock = connect_all_with(builder_for(urls)).await;
    command(&fleet[0], "CONFIG SET maxmemory 1");

    let guard = redlock.lock("a").fenced().try_acquire().await.unwrap();
    assert!(!guard.fence_may_repeat());
}

/// The roll call's last write waits until the silent master has had its time to connect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_outlasts_an_abandoned_roll_call_beside_a_silent_master() {
    let fleet = undeclared(3);
    for server in fleet.iter() {
        let info = command(server, "INFO server").text();
        let run_id = info.lines().find_map(|line| line.strip_prefix("run_id:"));
        let fresh = format!("fresh {} 1700000000000 60000", run_id.unwrap());
        server
            .command(&["SET", "quorumlock:member", &fresh])
            .unwrap();
    }
    fleet[2].pause();

    let watch = Stopwatch::start();
    let builder = builder_for(fleet.urls()).connect_timeout(secs(4));
    let redlock = builder.build().unwrap();
    let guard = redlock.lock("a").wait(secs(2)).acquire().await.unwrap();
    assert_eq!(guard.grants(), 2);

    // It ends with the connect timeout. The limit for roll calls is 12 s here.
    let took = watch.elapsed();
    assert!((secs(4)..secs(7)).contains(&took), "after {took:?}");
}
