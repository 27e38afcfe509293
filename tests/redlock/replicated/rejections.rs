//! A true primary that rejects every write for a while. It cannot confirm either, like a replaced one.

use super::{acquire, admitted, builder, command};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::support::{block_on, eventually, secs};
use quorumlock::{Redlock, Released, Restarts};
use quorumlock_masters::{Group, Relay, Server};
use std::fs;
use std::time::Duration;

const TTL: Duration = secs(60);

async fn break_snapshots(server: &Server) {
    // A snapshot cannot replace a folder.
    let snapshot = server.folder().join("dump.rdb");
    drop(fs::remove_file(&snapshot));
    fs::create_dir(snapshot).unwrap();

    set_save_rule(server, "3600 1");
    command(server, "BGSAVE SCHEDULE");
    let has_failed = || command(server, "INFO persistence").contains("bgsave_status:err");
    assert!(eventually(GROUP_LIMIT / 2, has_failed).await);
}

fn set_save_rule(server: &Server, rule: &str) {
    server.command(&["CONFIG", "SET", "save", rule]).unwrap();
}

async fn assert_is_rejected(redlock: &Redlock) {
    let error = redlock.lock("b").try_acquire().await.unwrap_err();
    let message = error.to_string();
    assert!(message.contains("MISCONF"), "{message}");
    assert!(!message.contains("replicas"), "{message}");
}

/// The client's password is no longer valid for a new connection.
#[test]
fn a_primary_that_cannot_save_for_a_while_is_named_and_costs_no_lock() {
    block_on(async {
        let group = Group::start(2);
        command(&group[0], "ACL SETUSER app on >old ~* &* +@all");
        let url = group.url(0).replace("://", "://app:old@");
        let redlock = admitted(&url, TTL).await;
        let guard = acquire(&redlock, "a").await;
        command(&group[0], "ACL SETUSER app <old >new");
        break_snapshots(&group[0]).await;

        // The second round would show it if the first had closed the socket. Of a read, the server
        // rejects only the confirmation.
        for _ in 0..2 {
            assert_is_rejected(&redlock).await;
            drop(redlock.status("a").await);
        }

        set_save_rule(&group[0], "");
        guard.extend(TTL).await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        drop(acquire(&redlock, "b").await);
    });
}

/// No request of its own shows the handle that its primary has recovered.
#[test]
fn an_idle_handle_stops_looking_for_a_new_primary() {
    block_on(async {
        let group = Group::start(2);
        let relay = Relay::to(group[0].address());
        let redlock = admitted(&format!("{}?replicas=2", relay.url()), TTL).await;
        let guard = acquire(&redlock, "a").await;
        guard.release().await.unwrap();

        break_snapshots(&group[0]).await;
        assert_is_rejected(&redlock).await;
        set_save_rule(&group[0], "");

        let falls_quiet = async {
            let mut before = 0;
            while relay.connections().total > before {
                before = relay.connections().total;
                tokio::time::sleep(secs(3)).await;
            }
        };
        let outcome = tokio::time::timeout(GROUP_LIMIT / 2, falls_quiet).await;
        assert!(outcome.is_ok(), "{:?}", relay.connections());
    });
}

/// The handshake cannot tell the replica from a primary.
#[test]
fn without_info_a_holder_does_not_leave_its_primary_for_a_replica() {
    block_on(async {
        let group = Group::start(2);
        for server in group.iter() {
            command(server, "ACL SETUSER app on >pw ~* &* +@all -@dangerous");
        }
        let relay = Relay::to(group[0].address());
        let url = format!("{}?replicas=2", relay.url()).replace("://", "://app:pw@");
        let redlock = connect_with(builder(&url, TTL).restarts(Restarts::Off)).await;
        let guard = acquire(&redlock, "a").await;

        relay.move_to(group[1].address());
        break_snapshots(&group[0]).await;

        // A second new connection shows that the client is done with the first.
        let before = relay.connections().total;
        let looks_twice = async {
            while relay.connections().total < before + 2 {
                assert_is_rejected(&redlock).await;
                tokio::time::sleep(secs(1) / 10).await;
            }
        };
        let outcome = tokio::time::timeout(GROUP_LIMIT / 2, looks_twice).await;
        assert!(outcome.is_ok(), "{:?}", relay.connections());

        set_save_rule(&group[0], "");
        guard.extend(TTL).await.unwrap();
    });
}
