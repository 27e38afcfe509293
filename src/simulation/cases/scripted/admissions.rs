//! What the manual admission of a group that is the only master does to its fencing tokens.

use super::intercept::{FULL, answer};
use super::{connect, has_warned, lose_data, mark, masters, recorded_repair};
use crate::lock::Redlock;
use crate::master::MasterAddress;
use crate::quorum::{Fence, ServerTime};
use crate::simulation::cases::races::passes_with;
use crate::simulation::network::Path;
use crate::simulation::plan::TTL;
use crate::simulation::time::{sleep, span};
use crate::simulation::world::World;
use std::sync::Arc;

/// Connects with `replicas=0` to a master that an operator has admitted, and that has no other record.
async fn connect_to_group(world: &World<'_>) -> Redlock {
    mark(world.server_of(0), ServerTime::LONG_AGO);

    let mut address = MasterAddress::in_memory(Arc::new(Path {
        network: Arc::clone(&world.network),
        client: 0,
        master: 0,
        server: Arc::clone(&world.servers[0]),
        group: None,
    }));
    address.group.replicas = Some(0);

    let builder = Redlock::builder().master(address).max_ttl(span(TTL));
    connect(world, builder.fence_jump(true)).await
}

/// Admits the group after some time, and returns its clock floor.
async fn admit(world: &World<'_>, redlock: &Redlock) -> Option<Fence> {
    sleep(TTL).await;
    redlock.admit_masters(&[]).await.unwrap();
    recorded_repair(world, 0)?.floor
}

#[test]
fn an_admission_makes_tokens_jump_once_for_each_loss() {
    passes_with(&masters(1), async |world| {
        let redlock = connect_to_group(world).await;
        assert_eq!(admit(world, &redlock).await, None);

        lose_data(world, &redlock, &[0]).await;
        let first = admit(world, &redlock).await;
        assert!(first.is_some() && has_warned(&redlock, "jumped"));
        assert_eq!(admit(world, &redlock).await, first);

        // This time a repair has dealt with the loss.
        lose_data(world, &redlock, &[0]).await;
        redlock.repair_masters().await.unwrap();
        let second = recorded_repair(world, 0).unwrap().floor;
        assert!(second > first);
        assert_eq!(admit(world, &redlock).await, second);
    });
}

/// Its marker says that its tokens have jumped, but no record says how far.
#[test]
fn an_admission_makes_tokens_jump_if_the_record_of_a_jump_is_missing() {
    passes_with(&masters(1), async |world| {
        let redlock = connect_to_group(world).await;
        let server = world.server_of(0);
        mark(server, server.server_time().long_before());

        assert!(admit(world, &redlock).await.is_some());
    });
}

#[test]
fn an_admission_fails_if_its_jump_cannot_be_recorded() {
    passes_with(&masters(1), async |world| {
        let redlock = connect_to_group(world).await;
        lose_data(world, &redlock, &[0]).await;
        let quarantined = world.marker(0);

        answer(world, 0, &[("Swap 1 quorumlock:repair", FULL)]);
        redlock.admit_masters(&[]).await.unwrap_err();
        assert_eq!(world.marker(0), quarantined);
    });
}
