//! Fencing tokens grow across the documented changes of the master list.

use super::{SHORT_MAX_TTL, SOON, next_token};
use quorumlock::Redlock;
use quorumlock_masters::Network;

/// A client of the masters in `list`, which cannot reach those in `cut`.
async fn client(network: &Network, list: &[usize], cut: &[usize]) -> Redlock {
    cut.iter()
        .for_each(|master| network.relays[*master].refuse(true));
    let url = |master: &usize| match cut.contains(master) {
        true => network.relays[*master].url(),
        false => network[*master].url(),
    };
    let builder = Redlock::builder().masters(list.iter().map(url));
    builder
        .max_ttl(SHORT_MAX_TTL)
        .attempt_timeout(SOON)
        .connect()
        .await
        .unwrap()
}

async fn repair(network: &Network, list: &[usize]) {
    client(network, list, &[])
        .await
        .repair_masters()
        .await
        .unwrap();
}

#[tokio::test]
async fn tokens_grow_when_a_master_is_replaced_while_an_old_client_works() {
    let network = Network::start(4);
    repair(&network, &[0, 1, 2]).await;
    // The first client of the new list repairs the added master at once.
    repair(&network, &[0, 1, 2, 3]).await;
    let old = client(&network, &[0, 1, 2], &[0]).await;
    next_token(&old, "a").await;
    let last = next_token(&old, "a").await;
    repair(&network, &[0, 1, 2, 3]).await;
    let new = client(&network, &[0, 1, 3], &[1]).await;
    assert!(next_token(&new, "a").await > last);
}

#[tokio::test]
async fn tokens_grow_when_five_masters_become_three() {
    let network = Network::start(5);
    repair(&network, &[0, 1, 2, 3, 4]).await;
    let old = client(&network, &[0, 1, 2, 3, 4], &[0, 1]).await;
    let last = next_token(&old, "a").await;
    repair(&network, &[0, 1, 2, 3]).await;
    let new = client(&network, &[0, 1, 2], &[2]).await;
    assert!(next_token(&new, "a").await > last);
}
