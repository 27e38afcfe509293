//! Finding the primary through Sentinels that are faulty or need credentials.

use super::{KEY, SHORT_MAX_TTL, acquire, admit, admitted, builder, command, short_timeouts};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::support::{block_on, eventually, secs};
use quorumlock::{Redlock, Released};
use quorumlock_masters::{Group, SentinelGroup, Server};

/// A new handle with default timeouts locks on this node.
async fn assert_locks_on(url: &str, primary: &Server) {
    let client = Redlock::builder().master(url).prefix(super::PREFIX);
    let guard = acquire(&client.max_ttl(SHORT_MAX_TTL).build().unwrap(), "a").await;
    assert_eq!(primary.get(KEY).unwrap(), guard.token().as_bytes());
    drop(guard);
    assert!(eventually(GROUP_LIMIT, || !primary.exists(KEY)).await);
}

#[test]
fn a_sentinel_that_is_wrong_is_outvoted() {
    block_on(async {
        let (group, other) = (SentinelGroup::start(2), Group::start(2));
        admit(short_timeouts::builder(&group.url(), SHORT_MAX_TTL)).await;
        let wrong = &group.sentinels()[0];
        command(wrong, "SENTINEL REMOVE locks");
        assert_locks_on(&group.url(), &group[0]).await;
        let port = other[0].port();
        command(wrong, &format!("SENTINEL MONITOR locks 127.0.0.1 {port} 2"));
        // The majority wins even if the wrong answer arrives first.
        for slow in &group.sentinels()[1..] {
            slow.pause();
        }
        let resume = async {
            tokio::time::sleep(crate::support::ms(500)).await;
            group.sentinels()[1..].iter().for_each(Server::resume);
        };
        let client =
            short_timeouts::builder(&group.url(), SHORT_MAX_TTL).connect_timeout(GROUP_LIMIT);
        let (redlock, ()) = tokio::join!(client.connect(), resume);
        let guard = acquire(&redlock.unwrap(), "a").await;
        assert_eq!(group[0].get(KEY).unwrap(), guard.token().as_bytes());
        assert!(
            other[0].keys().is_empty()
                && other[0].get(quorumlock_masters::MARKER) == Some(Vec::new())
        );
    });
}

async fn follows_a_failover_despite(fault: fn(&Server)) {
    let group = SentinelGroup::start(2);
    admit(short_timeouts::builder(&group.url(), SHORT_MAX_TTL)).await;
    fault(&group.sentinels()[0]);
    assert_locks_on(&group.url(), &group[0]).await;
    let redlock = connect_with(short_timeouts::builder(&group.url(), SHORT_MAX_TTL)).await;
    // The old primary keeps the connection open and silent, so only the Sentinels tell.
    group[0].pause();
    let new = &group[group.await_failover()];
    let guard = acquire(&redlock, "a").await;
    assert_eq!(new.get(KEY).unwrap(), guard.token().as_bytes());
}

#[test]
fn a_sentinel_that_is_down_is_not_needed() {
    block_on(follows_a_failover_despite(Server::kill));
}

#[test]
fn a_sentinel_that_hangs_is_not_needed() {
    block_on(follows_a_failover_despite(Server::pause));
}

#[test]
fn sentinels_have_credentials_of_their_own() {
    block_on(async {
        let group = Group::with(2, &Server::builder().password("data-secret"));
        let group = SentinelGroup::around(group, &Server::builder().password("sentinel-secret"));
        let guard = acquire(&admitted(&group.url(), secs(60)).await, "a").await;
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);

        for (right, wrong) in [("sentinel-secret", "data-secret"), (":data-", ":sentinel-")] {
            let url = group.url().replace(right, wrong);
            let lock = builder(&url, secs(60)).build().unwrap().lock("a");
            let error = lock.wait(GROUP_LIMIT).acquire().await.unwrap_err();
            let text = format!("{error} {error:?}");
            assert!(
                !error.is_wait_timeout() && !text.contains("-secret"),
                "{text}"
            );
            assert_eq!(
                error.to_string().contains("sentinel_password"),
                right == "sentinel-secret",
                "{error}"
            );
        }
    });
}

#[test]
fn an_unknown_group_name_is_reported() {
    block_on(async {
        let group = SentinelGroup::start(2);
        let redlock = builder(&group.url().replace("/locks", "/lokcs"), SHORT_MAX_TTL);
        let error = redlock
            .build()
            .unwrap()
            .lock("a")
            .try_acquire()
            .await
            .unwrap_err();
        assert!(
            error.to_string().contains("no group named 'lokcs'"),
            "{error}"
        );
        let faults = crate::restarts::faults(&error);
        assert_eq!(
            faults,
            [Some(quorumlock::FaultKind::WrongPlace)],
            "{error:?}"
        );
    });
}

#[test]
fn two_entries_that_lead_to_one_group_are_duplicates() {
    block_on(async {
        let (group, third) = (SentinelGroup::start(2), Server::start());
        let through = |index: usize| {
            let sentinel = group.sentinels()[index].address();
            format!("redis+sentinel://{sentinel}/locks?replicas=2")
        };
        for twin in [through(1), (*group).url(0), group[0].url()] {
            let client = Redlock::builder().masters([through(0), twin, third.url()]);
            let client = client
                .connect_timeout(10 * GROUP_LIMIT)
                .connect_grace(GROUP_LIMIT);
            let error = client.connect().await.unwrap_err();
            assert!(error.is_bad_configuration(), "{error}");
            assert!(error.to_string().contains("same server"), "{error}");
        }
    });
}
