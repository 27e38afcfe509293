//! The recipe "A readiness check" of `docs/recipes.md`, which quotes `recipe.rs`.

mod recipe;

use crate::fixture::{GENEROUS, assert_no_locks, within};
use crate::support::connect_all;
use quorumlock_masters::{Fleet, Server};
use recipe::is_ready;

#[tokio::test]
async fn a_single_try_fails_in_each_outage_in_which_status_succeeds() {
    let fill_memory = |server: &Server| {
        server
            .command(&["CONFIG", "SET", "maxmemory", "1"])
            .unwrap();
    };

    for fail in [Server::kill, Server::restart, fill_memory] {
        let fleet = Fleet::start(3);
        let redlock = connect_all(fleet.urls()).await;
        for _ in 0..20 {
            assert!(is_ready(&redlock, "web-1").await);
        }
        assert_no_locks(&fleet, GENEROUS);

        fail(&fleet[0]);
        assert!(is_ready(&redlock, "web-1").await, "a quorum is left");

        fail(&fleet[1]);
        assert!(!within(GENEROUS, "the check", is_ready(&redlock, "web-1")).await);
        redlock.status("any").await.unwrap();
    }
}
