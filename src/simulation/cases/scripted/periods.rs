//! A periodic job is neither repeated nor refused because its masters are slow, reconnect or change.

use super::intercept::{Action, Gate, answer, intercept};
use super::{
    MOMENT, builder, connect, get, has_warned, lose_data, mark, masters, restart, set, until,
};
use crate::FaultKind;
use crate::config::Topology;
use crate::engine::period_replies;
use crate::lock::{Guard, Period, PeriodState, Redlock};
use crate::quorum::{PeriodCheck, PeriodReply, PeriodStart, PeriodVerdict, ServerTime};
use crate::simulation::cases::failovers::{PROMOTED, contended};
use crate::simulation::cases::races::passes_with;
use crate::simulation::group::NODES;
use crate::simulation::plan::{Data, Fault, Kind, Link, Millis, Plan, TTL};
use crate::simulation::time::{now, sleep, span};
use crate::simulation::world::World;
use crate::sys::clock;
use std::time::Duration;

const RECORD: &str = "quorumlock:done:a";
/// A period that starts so much later cannot have been recorded before any loss of data.
const MUCH_LATER: Millis = 3_600_000;

fn period_in(delay: Millis) -> Period {
    Period::at(clock::wall() + span(delay), span(1), Duration::ZERO).unwrap()
}

async fn lock(redlock: &Redlock) -> Guard {
    let lock = redlock.lock("a").ttl(span(TTL)).without_watchdog();
    lock.acquire().await.unwrap()
}

/// Runs `work` while the handle reconnects to `master`, which takes a [`MOMENT`].
async fn while_reconnecting<T>(
    world: &World<'_>,
    master: usize,
    work: impl Future<Output = T>,
) -> T {
    let gate = Gate::before(world, master, "HELLO");
    world
        .network
        .break_sockets(Link(Some(0), Some(master)), now());
    gate.reached().await;
    gate.interrupt(work, sleep(MOMENT)).await
}

fn group(topology: Topology) -> Plan {
    Plan {
        group: contended(topology, true, vec![]).group,
        ..masters(1)
    }
}

#[test]
fn a_read_waits_for_a_master_that_is_reconnecting() {
    passes_with(&masters(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        let guard = lock(&redlock).await;

        let state = while_reconnecting(world, 0, guard.begin_period(period_in(0))).await;
        assert_eq!(state.unwrap(), PeriodState::Due);
    });
}

/// It may have lost the record of a later period, which the copy would hide.
#[test]
fn a_record_is_not_copied_to_a_master_that_has_evicted() {
    passes_with(&masters(3), async |world| {
        let cache = world.server_of(0);
        cache.evict_by("allkeys-lru");
        set(cache, "cached", 1);
        cache.fill(|key, _| key == b"cached");

        let redlock = connect(world, builder(world)).await;
        let guard = lock(&redlock).await;
        let period = period_in(0);
        let server = world.server_of(1);
        set(server, RECORD, server.server_time().as_millis());

        assert_eq!(guard.begin_period(period).await.unwrap(), PeriodState::Done);
        until(|| get(world.server_of(2), RECORD).is_some()).await;
        sleep(MOMENT).await;
        let record = get(cache, RECORD);
        assert!(
            record.as_ref().is_none_or(|it| it.starts_with('-')),
            "{record:?}"
        );
    });
}

#[test]
fn a_read_waits_for_a_slower_master_that_has_the_last_copy_of_the_record() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        let guard = lock(&redlock).await;
        let period = period_in(0);
        let server = world.server_of(2);
        set(server, RECORD, server.server_time().as_millis());

        let gate = Gate::before(world, 2, "EVAL Period");
        let state = gate
            .interrupt(guard.begin_period(period), sleep(MOMENT / 2))
            .await;
        assert_eq!(state.unwrap(), PeriodState::Done);
    });
}

/// If only master 0 recorded the claim, other clients would skip a job that never ran. A handle
/// sends the claim as soon as it has read, so this test takes that step by itself.
#[test]
fn a_claim_waits_until_a_quorum_can_record_it() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        world.server_of(2).fail();

        let mut check = PeriodCheck::begin(true);
        assert_eq!(check.handle_replies(&[PeriodReply::Unrecorded; 3]), None);
        let start = PeriodStart {
            time: world.server_of(0).server_time(),
            is_zoned: false,
        };

        let claim = async {
            redlock
                .core()
                .period_round(b"a"[..].into(), start, check)
                .await
        };
        let replies = period_replies(&while_reconnecting(world, 1, claim).await.unwrap());
        assert_eq!(check.handle_replies(&replies), Some(PeriodVerdict::Due));
    });
}

#[test]
fn a_record_also_reaches_a_master_that_is_reconnecting() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        let guard = lock(&redlock).await;

        let completion = guard.complete_period(period_in(0));
        while_reconnecting(world, 2, completion).await.unwrap();
        until(|| get(world.server_of(2), RECORD).is_some()).await;
    });
}

#[test]
fn forget_vouches_only_for_a_restarted_master_even_if_that_is_reconnecting() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        lose_data(world, &redlock, &[2]).await;

        let forget = redlock.lock("a").ttl(span(TTL)).forget_period();
        while_reconnecting(world, 2, forget).await.unwrap();

        let has_record =
            |master| get(world.server_of(master), "quorumlock:done:a#forgotten").is_some();
        assert_eq!([0, 1, 2].map(has_record), [false, false, true]);
    });
}

#[test]
fn forget_succeeds_without_a_master_and_the_job_runs_once_more() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        let job = || redlock.lock("a").ttl(span(TTL));
        let period = period_in(0);
        let runs = async || {
            let run = job().while_held_once(period, async |_| Ok::<(), ()>(()));
            run.await.unwrap().unwrap().is_some()
        };
        assert!(runs().await);
        until(|| get(world.server_of(2), RECORD).is_some()).await;

        intercept(world, 2, |_, request| match request.contains(RECORD) {
            true => Action::Reply("-ERR away\r\n"),
            false => Action::Run,
        });
        assert_eq!(job().forget_period().await.unwrap(), Some(period.start()));
        assert!(has_warned(&redlock, "may keep its record"));
        assert!(runs().await);
        assert!(!runs().await);

        intercept(world, 2, |_, _| Action::Run);
        assert!(!runs().await);
    });
}

/// The admission dates the marker back by a quarantine. But the master has accepted the record of a
/// period from 90 s before its start, and has lost it later than that.
#[test]
fn a_manual_admission_does_not_vouch_for_a_period() {
    passes_with(&masters(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        let period = period_in(90_000 - TTL / 10);
        restart(world.server_of(0), Data::Empty);
        until(|| world.marker(0).is_some()).await;
        redlock.admit_masters(&[]).await.unwrap();

        let guard = lock(&redlock).await;
        assert_eq!(
            guard.begin_period(period).await.unwrap(),
            PeriodState::Unknown
        );
        let later = guard.begin_period(period_in(MUCH_LATER)).await;
        assert_eq!(later.unwrap(), PeriodState::Due);
    });
}

/// An operator's repair changes the marker of an intact master when it passes on a jump.
#[test]
fn a_read_is_repeated_if_the_marker_has_changed_without_a_loss() {
    passes_with(&group(Topology::Sentinel), async |world| {
        let server = world.server_of(0);
        let redlock = connect(world, builder(world)).await;
        let guard = lock(&redlock).await;

        let since = world.marker(0).unwrap().since.max(ServerTime::LONG_AGO);
        mark(server, since.plus(span(1)));
        let state = guard.begin_period(period_in(MUCH_LATER)).await;
        assert_eq!(state.unwrap(), PeriodState::Due);
    });
}

/// The connection and the marker outlive both failovers.
#[test]
fn a_primary_that_was_replaced_since_the_grant_is_no_witness() {
    passes_with(&group(Topology::Single), async |world| {
        let redlock = connect(world, builder(world)).await;
        let guard = lock(&redlock).await;

        for node in [PROMOTED, NODES.start] {
            let failover = Fault(Kind::Failover(node, 0), now(), now() + MOMENT);
            world.faults.add(failover, None);
            sleep(3 * MOMENT).await;
        }

        let state = guard.begin_period(period_in(0)).await;
        assert_eq!(state.unwrap(), PeriodState::Unknown);
    });
}

/// Makes these masters evict the job's record, and report that from now on.
fn evict_record(world: &World<'_>, masters: &[usize]) {
    const MEMORY: &str = "$43\r\nmaxmemory:0\r\nmaxmemory_policy:allkeys-lru\r\n\r\n";
    const STATS: &str = "$16\r\nevicted_keys:1\r\n\r\n";

    for master in masters {
        let delete = ["DEL", RECORD].map(Vec::from);
        world.server_of(*master).call(&delete).unwrap();
        answer(
            world,
            *master,
            &[("INFO memory", MEMORY), ("INFO stats", STATS)],
        );
    }
}

/// Claims `period`; `None` if the masters may have lost its record.
async fn claim(redlock: &Redlock, period: Period) -> Option<PeriodState> {
    let guard = lock(redlock).await;
    let state = guard.begin_period(period.at_most_once()).await;
    guard.release().await.unwrap();
    sleep(MOMENT).await;

    let error = match state {
        Ok(state) => return Some(state),
        Err(error) => error,
    };
    let mut faults = error.masters().iter().map(|it| it.answer().fault_kind());
    assert!(
        faults.any(|kind| kind == Some(FaultKind::RecordLost)),
        "{error}"
    );
    None
}

#[test]
fn an_evicted_record_stops_a_job_only_until_its_next_period() {
    for (count, evicting) in [(1, &[0][..]), (3, &[0, 1, 2])] {
        passes_with(&masters(count), async |world| {
            let redlock = connect(world, builder(world)).await;
            let period = period_in(80_000);
            assert_eq!(claim(&redlock, period).await, Some(PeriodState::Due));

            evict_record(world, evicting);
            for _ in 0..2 {
                assert_eq!(claim(&redlock, period).await, None);
            }

            // First the placeholder vouches for a period, and then the record of the one before.
            for later in [MUCH_LATER, 2 * MUCH_LATER].map(period_in) {
                assert_eq!(claim(&redlock, later).await, Some(PeriodState::Due));
                assert_eq!(claim(&redlock, later).await, Some(PeriodState::Done));
            }
        });
    }
}

#[test]
fn one_master_of_three_that_evicts_stops_no_job() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        evict_record(world, &[0]);
        assert_eq!(claim(&redlock, period_in(0)).await, Some(PeriodState::Due));
    });
}

/// Masters 1 and 2 have evicted the latest period, which master 0 has missed. Its record reaches them
/// through a client that is late for the period before, or through a repair.
#[test]
fn the_copy_of_an_earlier_record_hides_no_eviction() {
    for is_repair in [false, true] {
        passes_with(&masters(3), async |world| {
            let redlock = connect(world, builder(world)).await;
            let [earlier, latest] = [0, 1_000].map(period_in);
            assert_eq!(claim(&redlock, latest).await, Some(PeriodState::Due));
            set(world.server_of(0), RECORD, earlier.start.time.as_millis());
            evict_record(world, &[1, 2]);

            // A repair fails if its handle has to follow the new policy meanwhile.
            let redlock = connect(world, builder(world)).await;
            match is_repair {
                true => drop(redlock.repair_masters().await.unwrap()),
                false => assert_eq!(claim(&redlock, earlier).await, Some(PeriodState::Done)),
            }
            assert_eq!(claim(&redlock, latest).await, None);
        });
    }
}
