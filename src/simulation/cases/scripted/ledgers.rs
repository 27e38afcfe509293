//! Holders enter their locks in a ledger that does not list them.

use super::roll_calls::{acquire, holder, long_locks, newcomer, record_hold, strike_all};
use super::{builder, connect, masters, until_all_vote};
use crate::Verdict;
use crate::master::LEDGER_KEY;
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::{Kind, LONG_TTL, Millis, Plan, Victims};
use crate::simulation::time::{now, sleep, span};

/// A little more than a client needs to notice a new policy.
const POLICY_NOTICED: Millis = 13_000;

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
        sleep(POLICY_NOTICED).await;
        server.fill(|_, expires| expires);

        let rival = connect(world, builder(world)).await;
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
