//! A master that cannot evict, with a ledger that only some clients keep.

use super::{assert_held, command, evicting, listed};
use crate::fixture::{GENEROUS, GROUP_LIMIT, builder_for, connect_all_with, within};
use crate::support::{block_on, calls, flavours, secs};
use futures_util::future::join_all;
use quorumlock::{Lock, Parts, Redlock, Released, Restarts};
use quorumlock_masters::{Cluster, Fleet, Reply, Server};

type Request = fn(&Redlock) -> Lock;

const KINDS: [(&str, Request); 5] = [
    ("exclusive", |it| it.lock("a")),
    ("fenced", |it| it.lock("a").fenced()),
    ("set", |it| it.lock_all(["a", "b"])),
    ("reader", |it| it.lock("a").shared()),
    ("permit", |it| it.lock("a").permits(1)),
];

async fn service(urls: Vec<String>) -> Redlock {
    connect_all_with(builder_for(urls).prefix("locks:")).await
}

/// A client under `rules`. The published ACL is not valid on Redis 6.0, which has no rules for channels.
async fn user_with(fleet: &Fleet, rules: &str) -> Redlock {
    drop(fleet[0].command(&["ACL", "SETUSER", "app", "allchannels"]));
    command(
        &fleet[0],
        &format!("ACL SETUSER app on >secret +@all {rules}"),
    );
    service(vec![format!("redis://app:secret@{}", fleet[0].address())]).await
}

/// A client that keeps the ledger because it may not read the policy, and one that may.
async fn without_and_with_info(fleet: &Fleet) -> (Redlock, Redlock) {
    let without_info = user_with(fleet, "~* -info").await;
    (without_info, service(fleet.urls()).await)
}

async fn release_by_token(redlock: &Redlock, parts: &Parts) -> Released {
    let released = redlock.release_all(parts.resources(), parts.token());
    released.await.unwrap()
}

async fn detached(lock: Lock) -> Parts {
    lock.ttl(secs(60)).try_acquire().await.unwrap().into_parts()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_by_token_frees_each_kind_of_lock_of_a_user_without_info() {
    for flavour in flavours() {
        let fleet = Fleet::with(1, |_| Server::builder().flavour(flavour.clone())).unwrap();
        let (without_info, with_info) = without_and_with_info(&fleet).await;

        for (kind, request) in KINDS {
            let parts = detached(request(&without_info)).await;
            assert!(!listed(&fleet[0]).is_empty(), "{flavour:?}, {kind}");

            let released = release_by_token(&with_info, &parts).await;
            assert_eq!(released, Released::WasOurs, "{flavour:?}, {kind}");
            assert_eq!(listed(&fleet[0]), [""; 0], "{flavour:?}, {kind}");

            let next = request(&without_info).try_acquire().await.unwrap();
            next.release().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_adopted_lock_outlasts_its_entry_or_takes_it_along() {
    let fleet = Fleet::start(1);
    let (without_info, with_info) = without_and_with_info(&fleet).await;

    for (kind, request) in KINDS {
        let guard = with_info.adopt(detached(request(&without_info)).await);
        guard.await.unwrap().release().await.unwrap();
        assert_eq!(listed(&fleet[0]), [""; 0], "{kind}");
    }

    // The extension does not move the entry, so only the key keeps the rival out.
    let brief = without_info.lock("a").ttl(secs(2)).acquire().await.unwrap();
    let parts = brief.into_parts().ttl(secs(60));
    let parts = with_info.adopt(parts).await.unwrap().into_parts();
    let second = without_info.lock("a").wait(secs(3)).acquire().await;
    assert!(second.is_err());

    assert_eq!(
        release_by_token(&without_info, &parts).await,
        Released::WasOurs
    );
    drop(without_info.lock("a").try_acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_releases_on_a_full_server_leave_the_entries_of_other_readers() {
    let fleet = Fleet::start(1);
    let (without_info, with_info) = without_and_with_info(&fleet).await;
    let readers = join_all((0..20).map(|_| detached(without_info.lock("a").shared()))).await;
    let (last, others) = readers.split_last().unwrap();

    command(&fleet[0], "CONFIG SET maxmemory 1");
    join_all(others.iter().map(|it| release_by_token(&with_info, it))).await;
    command(&fleet[0], "CONFIG SET maxmemory 0");

    command(&fleet[0], "DEL locks:a");
    assert_held(without_info.lock("a"), "one reader is still listed").await;
    release_by_token(&with_info, last).await;
    drop(without_info.lock("a").try_acquire().await.unwrap());
}

#[test]
#[ignore = "slow"]
fn a_release_by_token_removes_the_entry_in_a_cluster() {
    let cluster = Cluster::with(2, &Server::builder());
    let primary = &cluster[cluster.primary("{locks}:a")];
    let ledger = "quorumlock:ledger{locks}";

    block_on(within(GROUP_LIMIT, "the release", async {
        let builder = builder_for(vec![cluster.url()]).prefix("{locks}:");
        let redlock = connect_all_with(builder.restarts(Restarts::Off)).await;
        command(primary, "SET {locks}:a token PX 60000");
        let entry = ["HSET", ledger, "{locks}:a", " token:9000000000000"];
        primary.command(&entry).unwrap();

        let released = redlock.release("a", "token").await.unwrap();
        assert_eq!(released, Released::WasOurs);
        assert!(!primary.exists(ledger));
    }));
}

/// How many refusals the ACL's log has counted.
fn refusals(server: &Server) -> i64 {
    let Reply::Array(log) = command(server, "ACL LOG") else {
        panic!("ACL LOG returns a list");
    };
    let count = |entry: &Reply| match entry {
        Reply::Array(fields) => fields[1].as_int().unwrap(),
        _ => panic!("an entry starts with its count"),
    };
    log.iter().map(count).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_without_the_ledger_releases_by_token_and_does_not_fill_the_acl_log() {
    for flavour in flavours() {
        for rules in ["~locks:* ~quorumlock:[^l]* ~quorumlock:li*", "~* -hget"] {
            let fleet = Fleet::with(1, |_| Server::builder().flavour(flavour.clone())).unwrap();
            let redlock = user_with(&fleet, rules).await;

            for _ in 0..5 {
                let parts = detached(redlock.lock("a")).await;
                assert_eq!(release_by_token(&redlock, &parts).await, Released::WasOurs);
            }

            // Only from Redis 7 on can a script ask for a permission.
            let is_old = command(&fleet[0], "INFO server")
                .text()
                .contains("redis_version:6.");
            assert_eq!(
                refusals(&fleet[0]),
                i64::from(is_old),
                "{flavour:?}, {rules}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_release_of_a_client_s_own_lock_does_not_read_the_ledger() {
    let fleet = Fleet::start(1);
    let (_without_info, with_info) = without_and_with_info(&fleet).await;
    let guard = with_info.lock("a").acquire().await.unwrap();

    let reads = calls(&fleet[0], "hget");
    guard.release().await.unwrap();
    assert_eq!(calls(&fleet[0], "hget"), reads);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_removes_the_entry_from_before_the_master_ceased_to_evict() {
    let fleet = evicting(1, "volatile-lru");
    let holder = service(fleet.urls()).await;
    let guard = holder.lock("a").ttl(secs(60)).acquire().await.unwrap();

    // The client replaces its socket, and then enters no more locks.
    command(&fleet[0], "CONFIG SET maxmemory-policy noeviction");
    command(&fleet[0], "CLIENT KILL TYPE pubsub");
    let _unlisted = holder.lock("b").wait(GENEROUS).acquire().await.unwrap();
    assert_eq!(listed(&fleet[0]), ["locks:a"]);

    guard.release().await.unwrap();
    assert_eq!(listed(&fleet[0]), [""; 0]);
}
