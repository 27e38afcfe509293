//! Rejected commands: the watchdog retries, a failed manual extension is harmless (cases 10, 11),
//! and a delete is resent before the next acquisition.

use super::support::{is_delete, is_extension, ms, release_with_retry};
use crate::fixture::SOON;
use quorumlock::{ErrorKind, Redlock};
use quorumlock_masters::{Fault, FaultRule, ScriptedMaster, Stopwatch, eventually};
use std::time::Duration;

const TTL: Duration = ms(1_500);
const BUSY: &str =
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";

async fn three() -> (Vec<ScriptedMaster>, Redlock) {
    let masters: Vec<_> = (0..3).map(|_| ScriptedMaster::start()).collect();
    let redlock = Redlock::connect(masters.iter().map(ScriptedMaster::url)).await;
    (masters, redlock.unwrap())
}

/// The next extension on these masters is answered with BUSY.
fn busy_once(masters: &[ScriptedMaster]) -> Vec<quorumlock_masters::RuleId> {
    let once = || {
        FaultRule::on("EVAL", Fault::error(BUSY))
            .containing("PEXPIRE")
            .times(1)
    };
    masters.iter().map(|master| master.rule(once())).collect()
}

fn no_key(masters: &[ScriptedMaster]) {
    for master in masters {
        assert!(eventually(SOON, || !master.exists("a")), "a key is left");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_10_one_failed_extension_does_not_end_the_watchdog() {
    let (masters, redlock) = three().await;
    let guard = redlock.lock("a").ttl(TTL).acquire().await.unwrap();
    let rules = busy_once(&masters[..2]);
    let times_triggered = || {
        (0..2)
            .map(|index| masters[index].times_triggered(rules[index]))
            .sum::<u64>()
    };
    assert!(
        eventually(TTL, || times_triggered() == 2),
        "no extension was sent"
    );
    assert!(guard.is_held(), "one failure is no loss");
    let early = tokio::time::timeout(TTL * 2, guard.lost()).await;
    assert!(early.is_err(), "lost: {early:?}");
    assert!(guard.is_held() && guard.remaining() > TTL / 3);
    for master in &masters[..2] {
        let extensions = master.commands_of("EVAL");
        let times: Vec<_> = extensions.iter().filter(|r| is_extension(r)).collect();
        assert!(times.len() >= 3, "only {} extensions", times.len());
    }
    // From here on, only a delete removes the key in time.
    for master in &masters {
        master.server().command(&["EXPIRE", "a", "60"]).unwrap();
    }
    release_with_retry(&guard).await;
    no_key(&masters);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_11_a_failed_extension_destroys_nothing() {
    let (masters, redlock) = three().await;
    let lock = redlock.lock("a").ttl(TTL * 4).without_watchdog();
    let guard = lock.acquire().await.unwrap();
    let rules = busy_once(&masters[..2]);
    let (watch, before) = (Stopwatch::start(), guard.remaining());
    let error = guard.extend(TTL * 4).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert_eq!(
        error.failed(),
        2,
        "who was not waited for did not fail: {error}"
    );
    assert!(error.to_string().contains("BUSY"), "{error}");
    let after = guard.remaining();
    let unmoved = before.saturating_sub(watch.elapsed() + ms(1))..=before;
    assert!(unmoved.contains(&after), "{before:?} became {after:?}");
    assert!(guard.is_held() && guard.loss().is_none());
    assert_eq!(masters[0].times_triggered(rules[0]), 1);

    let longer = guard.extend(TTL * 8).await.unwrap();
    assert!(longer >= TTL * 8, "{longer:?}");
    assert!(guard.remaining() > before);
    for master in &masters {
        assert!(master.exists("a"));
        let deletes: Vec<_> = master.commands().into_iter().filter(is_delete).collect();
        assert!(deletes.is_empty(), "{deletes:?}");
    }
    release_with_retry(&guard).await;
    no_key(&masters);
}

/// A rejected delete is resent before the next SET, so a client is not blocked by its own key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_delete_does_not_block_its_own_client() {
    let master = ScriptedMaster::start();
    let builder = Redlock::builder().masters([master.url()]);
    let builder = builder.attempt_timeout(ms(20_000));
    let redlock = builder.connect().await.unwrap();
    let guard = redlock.lock("a").acquire().await.unwrap();
    let busy = FaultRule::on("EVAL", Fault::error(BUSY)).containing("'DEL'");
    let busy = master.rule(busy.times(1));
    let error = guard.release().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    let next = redlock.lock("a").try_acquire().await.unwrap();
    assert_eq!(master.times_triggered(busy), 1);
    release_with_retry(&next).await;
    no_key(&[master]);
}
