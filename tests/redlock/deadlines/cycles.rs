//! In back-to-back cycles on one resource, a client is never denied by its own previous key.

use crate::fixture::PROMPTLY;
use crate::support::block_on;
use quorumlock::{Redlock, Released};
use quorumlock_masters::Fleet;

const CYCLES: usize = 2_000;

/// A release returns at the quorum, while two deletes may be in flight. The next SET must follow
/// them (R21).
#[test]
#[ignore = "long"]
fn back_to_back_cycles_are_never_refused_and_leave_no_key() {
    block_on(async {
        let fleet = Fleet::start(5);
        let redlock = Redlock::connect(fleet.urls()).await.unwrap();
        for cycle in 0..CYCLES {
            let guard = redlock.lock("one").try_acquire().await;
            let guard = guard.unwrap_or_else(|error| panic!("cycle {cycle}: {error}"));
            assert_eq!(guard.release().await.unwrap(), Released::WasOurs, "{cycle}");
        }
        fleet.assert_no_key("one", PROMPTLY);
    });
}
