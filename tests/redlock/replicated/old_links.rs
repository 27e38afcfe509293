//! The documented procedures, on groups whose links are old enough to end a quarantine at once.

use super::first_use::{has_jumped, is_due};
use super::replication::{await_acknowledgements, restart_empty};
use super::{admit, assert_first_admission, builder, command};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::restarts::{is_quarantined, marker, until};
use crate::support::{block_on, ms, secs};
use quorumlock::{Builder, Restarts};
use quorumlock_masters::{Group, Server};
use std::time::Duration;

const MAX_TTL: Duration = secs(2);

/// Without replicas, the URL is that of a plain server.
fn client(group: &Group, max_ttl: Duration) -> Builder {
    let url = if group.len() > 1 {
        group.url(0)
    } else {
        group[0].url()
    };
    builder(&url, max_ttl).attempt_timeout(secs(5))
}

/// Waits for twice the maximum TTL, and for the seconds that clients deduct from an age.
async fn grow_old(max_ttl: Duration) {
    tokio::time::sleep(2 * max_ttl + secs(2)).await;
}

/// Runs the cases side by side, since they mostly wait.
fn for_each<T: Send>(cases: impl IntoIterator<Item = T>, test: impl AsyncFn(T) + Sync) {
    let test = &test;
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(move || block_on(test(case)));
        }
    });
}

#[test]
fn tokens_continue_after_replicas_is_added_if_admit_comes_in_time() {
    #[derive(Debug, PartialEq)]
    enum Admit {
        First,
        AfterAClient,
        Late,
    }
    for_each(
        [Admit::First, Admit::AfterAClient, Admit::Late],
        async |when| {
            let max_ttl = if when == Admit::AfterAClient {
                secs(5)
            } else {
                MAX_TTL
            };
            let group = Group::start(2);
            let plain = connect_with(builder(&group[0].url(), max_ttl)).await;
            assert!(!has_jumped(&plain, GROUP_LIMIT).await);
            drop(plain);
            grow_old(max_ttl).await;
            if when != Admit::First {
                let early = connect_with(client(&group, max_ttl)).await;
                match when {
                    Admit::Late => drop(super::acquire(&early, "a").await),
                    _ => until(&early, 0, is_quarantined).await,
                }
            }
            admit(client(&group, max_ttl)).await;
            let redlock = connect_with(client(&group, max_ttl)).await;
            assert_eq!(
                has_jumped(&redlock, GROUP_LIMIT).await,
                when == Admit::Late,
                "{when:?}"
            );
            assert!(is_due(&redlock).await.unwrap());
        },
    );
}

#[test]
fn first_use_a_new_maximum_ttl_and_replica_restarts_cause_no_quarantine() {
    block_on(async {
        let (group, next) = (Group::start(2), ms(1_900));
        grow_old(MAX_TTL).await;
        admit(client(&group, MAX_TTL)).await;
        let changing = client(&group, MAX_TTL)
            .next_max_ttl(next)
            .restarts(Restarts::Off);
        connect_with(changing)
            .await
            .set_max_ttl(next)
            .await
            .unwrap();
        for replica in &group[1..] {
            restart_empty(replica);
            await_acknowledgements(&group[0], 2).await;
            connect_with(client(&group, next))
                .await
                .repair_masters()
                .await
                .unwrap();
        }
        let redlock = connect_with(client(&group, next)).await;
        assert!(!has_jumped(&redlock, GROUP_LIMIT).await);
        assert!(is_due(&redlock).await.unwrap());
        assert_first_admission(&group[0]);
    });
}

fn server_millis(server: &Server) -> u64 {
    let script = "local t=redis.call('TIME') return t[1]*1000+math.floor(t[2]/1000)";
    server
        .command(&["EVAL", script, "0"])
        .unwrap()
        .text()
        .parse()
        .unwrap()
}

/// A group that starts from the snapshot of `old`.
async fn copy_of(old: &Group) -> Group {
    let new = Group::start(old.len() - 1);
    command(&old[0], "SAVE");
    new[0].kill();
    let [from, to] = [old, &new].map(|group| group[0].folder().join("dump.rdb"));
    std::fs::copy(from, to).unwrap();
    new[0].restart();
    await_acknowledgements(&new[0], new.len() - 1).await;
    new
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    None,
    KillLinks,
    Restart,
}

/// Moves to a copy, which a client may have `tried` before. Only a new client comes afterwards.
async fn move_to_a_copy((replicas, step, tried): (usize, Step, bool)) {
    let old = Group::start(replicas);
    admit(client(&old, MAX_TTL)).await;
    let new = copy_of(&old).await;
    if tried {
        has_jumped(&connect_with(client(&new, MAX_TTL)).await, GROUP_LIMIT).await;
    }
    grow_old(MAX_TTL).await;
    let holder = connect_with(client(&old, MAX_TTL)).await;
    assert!(is_due(&holder).await.unwrap());
    let first = holder
        .lock("a")
        .fenced()
        .wait(GROUP_LIMIT)
        .acquire()
        .await
        .unwrap();

    old.iter().for_each(Server::kill);
    let stopped = server_millis(&new[0]);
    match step {
        Step::None => {}
        Step::KillLinks => drop(command(&new[0], "CLIENT KILL TYPE replica")),
        Step::Restart => {
            command(&new[0], "SAVE");
            new[0].restart();
        }
    }
    let rival = connect_with(client(&new, MAX_TTL)).await;
    let second = rival
        .lock("a")
        .fenced()
        .wait(GROUP_LIMIT)
        .acquire()
        .await
        .unwrap();
    // This time also decides for which periods at-most-once jobs are refused.
    let since: u64 = marker(&new[0])[2].parse().unwrap();
    assert_eq!(since >= stopped, step != Step::None, "{replicas} {step:?}");
    if step != Step::None {
        assert!(!first.is_held() && second.fence() > first.fence());
        assert!(is_due(&rival).await.unwrap_err().is_unreachable());
    }
}

#[test]
#[ignore = "slow"]
fn a_move_to_a_copy_is_safe_with_the_documented_step() {
    let cases = [
        (2, Step::KillLinks, false),
        (1, Step::Restart, true),
        (0, Step::Restart, false),
    ];
    for_each(cases, move_to_a_copy);
}

#[test]
#[ignore = "long"]
fn a_move_to_a_copy_needs_that_step_whether_or_not_a_client_has_tried_it() {
    for (replicas, step) in [
        (2, Step::KillLinks),
        (2, Step::Restart),
        (1, Step::Restart),
        (0, Step::Restart),
    ] {
        let cases = [
            (step, false),
            (step, true),
            (Step::None, false),
            (Step::None, true),
        ];
        for_each(
            cases.map(|(step, tried)| (replicas, step, tried)),
            move_to_a_copy,
        );
    }
}
