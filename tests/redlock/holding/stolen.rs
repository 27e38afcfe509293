//! Deleted or stolen keys: the loss is reported, and the former holder recreates nothing (cases 3,
//! 13).

use super::support::{is_extension, is_set, ms, release_with_retry};
use crate::fixture::{
    PROMPTLY, ROUNDING, SOON, connect_relayed, paused, steal_in_memory, stored, takes, within,
};
use quorumlock::{ErrorKind, Guard, Loss, RunError};
use quorumlock_masters::{Network, Stopwatch, pause};
use std::assert_matches;
use std::time::Duration;

const TTL: Duration = ms(1_500);
const PERIOD: Duration = ms(500);

async fn lost(guard: &Guard) -> Loss {
    let loss = within(SOON, "the loss", guard.lost()).await;
    assert!(!guard.is_held());
    loss
}

fn delete_everywhere(network: &Network) {
    for server in network.iter() {
        server.command(&["DEL", "a"]).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_03_an_extension_does_not_take_back_what_another_acquired() {
    let network = Network::start(3);
    let (ours, others) = (
        connect_relayed(&network).await,
        connect_relayed(&network).await,
    );
    let loser = ours.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network.clear_logs();
    delete_everywhere(&network);
    let winner = others.lock("a").ttl(TTL).try_acquire().await.unwrap();
    let loss = lost(&loser).await;
    assert_matches!(loss, Loss::NotOurs { missing: 0, foreign } if foreign >= 2);

    let token = loser.token().to_owned();
    let watch = Stopwatch::start();
    assert_eq!(
        loser.extend(TTL).await.unwrap_err().kind(),
        ErrorKind::Lost,
        "lost is final"
    );
    drop(loser);
    while watch.elapsed() < ms(3_000) {
        for server in network.iter() {
            assert_eq!(server.get("a").unwrap(), winner.token().as_bytes());
        }
        pause(ms(50));
    }
    assert!(winner.is_held(), "lost: {:?}", winner.loss());
    let created = network.sent(|request| is_set(request) && request.mentions(&token));
    assert!(created.is_empty(), "the loser sent {created:?}");
    release_with_retry(&winner).await;
    network.assert_no_key("a", PROMPTLY);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_03_an_extension_does_not_create_what_was_lost() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    network.assert_key_on_all("a", PROMPTLY);
    network.clear_logs();
    delete_everywhere(&network);
    let loss = lost(&guard).await;
    assert_matches!(loss, Loss::NotOurs { missing, foreign: 0 } if missing >= 2);
    // Its replies come after the last extension has reached every master.
    redlock.status("a").await.unwrap();
    network.clear_logs();
    let watch = Stopwatch::start();
    while watch.elapsed() < PERIOD * 4 {
        assert!(network.holders("a").is_empty());
        pause(ms(25));
    }
    assert_eq!(guard.loss(), Some(loss));
    assert_eq!(guard.extend(TTL).await.unwrap_err().loss(), Some(loss));
    let sent = network.sent(|request| is_set(request) || is_extension(request));
    assert!(sent.is_empty(), "once lost, still sent: {sent:?}");
    drop(guard);
    network.assert_no_key("a", PROMPTLY);
}

/// The key is stolen on two of three masters. Every observer gets the same loss, before the
/// validity ends.
#[tokio::test(start_paused = true)]
async fn case_13_all_observers_see_the_same_loss_before_the_deadline() {
    let masters = paused().await;
    let guard = masters.lock("a").ttl(TTL).acquire().await.unwrap();
    let run = tokio::spawn(masters.lock("b").ttl(TTL).run(|_| async {
        std::future::pending::<()>().await;
    }));
    tokio::time::sleep(PERIOD / 2).await;
    let watchers: Vec<_> = (0..4)
        .map(|_| {
            let held = guard.held();
            tokio::spawn(async move { (held.lost().await, held.is_held(), held.remaining()) })
        })
        .collect();
    for key in ["a", "b"] {
        steal_in_memory(&masters, 2, key);
    }
    assert!(guard.is_held(), "nobody can know yet");

    let stolen = Loss::NotOurs {
        missing: 0,
        foreign: 2,
    };
    let observers = async { tokio::join!(futures_util::future::join_all(watchers), run) };
    let (watchers, run) = takes(PERIOD / 2, observers).await;
    for watcher in watchers {
        let (loss, is_held, remaining) = watcher.unwrap();
        assert_eq!(loss, stolen);
        assert!(!is_held && remaining.is_zero());
    }
    let Err(RunError::Lost { loss, output: None }) = run.unwrap() else {
        panic!("the work was not cancelled");
    };
    assert_eq!(loss, Some(stolen));

    // What the thief does from here on changes nothing for the loser.
    masters.command(0, &["DEL", "a"]).unwrap();
    tokio::time::sleep(PERIOD * 2).await;
    assert_eq!(guard.lost().await, stolen, "asked again");
    assert_eq!(guard.extend(TTL).await.unwrap_err().loss(), Some(stolen));
    assert_eq!(stored(&masters, 0, "a"), None);
    drop(guard);
    tokio::time::sleep(ROUNDING).await;
    for key in ["a", "b"] {
        assert_eq!(stored(&masters, 2, key), None);
        assert_eq!(stored(&masters, 1, key).unwrap(), "thief");
    }
    assert_eq!(stored(&masters, 0, "b").unwrap(), "thief");
}
