//! Many processes that want one lock do not split its votes: it keeps changing hands (R13).

use super::{block_on, calls};
use crate::fixture::SOON;
use crate::support::patient;
use quorumlock::Redlock;
use quorumlock_masters::Fleet;

/// Each handle stands for a process.
const HANDLES: usize = 16;
const TURNS: usize = 5;

/// Passes a lock among many handles, and counts the SETs on a master that is not probed. With
/// probing, a waiter asks one master first and the others only if that one grants.
async fn sets(probing: bool) -> u64 {
    let fleet = Fleet::start(3);
    let mut handles = Vec::new();
    for _ in 0..HANDLES {
        let builder = patient().masters(fleet.urls()).without_fair_waiting();
        let builder = if probing {
            builder
        } else {
            builder.without_probing()
        };
        handles.push(builder.connect().await.unwrap());
    }
    let take_turns = |redlock: Redlock| async move {
        for _ in 0..TURNS {
            let guard = redlock.lock("a").acquire().await.unwrap();
            guard.release().await.unwrap();
        }
    };
    let tasks: Vec<_> = handles
        .into_iter()
        .map(|redlock| tokio::spawn(take_turns(redlock)))
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    fleet.assert_no_key("a", SOON);
    let mut sets: Vec<u64> = fleet.iter().map(|server| calls(server, "set")).collect();
    sets.sort_unstable();
    sets[1]
}

#[test]
#[ignore = "slow"]
fn many_processes_keep_handing_a_lock_on_without_splitting_its_votes() {
    block_on(async {
        // With probing, most woken waiters are denied by one master and send no SET to the others.
        let (with, without) = (sets(true).await, sets(false).await);
        assert!(
            with * 2 < without,
            "{with} SETs, and {without} without probing"
        );
    });
}
