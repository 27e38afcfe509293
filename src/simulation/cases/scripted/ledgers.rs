//! Holders enter their locks in a ledger that does not list them.

use super::presence::FROZEN;
use super::roll_calls::{acquire, holder, inject, long_locks, newcomer, record_hold, strike_all};
use super::{MOMENT, builder, connect, masters, until_all_vote};
use crate::Verdict;
use crate::lock::Restarts;
use crate::master::LEDGER_KEY;
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::{HOLD_CHECK, Kind, LONG_TTL, Millis, Plan, ROLL_CALL, Victims};
use crate::simulation::time::{now, sleep, span};

/// A little more than a grant relies on a reading of the policy.
const POLICY_NOTICED: Millis = 3 * MOMENT;

fn cache() -> Plan {
    Plan {
        eviction: Some("allkeys-lru"),
        ..long_locks(1)
    }
}

/// The work under it may not have stopped yet.
#[test]
fn a_lost_lock_is_entered_in_a_new_ledger() {
    passes_with(&cache(), async |world| {
        let (_redlock, guard) = holder(world).await;
        let (began, validity) = (now(), guard.remaining());

        strike_all(world, |master| Kind::Fill(master, Victims::Locks)).await;
        assert!(guard.extend(span(LONG_TTL)).await.is_err() && !guard.is_held());
        strike_all(world, |master| Kind::Fill(master, Victims::Ledger)).await;

        drop(acquire(&newcomer(world), "a").await);
        assert!(span(now() - began) >= validity, "{} ms", now() - began);
    });
}

/// The policy changes at each phase of the holder's checks, and evicts at once.
#[test]
fn a_new_policy_on_a_running_master_gives_no_rival() {
    for (count, policy) in [(1, "volatile-lru"), (3, "volatile-lru"), (1, "allkeys-lru")] {
        for phase in (0..HOLD_CHECK).step_by(250) {
            let plan = Plan {
                eviction: Some("noeviction"),
                ..long_locks(count)
            };
            passes_with(&plan, async |world| {
                let (_redlock, _guard) = holder(world).await;
                let rival = newcomer(world);
                drop(acquire(&rival, "b").await);
                sleep(POLICY_NOTICED + phase).await;

                world
                    .masters()
                    .for_each(|(_, server)| server.evict_by(policy));
                strike_all(world, |master| Kind::Fill(master, Victims::All)).await;
                let refusal = rival.lock("a").try_acquire().await.unwrap_err();
                assert!(refusal.is_held(), "{refusal}");

                let began = now();
                drop(acquire(&rival, "b").await);
                assert!(now() - began < HOLD_CHECK, "{} ms", now() - began);
            });
        }
    }
}

/// The ledger is the same throughout, but the lock was taken while nobody kept it.
#[test]
fn a_lock_from_between_two_evicting_policies_is_entered() {
    const TTL: Millis = 60_000;

    let plan = Plan {
        eviction: Some("volatile-lru"),
        ttl: TTL,
        duration: TTL,
        ..masters(1)
    };
    passes_with(&plan, async |world| {
        let server = world.server_of(0);
        let redlock = connect(world, builder(world)).await;
        let lock = |name| redlock.lock(name).ttl(span(TTL)).without_watchdog();
        let earlier = lock("b").acquire().await.unwrap();
        record_hold(world, &earlier);

        server.evict_by("noeviction");
        sleep(POLICY_NOTICED).await;
        let guard = lock("a").acquire().await.unwrap();
        record_hold(world, &guard);
        assert_eq!(server.listed(LEDGER_KEY.as_bytes(), b"a"), None);

        server.evict_by("volatile-lru");
        server.fill(|_, expires| expires);

        let rival = builder(world).build().unwrap();
        let refusal = rival.lock("a").try_acquire().await.unwrap_err();
        assert!(refusal.is_held(), "{refusal}");
    });
}

/// Its read comes before the holder has entered the lock again.
#[test]
fn a_status_that_reveals_the_loss_of_the_ledger_shows_no_free_lock() {
    passes_with(&cache(), async |world| {
        let (_redlock, _guard) = holder(world).await;
        let inspector = newcomer(world);
        until_all_vote(world, &inspector).await;

        strike_all(world, |master| Kind::Fill(master, Victims::All)).await;
        let status = inspector.status("a").await.unwrap();
        assert_ne!(status.verdict(), Verdict::Free);
    });
}

/// It finds the policy that it knows, and nobody else has renewed the ledger.
#[test]
fn a_handle_that_was_idle_through_two_changes_of_the_policy_holds_a_roll_call() {
    const MINUTE: Millis = 60_000;

    let plan = Plan {
        eviction: Some("volatile-lru"),
        duration: 2 * MINUTE,
        ..long_locks(1)
    };
    passes_with(&plan, async |world| {
        let (server, rival) = (world.server_of(0), newcomer(world));
        drop(acquire(&rival, "b").await);
        sleep(MINUTE).await;

        server.evict_by("noeviction");
        let (_redlock, _guard) = holder(world).await;
        server.evict_by("volatile-lru");
        strike_all(world, |master| Kind::Fill(master, Victims::Locks)).await;

        let refusal = rival.lock("a").try_acquire().await.unwrap_err();
        assert!(refusal.is_held(), "{refusal}");
    });
}

#[test]
fn a_read_only_status_shows_no_free_lock_while_a_new_ledger_waits_for_its_holder() {
    passes_with(&cache(), async |world| {
        let (_redlock, _guard) = holder(world).await;
        inject(world, FROZEN, LONG_TTL);
        strike_all(world, |master| Kind::Fill(master, Victims::All)).await;
        let _creator = newcomer(world);
        sleep(ROLL_CALL + HOLD_CHECK).await;

        let inspector = world.builder(1, &world.current_settings());
        let inspector = inspector.restarts(Restarts::ReadOnly);
        let status = inspector.build().unwrap().status("a").await.unwrap();
        assert_ne!(status.verdict(), Verdict::Free);
    });
}
