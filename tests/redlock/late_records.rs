//! The holder record of an unlabelled lock that has outlasted its TTL.

use crate::fixture::{paused, stored};
use crate::support::{PATIENCE, connect_all, ms, secs, user_without};
use quorumlock::{Guard, InMemory, Redlock};
use quorumlock_masters::{Fault, FaultRule, Fleet, ScriptedMaster};
use tokio::time::sleep;

fn has_record(masters: &InMemory, name: &str) -> bool {
    stored(masters, 0, &format!("quorumlock:holder:{name}")).is_some()
}

/// Returns a lock that is older than its TTL, and gets its record at the next extension.
async fn old_lock(redlock: &Redlock, name: &str) -> Guard {
    let lock = redlock.lock(name).ttl(secs(3)).fenced();
    let guard = lock.acquire().await.unwrap();
    guard.extend(secs(60)).await.unwrap();
    sleep(secs(3)).await;
    guard
}

#[tokio::test(start_paused = true)]
async fn only_a_hold_of_a_whole_ttl_is_recorded() {
    let masters = paused().await;
    let handed_over = masters.lock("adopted").acquire().await.unwrap();
    let guards = [
        masters.adopt(handed_over.into_parts()).await.unwrap(),
        masters.lock("plain").acquire().await.unwrap(),
        masters.lock_all(["one", "two"]).acquire().await.unwrap(),
        masters.lock("read").shared().acquire().await.unwrap(),
    ];
    let names = ["adopted", "plain", "one", "two", "read"];
    let recorded = || names.map(|name| has_record(&masters, name));

    sleep(secs(29)).await;
    guards[1].extend(secs(1)).await.unwrap();
    sleep(ms(500)).await;
    assert_eq!(recorded(), [false; 5]);

    for pause in [secs(11), secs(100)] {
        sleep(pause).await;
        assert_eq!(recorded(), [true, true, true, true, false]);
    }

    drop(guards);
    sleep(secs(1)).await;
    assert_eq!(recorded(), [false; 5]);
}

#[tokio::test(start_paused = true)]
async fn a_handle_records_a_bounded_number_and_reuses_the_room() {
    let masters = paused().await;
    let mut guards = Vec::new();
    for number in 0..1_000 {
        guards.push(masters.lock(number.to_string()).acquire().await.unwrap());
    }

    for _ in 0..2 {
        sleep(secs(41)).await;
        let has_record = |number: &usize| has_record(&masters, &number.to_string());
        let recorded = Vec::from_iter((0..guards.len()).filter(has_record));
        assert_eq!(recorded.len(), 256);

        for number in recorded {
            guards[number].release().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_that_waits_for_its_master_removes_the_record_too() {
    let masters = paused().await;
    let guard = old_lock(&masters, "a").await;
    guard.extend(secs(60)).await.unwrap();
    sleep(secs(1)).await;
    assert!(has_record(&masters, "a"));

    masters.fail(0);
    sleep(secs(1)).await;
    guard.release().await.unwrap();
    sleep(secs(1)).await;

    masters.recover(0);
    assert!(masters.close(PATIENCE).await.is_empty());
    assert!(!has_record(&masters, "a"));
}

/// The adopted lock may be a leader's, and a new record would lack its term.
#[tokio::test(start_paused = true)]
async fn an_adopted_lock_gets_a_record_unless_it_is_fenced() {
    for is_fenced in [false, true] {
        let masters = paused().await;
        let lock = masters.lock("a").ttl(secs(3));
        let lock = if is_fenced { lock.fenced() } else { lock };
        let parts = lock.acquire().await.unwrap().into_parts();

        let _adopted = masters.adopt(parts).await.unwrap();
        sleep(secs(100)).await;
        assert_eq!(has_record(&masters, "a"), !is_fenced);
    }
}

#[tokio::test]
async fn a_fenced_holder_is_not_taken_for_a_leader() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let guard = old_lock(&redlock, "a").await;
    guard.extend(secs(60)).await.unwrap();
    fleet.assert_key_on_all("quorumlock:holder:a", PATIENCE);

    // Every release takes a leader's term from the record's fencing token.
    let status = redlock.status("a").await.unwrap();
    let holder = status.holder().unwrap();
    assert_eq!((holder.fence(), holder.label()), (None, ""));
    assert_eq!(redlock.election("a").leader().await.unwrap(), None);
}

#[tokio::test]
async fn an_acl_without_the_key_is_asked_once_and_disables_nothing() {
    let fleet = Fleet::start(1);
    let redlock = connect_all(user_without(&fleet, &["~quorumlock:holder:locks:*"])).await;
    let (first, second) =
        tokio::join!(old_lock(&redlock, "locks:a"), old_lock(&redlock, "locks:b"));
    let is_refused = || {
        let log = fleet[0].command(&["ACL", "LOG"]).unwrap();
        fleet[0].command(&["ACL", "LOG", "RESET"]).unwrap();
        log.text().contains("quorumlock:holder:")
    };

    // A record follows its extension on one socket, so later extensions follow its refusal.
    for _ in 0..3 {
        first.extend(secs(60)).await.unwrap();
    }
    assert!(is_refused());

    for guard in [first, second] {
        guard.extend(secs(60)).await.unwrap();
        guard.release().await.unwrap();
    }
    assert!(redlock.close(PATIENCE).await.is_empty());
    assert!(!is_refused());
    assert_eq!(redlock.disabled_features(), []);
}

#[tokio::test]
async fn a_sharding_proxy_is_asked_once_and_keeps_its_connection() {
    let master = ScriptedMaster::start();
    let refusal = Fault::error("CROSSSLOT Keys in request don't hash to the same slot");
    let rule = master.rule(FaultRule::any(refusal).containing("quorumlock:holder:"));
    let redlock = connect_all([master.url()]).await;
    let guard = old_lock(&redlock, "a").await;

    let mut refusals = Vec::new();
    for _ in 0..6 {
        guard.extend(secs(60)).await.unwrap();
        refusals.push(master.times_triggered(rule));
    }
    assert!(
        refusals[2] > 0 && refusals[2] == refusals[5],
        "{refusals:?}"
    );

    let mut sent = master.commands();
    sent.retain(|request| request.mentions(guard.token()));
    assert!(
        sent.iter()
            .all(|request| request.connection == sent[0].connection)
    );
}
