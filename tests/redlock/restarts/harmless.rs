//! Set-ups that look like a loss of data, but lose no lock. None fails, and none is quarantined.

use super::{command, flush, marker, ms, next_token, ordinary, secs, undeclared};
use crate::fixture::{GENEROUS, builder_for, connect_all_with, connect_with, within};
use crate::support::{await_admission, block_on};
use futures_util::future::join_all;
use quorumlock::{Lock, Membership, Period, PeriodState, Redlock, Verdict};
use quorumlock_masters::{Fleet, Network, Rule, Stopwatch};
use std::assert_matches;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_on_a_server_that_is_flushed_between_tests() {
    let fleet = undeclared(1);
    let redlock = ordinary(fleet.urls()).await;
    let kinds: [fn(Lock) -> Lock; 4] = [
        |lock| lock.wait(secs(0)),
        |lock| lock.wait(secs(1)).fenced(),
        |lock| lock.wait(secs(0)).shared(),
        |lock| lock.wait(secs(0)).permits(3),
    ];

    for kind in kinds {
        let guard = kind(redlock.lock("a")).acquire().await.unwrap();
        guard.release().await.unwrap();
        flush(&fleet);
    }

    assert_matches!(redlock.status("a").await.unwrap().verdict(), Verdict::Free);
    flush(&fleet);
    assert!(redlock.election("a").leader().await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_roll_call_does_not_count_against_a_wait() {
    let fleet = undeclared(1);
    let redlock = ordinary(fleet.urls()).await;

    // Each wait is shorter than the roll call, and all but one are spent in the handle's queue.
    let task = async |_| redlock.lock("a").wait(ms(1_800)).acquire().await.map(drop);
    for result in join_all((0..3).map(task)).await {
        result.unwrap();
    }
}

/// Four round trips pass before the roll call begins, and the wait has time for fewer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_that_ends_before_the_roll_call_has_begun_waits_for_it_too() {
    let network = Network::start(1);
    let redlock = connect_all_with(builder_for(network.relay_urls())).await;

    flush(&network);
    network.answers(Rule::Delay(ms(400)));
    drop(redlock.lock("a").wait(ms(1_300)).acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_single_tries_wait_for_a_roll_call() {
    let fleet = undeclared(1);
    let redlock = ordinary(fleet.urls()).await;
    next_token(&redlock, "a").await;

    flush(&fleet);
    let task = |number: usize| tokio::spawn(redlock.lock(format!("a{number}")).try_acquire());
    for result in join_all((0..1_000).map(task)).await {
        drop(result.unwrap().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_clients_share_one_roll_call() {
    let fleet = undeclared(1);
    let client = async |number: usize| {
        let redlock = ordinary(fleet.urls()).await;
        let guard = redlock.lock(format!("a{number}")).fenced().try_acquire();
        assert!(!guard.await.unwrap().fence_may_repeat());
        redlock
    };
    let clients = join_all((0..200).map(client)).await;
    assert!(
        clients
            .iter()
            .all(|it| it.memberships() == [Membership::Member])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_evicted_marker_stops_no_lock_while_the_held_keys_remain() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let writer = holder.lock("a").acquire().await.unwrap();
    let reader = holder.lock("b").shared().acquire().await.unwrap();

    command(&fleet[0], "DEL quorumlock:member");
    let other = ordinary(fleet.urls()).await;
    drop(other.lock("c").try_acquire().await.unwrap());
    drop(holder.lock("d").try_acquire().await.unwrap());
    assert!(other.lock("a").try_acquire().await.unwrap_err().is_held());
    assert!(writer.is_held() && reader.is_held());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cache_that_evicts_the_idle_marker_causes_no_quarantine() {
    let fleet = undeclared(1);
    command(&fleet[0], "CONFIG SET maxmemory-policy allkeys-lru");
    command(&fleet[0], "CONFIG SET maxmemory 3mb");
    let redlock = ordinary(fleet.urls()).await;
    let first = next_token(&redlock, "a").await;

    let fill = "for i=1,200 do redis.call('SET',ARGV[1]..':'..i,string.rep('x',1000)) end";
    let watch = Stopwatch::start();
    for round in (0..).take_while(|_| fleet[0].keys().len() < 100 || has_marker(&fleet)) {
        drop(fleet[0].command(&["EVAL", fill, "0", &round.to_string()]));
        assert!(
            watch.elapsed() < GENEROUS * 3,
            "the marker is never evicted"
        );
    }

    command(&fleet[0], "CONFIG SET maxmemory 0");
    assert!(next_token(&redlock, "a").await > first);
}

/// Asks without counting as a use of the key.
fn has_marker(fleet: &Fleet) -> bool {
    command(&fleet[0], "OBJECT IDLETIME quorumlock:member")
        .as_int()
        .is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_that_start_one_after_another_need_no_quarantine() {
    let fleet = undeclared(3);
    fleet[1].kill();
    fleet[2].kill();
    let redlock = ordinary(fleet.urls()).await;
    let waiting = tokio::spawn(redlock.lock("a").acquire());

    fleet[1].restart();
    assert!(crate::support::eventually(GENEROUS, || marker(&fleet[1])[0] == "seen").await);
    fleet[2].restart();
    drop(
        within(GENEROUS, "the first lock", waiting)
            .await
            .unwrap()
            .unwrap(),
    );
    await_admission(&redlock).await;
    assert_eq!(redlock.memberships(), [Membership::Member; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_jumps_an_unadmitted_server_starts_at_one() {
    let fleet = undeclared(3);
    let redlock = connect_with(builder_for(fleet.urls()).fence_jump(false)).await;
    assert_eq!(next_token(&redlock, "a").await.number(), 1);
}

#[tokio::test(start_paused = true)]
async fn in_memory_masters_start_at_the_clock_and_run_at_most_once_jobs() {
    let masters = Redlock::builder().in_memory_paused(3).await.unwrap();
    assert_eq!(masters.memberships(), [Membership::Member; 3]);

    // The next test's masters must not start below these, however far the paused clock has run.
    tokio::time::sleep(secs(3_600)).await;
    let guard = masters.lock("a").fenced().try_acquire().await.unwrap();
    let next_test =
        || block_on(async { next_token(&Redlock::in_memory(1).await.unwrap(), "a").await });
    let next = std::thread::spawn(next_test).join().unwrap();
    assert!((1 << 50..next.number()).contains(&guard.fence().unwrap().number()));
    assert!(!guard.fence_may_repeat());

    let period = Period::current(secs(86_400), secs(0))
        .unwrap()
        .at_most_once();
    assert_eq!(guard.begin_period(period).await.unwrap(), PeriodState::Due);
}

#[tokio::test]
async fn tokens_in_memory_rise_from_one_test_to_the_next_and_over_a_flush() {
    let first = next_token(&Redlock::in_memory(1).await.unwrap(), "a").await;
    let masters = Redlock::in_memory(1).await.unwrap();
    let second = next_token(&masters, "a").await;

    masters.command(0, &["FLUSHDB"]).unwrap();
    assert!(first < second && second < next_token(&masters, "a").await);
}
