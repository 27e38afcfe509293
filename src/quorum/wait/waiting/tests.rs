//! Unit tests of one caller's wait, in virtual time.
//!
//! The last argument of `handle_refusal` and `handle_hint` is the random draw: 0 gives the shortest
//! pause, and `u64::MAX` the longest.

mod contention;
mod silence;

use super::*;
use std::assert_matches;

const MASTERS: usize = 5;

fn at(ms: u64) -> Moment {
    Moment::ZERO.plus(Duration::from_millis(ms))
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn for_ever() -> Waiting {
    Waiting::begin(Retry::default(), WaitPolicy::Forever, MASTERS, at(0))
}

/// A waiter that is subscribed on a quorum and has made the attempt that this triggers.
fn subscribed() -> Waiting {
    let mut waiting = for_ever();
    assert_eq!(waiting.begin_try(at(0)), Fanout::All);
    waiting.handle_refusal(at(0), u64::MAX);
    for master in 0..3 {
        waiting.release_tracker().handle_confirmed(master, at(1));
    }
    assert_eq!(
        waiting.poll_next(),
        Next::PauseUntil(at(1)),
        "a new subscription triggers an attempt"
    );
    waiting.begin_try(at(1));
    waiting.handle_refusal(at(1), u64::MAX);
    waiting
}

fn release(waiting: &mut Waiting, name: u64, now: Moment) {
    for master in 0..3 {
        waiting.release_tracker().handle_release(master, name, now);
    }
}

/// A master's recovery sends no notification.
#[test]
fn after_failures_the_backoff_stays_short_even_while_subscribed() {
    let longest = |failed: bool| {
        let mut waiting = subscribed();
        let mut longest = Duration::ZERO;
        let mut now = at(10);
        for _ in 0..8 {
            waiting.begin_try(now);
            if failed {
                waiting.handle_failures();
            }
            let Next::PauseUntil(next) = waiting.handle_refusal(now, u64::MAX) else {
                panic!("a wait without end gave up");
            };
            longest = longest.max(next.since(now));
            now = next;
        }
        longest
    };
    assert!(longest(false) > ms(4_000));
    assert!(longest(true) <= ms(250));
}

/// The end of a quarantine sends no notification.
#[test]
fn retries_as_soon_as_the_quarantine_ends() {
    let mut waiting = subscribed();
    waiting.begin_try(at(10));
    waiting.handle_quarantined_until(at(1_000), 0);
    waiting.handle_refusal(at(10), u64::MAX);
    for refusals in 0..6 {
        assert!(refusals < 5, "the backoff never outgrew the quarantine");
        let Next::PauseUntil(next) = waiting.poll_next() else {
            panic!("a wait without end gave up");
        };
        assert!(next <= at(1_001), "{next:?}");
        if next == at(1_001) {
            break;
        }
        waiting.begin_try(next);
        waiting.handle_quarantined_until(at(1_000), 0);
        waiting.handle_refusal(next, u64::MAX);
    }
}

#[test]
fn once_is_once() {
    let mut waiting = Waiting::begin(Retry::default(), WaitPolicy::Once, MASTERS, at(0));
    assert_eq!(waiting.handle_refusal(at(1), 0), Next::GiveUp);
}

#[test]
fn forever_never_gives_up() {
    let mut waiting = for_ever();
    for _ in 0..100_000 {
        let next = waiting.handle_refusal(at(1), u64::MAX);
        assert_matches!(next, Next::PauseUntil(_));
    }
}

#[test]
fn a_pause_beyond_the_deadline_becomes_one_last_try_before_it() {
    let retry = Retry::new(ms(1_000), ms(1_000));
    let mut waiting = Waiting::begin(retry, WaitPolicy::AtMost(ms(300)), MASTERS, at(0));
    let next = waiting.handle_refusal(at(1), u64::MAX);
    assert_eq!(next, Next::PauseUntil(at(290)));
    waiting.begin_try(at(290));
    let next = waiting.handle_refusal(at(291), u64::MAX);
    assert_eq!(next, Next::GiveUp, "no pause after the last");
}

#[test]
#[cfg(feature = "client")]
fn the_last_try_follows_a_deadline_that_moves() {
    let retry = Retry::new(ms(9_000), ms(9_000));
    let mut waiting = Waiting::begin(retry, WaitPolicy::AtMost(ms(300)), MASTERS, at(0));
    waiting.handle_refusal(at(1), u64::MAX);
    waiting.begin_try(at(290));

    waiting.handle_deadline(at(6_300), at(299));
    let next = waiting.handle_refusal(at(299), u64::MAX);
    assert_eq!(next, Next::PauseUntil(at(6_290)), "it was not the last");

    waiting.handle_deadline(at(2_500), at(2_300));
    assert_eq!(waiting.poll_next(), Next::PauseUntil(at(2_490)));
}

#[test]
#[cfg(feature = "client")]
fn a_deferred_first_try_precedes_a_deadline_that_was_brought_forward() {
    let policy = WaitPolicy::AtMost(ms(8_000));
    let mut waiting = Waiting::begin(Retry::default(), policy, MASTERS, at(0));
    waiting.handle_queue(true, at(0));

    waiting.handle_deadline(at(3_000), at(2_000));
    assert_eq!(waiting.poll_next(), Next::PauseUntil(at(2_500)));
}

#[test]
fn a_try_that_was_woken_before_the_last_one_is_not_the_last() {
    let retry = Retry::new(ms(1_000), ms(1_000));
    let mut waiting = Waiting::begin(retry, WaitPolicy::AtMost(ms(300)), MASTERS, at(0));
    waiting.begin_try(at(0));
    waiting.handle_refusal(at(1), u64::MAX);
    release(&mut waiting, 1, at(50));
    assert_eq!(waiting.poll_next(), Next::PauseUntil(at(50)));
    assert_eq!(waiting.begin_try(at(50)), Fanout::ProbeFirst);
    let next = waiting.handle_refusal(at(51), u64::MAX);
    assert_eq!(next, Next::PauseUntil(at(290)));
    assert_eq!(waiting.begin_try(at(290)), Fanout::All, "the last");
    assert_eq!(waiting.handle_refusal(at(291), 0), Next::GiveUp);
}

#[test]
fn a_wait_of_nothing_ends_with_its_first_refusal() {
    let policy = WaitPolicy::AtMost(Duration::ZERO);
    let mut waiting = Waiting::begin(Retry::default(), policy, MASTERS, at(0));
    assert_eq!(waiting.handle_refusal(at(0), 7), Next::GiveUp);
}

#[test]
fn pauses_grow_to_the_long_cap_only_while_subscribed_on_a_quorum() {
    let pause = |waiting: &mut Waiting| {
        let mut next = Next::GiveUp;
        for _ in 0..20 {
            waiting.begin_try(at(1));
            next = waiting.handle_refusal(at(1), u64::MAX);
        }
        match next {
            Next::PauseUntil(wake) => wake.since(at(1)),
            Next::GiveUp => panic!("gave up"),
        }
    };
    let mut waiting = subscribed();
    assert!(pause(&mut waiting) > ms(4_900));
    waiting.release_tracker().handle_lost(0);
    let short = pause(&mut waiting);
    assert!(short > ms(240) && short <= ms(250), "{short:?}");
}

/// The largest random draw approaches each bound.
#[test]
fn pauses_double_up_to_the_cap_and_grow_fourfold_while_subscribed() {
    let check = |mut waiting: Waiting, bounds: &[u64]| {
        for bound in bounds {
            waiting.begin_try(at(10));
            let next = waiting.handle_refusal(at(10), u64::MAX);
            let Next::PauseUntil(wake) = next else {
                panic!("gave up");
            };
            let pause = wake.since(at(10));
            assert!(pause > ms(bound - 1) && pause <= ms(*bound), "{pause:?}");
        }
    };
    check(for_ever(), &[10, 20, 40, 80, 160, 250, 250]);
    check(subscribed(), &[40, 160, 640, 2_560, 5_000, 5_000]);
}

#[test]
fn a_long_pause_is_cut_short_when_the_quorum_of_subscriptions_is_lost() {
    let mut waiting = subscribed();
    for _ in 0..20 {
        waiting.begin_try(at(1));
        waiting.handle_refusal(at(1), u64::MAX);
    }
    waiting.handle_lost(0, at(100));
    let Next::PauseUntil(wake) = waiting.poll_next() else {
        panic!("gave up");
    };
    assert!(wake > at(340) && wake <= at(350), "{wake:?}");
    // After fewer refusals the short pause is shorter, too.
    let mut waiting = subscribed();
    waiting.begin_try(at(10));
    waiting.handle_refusal(at(10), u64::MAX);
    waiting.handle_lost(0, at(11));
    let Next::PauseUntil(wake) = waiting.poll_next() else {
        panic!("gave up");
    };
    assert!(wake > at(30) && wake <= at(31), "{wake:?}");
}

#[test]
fn a_release_wakes_and_the_pause_grows_from_the_beginning() {
    let mut waiting = subscribed();
    for _ in 0..20 {
        waiting.begin_try(at(1));
        waiting.handle_refusal(at(1), u64::MAX);
    }
    release(&mut waiting, 9, at(100));
    assert_eq!(waiting.poll_next(), Next::PauseUntil(at(100)));
    assert_eq!(waiting.begin_try(at(100)), Fanout::ProbeFirst);
    let Next::PauseUntil(wake) = waiting.handle_refusal(at(101), u64::MAX) else {
        panic!("gave up");
    };
    assert!(wake.since(at(101)) <= ms(10), "{wake:?}");
}

#[test]
fn a_hint_brings_the_next_try_nearer_and_is_used_once() {
    let mut waiting = subscribed();
    for _ in 0..20 {
        waiting.begin_try(at(1));
        waiting.handle_refusal(at(1), u64::MAX);
    }
    assert!(waiting.wants_hint());
    waiting.handle_hint(Some(at(500)), at(1), 0);
    assert!(!waiting.wants_hint());
    let Next::PauseUntil(wake) = waiting.poll_next() else {
        panic!("gave up");
    };
    assert!(wake > at(500) && wake <= at(511), "{wake:?}");
    assert_eq!(waiting.begin_try(wake), Fanout::ProbeFirst);
    assert!(waiting.wants_hint(), "it was extended meanwhile");
    waiting.handle_refusal(wake, 0);
    waiting.handle_hint(None, wake, 0);
    assert!(!waiting.wants_hint(), "no TTL was read");
    release(&mut waiting, 1, at(600));
    for (now, wants_hint) in [(at(600), false), (at(605), true)] {
        waiting.begin_try(now);
        waiting.handle_refusal(now, 0);
        assert_eq!(
            waiting.wants_hint(),
            wants_hint,
            "somebody else may hold it since"
        );
    }
}

/// Subscribing does not change the holder.
#[test]
fn a_hint_outlives_a_subscription_that_is_confirmed() {
    let retry = Retry::new(Duration::MAX, Duration::MAX);
    let mut waiting = Waiting::begin(retry, WaitPolicy::Forever, MASTERS, at(0));
    waiting.begin_try(at(0));
    waiting.handle_hint(Some(at(500)), at(0), 0);
    waiting.handle_refusal(at(0), 0);
    for master in 0..MASTERS {
        waiting.release_tracker().handle_confirmed(master, at(1));
    }
    let Next::PauseUntil(wake) = waiting.poll_next() else {
        panic!("gave up");
    };
    assert_eq!(wake, at(1));
    waiting.begin_try(wake);
    assert!(!waiting.wants_hint());
    let Next::PauseUntil(wake) = waiting.handle_refusal(wake, u64::MAX) else {
        panic!("gave up");
    };
    assert!(wake <= at(501), "{wake:?}");
}

#[test]
fn what_this_process_holds_is_waited_for_without_asking() {
    let mut waiting = for_ever();
    let Next::PauseUntil(wake) = waiting.handle_local_holder(at(0), u64::MAX) else {
        panic!("gave up");
    };
    assert!(wake > at(4_900) && wake <= at(5_000), "{wake:?}");
    waiting.release_tracker().handle_local_release(at(7));
    assert_eq!(waiting.poll_next(), Next::PauseUntil(at(7)));
    assert_eq!(waiting.begin_try(at(7)), Fanout::All);
    assert_eq!(waiting.refusals(), 0);
}

#[test]
fn a_quorum_is_free_when_as_many_keys_as_it_needs_have_expired() {
    let check = |left: &[u64], free, expected: Option<u64>| {
        let left: Vec<_> = left.iter().copied().map(ms).collect();
        assert_eq!(expected_free(&left, free, 3, at(0)), expected.map(at));
    };
    check(&[300, 100, 200], 0, Some(301));
    check(&[300, 100, 200], 1, Some(201));
    check(&[300, 100, 200], 2, Some(101));
    check(&[300, 100, 200], 3, Some(0));
    check(&[300, 100], 0, Some(301));
    check(&[], 1, None);
}

#[test]
fn the_last_attempt_begins_early_enough_for_a_slow_network() {
    for (attempt, last) in [(1, 990), (120, 880), (5_000, 500)] {
        let retry = Retry::new(Duration::MAX, Duration::MAX);
        let policy = WaitPolicy::AtMost(Duration::from_millis(1_000));
        let mut waiting = Waiting::begin(retry, policy, 3, at(0));
        waiting.begin_try(at(0));
        waiting.handle_attempt_duration(Duration::from_millis(attempt));
        let next = waiting.handle_refusal(at(0), u64::MAX);
        assert_eq!(next, Next::PauseUntil(at(last)), "{attempt}");
    }
}

/// One slow round inflates the estimate, so the "last" attempt starts too early.
#[test]
fn a_wait_is_not_over_early_because_a_round_was_slow_before() {
    let retry = Retry::new(Duration::MAX, Duration::MAX);
    let policy = WaitPolicy::AtMost(ms(1_000));
    for (takes, tries) in [(1, &[880, 987][..]), (30, &[880]), (60, &[880])] {
        let mut waiting = Waiting::begin(retry, policy, 3, at(0));
        waiting.begin_try(at(0));
        let (mut now, mut made) = (at(0), Vec::new());
        loop {
            waiting.handle_attempt_duration(ms(120));
            let Next::PauseUntil(wake) = waiting.handle_refusal(now, u64::MAX) else {
                break;
            };
            made.push(wake.since(at(0)).as_millis());
            waiting.begin_try(wake);
            now = wake.plus(ms(takes));
        }
        assert_eq!(made, tries, "{takes}");
    }
}

/// After a futile wake-up, the new holder's TTL is unknown.
#[test]
fn a_futile_wake_up_is_followed_by_a_short_pause() {
    let long = Duration::from_secs(60);
    let mut waiting = Waiting::begin(Retry::new(long, long), WaitPolicy::Forever, MASTERS, at(0));
    waiting.begin_try(at(0));
    waiting.handle_hint(None, at(0), 0);
    waiting.handle_refusal(at(0), u64::MAX);
    for master in 0..MASTERS {
        waiting.release_tracker().handle_confirmed(master, at(1));
    }
    let mut now = at(1);
    for name in 0..10 {
        waiting.begin_try(now);
        assert!(!waiting.wants_hint(), "{name}");
        let Next::PauseUntil(wake) = waiting.handle_refusal(now, u64::MAX) else {
            panic!("gave up");
        };
        assert!(wake.since(now) <= ms(250), "{name}: {wake:?}");
        if waiting.wants_subscription() {
            let mut then = waiting.clone();
            then.begin_try(wake);
            assert!(then.wants_hint(), "{name}");
        }
        now = now.plus(ms(5));
        release(&mut waiting, 100 + name, now);
    }
}

#[test]
fn a_key_that_is_no_lock_on_one_master_is_looked_for_on_all() {
    let mut waiting = subscribed();
    for now in [at(20), at(40), at(60)] {
        waiting.begin_try(now);
        waiting.handle_hint(None, now, 0);
        waiting.handle_non_lock_key();
        waiting.handle_refusal(now, 0);
        assert!(waiting.wants_hint());
        assert_eq!(waiting.clone().begin_try(now), Fanout::All);
    }
}
