//! A passing error in the middle of a marker's reading does not count as a forbidden command.
//!
//! A master that hides its evidence votes, so that mistake would skip a quarantine.

use super::intercept::{FORBIDDEN, LOADING, answer};
use super::{builder, mark, masters, set, until};
use crate::Membership;
use crate::master::{LINEAGE_KEY, SCRIPT_KEY};
use crate::quorum::ServerTime;
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::TTL;
use crate::simulation::time::span;
use crate::simulation::world::World;

/// The only master has a valid marker, but `evidence` shows a loss. At first it fails the requests that
/// contain `failing`.
async fn assert_quarantined(
    world: &World<'_>,
    evidence: &[(&'static str, &'static str)],
    failing: &'static str,
) {
    mark(world.server_of(0), ServerTime::ZERO);
    answer(world, 0, &[&[(failing, LOADING)], evidence].concat());

    let redlock = builder(world).build().unwrap();
    let lock = redlock.lock("a").ttl(span(TTL)).wait(span(2 * TTL));
    let error = lock.acquire().await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");

    answer(world, 0, evidence);
    until(|| matches!(redlock.memberships()[0], Membership::Quarantined { .. })).await;
}

#[test]
fn a_promoted_server_does_not_vote_until_its_lineage_is_read() {
    const PROMOTED: &str = "$52\r\nrole:master\r\nmaster_replid:b\r\nsecond_repl_offset:7\r\n\r\n";

    passes_with(&masters(1), async |world| {
        set(world.server_of(0), LINEAGE_KEY, "a");
        assert_quarantined(world, &[("INFO replication", PROMOTED)], LINEAGE_KEY).await;
    });
}

#[test]
fn a_server_without_info_does_not_vote_until_its_script_is_looked_for() {
    passes_with(&masters(1), async |world| {
        set(world.server_of(0), SCRIPT_KEY, "old");
        let evidence = [
            ("INFO", FORBIDDEN),
            ("SCRIPT EXISTS old", "*1\r\n:0\r\n"),
            ("SCRIPT EXISTS new", "*1\r\n:1\r\n"),
            ("SCRIPT LOAD", "$3\r\nnew\r\n"),
        ];
        assert_quarantined(world, &evidence, "SCRIPT EXISTS").await;
    });
}
