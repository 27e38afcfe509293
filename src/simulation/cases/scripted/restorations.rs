//! The restoration of one name's counter, before a fenced attempt.
//!
//! Some master always forbids `SCAN`, so that no background repair does the work instead.

use super::intercept::{Action, FORBIDDEN, FULL, Gate, answer, intercept};
use super::{
    AHEAD_OF_CLOCK, COUNTER, MOMENT, builder, connect, flush, has_warned, lose_data, mark, masters,
    next_token, restart, set, until_all_vote,
};
use crate::lock::{Redlock, Restarts};
use crate::quorum::ServerTime;
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::{Data, FOREVER, Fault, Kind, Link, TTL};
use crate::simulation::time::{now, sleep, span};
use crate::simulation::world::World;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const NO_SCAN: (&str, &str) = ("SCAN", FORBIDDEN);

/// Token 7 was stored on masters 0 and 1, and master 0 has lost it since.
async fn with_the_last_copy_on_master_1(world: &World<'_>, restarts: Restarts) -> Redlock {
    let redlock = connect(world, builder(world).restarts(restarts)).await;
    set(world.server_of(1), COUNTER, 7);
    answer(world, 2, &[NO_SCAN]);
    lose_data(world, &redlock, &[0]).await;
    redlock
}

/// Makes a round trip to `master` take a [`MOMENT`] longer.
fn slow_down(world: &World<'_>, master: usize) {
    let delay = Kind::Delay(Link(None, Some(master)), MOMENT / 2);
    world.faults.add(Fault(delay, now(), FOREVER), None);
}

#[test]
fn a_counter_is_not_restored_from_a_master_that_restarts_during_the_read() {
    passes_with(&masters(3), async |world| {
        let redlock = with_the_last_copy_on_master_1(world, Restarts::Guarded).await;
        let has_restarted = AtomicBool::new(false);
        intercept(world, 1, move |server, request| {
            if request == format!("GET {COUNTER}") && !has_restarted.swap(true, Relaxed) {
                restart(server, Data::Empty);
            }
            Action::Run
        });

        let (token, _) = next_token(&redlock, "a").await;
        assert!(token > 7, "{token}");
    });
}

#[test]
fn a_watchful_handle_does_not_restore_a_counter_from_a_flushed_master() {
    passes_with(&masters(3), async |world| {
        let redlock = with_the_last_copy_on_master_1(world, Restarts::Watchful).await;
        flush(world.server_of(1));

        let (token, _) = next_token(&redlock, "a").await;
        assert!(token > 7, "{token}");
    });
}

/// That time says that an operator has vouched for its counters only on a group that is the only master.
#[test]
fn a_plain_master_whose_quarantine_began_long_ago_may_have_lost_its_counters() {
    passes_with(&masters(1), async |world| {
        mark(world.server_of(0), ServerTime::LONG_AGO);
        answer(world, 0, &[NO_SCAN]);

        let redlock = connect(world, builder(world).fence_jump(false)).await;
        assert_eq!(next_token(&redlock, "a").await, (1, true));
    });
}

#[test]
fn a_set_is_restored_even_if_its_first_name_is_already() {
    passes_with(&masters(3), async |world| {
        let redlock = with_the_last_copy_on_master_1(world, Restarts::Guarded).await;
        next_token(&redlock, "0").await;
        answer(world, 1, &[("EVAL Acquire", FULL)]);

        let lock = redlock.lock_all(["0", "a"]).ttl(span(TTL)).fenced();
        let guard = lock.acquire().await.unwrap();
        let token = guard.proof_of("a").unwrap().fence().number();
        assert!(token > 7, "{token}");
    });
}

#[test]
fn a_master_that_has_refused_its_restoration_does_not_count() {
    passes_with(&masters(3), async |world| {
        let redlock = with_the_last_copy_on_master_1(world, Restarts::Guarded).await;
        answer(world, 0, &[("EVAL Restore", FULL)]);
        answer(world, 1, &[("EVAL Acquire", FULL)]);

        let lock = redlock.lock("a").ttl(span(TTL)).fenced();
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.is_unreachable(), "{error:#}");
    });
}

/// Master 1 has answered the read. It then loses its data, and an operator admits it at once.
#[test]
fn a_master_that_is_admitted_anew_during_a_restoration_does_not_count() {
    passes_with(&masters(3), async |world| {
        let redlock = with_the_last_copy_on_master_1(world, Restarts::Guarded).await;
        answer(world, 0, &[("EVAL Acquire", FULL)]);
        answer(world, 1, &[NO_SCAN]);
        let gate = Gate::before(world, 2, "GET quorumlock:fence:a");

        let second_loss = async {
            sleep(MOMENT).await;
            let server = world.server_of(1);
            restart(server, Data::Empty);
            mark(server, server.server_time().minus(span(2 * TTL)));

            sleep(MOMENT).await;
            until_all_vote(world, &redlock).await;
        };
        let (token, _) = gate.interrupt(next_token(&redlock, "a"), second_loss).await;
        assert!(token > 7, "{token}");
    });
}

#[test]
fn a_restored_counter_is_the_source_for_the_next_master_that_loses_it() {
    passes_with(&masters(3), async |world| {
        let redlock = with_the_last_copy_on_master_1(world, Restarts::Guarded).await;
        assert_eq!(next_token(&redlock, "a").await, (8, false));

        lose_data(world, &redlock, &[1]).await;
        answer(world, 0, &[("EVAL Acquire", FULL)]);
        assert_eq!(next_token(&redlock, "a").await, (9, false));
        assert!(!has_warned(&redlock, "jumped"));
    });
}

/// The ACL forbids the notes by which master 0 would show that.
#[test]
fn a_handle_remembers_each_counter_that_it_has_restored() {
    passes_with(&masters(3), async |world| {
        let redlock = with_the_last_copy_on_master_1(world, Restarts::Guarded).await;
        answer(world, 0, &[("quorumlock:fence:quorumlock:", FORBIDDEN)]);
        assert_eq!(next_token(&redlock, "a").await, (8, false));
        next_token(&redlock, "b").await;

        world.server_of(1).fail();
        assert_eq!(next_token(&redlock, "a").await, (9, false));
    });
}

/// Two empty masters are enough to know that counters are lost, but not to know the highest token.
#[test]
fn after_the_loss_of_a_majority_a_slow_survivor_is_waited_for() {
    for fence_jump in [false, true] {
        passes_with(&masters(3), async |world| {
            let redlock = connect(world, builder(world).fence_jump(fence_jump)).await;
            set(world.server_of(2), COUNTER, AHEAD_OF_CLOCK);
            answer(world, 2, &[NO_SCAN]);
            lose_data(world, &redlock, &[0, 1]).await;

            slow_down(world, 2);
            assert_eq!(next_token(&redlock, "a").await, (AHEAD_OF_CLOCK + 1, true));
        });
    }
}

#[test]
fn a_single_attempt_waits_for_the_restoration_that_its_quorum_needs() {
    passes_with(&masters(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        answer(world, 0, &[NO_SCAN]);
        lose_data(world, &redlock, &[0]).await;

        slow_down(world, 0);
        let lock = redlock.lock("a").ttl(span(TTL)).fenced();
        assert!(!lock.try_acquire().await.unwrap().fence_may_repeat());
        assert!(has_warned(&redlock, "jumped"));
    });
}

/// The counter of `a` is too far ahead of the clock for a jump. That of `b` leads it by less than
/// the maximum TTL, as after a jump to another master's clock.
#[test]
fn every_token_of_a_counter_that_could_not_jump_is_flagged() {
    passes_with(&masters(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        answer(world, 0, &[NO_SCAN]);
        lose_data(world, &redlock, &[0]).await;

        let server = world.server_of(0);
        let slightly_ahead = server.server_time().plus(span(TTL / 2)).as_millis() * 1_000;
        set(server, COUNTER, AHEAD_OF_CLOCK);
        set(server, "quorumlock:fence:b", slightly_ahead);

        assert_eq!(next_token(&redlock, "b").await, (slightly_ahead + 1, false));
        assert_eq!(next_token(&redlock, "a").await, (AHEAD_OF_CLOCK + 1, true));
        assert_eq!(next_token(&redlock, "a").await, (AHEAD_OF_CLOCK + 2, true));

        let both = redlock.lock_all(["a", "b"]).ttl(span(TTL)).fenced();
        assert!(both.acquire().await.unwrap().fence_may_repeat());
    });
}
