//! How long a request takes if it meets a quarantine, and when its error says to try again.

use super::presence::FROZEN;
use super::roll_calls::{holder, inject, long_locks, newcomer, strike_all};
use super::{MOMENT, builder, connect, restart, until};
use crate::Membership;
use crate::error::Error;
use crate::lock::{Lock, Period, Redlock};
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::{Data, Direction, Kind, LONG_TTL, Link, Millis, Plan, ROLL_CALL};
use crate::simulation::time::{now, sleep, span, unless};
use crate::simulation::world::World;
use futures_util::future::join_all;
use std::ops::Range;

const QUARANTINE: Millis = 40_000;
const WAIT: Millis = 10_000;
/// When a futile wait ends.
const EARLY: Range<Millis> = 1_000..1_200;

fn plan(masters: usize) -> Plan {
    Plan {
        ttl: QUARANTINE,
        duration: 2 * QUARANTINE,
        ..long_locks(masters)
    }
}

/// Restarts these masters, and waits until the handle has quarantined them.
async fn quarantine(world: &World<'_>, redlock: &Redlock, masters: Range<usize>) {
    for master in masters {
        restart(world.server_of(master), Data::Kept);
        until(|| {
            matches!(
                redlock.memberships()[master],
                Membership::Quarantined { .. }
            )
        })
        .await;
    }
}

/// A handle whose masters are all quarantined.
async fn quarantined(world: &World<'_>) -> Redlock {
    let redlock = connect(world, builder(world)).await;
    quarantine(world, &redlock, 0..world.plan.masters).await;
    redlock
}

fn lock(redlock: &Redlock, wait: Millis) -> Lock {
    redlock.lock("a").wait(span(wait))
}

/// Requires that `request` reports an outage after this time.
async fn fails_after<T>(
    time: Range<Millis>,
    request: impl Future<Output = Result<T, Error>>,
) -> Error {
    let began = now();
    let error = request.await.err().unwrap();
    assert!(
        time.contains(&(now() - began)),
        "after {} ms: {error}",
        now() - began
    );
    assert!(error.is_unreachable() && !error.is_held(), "{error}");
    error
}

fn all_of(wait: Millis) -> Range<Millis> {
    wait - MOMENT..wait + MOMENT
}

#[test]
fn a_short_wait_of_any_kind_fails_a_second_into_a_quarantine() {
    for masters in [1, 3] {
        passes_with(&plan(masters), async |world| {
            let redlock = quarantined(world).await;
            let short = || lock(&redlock, WAIT);
            let election = redlock.election("a").wait(span(WAIT));
            let period = Period::current(span(3_600_000), span(0)).unwrap();

            let mut errors = vec![
                fails_after(EARLY, election.campaign("me")).await,
                fails_after(EARLY, short().acquire_if_due(period)).await,
            ];
            for request in [
                short(),
                short().fenced(),
                short().shared(),
                short().permits(3),
                redlock.lock_all(["a", "b"]).wait(span(WAIT)),
                redlock.owner().lock("a").wait(span(WAIT)),
                lock(&redlock, 15_000),
            ] {
                errors.push(fails_after(EARLY, request.acquire()).await);
            }

            for error in errors {
                assert!(
                    error.is_wait_timeout() && error.retry_after().is_some(),
                    "{error}"
                );
                assert!(error.to_string().contains("would outlast"), "{error}");
            }
        });
    }
}

#[test]
fn a_retry_succeeds_after_the_time_in_the_error_and_no_sooner() {
    for wait in [0, MOMENT, WAIT] {
        passes_with(&plan(3), async |world| {
            let redlock = connect(world, builder(world)).await;
            for master in 0..3 {
                sleep(2_000).await;
                quarantine(world, &redlock, master..master + 1).await;
            }
            let error = lock(&redlock, wait).acquire().await.unwrap_err();

            tokio::time::sleep(error.retry_after().unwrap().saturating_sub(span(MOMENT))).await;
            lock(&redlock, 0).acquire().await.unwrap_err();

            tokio::time::sleep(error.retry_after().unwrap()).await;
            let _guard = lock(&redlock, 0).acquire().await.unwrap();
            let held = lock(&redlock, 0).acquire().await.unwrap_err();
            assert_eq!(held.retry_after(), None);
        });
    }
}

#[test]
fn a_thousand_short_waits_fail_early_behind_a_long_one() {
    passes_with(&plan(1), async |world| {
        let redlock = quarantined(world).await;
        let short = async |arrival: Millis| {
            sleep(1 + arrival).await;
            let error = fails_after(EARLY, lock(&redlock, WAIT).acquire()).await;
            assert!(error.retry_after().is_some(), "{error}");
        };

        let long = redlock.lock("a").acquire();
        let (guard, _) = tokio::join!(biased; long, join_all((0..1_000).map(short)));
        drop(guard.unwrap());
    });
}

/// They make no attempts, since they are queued behind a long wait.
#[test]
fn short_waits_end_when_a_quarantine_begins() {
    const RESTART: Millis = 3_000;

    passes_with(&plan(1), async |world| {
        let (_holder, _guard) = holder(world).await;
        let redlock = newcomer(world);

        let short = |_| fails_after(RESTART..RESTART + 500, lock(&redlock, WAIT).acquire());
        let restart = async {
            sleep(RESTART).await;
            quarantine(world, &redlock, 0..1).await;
        };
        let shorts = async {
            sleep(MOMENT).await;
            tokio::join!(biased; join_all((0..3).map(short)), restart).0
        };
        let long = async { drop(redlock.lock("a").acquire().await) };
        let errors = unless(long, shorts).await.unwrap();
        assert!(errors.iter().all(|error| error.retry_after().is_some()));
    });
}

/// A campaign spends some of its wait before it asks for the lock.
#[test]
fn a_long_wait_takes_all_of_its_time_in_a_quarantine() {
    const LONG: Millis = 15_001;

    passes_with(&plan(1), async |world| {
        let redlock = quarantined(world).await;
        let error = fails_after(all_of(LONG), lock(&redlock, LONG).acquire()).await;
        assert!(error.retry_after().is_some(), "{error}");

        let election = redlock.election("a").wait(span(LONG));
        fails_after(all_of(LONG), election.campaign("me")).await;
    });
}

#[test]
fn a_short_wait_that_outlasts_the_quarantine_succeeds() {
    passes_with(&plan(1), async |world| {
        let redlock = quarantined(world).await;
        let error = lock(&redlock, 0).acquire().await.unwrap_err();
        tokio::time::sleep(
            error
                .retry_after()
                .unwrap()
                .saturating_sub(span(WAIT - MOMENT)),
        )
        .await;

        drop(lock(&redlock, WAIT).acquire().await.unwrap());
    });
}

/// The wait begins at each phase of the handle's own checks of the marker.
#[test]
fn a_short_wait_succeeds_if_an_operator_admits_the_masters_in_its_first_second() {
    for (masters, phase) in [(1, 100), (1, 400), (1, 700), (3, 400)] {
        passes_with(&plan(masters), async |world| {
            let redlock = quarantined(world).await;
            let operator = newcomer(world);
            sleep(phase).await;

            let admit = async {
                sleep(EARLY.start - MOMENT).await;
                operator.admit_masters(&[]).await.unwrap();
            };
            let take = async |_| drop(lock(&redlock, WAIT).acquire().await.unwrap());
            tokio::join!(biased; join_all((0..3).map(take)), admit);
        });
    }
}

#[test]
fn a_short_wait_goes_on_if_a_master_that_is_away_could_complete_the_quorum() {
    passes_with(&plan(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        quarantine(world, &redlock, 0..1).await;
        inject(
            world,
            Kind::Cut(Link(Some(0), Some(1)), Direction::Both),
            WAIT / 2,
        );
        inject(world, Kind::Reset(Link(Some(0), Some(1))), 0);
        sleep(1).await;

        drop(lock(&redlock, WAIT).acquire().await.unwrap());
    });
}

/// The roll call's latest end is after that of the wait, but the holder answers before.
#[test]
fn an_overdue_roll_call_fails_no_wait_early() {
    passes_with(&plan(1), async |world| {
        let (_holder, _guard) = holder(world).await;
        inject(world, FROZEN, LONG_TTL - 1_000);
        strike_all(world, Kind::Flush).await;

        let redlock = newcomer(world);
        let other = |wait| redlock.lock("b").wait(span(wait)).acquire();
        let error = other(MOMENT).await.unwrap_err();
        assert!(error.to_string().contains("has not answered"), "{error}");
        assert_eq!(error.retry_after(), None);

        let began = now();
        drop(other(WAIT).await.unwrap());
        assert!(now() - began > ROLL_CALL);
    });
}
