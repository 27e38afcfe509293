//! Dropping the last handle to in-memory masters leaks no thread or task.
#![cfg(all(feature = "testing", target_os = "linux"))]

use quorumlock::Redlock;
use quorumlock_masters::eventually;
use std::time::Duration;

fn threads() -> usize {
    std::fs::read_dir("/proc/self/task").map_or(0, Iterator::count)
}

#[tokio::test]
async fn nothing_of_them_stays_behind() {
    if crate::support::passed_in_subprocess() {
        return;
    }
    let before = threads();
    let runtime = tokio::runtime::Handle::current();
    let tasks = || runtime.metrics().num_alive_tasks();
    let began = tasks();
    for with_faults in [false, true] {
        let masters = Redlock::in_memory(5).await.unwrap();
        let other = masters.another().await.unwrap();
        if with_faults {
            masters.hang(0);
        }
        let guard = masters.lock("a").acquire().await.unwrap();
        assert!(threads() > before);
        if with_faults {
            masters.fail(1);
        }
        drop((guard, masters, other));
        let gone = tokio::task::spawn_blocking(move || {
            // The extra thread is this blocking one, which stays in the runtime's pool. A handle's
            // thread lives on for three seconds if deletes are unanswered.
            eventually(Duration::from_secs(6), || threads() <= before + 1)
        });
        assert!(gone.await.unwrap(), "{} threads", threads() - before);
        for _ in 0..1_000 {
            tokio::task::yield_now().await;
        }
        assert_eq!(tasks(), began, "tasks are left in the runtime");
    }
}
