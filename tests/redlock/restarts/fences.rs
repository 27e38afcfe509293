//! A master that lost fencing counters cannot grant fenced locks until they are restored (R25).
//!
//! Guards are dropped instead of released, because a slow host may not confirm a release within a
//! tenth of this short TTL.

use super::{SHORT_MAX_TTL, is_quarantined, ms, secs, settings, until};
use crate::fixture::{GENEROUS, connect_all_with, connect_with, default_timeouts};
use crate::support::await_admission;
use quorumlock::{Answer, Error, Guard, Membership, Redlock, Restarts};
use quorumlock_masters::{Close, Fleet, Network, Server, Stopwatch, eventually};

/// Masters that cannot be repaired as a whole, so that counters are restored name by name.
fn without_scan(count: usize) -> Fleet {
    Fleet::with(count, |_| {
        Server::builder().args(["--rename-command", "SCAN", ""])
    })
    .unwrap()
}

fn counter(server: &Server) -> u64 {
    let value = server.get("quorumlock:fence:a");
    let text = value.map(|value| String::from_utf8(value).unwrap());
    text.map_or(0, |text| text.parse().unwrap())
}

fn set_counter(server: &Server, number: &str) {
    server
        .command(&["SET", "quorumlock:fence:a", number])
        .unwrap();
}

async fn fenced(redlock: &Redlock) -> Guard {
    let lock = redlock.lock("a").ttl(SHORT_MAX_TTL).wait(GENEROUS).fenced();
    lock.acquire().await.unwrap()
}

/// Locks until this master has a restored counter; a single acquisition may be decided without it.
async fn restore_counter(redlock: &Redlock, network: &Network, master: usize) {
    let server = &network[master];
    crate::support::completes(async {
        loop {
            let guard = fenced(redlock).await;
            let caught_up =
                || guard.grants() == 3 && counter(server) >= guard.fence().unwrap().number();
            if eventually(ms(200), caught_up) {
                break;
            }
        }
    })
    .await;
}

/// Restarts these masters, and waits until their votes count again.
async fn restart(fleet: &Fleet, redlock: &Redlock, masters: &[usize]) {
    for master in masters {
        fleet[*master].restart();
        until(redlock, *master, is_quarantined).await;
    }
    for master in masters {
        until(redlock, *master, |is| is == Membership::Member).await;
    }
}

/// Like `restart`, and asserts that these masters have no counter afterwards.
async fn restart_empty(fleet: &Fleet, redlock: &Redlock, masters: &[usize]) {
    restart(fleet, redlock, masters).await;
    for master in masters {
        assert_eq!(counter(&fleet[*master]), 0);
    }
}

/// The fault that the error reports for the first master.
fn first_fault(refused: &Error) -> String {
    let Answer::Failed(fault) = refused.masters()[0].answer() else {
        return refused.to_string();
    };
    fault.to_string()
}

/// Counter 5 is on M1 and M2. M1 loses it and M2 is unreachable, so the attempt fails with that
/// cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_lost_counter_gives_no_number_twice() {
    let fleet = Network::around(without_scan(3));
    let builder = default_timeouts::builder_for(fleet.relay_urls());
    let redlock = connect_with(builder.max_ttl(SHORT_MAX_TTL)).await;
    set_counter(&fleet[0], "5");
    set_counter(&fleet[1], "5");
    restart_empty(&fleet, &redlock, &[0]).await;
    fleet[1].pause();
    let lock = redlock.lock("a").ttl(SHORT_MAX_TTL).wait(ms(500));
    let refused = lock.clone().fenced().acquire().await.unwrap_err();
    assert!(first_fault(&refused).contains("counter"), "{refused}");
    // For an unfenced lock, the same two masters suffice.
    let plain = lock.clone().wait(GENEROUS).acquire().await.unwrap();
    drop(plain);

    // If a quorum is known to be impossible, no increment is sent.
    fleet.relays[1].refuse(true);
    fleet.relays[1].cut(Close::Reset);
    until(&redlock, 1, |is| is == Membership::Unknown).await;
    fleet[1].resume();
    fleet.assert_no_key("a", GENEROUS);
    fleet.clear_logs();
    let refused = lock.fenced().try_acquire().await.unwrap_err();
    assert!(first_fault(&refused).contains("counter"), "{refused}");
    assert!(refused.is_unreachable(), "{refused}");
    let counted = fleet.sent(|request| request.mentions("'NX'") && !request.mentions("preflight"));
    assert!(counted.is_empty(), "{counted:?}");
    fleet.heal();
    let guard = fenced(&redlock).await;
    let number = guard.fence().unwrap();
    // The refused attempts may have incremented counters too.
    assert!(number.number() > 5, "{number}");
    assert!(!guard.fence_may_repeat());
    drop(guard);
    restore_counter(&redlock, &fleet, 0).await;
    // M1's counter is restored, and tokens keep increasing.
    let guard = fenced(&redlock).await;
    assert!(guard.fence().unwrap() > number);
    drop(guard);
}

/// Without SCAN there is no repair, so each name jumps by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_fence_jumps_after_a_quorum_lost_its_counters() {
    let fleet = without_scan(3);
    let redlock = connect_with(settings(fleet.urls(), SHORT_MAX_TTL)).await;
    fleet.iter().for_each(|server| set_counter(server, "5"));
    let guard = fenced(&redlock).await;
    assert_eq!(guard.fence().unwrap().number(), 6);
    assert!(!guard.fence_may_repeat());
    // Wait for all three, so that no in-flight update can restore a wiped counter.
    assert!(eventually(GENEROUS, || guard.fence_durability() == Some(1)));
    drop(guard);
    restart_empty(&fleet, &redlock, &[0, 1]).await;
    let another = connect_with(settings(fleet.urls(), SHORT_MAX_TTL)).await;
    for redlock in [redlock, another] {
        let guard = fenced(&redlock).await;
        assert!(guard.fence().unwrap().number() > u32::MAX.into());
        assert!(!guard.fence_may_repeat());
        drop(guard);
    }
}

/// A master readmitted during a restoration lacks the counter too, and must be restored in turn.
///
/// Counter 7 was on M1 to M3. M1 lost it, M3 is about to be readmitted without it, and M2 is
/// unreachable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_master_admitted_during_a_restoration_waits_for_its_own() {
    let fleet = without_scan(5);
    let builder = Redlock::builder()
        .masters(fleet.urls())
        .max_ttl(SHORT_MAX_TTL);
    let redlock = builder.attempt_timeout(ms(800)).connect().await.unwrap();
    for (server, number) in fleet.iter().zip(["7", "7", "7", "6", "6"]) {
        set_counter(server, number);
    }
    restart_empty(&fleet, &redlock, &[0]).await;
    fleet[2].restart();
    until(&redlock, 2, is_quarantined).await;
    let soon = |is| !matches!(is, Membership::Quarantined { left } if left > ms(400));
    until(&redlock, 2, soon).await;
    fleet[1].pause();
    let lock = redlock
        .lock("a")
        .ttl(SHORT_MAX_TTL)
        .wait(ms(1_500))
        .fenced();
    let given = lock.acquire().await.map(|guard| guard.fence());
    assert!(given.is_err(), "{given:?} was given before");
    fleet[1].resume();
    assert!(fenced(&redlock).await.fence().unwrap().number() > 7);
}

/// A restored counter is a valid source for all clients at the next restart. A client without
/// permission to record that still restores it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_restarts_one_after_the_other_do_not_make_numbers_repeat() {
    let fleet = Network::around(without_scan(3));
    let mut last = None;
    for round in 0..3 {
        let redlock = connect_with(settings(fleet.relay_urls(), SHORT_MAX_TTL)).await;
        let guard = fenced(&redlock).await;
        assert!(!guard.fence_may_repeat(), "after {round} restarts");
        assert!(guard.fence() > last, "after {round} restarts");
        last = guard.fence();
        drop(guard);
        restore_counter(&redlock, &fleet, round).await;
        restart(&fleet, &redlock, &[(round + 1) % 3]).await;
    }
    let no_notes = [
        "resetkeys",
        "~a",
        "~quorumlock:member",
        "~quorumlock:fence:a",
    ];
    let user = [&["ACL", "SETUSER", "default"][..], &no_notes].concat();
    fleet[0].command(&user).unwrap();
    let redlock = connect_with(settings(fleet.relay_urls(), SHORT_MAX_TTL)).await;
    restore_counter(&redlock, &fleet, 0).await;
    fleet.assert_no_key("a", GENEROUS);
    fleet[1].pause();
    let guard = fenced(&redlock).await;
    assert!(guard.fence() > last && !guard.fence_may_repeat());
}

/// A master that restarted once and then hangs holds up no fenced lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_a_hung_master_that_is_to_be_restored_is_not_waited_for() {
    let fleet = without_scan(3);
    let builder = Redlock::builder()
        .masters(fleet.urls())
        .max_ttl(SHORT_MAX_TTL);
    let redlock = builder.attempt_timeout(GENEROUS).connect().await.unwrap();
    fleet.iter().for_each(|server| set_counter(server, "5"));
    restart_empty(&fleet, &redlock, &[0]).await;
    fleet[0].pause();
    let watch = Stopwatch::start();
    let guard = fenced(&redlock).await;
    assert!(watch.elapsed() < GENEROUS / 2, "{:?}", watch.elapsed());
    drop(guard);
}

/// After two of three masters are replaced and admitted manually, the third may lack the last
/// token, which is reported. A new deployment is not flagged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_manually_admitted_master_may_lack_counters() {
    let fleet = without_scan(5);
    let of = |masters: &[usize]| {
        masters
            .iter()
            .map(|of| fleet[*of].url())
            .collect::<Vec<_>>()
    };
    let operator = connect_with(settings(of(&[0, 1, 2]), secs(60)).restarts(Restarts::Off)).await;
    operator.admit_masters(&[]).await.unwrap();
    let redlock =
        connect_all_with(settings(of(&[0, 1, 2]), secs(60)).restarts(Restarts::Strict)).await;
    let guard = redlock.lock("a").fenced().try_acquire().await.unwrap();
    assert!(!guard.fence_may_repeat());
    guard.release().await.unwrap();
    assert!(redlock.close(GENEROUS).await.is_empty());
    for (server, number) in fleet.iter().zip(["5", "5", "3"]) {
        set_counter(server, number);
    }
    for list in [[0, 1, 2, 3], [1, 2, 3, 4]] {
        let longer = connect_with(settings(of(&list), secs(60))).await;
        longer.admit_masters(&[3]).await.unwrap();
    }
    let builder = Redlock::builder().masters(of(&[2, 3, 4])).fence_jump(false);
    let redlock = builder.attempt_timeout(GENEROUS).connect().await.unwrap();
    await_admission(&redlock).await;
    assert_eq!(redlock.memberships(), [Membership::Member; 3]);
    let guard = redlock.lock("a").fenced().try_acquire().await.unwrap();
    assert!(guard.fence_may_repeat(), "{:?}", guard.fence());
    // Only the third master's counter of 3 is left, so the token is 4, although 5 was reached
    // before.
    assert_eq!(guard.fence().unwrap().number(), 4);
}

/// Fencing tokens increase strictly while random masters are wiped, each as soon as the previous
/// one votes again (R23, R25).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_thousand_numbers_grow_while_minorities_are_wiped() {
    const WIPES: usize = 6;
    const NUMBERS: usize = 1_000;
    let fleet = without_scan(3);
    let redlock = connect_with(settings(fleet.urls(), SHORT_MAX_TTL)).await;
    let mut last = None;
    let (mut given, mut seed) = (0, 20_261_201_u64);
    for wipe in 0..WIPES {
        // A linear congruential generator; its quality does not matter.
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let victim = usize::try_from(seed >> 33).unwrap() % 3;
        fleet[victim].restart();
        let watch = Stopwatch::start();
        let mut was_quarantined = false;
        // Keep acquiring past the quarantine, so that the wiped master's counter is restored before
        // the next wipe.
        let share = NUMBERS / WIPES + 1;
        let (mut this_wipe, mut since_readmission) = (0, 0);
        while this_wipe < share || since_readmission < 3 {
            let membership = redlock.memberships()[victim];
            assert!(
                since_readmission > 0 || watch.elapsed() < GENEROUS,
                "{membership:?}"
            );
            was_quarantined |= is_quarantined(membership);
            since_readmission += usize::from(was_quarantined && membership == Membership::Member);
            let request = redlock.lock("a").ttl(ms(900)).fenced().wait(GENEROUS);
            let guard = request.acquire().await.unwrap();
            let fence = guard.fence();
            assert!(fence > last, "{fence:?} after {last:?}, wipe {wipe}");
            assert!(!guard.fence_may_repeat(), "wipe {wipe}");
            last = fence;
            this_wipe += 1;
            drop(guard);
        }
        given += this_wipe;
    }
    assert!(given >= NUMBERS);
    fleet.assert_no_key("a", GENEROUS);
}

/// Counters are also restored after a second wipe and manual admission.
///
/// Counter 9 is on M1 and M2. M1 loses it, and M2 is unreachable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r25_who_vouches_for_locks_a_second_time_does_not_vouch_for_counters() {
    let fleet = without_scan(3);
    let redlock =
        connect_with(settings(fleet.urls(), SHORT_MAX_TTL).restarts(Restarts::Watchful)).await;
    let operator =
        connect_with(settings(fleet.urls(), SHORT_MAX_TTL).restarts(Restarts::Off)).await;
    let empty_and_admit = async || {
        fleet[0].command(&["FLUSHALL"]).unwrap();
        operator.admit_masters(&[0]).await.unwrap();
    };
    drop(fenced(&redlock).await);
    empty_and_admit().await;
    // Lock until the handle has noticed the flush and written the note that the counter is
    // restored.
    while !fleet[0].exists("quorumlock:fence:quorumlock:a") {
        drop(fenced(&redlock).await);
    }
    drop(fenced(&redlock).await);
    fleet.assert_no_key("a", GENEROUS);
    for (server, number) in fleet.iter().zip(["9", "9", "8"]) {
        set_counter(server, number);
    }
    empty_and_admit().await;
    fleet[1].pause();
    let lock = redlock.lock("a").ttl(SHORT_MAX_TTL).wait(ms(500)).fenced();
    let given = lock.acquire().await.map(|guard| guard.fence());
    fleet[1].resume();
    assert!(given.is_err(), "{given:?} was given before");
}
