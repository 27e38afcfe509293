//! A group that is the only master: only the operator knows whether it is new.

use super::{SHORT_MAX_TTL, admit, admitted, builder, command, wipe};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::restarts::{is_quarantined, until};
use crate::support::{block_on, eventually, secs};
use quorumlock::{Error, Job, Membership, Period, Redlock};
use quorumlock_masters::{Group, Server};
use std::time::Duration;

/// Whether an at-most-once job is due. Its period began in 1971, and ends long after any test.
pub(super) async fn is_due(redlock: &Redlock) -> Result<bool, Error> {
    let period = Period::current(secs(36_500 * 86_400), secs(365 * 86_400))?;
    let lock = redlock.lock("job").wait(GROUP_LIMIT);
    let job = lock.acquire_if_due(period.at_most_once()).await?;
    Ok(matches!(job, Job::Due { .. }))
}

pub(super) async fn has_jumped(redlock: &Redlock, wait: Duration) -> bool {
    let lock = redlock.lock("b").fenced().wait(wait);
    let guard = lock.acquire().await.unwrap();
    guard.release().await.unwrap();
    assert!(!guard.fence_may_repeat());
    guard.fence().unwrap().number() > u32::MAX.into()
}

#[test]
fn a_restart_of_the_whole_group_is_not_taken_for_a_new_deployment() {
    block_on(async {
        let group = Group::with(2, &Server::builder().persistent());
        let before = admitted(&group.url(0), SHORT_MAX_TTL).await;
        assert!(is_due(&before).await.unwrap());
        // Its client is gone, and so cannot tell the others what it has seen.
        drop(before);
        group.iter().for_each(Server::kill);
        wipe(&group[0]);
        group.iter().for_each(Server::restart);
        // A replica that has loaded an AOF asks for no partial resynchronization.
        let is_online = || command(&group[0], "INFO replication").contains("state=online");
        assert!(eventually(GROUP_LIMIT, is_online).await);
        assert!(command(&group[0], "INFO stats").contains("sync_partial_err:0"));

        let after = connect_with(builder(&group.url(0), SHORT_MAX_TTL)).await;
        until(&after, 0, is_quarantined).await;
        assert!(has_jumped(&after, GROUP_LIMIT).await);
        let refused = is_due(&after).await.unwrap_err();
        assert!(refused.to_string().contains("forget JOB"), "{refused}");

        admit(builder(&group.url(0), SHORT_MAX_TTL)).await;
        assert!(is_due(&after).await.unwrap());
        assert!(has_jumped(&after, Duration::ZERO).await);
    });
}

#[test]
fn admitting_after_the_first_contact_frees_a_running_client() {
    block_on(async {
        // A new group, and one that was in use before its URL had `replicas`.
        for was_in_use in [false, true] {
            let (group, ttl) = (Group::start(1), secs(600));
            if was_in_use {
                assert!(
                    !has_jumped(
                        &connect_with(builder(&group[0].url(), ttl)).await,
                        GROUP_LIMIT
                    )
                    .await
                );
            }
            let running = connect_with(builder(&group.url(0), ttl)).await;
            until(&running, 0, is_quarantined).await;
            let refused = running.lock("a").try_acquire().await.unwrap_err();
            let text = refused.to_string();
            assert!(text.contains("quorumlock masters admit"), "{text}");
            assert!(!text.contains("after a restart"), "{text}");

            admit(builder(&group.url(0), ttl)).await;
            until(&running, 0, |state| state == Membership::Member).await;
            assert_eq!(has_jumped(&running, Duration::ZERO).await, !was_in_use);
            assert!(is_due(&running).await.unwrap());
            assert_eq!(
                has_jumped(
                    &connect_with(builder(&group.url(0), ttl)).await,
                    GROUP_LIMIT
                )
                .await,
                !was_in_use
            );
        }
    });
}
