//! One list of steps for every library that is driven over a pipe.

use crate::driver::Both;
use crate::{EXTENDED_TTL, SOON, TTL, assert_excluded, assert_extended, holder, ms};
use quorumlock::Released;

/// One test per library. Reading a driver's answer blocks a thread, so the runtime has several.
macro_rules! interop_test {
    ($test:ident, $library:literal, $mark:literal) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = $mark]
        async fn $test() {
            locks_of_other_libraries_exclude_ours_until_they_are_released($library).await;
            our_lock_excludes_those_of_other_libraries_until_it_is_released($library).await;
            case_06_late_releases_of_either_spare_the_other($library).await;
        }
    };
}

interop_test!(redis_py, "redis-py", "needs redis-py");
interop_test!(pottery, "pottery", "needs pottery");
interop_test!(redlock_py, "redlock-py", "needs redlock-py");
interop_test!(node_redlock, "node-redlock", "needs node-redlock");
interop_test!(redsync, "redsync", "needs redsync");

async fn locks_of_other_libraries_exclude_ours_until_they_are_released(name: &str) {
    let mut both = Both::start(name).await;
    let (client, theirs) = (&both.ours, &mut both.theirs);
    assert_eq!(theirs.call("wait", TTL), "yes", "{name}");
    let token = holder(client, "job").await;
    assert_excluded(client, "job").await;
    theirs.extend(&both.fleet, &both.key);
    assert_extended(&both.fleet, &both.key);
    assert_excluded(client, "job").await;
    assert_eq!(holder(client, "job").await, token, "{name}: we touched it");
    // The other library publishes no release notification, but our waiter still gets the lock.
    let waiting = tokio::spawn(client.lock("job").ttl(TTL).wait(SOON).acquire());
    assert_eq!(theirs.call("release", ms(0)), "yes", "{name}");
    let guard = waiting.await.unwrap().unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs, "{name}");
    both.fleet.assert_no_key(&both.key, SOON);
}

async fn our_lock_excludes_those_of_other_libraries_until_it_is_released(name: &str) {
    let mut both = Both::start(name).await;
    let (client, theirs) = (&both.ours, &mut both.theirs);
    let guard = client.lock("job").ttl(TTL).acquire().await.unwrap();
    assert_eq!(theirs.call("try", TTL), "no", "{name}");
    guard.extend(EXTENDED_TTL).await.unwrap();
    assert_extended(&both.fleet, &both.key);
    assert_eq!(theirs.call("try", TTL), "no", "{name}");
    assert!(guard.is_held(), "{name}");
    theirs.ask("wait", TTL);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs, "{name}");
    assert_eq!(
        theirs.answer(),
        "yes",
        "{name} did not get what we released"
    );
    assert_excluded(client, "job").await;
    assert_eq!(theirs.call("release", ms(0)), "yes", "{name}");
    both.fleet.assert_no_key(&both.key, SOON);
}

async fn case_06_late_releases_of_either_spare_the_other(name: &str) {
    let mut both = Both::start(name).await;
    let (client, theirs) = (&both.ours, &mut both.theirs);
    let lock = client.lock("job").ttl(ms(150)).without_watchdog();
    let guard = lock.acquire().await.unwrap();
    assert_eq!(theirs.call("wait", TTL), "yes", "{name}");
    assert!(!guard.is_held(), "{name}: two holders");
    let token = holder(client, "job").await;
    assert!(guard.extend(TTL).await.unwrap_err().is_lost(), "{name}");
    let released = guard.release().await.unwrap();
    assert_eq!(released, Released::NoLongerOurs, "{name}");
    drop(guard);
    assert_eq!(holder(client, "job").await, token, "{name}");
    assert_eq!(theirs.call("release", ms(0)), "yes", "{name}");

    assert_eq!(theirs.call("wait", ms(400)), "yes", "{name}");
    let lock = client.lock("job").ttl(TTL).wait(SOON);
    let guard = lock.acquire().await.unwrap();
    assert_ne!(theirs.call("extend", TTL), "yes", "{name}");
    theirs.call("release", ms(0));
    let token = guard.token().as_bytes();
    assert_eq!(holder(client, "job").await, token, "{name}");
    guard.extend(TTL).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs, "{name}");
    both.fleet.assert_no_key(&both.key, SOON);
}
