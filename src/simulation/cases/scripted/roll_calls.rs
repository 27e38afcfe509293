//! Who objects to a roll call, and what follows from an objection.

use super::intercept::Gate;
use super::{MOMENT, builder, connect, get, masters, next_token, until};
use crate::Membership;
use crate::lock::{Guard, Redlock};
use crate::master::server_time;
use crate::quorum::{MARKER_KEY, Marker, MarkerState};
use crate::simulation::cases::races::{idle, passes_with};
use crate::simulation::checks;
use crate::simulation::history::Request;
use crate::simulation::plan::{
    Data, Direction, Fault, Job, Kind, LONG_TTL, Link, Millis, Plan, ROLL_CALL, SHORT_HOLD,
    TIMEOUT, Threads,
};
use crate::simulation::time::{now, sleep, span, unless};
use crate::simulation::world::World;

/// Runs `events` on one master and on three, with `INFO` and without.
pub(super) fn passes_everywhere(events: impl AsyncFn(&World<'_>)) {
    for (count, info) in [(1, true), (3, true), (1, false), (3, false)] {
        passes_with(
            &Plan {
                info,
                ..long_locks(count)
            },
            &events,
        );
    }
}

pub(super) fn long_locks(count: usize) -> Plan {
    Plan {
        ttl: LONG_TTL,
        clients: vec![idle(); 2],
        ..masters(count)
    }
}

/// Returns a handle of the first client, and its lock `a`. No extension reveals a loss of its keys.
pub(super) async fn holder(world: &World<'_>) -> (Redlock, Guard) {
    let redlock = world.connect(0, &world.current_settings()).await;
    super::until_all_vote(world, &redlock).await;
    let lock = redlock.lock("a").ttl(span(LONG_TTL)).without_watchdog();
    let guard = lock.acquire().await.unwrap();
    record_hold(world, &guard);
    sleep(MOMENT).await;
    (redlock, guard)
}

/// A [`holder`] that objects to a flush. On a sole server, only one that cannot subscribe does.
async fn objecting_holder(world: &World<'_>) -> (Redlock, Guard) {
    if world.plan.masters == 1 {
        inject(world, Kind::NoPresence(0), world.plan.duration);
    }
    holder(world).await
}

/// Has the checks of the history watch over `guard`.
pub(super) fn record_hold(world: &World<'_>, guard: &Guard) {
    let held = guard.held();
    let name = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let request = Request {
        client: 0,
        job: Job::Exclusive,
        names: held.resources().map(name).collect(),
        list: world.current_settings().list,
        built: 0,
    };
    checks::begin_hold(world, &request, &held, None);
}

/// A handle of the second client, which knows nothing of the masters' past.
pub(super) fn newcomer(world: &World<'_>) -> Redlock {
    world.builder(1, &world.current_settings()).build().unwrap()
}

pub(super) async fn acquire(redlock: &Redlock, name: &str) -> Guard {
    let lock = redlock.lock(name).ttl(span(LONG_TTL));
    lock.acquire().await.unwrap()
}

pub(super) async fn strike_all(world: &World<'_>, kind: fn(usize) -> Kind) {
    (0..world.plan.masters).for_each(|master| inject(world, kind(master), 0));
    sleep(1).await;
}

pub(super) fn inject(world: &World<'_>, kind: Kind, length: Millis) {
    world.faults.add(Fault(kind, now(), now() + length), None);
}

pub(super) async fn until_all(world: &World<'_>, condition: impl Fn(Marker) -> bool) {
    for (_, server) in world.masters() {
        let marker = || Marker::parse(get(server, MARKER_KEY)?.as_bytes()).ok();
        until(|| marker().is_some_and(&condition)).await;
    }
}

pub(super) async fn until_quarantined(world: &World<'_>) {
    until_all(world, |marker| {
        marker.state == MarkerState::Member && !marker.by_roll_call
    })
    .await;
}

/// Requires that a new client gets the lock `a`, but not while `guard` is valid.
pub(super) async fn assert_excluded(world: &World<'_>, guard: &Guard) {
    let validity = guard.remaining();
    let (began, rival) = (now(), newcomer(world));
    drop(acquire(&rival, "a").await);
    assert!(
        span(now() - began) >= validity,
        "granted after {} ms",
        now() - began
    );
}

#[test]
fn a_long_hold_objects_although_a_new_client_is_quicker() {
    passes_everywhere(async |world| {
        let (_redlock, guard) = objecting_holder(world).await;
        sleep(SHORT_HOLD).await;
        strike_all(world, Kind::Flush).await;
        assert_excluded(world, &guard).await;
    });
}

#[test]
fn a_hold_objects_although_it_was_short_when_its_handle_noticed_the_flush() {
    passes_everywhere(async |world| {
        let (redlock, guard) = objecting_holder(world).await;
        strike_all(world, Kind::Flush).await;

        let began = now();
        let fresh = until_all(world, |marker| marker.state == MarkerState::Fresh);
        assert!(unless(fresh, acquire(&redlock, "b")).await.is_none());
        assert!(now() - began < SHORT_HOLD / 2);
        assert_excluded(world, &guard).await;
    });
}

/// The roll call cannot wait for a holder without a socket.
#[test]
fn a_late_objection_starts_the_quarantine() {
    passes_everywhere(async |world| {
        let (_redlock, guard) = holder(world).await;
        inject(world, Kind::Pause(0, Threads::All), 2 * ROLL_CALL);
        inject(world, Kind::Reset(Link(Some(0), None)), 0);
        sleep(1).await;
        strike_all(world, Kind::Flush).await;

        let rival = newcomer(world);
        acquire(&rival, "b").await.release().await.unwrap();
        until_all(world, |marker| marker.by_roll_call).await;
        until_quarantined(world).await;

        // The rival has already seen the masters vote.
        let (began, validity) = (now(), guard.remaining());
        drop(acquire(&rival, "a").await);
        assert!(!validity.is_zero() && span(now() - began) >= validity);
    });
}

#[test]
fn a_client_that_is_thawed_after_all_locks_have_expired_does_not_object() {
    passes_everywhere(async |world| {
        let (redlock, guard) = holder(world).await;
        guard.release().await.unwrap();
        sleep(MOMENT).await;

        let frozen_for = LONG_TTL + 3 * ROLL_CALL;
        inject(world, Kind::Pause(0, Threads::All), frozen_for);
        sleep(1).await;
        strike_all(world, |master| Kind::Restart(master, Data::Empty)).await;
        drop(acquire(&newcomer(world), "b").await);
        until_all(world, |marker| marker.by_roll_call).await;
        let admitted = world.marker(0);

        sleep(frozen_for).await;
        super::until_all_vote(world, &redlock).await;
        assert_eq!(world.marker(0), admitted);
    });
}

#[test]
fn a_holder_obeys_an_operator_who_ends_its_quarantine() {
    passes_everywhere(async |world| {
        let (redlock, guard) = objecting_holder(world).await;
        strike_all(world, Kind::Flush).await;
        until_quarantined(world).await;

        newcomer(world).admit_masters(&[]).await.unwrap();
        let admitted = world.marker(0);
        sleep(2 * SHORT_HOLD).await;
        assert_eq!(world.marker(0), admitted);

        for redlock in [&redlock, &newcomer(world)] {
            let lock = redlock.lock("b").ttl(span(LONG_TTL));
            lock.try_acquire().await.unwrap().release().await.unwrap();
        }
        assert!(guard.is_held());
    });
}

#[test]
fn a_flush_during_a_quarantine_stays_quarantined() {
    passes_everywhere(async |world| {
        let (redlock, guard) = objecting_holder(world).await;
        strike_all(world, Kind::Flush).await;
        until_quarantined(world).await;

        // Now only the handle's memory of the quarantine can object.
        drop(guard);
        sleep(MOMENT).await;
        strike_all(world, Kind::Flush).await;
        let began = now();
        drop(acquire(&newcomer(world), "a").await);
        assert!(
            now() - began >= LONG_TTL,
            "granted after {} ms",
            now() - began
        );
        drop(redlock);
    });
}

#[test]
fn an_evicted_marker_costs_only_a_roll_call() {
    passes_everywhere(async |world| {
        let (redlock, guard) = holder(world).await;
        let (before, _) = next_token(&redlock, "b").await;
        sleep(SHORT_HOLD).await;
        strike_all(world, Kind::Evict).await;

        let (began, rival) = (now(), newcomer(world));
        let lock = |name| rival.lock(name).ttl(span(LONG_TTL));
        assert!(lock("a").try_acquire().await.unwrap_err().is_held());
        assert!(now() - began < ROLL_CALL + TIMEOUT);

        let (after, may_repeat) = next_token(&redlock, "b").await;
        assert!(after > before && !may_repeat);
        guard.extend(span(LONG_TTL)).await.unwrap();
        assert!(
            redlock
                .memberships()
                .iter()
                .all(|it| *it == Membership::Member)
        );
    });
}

/// The holder reaches a quorum, but only one of those two masters has granted its lock.
#[test]
fn a_holder_also_objects_on_a_master_that_never_had_its_key() {
    passes_with(&long_locks(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        super::set(world.server_of(2), "a", "a rival's attempt");
        let lock = redlock.lock("a").ttl(span(LONG_TTL)).without_watchdog();
        let guard = lock.acquire().await.unwrap();
        record_hold(world, &guard);

        inject(
            world,
            Kind::Cut(Link(Some(0), Some(1)), Direction::Both),
            LONG_TTL,
        );
        sleep(MOMENT).await;
        strike_all(world, Kind::Flush).await;
        assert_excluded(world, &guard).await;
    });
}

/// The snapshot has the marker and the record of the script, but not the lock.
#[test]
fn a_crash_is_noticed_without_info() {
    passes_with(
        &Plan {
            info: false,
            ..long_locks(1)
        },
        async |world| {
            let server = world.server_of(0);
            let redlock = connect(world, builder(world)).await;
            next_token(&redlock, "a").await;
            let snapshot = server.snapshot();
            let lock = redlock.lock("a").ttl(span(LONG_TTL)).fenced();
            let guard = lock.without_watchdog().acquire().await.unwrap();

            inject(
                world,
                Kind::Cut(Link(Some(0), None), Direction::Both),
                2 * LONG_TTL,
            );
            server.crash(Some(snapshot));
            server.start();

            let rival = newcomer(world);
            let (token, may_repeat) = next_token(&rival, "a").await;
            assert!(!guard.is_held());
            assert!(token > guard.fence().unwrap().number() && !may_repeat);
        },
    );
}

#[test]
fn close_ends_the_requests_that_wait_for_a_roll_call() {
    let plan = Plan {
        declared_new: false,
        ..long_locks(1)
    };
    passes_with(&plan, async |world| {
        let redlock = newcomer(world);
        let lock = |name| redlock.lock(name).ttl(span(LONG_TTL));
        let close = async {
            sleep(ROLL_CALL / 4).await;
            redlock.close(span(MOMENT)).await
        };

        let (tried, waited, _) =
            tokio::join!(biased; lock("a").try_acquire(), lock("b").acquire(), close);
        assert!(tried.unwrap_err().is_closed() && waited.unwrap_err().is_closed());
        assert!(now() < ROLL_CALL / 2);
    });
}

#[test]
fn a_single_try_survives_a_second_flush_at_the_end_of_its_roll_call() {
    passes_with(&long_locks(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        strike_all(world, Kind::Flush).await;

        let flush_again = async {
            until_all(world, |marker| marker.state == MarkerState::Fresh).await;
            let gate = Gate::before(world, 0, "SET a");
            gate.reached().await;
            strike_all(world, Kind::Flush).await;
            gate.open();
        };
        let lock = redlock.lock("a").ttl(span(LONG_TTL));
        let (tried, ()) = tokio::join!(biased; lock.try_acquire(), flush_again);
        drop(tried.unwrap());
    });
}

/// The flush comes just after a check of the hold, and a request takes a second to time out.
#[test]
fn a_silent_master_does_not_delay_an_objection() {
    passes_with(&long_locks(3), async |world| {
        let builder = builder(world).attempt_timeout(span(1_000));
        let redlock = connect(world, builder).await;
        let lock = redlock.lock("a").ttl(span(LONG_TTL)).without_watchdog();
        let guard = lock.acquire().await.unwrap();
        record_hold(world, &guard);

        sleep(SHORT_HOLD + 5).await;
        let cut = Kind::Cut(Link(Some(0), Some(1)), Direction::Both);
        inject(world, cut, LONG_TTL);
        inject(world, Kind::Delay(Link(Some(0), None), 10), LONG_TTL);
        strike_all(world, Kind::Flush).await;
        assert_excluded(world, &guard).await;
    });
}

/// The lock is taken at the end of the first roll call, and the second one frees it.
#[test]
fn a_short_wait_survives_two_roll_calls() {
    let plan = Plan {
        declared_new: false,
        ..long_locks(1)
    };
    passes_with(&plan, async |world| {
        let rival = ["SET", "a", "token", "PX", "9000"].map(Vec::from);
        world.server_of(0).call(&rival).unwrap();
        let redlock = newcomer(world);
        let lock = || redlock.lock("a").ttl(span(LONG_TTL));

        // The second request is behind the first, and so makes no attempt that could wait.
        let flush_again = async {
            until_all(world, |marker| marker.by_roll_call).await;
            sleep(MOMENT).await;
            strike_all(world, Kind::Flush).await;
        };
        let first = async { drop(lock().acquire().await.unwrap()) };
        let second = async { drop(lock().wait(span(ROLL_CALL / 2)).acquire().await.unwrap()) };
        tokio::join!(biased; first, second, flush_again);
    });
}

/// The wait's last attempt is the first to meet the flush, and it gives up before its deadline.
#[test]
fn a_wait_survives_a_roll_call_that_its_last_attempt_reveals() {
    const WAIT: Millis = 6 * MOMENT;

    for lead in (0..MOMENT).step_by(5) {
        passes_with(&long_locks(1), async |world| {
            let rival = ["SET", "a", "token", "PX", "9000"].map(Vec::from);
            world.server_of(0).call(&rival).unwrap();
            let redlock = connect(world, builder(world)).await;

            let flush = async {
                sleep(WAIT - MOMENT - lead).await;
                strike_all(world, Kind::Flush).await;
            };
            let lock = redlock.lock("a").ttl(span(LONG_TTL)).wait(span(WAIT));
            let (result, ()) = tokio::join!(biased; lock.acquire(), flush);
            drop(result.unwrap());
        });
    }
}

/// The holder finds all three markers changed at once, but only one master has lost anything.
#[test]
fn a_new_maximum_ttl_does_not_spread_the_quarantine_of_a_flushed_master() {
    let plan = Plan {
        declared_new: false,
        ..long_locks(3)
    };
    passes_with(&plan, async |world| {
        let longer = span(2 * LONG_TTL);
        let redlock = connect(world, builder(world).next_max_ttl(longer)).await;
        let lock = redlock.lock("a").ttl(span(LONG_TTL)).without_watchdog();
        let guard = lock.acquire().await.unwrap();
        record_hold(world, &guard);
        sleep(MOMENT).await;

        let marker_of = |master| {
            let stored = get(world.server_of(master), MARKER_KEY)?;
            Marker::parse(stored.as_bytes()).ok()
        };
        let intact = [0, 1].map(|master| {
            let marker = Marker {
                max_ttl: longer,
                ..marker_of(master).unwrap()
            };
            assert!(marker.by_roll_call);
            super::set(world.server_of(master), MARKER_KEY, marker.to_string());
            Some(marker)
        });
        inject(world, Kind::Flush(2), 0);

        sleep(3 * SHORT_HOLD).await;
        assert!(marker_of(2).is_some_and(|marker| !marker.by_roll_call));
        assert_eq!([0, 1].map(marker_of), intact);
        drop(guard);
    });
}

/// Two masters vote, but one of them falls silent. The roll call of the third ends during the try.
#[test]
fn a_single_try_uses_a_master_whose_roll_call_ends_a_little_later() {
    passes_with(&long_locks(3), async |world| {
        drop(connect(world, builder(world)).await);
        let server = world.server_of(2);
        let time = server.call(&[b"TIME".to_vec()]).unwrap();
        let member = Marker::parse(get(server, MARKER_KEY).unwrap().as_bytes()).unwrap();
        let fresh = Marker {
            state: MarkerState::Fresh,
            since: server_time(&time).unwrap(),
            ..member
        };
        super::set(server, MARKER_KEY, fresh.to_string());

        let redlock = builder(world).connect().await.unwrap();
        sleep(ROLL_CALL - 2 * MOMENT).await;
        let cut = Kind::Cut(Link(Some(0), Some(1)), Direction::Replies);
        inject(world, cut, LONG_TTL);
        sleep(1).await;

        let lock = redlock.lock("a").ttl(span(LONG_TTL)).wait(span(0));
        drop(lock.acquire().await.unwrap());
    });
}
