//! Holder records, and the elections that are built on them.

use crate::support::{block_on, completes, connect_all, eventually, secs, user_without};
use quorumlock::{DisabledFeature, Leader, Observer, Redlock, blocking};
use quorumlock_masters::Fleet;

const RECORD: &str = "quorumlock:holder:a";

#[test]
fn a_record_follows_its_lock_and_is_shown_only_with_its_token() {
    block_on(async {
        let fleet = Fleet::start(3);
        let (one, other) = (
            connect_all(fleet.urls()).await,
            connect_all(fleet.urls()).await,
        );
        let guard = one
            .lock_all(["a", "b"])
            .ttl(secs(20))
            .label("back up")
            .acquire()
            .await
            .unwrap();
        fleet.assert_key_on_all(RECORD, secs(10));
        let status = other.status("b").await.unwrap();
        let holder = status.holder().unwrap();
        assert_eq!(
            (holder.pid(), holder.label()),
            (std::process::id(), "back up")
        );
        let refusal = other.lock("a").label("").try_acquire().await.unwrap_err();
        assert_eq!(refusal.holder(), Some(holder));
        let clients = fleet[0].command(&["CLIENT", "LIST"]).unwrap().text();
        assert!(clients.contains(&format!(
            "name=quorumlock:{}:{} ",
            holder.host(),
            holder.pid()
        )));

        guard.extend(secs(50)).await.unwrap();
        assert!(eventually(secs(10), || fleet[0].pttl(RECORD) > Some(secs(30))).await);
        for server in fleet.iter() {
            server
                .command(&["SET", "b", "foreign", "PX", "60000"])
                .unwrap();
        }
        assert_eq!(other.status("b").await.unwrap().holder(), None);
        drop(guard);
        fleet.assert_no_key(RECORD, secs(10));
    });
}

#[test]
fn bad_input_is_rejected_before_anything_is_sent() {
    block_on(async {
        let fleet = Fleet::start(1);
        let redlock = connect_all(fleet.urls()).await;
        let (label, reads) = ("x".repeat(513), crate::support::calls(&fleet[0], "pttl"));
        assert!(
            redlock
                .lock("a")
                .label(&label)
                .acquire()
                .await
                .unwrap_err()
                .is_bad_input()
        );
        assert!(
            redlock
                .election("a")
                .campaign(&label)
                .await
                .unwrap_err()
                .is_bad_input()
        );
        let mut observer = redlock.election("").observe();
        assert!(observer.next().await.unwrap().unwrap_err().is_bad_input());
        assert!(observer.next().await.is_none());
        assert_eq!(
            (
                redlock.attempts().made,
                crate::support::calls(&fleet[0], "pttl")
            ),
            (0, reads)
        );
    });
}

#[test]
fn an_acl_without_holder_records_leaves_locks_unnamed_and_refuses_elections() {
    block_on(async {
        let fleet = Fleet::start(3);
        let redlock = connect_all(user_without(&fleet, &["~quorumlock:holder:locks:*"])).await;
        let guard = redlock.lock("locks:a").label("x").acquire().await.unwrap();
        guard.extend(secs(50)).await.unwrap();
        assert_eq!(redlock.status("locks:a").await.unwrap().holder(), None);
        assert_eq!(
            redlock.disabled_features(),
            [DisabledFeature::HolderIdentity]
        );
        let error = redlock.election("locks:b").campaign("x").await.unwrap_err();
        assert!(
            error.is_bad_configuration() && error.to_string().contains("~quorumlock:holder:*"),
            "{error}"
        );
    });
}

async fn next(observer: &mut Observer) -> Option<Leader> {
    completes(observer.next()).await.unwrap().unwrap()
}

async fn succession(one: Redlock, other: Redlock) {
    let mut observer = other.election("a").observe();
    assert_eq!(next(&mut observer).await, None);
    let first = one.election("a").campaign("one").await.unwrap();
    let leader = next(&mut observer).await.unwrap();
    assert_eq!((leader.label(), leader.term()), ("one", first.term()));
    assert!(
        other
            .election("a")
            .wait(secs(0))
            .campaign("two")
            .await
            .unwrap_err()
            .is_held()
    );

    let election = other.election("a").ttl(secs(2));
    let second = tokio::spawn(async move { election.campaign("two").await });
    first.resign().await.unwrap();
    let second = completes(second).await.unwrap().unwrap();
    let leader = next(&mut observer).await.unwrap();
    assert_eq!((leader.label(), leader.term()), ("two", second.term()));
    assert!(second.term() > first.term() && !first.is_held());

    // As after a crash, the lock expires without a notification.
    drop(second.into_guard().into_parts());
    assert_eq!(next(&mut observer).await, None);
    let _pending = other.close(secs(10)).await;
    assert!(observer.next().await.unwrap().unwrap_err().is_closed());
    assert!(observer.next().await.is_none());
}

#[test]
fn an_observer_follows_resignation_and_expiry() {
    block_on(async {
        let fleet = Fleet::start(3);
        succession(
            connect_all(fleet.urls()).await,
            connect_all(fleet.urls()).await,
        )
        .await;
    });
}

#[test]
fn in_memory_elections_work_and_an_outage_is_not_a_vacancy() {
    block_on(async {
        let masters = Redlock::in_memory(3).await.unwrap();
        succession(masters.handle(), masters.another().await.unwrap()).await;
        let election = masters.election("b");
        let (_leadership, mut observer) =
            (election.campaign("one").await.unwrap(), election.observe());
        let leader = next(&mut observer).await.unwrap();
        (0..2).for_each(|master| masters.fail(master));
        assert!(
            completes(observer.next())
                .await
                .unwrap()
                .unwrap_err()
                .is_unreachable()
        );
        (0..2).for_each(|master| masters.recover(master));
        assert_eq!(next(&mut observer).await, Some(leader));
    });
}

#[test]
fn a_blocking_election_needs_no_runtime() {
    let fleet = Fleet::start(1);
    let election = blocking::Redlock::connect(fleet.urls())
        .unwrap()
        .election("a");
    let mut terms = election
        .observe()
        .map(|change| change.unwrap().map(|leader| leader.term()));
    let leadership = election.campaign("one").unwrap();
    assert_eq!(terms.next(), Some(Some(leadership.term())));
    let observer = std::thread::spawn(move || terms.next());
    let subscribed = || crate::waiting::channels(&fleet[0]) == 1;
    assert!(quorumlock_masters::eventually(secs(10), subscribed));
    leadership.resign().unwrap();
    assert_eq!(observer.join().unwrap(), Some(None));
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_refuses_labels_and_elections_by_name() {
    let database = quorumlock_masters::Postgres::shared().database();
    let locks = quorumlock::any::Locks::connect([database.url()])
        .await
        .unwrap();
    let labelled = locks.lock("a").label("x").acquire().await.unwrap_err();
    for (error, name) in [
        (labelled, "a label"),
        (locks.election("a").unwrap_err(), "an election"),
    ] {
        assert_eq!(
            error.to_string(),
            format!("bad input: {name} cannot be used with PostgreSQL")
        );
    }
}

#[tokio::test]
async fn an_adopted_leader_keeps_its_label() {
    let (fleet, record) = (Fleet::start(1), "quorumlock:holder:mailer");
    let election = connect_all(fleet.urls())
        .await
        .election("mailer")
        .ttl(secs(10));
    let parts = election
        .campaign("web-1")
        .await
        .unwrap()
        .into_guard()
        .into_parts();
    let leader = election.leader().await.unwrap().unwrap();
    let adopter = connect_all(fleet.urls()).await;
    let guard = adopter.adopt(parts.ttl(secs(50))).await.unwrap();
    let is_extended = || fleet[0].pttl(record) > Some(secs(10));
    assert!(eventually(secs(5), is_extended).await);

    // The adopter also writes a record that a master has lost.
    fleet[0].command(&["DEL", record]).unwrap();
    guard.extend(secs(55)).await.unwrap();
    assert!(eventually(secs(5), is_extended).await);
    assert_eq!(election.leader().await.unwrap(), Some(leader));
    drop(guard);
    fleet.assert_no_key(record, secs(5));
}

#[tokio::test]
async fn a_refused_login_ends_a_campaign() {
    let fleet = Fleet::start(1);
    let server = &fleet[0];
    let set_user = |rules: &str| {
        let words = Vec::from_iter(
            ["ACL", "SETUSER", "app"]
                .into_iter()
                .chain(rules.split(' ')),
        );
        server.command(&words).unwrap();
    };
    set_user("on >old ~* +@all");
    // Redis 6.0 allows all channels, and rejects rules for them.
    drop(server.command(&["ACL", "SETUSER", "app", "&*"]));

    let leader = connect_all(fleet.urls()).await;
    let _leadership = leader.election("mailer").campaign("web-1").await.unwrap();
    let standby = connect_all([format!("redis://app:old@{}", server.address())]).await;
    let election = standby.election("mailer");
    let campaign = tokio::spawn(async move { election.campaign("web-2").await });
    assert!(eventually(secs(10), || server.exists("quorumlock:queue:mailer")).await);

    set_user("resetpass >new");
    server.command(&["CLIENT", "KILL", "USER", "app"]).unwrap();

    let error = completes(campaign).await.unwrap().unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    assert!(error.to_string().contains("WRONGPASS"), "{error}");
}
