//! Confirmed writes on a plain URL: what `?replicas=` prevents, and which commands it costs.

use super::{SHORT_MAX_TTL, acquire, admit, builder, command, short_timeouts};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::restarts::faults;
use crate::support::{block_on, secs};
use futures_util::future::join_all;
use quorumlock::{FaultKind, Released};
use quorumlock_masters::{Group, Relay, Request, Rule};

/// Whether the holder on a stale primary still holds when the promoted replica grants the lock.
async fn has_two_holders(parameter: &str) -> bool {
    let group = Group::start(2);
    let url = |index: usize| format!("{}{parameter}", group[index].url());
    let first = acquire(&short_timeouts::admitted(&url(0), SHORT_MAX_TTL).await, "a").await;
    group.isolate(0);
    group.promote(1);
    let second = acquire(
        &connect_with(short_timeouts::builder(&url(1), SHORT_MAX_TTL)).await,
        "a",
    )
    .await;
    second.is_held() && first.is_held()
}

#[test]
fn a_stale_primary_gives_no_second_holder() {
    assert!(!block_on(has_two_holders("?replicas=2")));
}

#[test]
fn a_stale_primary_gives_a_second_holder_without_confirmation() {
    let both = async { tokio::join!(has_two_holders(""), has_two_holders("?replicas=0")) };
    assert_eq!(block_on(both), (true, true));
}

#[test]
fn a_grant_needs_a_majority_of_the_group_and_is_otherwise_rolled_back() {
    block_on(async {
        let group = Group::start(2);
        admit(short_timeouts::builder(&group.url(0), secs(60))).await;
        let client = short_timeouts::builder(&group.url(0), secs(60))
            .attempt_timeout(SHORT_MAX_TTL)
            .connect_timeout(SHORT_MAX_TTL);
        let redlock = client.connect().await.unwrap();
        group[1].pause();
        let _confirmed_by_one = acquire(&redlock, "b").await;
        group[2].pause();
        let refused = redlock.lock("a").try_acquire().await.unwrap_err();
        assert_eq!(
            faults(&refused),
            [Some(FaultKind::Unconfirmed)],
            "{refused}"
        );
        assert!(crate::support::eventually(GROUP_LIMIT, || !group[0].exists(super::KEY)).await);
        group[1].resume();
        assert!(acquire(&redlock, "a").await.is_held());
    });
}

#[test]
fn a_server_that_refuses_wait_is_named() {
    block_on(async {
        let unknown = quorumlock_masters::Server::builder().args(["--rename-command", "WAIT", ""]);
        let (unknown, forbidden) = (Group::with(2, &unknown), Group::start(2));
        command(&forbidden[0], "ACL SETUSER default -wait");
        for group in [unknown, forbidden] {
            let lock = builder(&group.url(0), SHORT_MAX_TTL)
                .build()
                .unwrap()
                .lock("a");
            let error = lock.wait(GROUP_LIMIT).acquire().await.unwrap_err();
            assert!(!error.is_wait_timeout(), "{error}");
            assert!(error.to_string().contains("WAIT"), "{error}");
        }
    });
}

#[test]
fn one_wait_confirms_a_whole_batch_and_a_release_needs_none() {
    block_on(async {
        let group = Group::start(2);
        let relay = Relay::to(group[0].address());
        let redlock =
            short_timeouts::admitted(&format!("{}?replicas=2", relay.url()), secs(60)).await;
        let waits = || relay.log_of("WAIT").len();
        let _admitted = acquire(&redlock, "first").await;
        relay.clear_log();
        let guard = acquire(&redlock, "a").await;
        assert_eq!(waits(), 1);
        assert_eq!(relay.log_of("WAIT")[0].args[1], b"1");
        guard.extend(secs(60)).await.unwrap();
        assert_eq!(waits(), 2);
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        assert_eq!(waits(), 2);

        // All requests are queued before the first batch is answered, and two may be in flight.
        relay.clear_log();
        relay.answers(Rule::Hold);
        let attempts = (0..30).map(|name| redlock.lock(name.to_string()).try_acquire());
        let answer = async { relay.heal() };
        let (guards, ()) = tokio::join!(biased; join_all(attempts), answer);
        assert!(guards.iter().all(Result::is_ok), "{guards:?}");
        assert!((1..=3).contains(&waits()), "{} WAITs", waits());
    });
}

#[test]
fn a_master_without_the_parameter_gets_no_extra_command() {
    block_on(async {
        let group = Group::start(2);
        let relay = Relay::to(group[0].address());
        let redlock = connect_with(builder(&relay.url(), secs(60))).await;
        let lock = redlock.lock("a").fenced().wait(GROUP_LIMIT);
        let guard = lock.acquire().await.unwrap();
        guard.extend(secs(60)).await.unwrap();
        guard.release().await.unwrap();
        let is_extra = |request: &Request| {
            ["WAIT", "ROLE", "CLUSTER", "SENTINEL"].contains(&request.name().as_str())
                || request.mentions("confirm")
        };
        let log = relay.log();
        assert!(log.iter().any(|request| request.mentions(super::KEY)));
        assert_eq!(log.into_iter().find(is_extra), None);
    });
}
