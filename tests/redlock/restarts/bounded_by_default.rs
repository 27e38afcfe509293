//! What one-off fenced names leave on the masters of a new deployment, and on those of an older one.

use super::{SHORT_MAX_TTL, command, next_token, permanent, settings, undeclared, until};
use crate::fixture::{GENEROUS, builder_for, connect_all_with};
use crate::support::{eventually, user_without};
use quorumlock::{Builder, Fence, Membership, Redlock, Restarts};
use quorumlock_masters::{Fleet, Server};
use tokio::task::JoinSet;

const NONE: [&str; 0] = [];
/// Matches counters and notes.
const PER_NAME: &str = "quorumlock:fence:*";

fn builder(urls: Vec<String>) -> Builder {
    settings(urls, SHORT_MAX_TTL)
        .prefix("locks:")
        .attempt_timeout(GENEROUS)
}

/// A client for which every master votes.
async fn ready(urls: Vec<String>) -> Redlock {
    ready_with(builder(urls)).await
}

async fn ready_with(builder: Builder) -> Redlock {
    let redlock = connect_all_with(builder).await;
    for master in 0..redlock.memberships().len() {
        until(&redlock, master, |it| it == Membership::Member).await;
    }
    redlock
}

async fn lock_one_off_names(redlock: &Redlock, count: u32) {
    let lock = |name| {
        let redlock = redlock.clone();
        async move { next_token(&redlock, &format!("payment:{name}")).await }
    };
    JoinSet::from_iter((0..count).map(lock)).join_all().await;
}

/// Deletes the counters that would expire.
fn expire_counters(fleet: &Fleet) {
    let script = "for _,key in ipairs(redis.call('KEYS','quorumlock:fence:locks:*')) do \
                  if redis.call('PTTL',key)>0 then redis.call('DEL',key) end end";
    for server in fleet.iter() {
        server.command(&["EVAL", script, "0"]).unwrap();
    }
}

/// Another name with the floor of `locks:a`.
fn neighbour() -> String {
    let floor = |name: &str| {
        let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        format!("locks:{name}").bytes().fold(0x811c_9dc5, step) % 4_096
    };
    let mut names = (0..).map(|number: u32| number.to_string());
    names.find(|name| floor(name) == floor("a")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_deployment_gets_floors_with_its_first_token_and_keeps_no_counter() {
    for (count, names) in [(1, 1_000), (3, 100)] {
        let fleet = undeclared(count);
        let urls = user_without(&fleet, &[]);
        let ordinary = || ready_with(builder_for(&urls).prefix("locks:"));
        let redlock = ordinary().await;
        let guard = redlock.lock("a").wait(GENEROUS).acquire().await.unwrap();
        guard.release().await.unwrap();
        for server in fleet.iter() {
            assert_eq!(permanent(server, "quorumlock:f*"), NONE);
        }

        lock_one_off_names(&redlock, names).await;
        let first = next_token(&redlock, "a").await;
        expire_counters(&fleet);
        assert!(next_token(&ordinary().await, "a").await > first);
        for server in fleet.iter() {
            assert_eq!(permanent(server, PER_NAME), NONE);

            // The shipped ACL lacks only the optional deletes of newer servers.
            let log = command(server, "ACL LOG").text();
            let optional = log
                .matches("object delex")
                .chain(log.matches("object delifeq"));
            assert_eq!(log.matches("object ").count(), optional.count(), "{log}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_that_are_admitted_before_their_first_use_are_bounded_and_start_at_one() {
    let fleet = undeclared(3);
    let operator = connect_all_with(builder(fleet.urls()).restarts(Restarts::Off)).await;
    operator.admit_masters(&[]).await.unwrap();
    assert_eq!(permanent(&fleet[0], "quorumlock:f*"), NONE);

    let redlock = ready(user_without(&fleet, &[])).await;
    assert_eq!(next_token(&redlock, "a").await, Fence::FIRST);
    lock_one_off_names(&redlock, 20).await;
    for server in fleet.iter() {
        assert_eq!(permanent(server, PER_NAME), NONE);
    }
}

/// Each master restarts empty in turn, and the shipped ACL allows no repair.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_deployment_stays_bounded_through_restarts() {
    let fleet = undeclared(3);
    let mut last = next_token(&ready(user_without(&fleet, &[])).await, "a").await;

    for server in fleet.iter() {
        server.restart();
        let urls = fleet_users(&fleet, server);
        let redlock = ready(urls).await;
        lock_one_off_names(&redlock, 20).await;

        expire_counters(&fleet);
        let token = next_token(&redlock, "a").await;
        assert!(token > std::mem::replace(&mut last, token));
        assert_eq!(permanent(server, PER_NAME), NONE);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_without_a_fenced_lock_keeps_the_storage_bounded() {
    let fleet = undeclared(3);
    let first = next_token(&ready(fleet.urls()).await, "a").await;
    for server in fleet.iter() {
        server.restart();
        ready(fleet.urls()).await;
    }

    let redlock = ready(fleet.urls()).await;
    assert!(next_token(&redlock, "a").await > first);
    lock_one_off_names(&redlock, 20).await;
    for server in fleet.iter() {
        assert_eq!(permanent(server, PER_NAME), NONE);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deployment_is_new_although_a_master_is_down_at_its_first_use() {
    let fleet = undeclared(3);
    fleet[2].kill();
    let early = builder(fleet.urls()).connect().await.unwrap();
    early
        .lock("a")
        .wait(GENEROUS)
        .run(async |_| ())
        .await
        .unwrap();

    fleet[2].restart();
    lock_one_off_names(&ready(fleet.urls()).await, 20).await;
    for server in fleet.iter() {
        assert_eq!(permanent(server, PER_NAME), NONE);
    }
}

/// The URLs of the shipped user, whom the `restarted` server has lost.
fn fleet_users(fleet: &Fleet, restarted: &Server) -> Vec<String> {
    user_without(std::slice::from_ref(restarted), &[]);
    let url = |server: &Server| format!("redis://quorumlock:change-me@{}", server.address());
    fleet.iter().map(url).collect()
}

/// Masters that were declared new have the markers that 0.1.13 gave a new deployment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restart_of_an_older_deployment_only_a_name_that_recurs_keeps_its_note() {
    for count in [1, 3] {
        let fleet = Fleet::start(count);
        next_token(&ready(user_without(&fleet, &[])).await, "a").await;
        command(&fleet[0], "SAVE");
        fleet[0].restart();

        let redlock = ready(fleet_users(&fleet, &fleet[0])).await;
        lock_one_off_names(&redlock, 20).await;
        let note = "quorumlock:fence:quorumlock:locks:payment:19";
        assert!(eventually(GENEROUS, || fleet[0].exists(note)).await);
        assert_eq!(permanent(&fleet[0], "quorumlock:fence:quorumlock:*"), NONE);

        assert_eq!(permanent(&fleet[0], "quorumlock:floor:*"), NONE);
        if count == 1 {
            next_token(&redlock, "a").await;
            let notes = permanent(&fleet[0], "quorumlock:fence:quorumlock:*");
            assert_eq!(notes, ["quorumlock:fence:quorumlock:locks:a"]);
        }
    }
}

/// Clients that detected no restarts have left a counter, and no marker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_with_counters_are_not_new() {
    let fleet = undeclared(1);
    command(&fleet[0], "SET quorumlock:fence:other:a 41");
    lock_one_off_names(&ready(fleet.urls()).await, 3).await;
    assert_eq!(permanent(&fleet[0], "quorumlock:floor:*"), NONE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_without_the_floors_shares_names_with_one_who_has_them() {
    for is_first in [true, false] {
        let fleet = undeclared(1);
        let full = ready(fleet.urls()).await;
        let urls = user_without(&fleet, &["~quorumlock:floor:*"]);
        command(&fleet[0], "ACL SETUSER quorumlock +scan");
        let narrow = ready(urls).await;

        let mut clients = [&full, &narrow];
        clients.rotate_left(usize::from(is_first));
        for name in ["a", "b"] {
            let mut last = None;
            for redlock in clients.iter().cycle().take(5) {
                let token = Some(next_token(redlock, name).await);
                assert!(token > std::mem::replace(&mut last, token), "{name}");
                expire_counters(&fleet);
            }
        }
    }
}

/// Master 2 misses the raise, and gets the token in a second round.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raising_a_counter_moves_no_other_name() {
    let fleet = undeclared(3);
    let redlock = ready(fleet.urls()).await;

    // A slow master's storage starts with a later lock, and until then it gets no second round.
    let has_started = |server: &Server| server.exists("quorumlock:floor:all");
    let start = async {
        while !fleet.iter().all(has_started) {
            next_token(&redlock, "a").await;
        }
    };
    tokio::time::timeout(GENEROUS, start).await.unwrap();

    let seen = Fence::new(1 << 52).unwrap();
    let counter = "quorumlock:fence:locks:a";
    let is_raised = |server: &Server| server.get(counter) >= Some(seen.to_string().into());
    redlock.raise_fence("a", seen).await.unwrap();
    assert!(eventually(GENEROUS, || fleet.iter().all(is_raised)).await);
    command(&fleet[2], &format!("DEL {counter}"));

    let raised = next_token(&redlock, "a").await;
    assert!(raised > seen && eventually(GENEROUS, || is_raised(&fleet[2])).await);

    // Neither the restoration of one name nor a repair moves it into the floor.
    fleet[0].restart();
    let redlock = ready(fleet.urls()).await;
    assert!(next_token(&redlock, "a").await > raised);
    redlock.repair_masters().await.unwrap();

    expire_counters(&fleet);
    assert!(next_token(&redlock, &neighbour()).await < seen);
    for server in fleet.iter() {
        for floor in permanent(server, "quorumlock:floor:*") {
            let value = String::from_utf8(server.get(&floor).unwrap()).unwrap();
            assert!(value.parse::<u64>().unwrap() < seen.number(), "{floor}");
        }
    }
}
