//! A release races an extension (case 8): whatever arrives when, no key and no command is left.

use super::support::{SeededRng, is_delete, is_extension, is_poll, is_set, ms};
use crate::fixture::{PROMPTLY, SOON, default_timeouts, prolong, release_with_retry};
use quorumlock::{Redlock, Released};
use quorumlock_masters::{Network, Rule, Stopwatch, pause};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SEED: u64 = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_08_release_while_the_extension_is_answered_late() {
    const TTL: Duration = ms(1_500);
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    prolong(&network, "a");
    // The first extension passes; the second is answered late.
    network.all_were_sent(PROMPTLY, is_extension);
    network.clear_logs();
    network.answers(Rule::Hold);
    let held_since = Stopwatch::start();
    network.all_were_sent(PROMPTLY, is_extension);
    tokio::time::sleep(ms(50)).await;
    // The release's replies are held too, so it fails. It is repeated below.
    guard.release().await.unwrap_err();
    network.assert_no_key("a", SOON);
    tokio::time::sleep(ms(300).saturating_sub(held_since.elapsed())).await;
    network.heal();
    assert_eq!(release_with_retry(&guard).await, Released::WasOurs);
    network.assert_no_key("a", Duration::ZERO);
    drop(guard);
    pause(ms(300));
    for relay in &network.relays {
        let released = relay.log().into_iter().skip_while(|sent| !is_delete(sent));
        let late: Vec<_> = released
            .filter(|sent| is_set(sent) || is_extension(sent))
            .collect();
        assert!(late.is_empty(), "after the release: {late:?}");
    }
    network.clear_logs();
    pause(TTL / 3 * 5);
    let sent = network.sent(|request| !is_poll(request));
    assert!(sent.is_empty(), "a released lock still sends {sent:?}");
    network.assert_no_key("a", Duration::ZERO);
}

/// Changes the delays of all directions every few milliseconds, until told to stop.
fn vary_delays(network: &Arc<Network>, stop: &Arc<AtomicBool>) -> std::thread::JoinHandle<()> {
    let (network, stop) = (Arc::clone(network), Arc::clone(stop));
    std::thread::spawn(move || {
        let mut rng = SeededRng(SEED);
        while !stop.load(Ordering::SeqCst) {
            for relay in &network.relays {
                relay.requests(Rule::Delay(ms(rng.below(12))));
                relay.answers(Rule::Delay(ms(rng.below(25))));
            }
            pause(ms(3));
        }
        network.heal();
    })
}

/// Races the end of one lock against an automatic or manual extension. Returns whether the lock was
/// acquired.
async fn race_one_lock(redlock: Redlock, network: Arc<Network>, key: String, seed: u64) -> bool {
    const TTL: Duration = ms(1_800);
    let mut rng = SeededRng(seed);
    let manual = rng.below(2) == 0;
    let lock = redlock.lock(&key).ttl(TTL);
    let lock = if manual {
        lock.without_watchdog()
    } else {
        lock
    };
    let Ok(guard) = lock.wait(ms(20_000)).acquire().await else {
        return false;
    };
    if rng.below(3) == 0 {
        // Deleting the key on one master adds its recreation to the race.
        let server = usize::try_from(rng.below(3)).unwrap();
        let delete = move || network[server].command(&["DEL", &key]).map(drop);
        tokio::task::spawn_blocking(delete).await.unwrap().unwrap();
    }
    tokio::time::sleep(ms(550 + rng.below(100))).await;
    let extend = async {
        if manual {
            tokio::time::sleep(ms(rng.below(15))).await;
            drop(guard.extend(TTL * 2).await);
        }
    };
    let release = async {
        tokio::time::sleep(ms(SeededRng(seed + 1).below(30))).await;
        if !seed.is_multiple_of(3) {
            drop(guard.release().await);
        }
    };
    tokio::join!(extend, release);
    drop(guard);
    true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn case_08_two_thousand_releases_race_extensions() {
    const BATCH: u64 = 200;
    let network = Arc::new(Network::start(3));
    let redlock = default_timeouts::connect_relayed(&network).await;
    let stop = Arc::new(AtomicBool::new(false));
    let delay_thread = vary_delays(&network, &stop);
    let (mut rng, mut held) = (SeededRng(SEED), 0);
    for batch in 0..10 {
        let races: Vec<_> = (0..BATCH)
            .map(|number| {
                let key = format!("a{batch}-{number}");
                let (redlock, network) = (redlock.clone(), Arc::clone(&network));
                tokio::spawn(race_one_lock(redlock, network, key, rng.next() >> 1))
            })
            .collect();
        for race in races {
            held += u64::from(race.await.unwrap());
        }
        // A leaked key would still have more than a second to live.
        let gone = quorumlock_masters::eventually(ms(800), || network.total_keys() == 0);
        assert!(gone, "batch {batch}: left {:?}", network[0].keys());
    }
    stop.store(true, Ordering::SeqCst);
    delay_thread.join().unwrap();
    assert!(held >= 10 * BATCH * 9 / 10, "only {held} locks were held");
    pause(ms(500));
    assert_no_set_follows_its_delete(&network);
    network.clear_logs();
    pause(ms(1_500));
    let sent = network.sent(|request| !is_poll(request));
    assert!(sent.is_empty(), "still sends {sent:?}");
    assert_eq!(network.total_keys(), 0);
}

/// Asserts that no SET follows its token's delete on a connection, and that enough races took
/// place.
fn assert_no_set_follows_its_delete(network: &Network) {
    let (mut extended, mut recreated) = (0, 0);
    for relay in &network.relays {
        let mut deleted = BTreeSet::new();
        let mut created = BTreeMap::<Vec<u8>, u64>::new();
        for request in relay.log() {
            // A batched extension or delete carries the tokens of many locks.
            let is_token =
                |arg: &&Vec<u8>| arg.len() == 32 && arg.iter().all(u8::is_ascii_hexdigit);
            for token in request.args.iter().filter(is_token).cloned() {
                if is_delete(&request) {
                    deleted.insert((request.connection, token));
                } else if is_set(&request) {
                    assert!(
                        !deleted.contains(&(request.connection, token.clone())),
                        "a SET follows its delete: {}",
                        request.text()
                    );
                    *created.entry(token).or_default() += 1;
                } else if is_extension(&request) {
                    extended += 1;
                }
            }
        }
        recreated += created.values().filter(|times| **times > 1).count();
    }
    assert!(extended > 1_000, "only {extended} extensions met a release");
    assert!(
        recreated > 50,
        "only {recreated} recreated keys met a release"
    );
}
