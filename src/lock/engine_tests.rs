//! Tests that need to stall or break the engine thread.

mod merging;

use super::run::run_under;
use crate::{ErrorKind, Guard, Loss, Redlock, Released};
use futures_util::future::join_all;
use quorumlock_masters::{Fleet, Network, Server, eventually};
use std::sync::mpsc;
use std::time::Duration;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Blocks the engine thread until the result is dropped.
fn stall(redlock: &Redlock) -> mpsc::Sender<()> {
    let (resume, resumed) = mpsc::channel();
    redlock.core().submit(move || resumed.recv().unwrap_or(()));
    resume
}

/// Runs `calls` so that the engine finds them all queued at once.
async fn together<F: Future>(redlock: &Redlock, calls: impl Iterator<Item = F>) -> Vec<F::Output> {
    let stalled = stall(redlock);
    tokio::join!(biased; tokio::task::unconstrained(join_all(calls)), async { drop(stalled) }).0
}

async fn hold(redlock: &Redlock, name: impl ToString, ttl: u64) -> Guard {
    let lock = redlock.lock(name.to_string()).ttl(secs(ttl));
    lock.acquire().await.unwrap()
}

/// Makes the watchdog find the locks of all `guards` due at once, after the engine has stalled for `pause`.
fn make_due(redlock: &Redlock, guards: &[Guard], pause: Duration) {
    let (core, _stalled) = (redlock.core(), stall(redlock));
    core.recreate_now(Vec::from_iter(guards.iter().map(Guard::state).cloned()));
    core.submit(move || quorumlock_masters::pause(pause));
}

#[tokio::test]
async fn a_panic_loses_every_lock_and_closes_the_handle() {
    let fleet = Fleet::start(3);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let guard = redlock.lock("a").acquire().await.unwrap();
    let mut waiters = std::pin::pin!(join_all([(); 2].map(|()| redlock.lock("a").acquire())));
    assert!(futures_util::FutureExt::now_or_never(&mut waiters).is_none());

    redlock.core().spawn(|| panic!("on purpose"));
    assert_eq!(guard.lost().await, Loss::WatchdogDied);
    let ended = tokio::time::timeout(secs(10), waiters).await.unwrap();
    assert!(ended.into_iter().all(|it| it.unwrap_err().is_closed()));
    let never_begun = || -> std::future::Ready<()> { panic!("work has begun without the lock") };
    assert!(run_under(&guard, never_begun).await.unwrap_err().is_lost());

    let error = redlock.lock("b").try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    drop(guard);
    fleet.assert_no_key("a", secs(10));
}

#[tokio::test]
async fn a_guard_expires_on_time_while_the_engine_is_stuck() {
    let server = Server::start();
    let redlock = Redlock::connect([server.url()]).await.unwrap();
    let guard = redlock.lock("a").ttl(secs(1)).acquire().await.unwrap();
    let _stalled = stall(&redlock);
    assert!(eventually(secs(10), || !server.exists("a")));
    assert_eq!(
        (guard.is_held(), guard.loss()),
        (false, Some(Loss::Expired))
    );
}

#[tokio::test]
async fn case_09_an_attempt_cancelled_before_it_is_written_sends_nothing() {
    let network = Network::start(3);
    let redlock = Redlock::connect(network.relay_urls()).await.unwrap();
    let stalled = stall(&redlock);
    assert!(futures_util::FutureExt::now_or_never(redlock.lock("a").acquire()).is_none());
    drop(stalled);
    redlock.status("a").await.unwrap();
    for relay in &network.relays {
        assert!(relay.log_of("SET").is_empty());
    }
}

/// More locks than a connection's backlog holds, as after a pause of the host.
#[tokio::test]
async fn locks_that_are_all_due_at_once_are_extended_in_shared_scripts() {
    const LOCKS: usize = 5_000;
    let network = Network::start(1);
    let builder = Redlock::builder()
        .masters(network.relay_urls())
        .attempt_timeout(secs(20));
    let redlock = builder.max_ttl(secs(600)).connect().await.unwrap();
    let guards = join_all((0..LOCKS).map(|index| hold(&redlock, index, 600))).await;
    let validities = || guards.iter().map(|guard| guard.state().valid_until());
    let latest = validities().max().unwrap();
    make_due(&redlock, &guards, Duration::ZERO);
    // A failed extension would be retried only after 30 s.
    assert!(eventually(secs(25), || validities().all(|end| end > latest)));
    assert!(network.relays[0].log_of("EVAL").len() < LOCKS / 10);
}

#[tokio::test]
async fn one_bad_key_does_not_fail_its_neighbours() {
    let server = Server::start();
    let builder = Redlock::builder()
        .master(server.url())
        .attempt_timeout(secs(20));
    let redlock = builder.connect().await.unwrap();
    let command = |words: &[&str]| server.command(words).unwrap();
    let allow = |keys: &[&str]| command(&[&["ACL", "SETUSER", "default"], keys].concat());
    for kinds in [
        ["a:good", "a:list", "a:stolen"],
        ["b:good", "b:list", "forbidden"],
    ] {
        allow(&["allkeys"]);
        let names: Vec<String> = (0..300)
            .map(|index| format!("{}{index}", kinds[index % 3]))
            .collect();
        let guards = join_all(names.iter().map(|name| hold(&redlock, name, 30))).await;
        for names in names.chunks(3) {
            let corrupt = "redis.call('DEL',KEYS[1]) redis.call('LPUSH',KEYS[1],1) redis.call('SET',KEYS[2],1)";
            command(&["EVAL", corrupt, "2", &names[1], &names[2]]);
        }
        allow(&["resetkeys", "~?:*", "~quorumlock:*"]);
        let extended = together(&redlock, guards.iter().map(|guard| guard.extend(secs(40)))).await;
        assert!(server.pttl(&names[297]).unwrap() > secs(30));
        let released = together(&redlock, guards.iter().map(|guard| guard.release())).await;
        for (name, (extended, released)) in names.iter().zip(extended.into_iter().zip(released)) {
            let expected = match name {
                _ if name.contains("good") => Some(Released::WasOurs),
                _ if name.contains("forbidden") => None,
                _ => Some(Released::NoLongerOurs),
            };
            assert_eq!(
                (extended.is_ok(), released.ok()),
                (name.contains("good"), expected),
                "{name}"
            );
        }
    }
}

#[tokio::test]
async fn the_lock_that_expires_first_is_extended_first() {
    let network = Network::start(1);
    let redlock = Redlock::connect(network.relay_urls()).await.unwrap();
    let guards = join_all([60, 40, 50].map(|ttl| hold(&redlock, ttl, ttl))).await;
    network.clear_logs();
    make_due(&redlock, &guards, Duration::from_millis(20));
    let extensions = || network.relays[0].log_of("EVAL");
    assert!(eventually(secs(10), || extensions().len() == 3));
    let keys = extensions()
        .into_iter()
        .map(|request| request.args[3].clone());
    assert!(keys.eq([b"40", b"50", b"60"]));
}
