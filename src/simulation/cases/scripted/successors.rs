//! A client with a plain URL follows its name to a promoted replica, while the old primary stays up.

use super::{masters, until};
use crate::config::Topology;
use crate::simulation::cases::failovers::PROMOTED;
use crate::simulation::cases::races::passes_with;
use crate::simulation::group::NODES;
use crate::simulation::plan::{FOREVER, Fault, Kind, Plan, Replicated, TTL};
use crate::simulation::time::{now, sleep, span};
use crate::simulation::world::Settings;

/// After a minute without a request, a client no longer counts the replicas.
const MINUTE: u64 = 60_000;

#[test]
fn a_client_takes_no_lock_from_an_old_primary_once_its_successor_votes() {
    for (replicas, idle_for) in [(1, 0), (2, 0), (1, MINUTE), (2, MINUTE)] {
        let group = Some(Replicated {
            topology: Topology::Single,
            replicas,
            confirms: false,
            lists_links: true,
        });
        passes_with(
            &Plan {
                group,
                duration: 2 * MINUTE,
                ..masters(1)
            },
            async |world| {
                let plain = Settings {
                    states_replicas: false,
                    ..world.current_settings()
                };
                let redlock = world.connect(0, &plain).await;
                let acquire =
                    async |name| redlock.lock(name).ttl(span(TTL)).acquire().await.unwrap();
                drop(acquire("a").await);
                sleep(idle_for).await;

                let failover = Fault(Kind::Failover(PROMOTED, 0), now(), FOREVER);
                world.faults.add(failover, None);
                until(|| world.server_index(0) == PROMOTED).await;
                let group = world.group.as_ref().unwrap();
                until(|| !group.lists(NODES.start, PROMOTED)).await;

                // No other client connects, so only this one can have written the new marker.
                sleep(TTL / 2).await;
                assert_eq!(world.marker(0).is_some(), idle_for == 0);

                let _guard = acquire("b").await;
                let has_key = |server: usize| world.servers[server].string(b"b").is_some();
                assert_eq!([NODES.start, PROMOTED].map(has_key), [false, true]);
            },
        );
    }
}
