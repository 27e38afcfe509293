//! Which keys an extension recreates, and which it must not touch (R16).

use super::support::{is_extension, is_set, ms, release_with_retry};
use crate::fixture::{PROMPTLY, SOON, connect_relayed, default_timeouts};
use quorumlock::{Redlock, Released};
use quorumlock_masters::{
    Fault, Fleet, Network, Rule, ScriptedMaster, Stopwatch, eventually, pause,
};
use std::time::Duration;

const TTL: Duration = ms(1_500);

/// The key is recreated once on a master that restarted empty, after an extension has proved
/// ownership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_gives_the_key_to_a_master_that_came_back_empty() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    network.all_were_sent(PROMPTLY, is_set);
    network.clear_logs();
    network[2].kill();
    network[2].restart();
    assert!(!network[2].exists("a"), "it did not forget");
    assert!(
        eventually(TTL * 2, || network[2].exists("a")),
        "never recreated"
    );
    assert_eq!(network[2].get("a").unwrap(), guard.token().as_bytes());
    let left = network[2].pttl("a").unwrap();
    assert!(left <= TTL, "given for longer than asked: {left:?}");
    pause(TTL);
    assert!(guard.is_held());
    assert_eq!(network.holders("a"), [0, 1, 2]);

    let log = network.relays[2].log();
    let sets: Vec<_> = log.iter().filter(|request| is_set(request)).collect();
    assert_eq!(sets.len(), 1, "{sets:?}");
    let set = sets[0];
    let words: Vec<_> = set.args.iter().map(Vec::as_slice).collect();
    assert_eq!(words[1..4], [b"a", guard.token().as_bytes(), b"NX"]);
    let proof = log
        .iter()
        .rfind(|request| request.seq < set.seq && is_extension(request))
        .expect("an extension before the SET");
    assert_eq!(
        set.connection, proof.connection,
        "recreated outside a round"
    );
    for relay in &network.relays[..2] {
        let sets = relay.log_of("SET");
        assert!(
            sets.is_empty(),
            "a master that has the key was sent {sets:?}"
        );
    }
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

/// A foreign key on a minority is not overwritten, extended or deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_key_on_a_minority_is_not_touched() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    let steal = ["SET", "a", "thief", "PX", "60000"];
    network[2].command(&steal).unwrap();
    let watch = Stopwatch::start();
    network.clear_logs();
    let early = tokio::time::timeout(TTL * 2, guard.lost()).await;
    assert!(early.is_err(), "lost with a quorum: {early:?}");
    // In this order, a delay only lowers the sum. The server counts whole milliseconds.
    let (passed, left) = (watch.elapsed(), network[2].pttl("a").unwrap());
    assert!(passed + left <= ms(60_005), "extended to {left:?}");
    assert!(
        network.sent(is_set).is_empty(),
        "recreated over a foreign key"
    );
    assert!(network.sent(is_extension).len() >= 9, "it was not extended");
    release_with_retry(&guard).await;
    assert!(eventually(PROMPTLY, || network.holders("a") == [2]));
    assert_eq!(network[2].get("a").unwrap(), b"thief");
}

/// An extension lengthens only the keys that have less time left. It shortens neither a key's TTL
/// nor the validity.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_never_brings_an_expiry_nearer() {
    let network = Network::start(3);
    // An extension may lengthen a key by the attempt timeout too.
    let redlock = default_timeouts::connect_relayed(&network).await;
    let lock = redlock.lock("a").ttl(ms(60_000)).without_watchdog();
    let guard = lock.acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network[2].command(&["PEXPIRE", "a", "10000"]).unwrap();
    let (watch, before) = (Stopwatch::start(), guard.remaining());
    let answer = guard.extend(ms(20_000)).await.unwrap();
    let after = guard.remaining() + watch.elapsed();
    assert!(answer > ms(50_000), "the caller was told {answer:?}");
    assert!(after + ms(1) >= before, "{before:?} became {after:?}");
    for server in &network[..2] {
        let left = server.pttl("a").unwrap() + watch.elapsed();
        assert!(left > ms(50_000), "brought down to {left:?}");
    }
    assert!(eventually(PROMPTLY, || network[2].pttl("a") > Some(ms(10_000))));
    let third = network[2].pttl("a").unwrap() + watch.elapsed();
    assert!(
        third >= ms(20_000) && third < ms(30_000),
        "left at {third:?}"
    );
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

/// A key that is recreated late does not outlive the lock, because a delete follows it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heal_that_is_under_way_does_not_survive_the_release() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(ms(20_000)).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network[2].command(&["DEL", "a"]).unwrap();
    let monitor = network[2].monitor().unwrap();
    let third = &network.relays[2];
    third.clear_log();
    // Delay the reply that reports the missing key until requests are held, so that the SET stays
    // in the relay.
    third.answers(Rule::Hold);
    guard.extend(ms(20_000)).await.unwrap();
    assert!(eventually(PROMPTLY, || !monitor.lines_of("GET").is_empty()));
    third.requests(Rule::Hold);
    third.answers(Rule::Pass);
    assert!(
        third.wait_for(PROMPTLY, is_set).is_some(),
        "nothing was recreated"
    );
    release_with_retry(&guard).await;
    pause(ms(100));
    assert!(monitor.lines_of("SET").is_empty(), "it was not held");
    third.heal();
    assert!(eventually(PROMPTLY, || !monitor.lines_of("SET").is_empty()));
    network.assert_no_key("a", SOON);
    pause(ms(300));
    network.assert_no_key("a", Duration::ZERO);
}

/// A delete follows an unanswered SET and counts towards the release, from any runtime.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_meets_a_heal_counts_what_was_deleted() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(ms(20_000)).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network[2].command(&["DEL", "a"]).unwrap();
    let third = &network.relays[2];
    third.clear_log();
    third.answers(Rule::Delay(ms(100)));
    guard.extend(ms(20_000)).await.unwrap();
    assert!(
        third.wait_for(PROMPTLY, is_set).is_some(),
        "nothing was recreated"
    );
    // The key is on the first and the third: still a quorum.
    network[1].command(&["DEL", "a"]).unwrap();
    let elsewhere = std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async { release_with_retry(&guard).await })
    });
    let released = tokio::task::block_in_place(|| elsewhere.join()).unwrap();
    assert_eq!(released, Released::WasOurs);
    network.assert_no_key("a", PROMPTLY);
}

/// Two SETs that recreate a key are in flight, and the first reply does not settle the second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_heal_does_not_survive_the_release() {
    let (fleet, third) = (Fleet::start(2), ScriptedMaster::start());
    let urls = fleet.urls().into_iter().chain([third.url()]);
    let redlock = Redlock::connect(urls).await.unwrap();
    let guard = redlock.lock("a").ttl(ms(20_000)).acquire().await.unwrap();
    assert!(eventually(PROMPTLY, || third.exists("a")));
    third.clear_log();
    // Both extensions find the key missing; then each SET is delayed, the second behind the first.
    third.reply_to("EVAL", Fault::Delay(ms(100)));
    third.reply_to("SET", Fault::Delay(ms(100)));
    third.server().command(&["DEL", "a"]).unwrap();
    tokio::try_join!(guard.extend(ms(20_000)), guard.extend(ms(20_000))).unwrap();
    assert!(
        eventually(PROMPTLY, || third.exists("a")),
        "nothing was recreated"
    );
    release_with_retry(&guard).await;
    pause(ms(400));
    assert_eq!(third.commands_of("SET").len(), 2);
    assert!(eventually(PROMPTLY, || !third.exists("a")), "it is left");
}

/// A held key whose expiry was removed gets one again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_gives_a_persistent_key_of_ours_its_expiry_again() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let one = redlock.lock("a").ttl(ms(60_000)).acquire().await.unwrap();
    let set = redlock.lock_all(["b", "c"]).ttl(ms(60_000));
    let set = set.acquire().await.unwrap();
    network.all_were_sent(PROMPTLY, is_set);
    for key in ["a", "c"] {
        assert!(eventually(PROMPTLY, || network.holders(key).len() == 3));
        drop(network[1].command(&["PERSIST", key]).unwrap());
        assert_eq!(network[1].pttl(key), None);
    }
    one.extend(ms(30_000)).await.unwrap();
    set.extend(ms(30_000)).await.unwrap();
    for key in ["a", "c"] {
        assert!(
            eventually(PROMPTLY, || network[1].pttl(key).is_some()),
            "{key}"
        );
    }
    release_with_retry(&one).await;
    release_with_retry(&set).await;
}
