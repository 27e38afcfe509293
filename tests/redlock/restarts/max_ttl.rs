//! The deployment's maximum TTL survives restarts and misconfigured clients.
//!
//! `docs/restarts.md` changes it in three phases: clients accept both values, `set_max_ttl` rewrites
//! the markers, and clients use only the new value.

use super::{SHORT_MAX_TTL, marker, settings, until};
use crate::fixture::{GENEROUS, connect_all_with, connect_with};
use crate::support::{await_admission, eventually, ms, patient, user_without};
use quorumlock::{ErrorKind, Membership, Redlock};
use quorumlock_masters::{Fleet, Network, Server};

const NEXT: std::time::Duration = ms(1_500);

/// Waits until the server's marker has this maximum TTL.
async fn records(server: &Server, millis: &str) {
    let has = || marker(server).get(3).is_some_and(|ttl| ttl == millis);
    assert!(eventually(GENEROUS, has).await, "{:?}", marker(server));
}

/// A client of the first step, which accepts both the old value and `NEXT`.
async fn changing(urls: Vec<String>) -> Redlock {
    let builder = Redlock::builder().masters(urls).max_ttl(SHORT_MAX_TTL);
    builder.next_max_ttl(NEXT).connect().await.unwrap()
}

/// Writes the markers of a new deployment with the old maximum TTL.
async fn deploy(fleet: &Fleet) {
    connect_all_with(settings(fleet.urls(), SHORT_MAX_TTL)).await;
}

#[tokio::test]
async fn a_changed_max_ttl_stays_when_masters_restart_empty() {
    let network = Network::start(3);
    deploy(&network).await;
    let step_one = changing(network.relay_urls()).await;
    await_admission(&step_one).await;
    network.relays[2].refuse(true);
    network.relays[2].cut(Default::default());
    changing(network.urls())
        .await
        .set_max_ttl(NEXT)
        .await
        .unwrap();
    for master in 0..2 {
        network[master].restart();
        records(&network[master], "1500").await;
    }
    let step_three = connect_with(settings(network.urls(), NEXT)).await;
    drop(step_three.lock("a").wait(GENEROUS).acquire().await.unwrap());
}

#[tokio::test]
async fn a_snapshot_from_before_the_change_is_corrected() {
    let fleet = Fleet::start(3);
    deploy(&fleet).await;
    let old = marker(&fleet[0]).join(" ");
    changing(fleet.urls())
        .await
        .set_max_ttl(NEXT)
        .await
        .unwrap();
    fleet[0].restart();
    fleet[0]
        .command(&["SET", "quorumlock:member", &old])
        .unwrap();
    let step_three = connect_with(settings(fleet.urls(), NEXT)).await;
    until(&step_three, 0, |state| state == Membership::Member).await;
    records(&fleet[0], "1500").await;
}

#[tokio::test]
async fn a_snapshot_does_not_undo_a_change_of_unconfirmed_markers() {
    let network = Network::start(3);
    network.relays[2].refuse(true);
    let first = connect_with(settings(network.relay_urls(), SHORT_MAX_TTL)).await;
    drop(first.lock("a").wait(GENEROUS).acquire().await.unwrap());
    drop(first);
    deploy(&network).await;
    let old = marker(&network[2]).join(" ");
    changing(network.urls())
        .await
        .set_max_ttl(NEXT)
        .await
        .unwrap();
    network[2].restart();
    network[2]
        .command(&["SET", "quorumlock:member", &old])
        .unwrap();
    let outdated = connect_all_with(settings(network.urls(), SHORT_MAX_TTL)).await;
    let refusal = outdated.lock("b").try_acquire().await.unwrap_err();
    assert!(refusal.is_bad_configuration(), "{refusal}");
    assert_eq!(
        [&marker(&network[0])[3], &marker(&network[1])[3]],
        ["1500"; 2]
    );
}

#[tokio::test]
async fn a_wrong_max_ttl_on_two_empty_masters_yields_to_the_third() {
    let network = Network::start(3);
    deploy(&network).await;
    network[0].restart();
    network[1].restart();
    network.relays[2].refuse(true);
    let mut urls = user_without(&network, &[]);
    let connect = async |urls: &[String], max_ttl| {
        let builder = patient().masters(urls).prefix("locks:");
        builder.max_ttl(max_ttl).connect().await.unwrap()
    };
    let all = urls.clone();
    urls[2] = network.relays[2].url();
    let wrong = connect(&urls, ms(300)).await;
    drop(wrong.lock("a").wait(GENEROUS).acquire().await.unwrap());
    // Its next marker rests only on its own earlier one.
    network[0].restart();
    user_without(&network[..1], &[]);
    records(&network[0], "300").await;
    drop(wrong);
    await_admission(&connect(&all, ms(300)).await).await;

    let right = connect(&all, SHORT_MAX_TTL).await;
    drop(right.lock("a").wait(GENEROUS).acquire().await.unwrap());
    for server in network.iter() {
        records(server, "1000").await;
    }
    let wrong = connect(&all, ms(300)).await;
    let refusal = wrong.lock("a").try_acquire().await.unwrap_err();
    assert!(refusal.is_bad_configuration(), "{refusal}");
}

#[tokio::test]
async fn admit_replaces_a_max_ttl_only_with_one_that_was_set() {
    let fleet = Fleet::start(3);
    deploy(&fleet).await;
    let unset = crate::fixture::connect(fleet.urls()).await;
    assert!(
        unset
            .admit_masters(&[])
            .await
            .unwrap_err()
            .is_bad_configuration()
    );
    let set = connect_with(settings(fleet.urls(), NEXT).attempt_timeout(GENEROUS)).await;
    set.admit_masters(&[0, 1, 2]).await.unwrap();
    assert!(set.take_notices()[0].contains("from 1s to 1.5s"));
    assert!(fleet.iter().all(|it| marker(it)[2..] == ["0", "1500"]));
    drop(set.lock("a").wait(GENEROUS).acquire().await.unwrap());
}

#[tokio::test]
async fn ttl_can_be_checked_before_the_maximum_is_recorded() {
    let (fleet, long) = (super::undeclared(1), ms(300_000));
    let builder = Redlock::builder().masters(fleet.urls());
    let refused = builder.check_ttl(long).unwrap_err().to_string();
    assert!(!fleet[0].exists("quorumlock:member"));
    let changing = builder.clone().next_max_ttl(long);
    changing.check_ttl(long).unwrap_err();
    let raised = builder.max_ttl(long);
    raised.check_ttl(long).unwrap();
    let lowering = raised.clone().next_max_ttl(long / 2);
    lowering.check_ttl(long).unwrap_err();

    // A larger drift leaves a short TTL no validity.
    raised.check_ttl(ms(4)).unwrap();
    let drifting = raised.clone().drift_ppm(500_000);
    drifting.check_ttl(ms(4)).unwrap_err();

    // After a connection, the error's advice is the way to the same result.
    let connected = changing.connect().await.unwrap();
    let error = connected.lock("a").ttl(long).acquire().await.unwrap_err();
    assert_eq!(error.to_string(), refused);
    assert!(refused.contains("`Redlock::set_max_ttl`"), "{refused}");
    assert!(refused.contains("(hint: omit the TTL"), "{refused}");
    assert!(
        refused.contains("grants no lock for that long"),
        "{refused}"
    );
    connected.set_max_ttl(long).await.unwrap();
    let redlock = raised.connect().await.unwrap();
    drop(redlock.lock("a").ttl(long).try_acquire().await.unwrap());

    // Other clients may soon have the shorter quarantine, which this lock would outlast.
    let lowering = lowering.connect().await.unwrap();
    let error = lowering.lock("b").ttl(long).acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadInput, "{error}");
}

/// The caller's own maximum TTL says nothing about the locks that the server has lost.
#[test]
fn a_relayed_reading_is_quarantined_for_the_longer_of_its_own_and_the_recorded_maximum_ttl() {
    let fleet = Fleet::start(1);
    let info = fleet[0].command(&["INFO", "all"]).unwrap().text();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    let seconds = now.as_secs().to_string();
    let inherited = format!("member {} 0 600000", "0".repeat(40));
    let replies = [&*info, &seconds, "0", &inherited, "", ""].map(Some);

    for (own, longer) in [(1_000, 600_000), (900_000, 900_000)] {
        let builder = Redlock::builder().max_ttl(ms(own));
        let ruling = format!(
            "{:?}",
            builder
                .judge(replies, Default::default(), None)
                .unwrap()
                .ruling
        );
        let (_, left) = ruling.split_once("for another ").expect(&ruling);
        let seconds: u64 = left.split_once('.').unwrap().0.parse().unwrap();
        assert!(seconds > longer / 1_000 - 100, "{ruling}");
    }
}
